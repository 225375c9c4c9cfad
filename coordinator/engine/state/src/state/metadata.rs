//! The metadata that clients store with clusters and configuration objects. Workloads have their own.

use std::sync::Arc;

use imbl::OrdMap;
use protocol::api::ClientMetadata;
use protocol::ids::LogIndex;
use record::Record;

use super::codec::stored_map;

/// The kind of clusters.
pub const CLUSTER_KIND: &str = "Cluster";

/// The metadata of all objects that were written at feature level 4 or later.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct MetadataStore {
    /// By `KIND/NAME`.
    #[n(with = by_object)]
    by_object: OrdMap<String, StoredMetadata>,
    /// The last log entry that deleted an object. Watches can't continue from before it.
    pub last_deletion: LogIndex,
}

/// The metadata of one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct StoredMetadata {
    /// The part that clients write.
    pub client: Arc<ClientMetadata>,
    /// The log entry that created the object; 0 if it is older than its metadata.
    pub created: LogIndex,
    /// How often its specification was changed.
    pub edits: u64,
}

impl MetadataStore {
    /// Returns the metadata of an object.
    pub fn get(&self, kind: &str, name: &str) -> Option<&StoredMetadata> {
        self.by_object.get(&key(kind, name))
    }

    pub(crate) fn entry(&mut self, kind: &str, name: &str) -> &mut StoredMetadata {
        self.by_object.entry(key(kind, name)).or_default()
    }

    pub(crate) fn remove(&mut self, kind: &str, name: &str, at: LogIndex) {
        self.by_object.remove(&key(kind, name));
        self.last_deletion = at;
    }
}

fn key(kind: &str, name: &str) -> String {
    format!("{kind}/{name}")
}

stored_map!(by_object, String, StoredMetadata);
