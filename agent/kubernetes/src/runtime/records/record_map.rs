//! The records in one config map.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use k8s_openapi::api::core::v1::ConfigMap;
use protocol::ids::AttemptId;

use super::AttemptRecord;
use super::encoding::StoredRecord;
use crate::runtime::api_client::RequestError;

/// The highest number of records in a config map. Each change of a record writes all of them.
const MAX_RECORDS: usize = 32;
/// The highest total size of several records in a config map, in bytes. An object may have about a
/// million bytes, so a large record has a config map of its own.
const MAX_SHARED_BYTES: usize = 64 * 1024;

/// A config map with records.
pub(crate) struct RecordMap {
    pub name: String,
    content: Mutex<MapContent>,
    /// Held while the config map is being written.
    pub writing: tokio::sync::Mutex<()>,
}

/// The records in a config map, and which of their changes are stored.
#[derive(Default)]
pub(crate) struct MapContent {
    /// By attempt. Keys and records that can't be read are kept as they were found.
    pub records: BTreeMap<String, StoredRecord>,
    /// The number of changes.
    pub changes: u64,
    /// The number of changes that the API server has.
    pub stored_changes: u64,
    /// The resource version in the API server. `None` if the config map does not exist.
    pub version: Option<String>,
    /// The number of failed writes.
    pub failures: u64,
    pub last_error: Option<RequestError>,
}

impl MapContent {
    /// Returns the record of an attempt, if this version can read it.
    pub(crate) fn get(&self, attempt: AttemptId) -> Option<AttemptRecord> {
        self.records.get(&attempt.to_string())?.decode().ok()
    }

    pub(crate) fn is_unreadable(&self, attempt: AttemptId) -> bool {
        self.records.get(&attempt.to_string()).is_some_and(|record| record.decode().is_err())
    }

    pub(crate) fn put(&mut self, attempt: AttemptId, record: StoredRecord) {
        self.records.insert(attempt.to_string(), record);
        self.changes += 1;
    }

    pub(crate) fn remove(&mut self, attempt: AttemptId) {
        self.changes += u64::from(self.records.remove(&attempt.to_string()).is_some());
    }

    /// Returns whether another record of this size fits.
    pub(crate) fn has_space(&self, bytes: usize) -> bool {
        let used: usize = self.records.values().map(StoredRecord::len).sum();
        self.records.len() < MAX_RECORDS && used + bytes <= MAX_SHARED_BYTES
    }
}

impl RecordMap {
    pub(crate) fn new(name: String, content: MapContent) -> Arc<Self> {
        Arc::new(Self { name, content: Mutex::new(content), writing: tokio::sync::Mutex::default() })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, MapContent> {
        self.content.lock().expect("no holder of this lock panics")
    }
}

/// Returns all records in a config map, by their keys.
pub(super) fn records_of(map: ConfigMap) -> impl Iterator<Item = (String, StoredRecord)> {
    let binary = map.binary_data.unwrap_or_default().into_iter();
    let json = map.data.unwrap_or_default().into_iter();
    let outlined = binary.map(|(key, bytes)| (key, StoredRecord::Outlined(bytes)));
    outlined.chain(json.map(|(key, text)| (key, StoredRecord::Json(text))))
}
