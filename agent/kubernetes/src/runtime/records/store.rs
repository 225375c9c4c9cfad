//! Stores the records of attempts in the API server, many in each config map of the agent's own
//! namespace.
//!
//! A config map of its own for each record would cost the API server about as much as the attempt's
//! Job. So all records that arrive while a config map is being created go into the next one
//! together: attempts that are launched together share config maps, and one that is launched alone
//! waits for nobody. Likewise, all changes that arrive while a config map is being written are
//! written together.
//!
//! The store keeps all records in memory, because only one agent at a time acts for a cluster
//! (`kube::leadership`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::DeleteParams;
use protocol::control::LaunchOrder;
use protocol::ids::{AttemptId, ClusterName};

use super::encoding::{StoredRecord, UnreadableRecord};
use super::record_map::{MapContent, RecordMap, records_of};
use super::size::AttemptSize;
use super::{AttemptRecord, Outcome};
use crate::kube::labels::{CLUSTER, MANAGED_BY, MANAGER};
use crate::runtime::api_client::request_limit::RequestPermit;
use crate::runtime::api_client::writes::Written;
use crate::runtime::api_client::{ApiClient, ErrorKind, RequestError};
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::run_policy::ledger::JobLedger;

/// The label of config maps with records. Its value is the number of the leadership term in which
/// the config map was created. Records don't have the labels of attempts' objects, because they
/// outlive those.
const RECORDS: &str = "tidewater.dev/record";
/// How often a write is tried if the config map in the API server is not as expected.
const MAX_TRIES: usize = 4;

/// The records of one cluster's attempts.
pub(crate) struct RecordStore {
    pub(crate) api: ApiClient,
    config_maps: Api<ConfigMap>,
    cluster: ClusterName,
    /// A random part of the names of config maps, so that no other runtime creates the same ones.
    instance: String,
    index: Mutex<Index>,
    /// Held while a config map is being created.
    creating: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Index {
    by_attempt: BTreeMap<AttemptId, Arc<RecordMap>>,
    /// The config map that takes new records, until its creation begins.
    open: Option<Arc<RecordMap>>,
    /// The config maps that earlier agents had created.
    loaded: BTreeSet<String>,
    /// The number of this agent's leadership term.
    leading_term: u32,
    /// The number of config maps that this runtime has created.
    created: u64,
}

/// The records that earlier agents wrote.
#[derive(Default)]
pub(crate) struct LoadedRecords {
    /// Records that this version can read.
    pub records: Vec<AttemptRecord>,
    /// Attempts whose records this version can't read.
    pub unreadable: Vec<(AttemptId, UnreadableRecord)>,
    /// True if there are records whose attempts are unknown. Then any attempt without a record may
    /// have one.
    pub has_unknown_attempts: bool,
}

impl RecordStore {
    pub(crate) fn new(api: ApiClient, namespace: &str, cluster: ClusterName) -> Self {
        let config_maps = Api::namespaced(api.client(), namespace);
        let instance = uuid::Uuid::new_v4().simple().to_string();
        let index = Mutex::default();
        let creating = tokio::sync::Mutex::default();
        Self { api, config_maps, cluster, instance, index, creating }
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        self.index.lock().expect("no holder of this lock panics")
    }

    fn map_of(&self, attempt: AttemptId) -> Option<Arc<RecordMap>> {
        self.lock().by_attempt.get(&attempt).cloned()
    }

    /// Returns the config map of this name, if it has records in memory.
    pub(crate) fn map_named(&self, name: &str) -> Option<Arc<RecordMap>> {
        self.lock().by_attempt.values().find(|map| map.name == name).cloned()
    }

    /// Returns whether this agent has created or loaded a config map, which it may have deleted since.
    pub(crate) fn has_known(&self, map: &ConfigMap) -> bool {
        let name = map.metadata.name.as_deref().unwrap_or_default();
        name.contains(&self.instance) || self.lock().loaded.contains(name)
    }

    pub(crate) async fn list(&self) -> Result<Vec<ConfigMap>, RequestError> {
        let labels = format!("{MANAGED_BY}={MANAGER},{CLUSTER}={},{RECORDS}", self.cluster);
        Ok(self.api.pages(&self.config_maps, &labels).await?.0)
    }

    /// Counts the records of each other cluster in this namespace.
    pub(crate) async fn count_other_clusters(&self) -> Result<BTreeMap<String, usize>, RequestError> {
        let labels = format!("{MANAGED_BY}={MANAGER},{CLUSTER}!={},{RECORDS}", self.cluster);
        let mut records = BTreeMap::new();
        for map in self.api.pages(&self.config_maps, &labels).await?.0 {
            let cluster = map.metadata.labels.as_ref().and_then(|labels| labels.get(CLUSTER)).cloned();
            *records.entry(cluster.unwrap_or_default()).or_default() += records_of(map).count();
        }
        Ok(records)
    }

    /// Loads the records that earlier agents wrote. Must be called before anything else, once this
    /// agent leads.
    pub(crate) async fn load(&self, leading_term: u32) -> Result<LoadedRecords, RequestError> {
        let mut maps = self.list().await?;
        // An attempt may have two records if an earlier leader's create request got no response and
        // was carried out after the next leader had loaded the records. The later leader's counts,
        // since the earlier one created no objects without a response.
        maps.sort_by_key(|map: &ConfigMap| {
            map.metadata.labels.as_ref().and_then(|labels| labels.get(RECORDS)?.parse::<u32>().ok())
        });
        let mut by_attempt: BTreeMap<AttemptId, (Result<AttemptRecord, UnreadableRecord>, Arc<RecordMap>)> =
            BTreeMap::new();
        let mut record_maps = vec![];
        let mut loaded = LoadedRecords::default();
        for map in maps {
            let name = map.metadata.name.clone().unwrap_or_default();
            let version = map.metadata.resource_version.clone();
            let record_map = RecordMap::new(name, MapContent { version, ..MapContent::default() });
            for (key, record) in records_of(map) {
                match key.parse::<AttemptId>() {
                    Ok(attempt) => {
                        let entry = (record.decode(), record_map.clone());
                        if let Some((_, earlier)) = by_attempt.insert(attempt, entry) {
                            earlier.lock().remove(attempt);
                        }
                    }
                    Err(_) => {
                        let config_map = &record_map.name;
                        tracing::error!(config_map, key, "a newer agent wrote the record of an unknown attempt");
                        loaded.has_unknown_attempts = true;
                    }
                }
                record_map.lock().records.insert(key, record);
            }
            record_maps.push(record_map);
        }
        {
            let mut index = self.lock();
            index.by_attempt = by_attempt.iter().map(|(attempt, (_, map))| (*attempt, map.clone())).collect();
            (index.open, index.leading_term) = (None, leading_term);
            index.loaded = record_maps.iter().map(|map| map.name.clone()).collect();
        }
        for (attempt, (record, _)) in by_attempt {
            match record {
                Ok(record) => loaded.records.push(record),
                Err(unreadable) => loaded.unreadable.push((attempt, unreadable)),
            }
        }
        self.delete_empty(record_maps).await;
        Ok(loaded)
    }

    async fn delete_empty(&self, maps: Vec<Arc<RecordMap>>) {
        for map in maps {
            let is_empty = map.lock().records.is_empty();
            if is_empty {
                map.lock().changes += 1;
                if let Err(error) = self.store(&map).await {
                    tracing::warn!(config_map = map.name, %error, "a config map without records stays until the agent starts again");
                }
            }
        }
    }

    /// Returns the attempts with a record in memory.
    pub(crate) fn attempts(&self) -> Vec<AttemptId> {
        self.lock().by_attempt.keys().copied().collect()
    }

    /// Returns the record of an attempt, if it has one that this version can read.
    pub(crate) fn get(&self, attempt: AttemptId) -> Option<AttemptRecord> {
        self.map_of(attempt)?.lock().get(attempt)
    }

    /// Creates the record of an attempt. Call it again after an error: if the attempt has a record
    /// in memory, that one is stored.
    pub(crate) async fn create(&self, record: &AttemptRecord) -> Result<(), RequestError> {
        let stored = self.store(&self.add(record)).await;
        if let Err(error) = &stored
            && let ErrorKind::Permanent(_) = error.kind()
        {
            // The record may be too large for an object. A smaller one can still say that the
            // attempt has failed.
            let map = self.lock().by_attempt.remove(&record.attempt);
            map.inspect(|map| map.lock().remove(record.attempt));
        }
        stored
    }

    /// Adds a record in memory, and returns the config map that has to be stored.
    fn add(&self, record: &AttemptRecord) -> Arc<RecordMap> {
        let mut index = self.lock();
        if let Some(map) = index.by_attempt.get(&record.attempt) {
            return map.clone();
        }
        let stored = StoredRecord::from_record(record);
        let open = index.open.take().filter(|open| open.lock().has_space(stored.len()));
        let map = open.unwrap_or_else(|| {
            index.created += 1;
            let name = format!("attempts-{}-{}-{}", index.leading_term, self.instance, index.created);
            RecordMap::new(name, MapContent::default())
        });
        map.lock().put(record.attempt, stored);
        index.open = Some(map.clone());
        index.by_attempt.insert(record.attempt, map.clone());
        map
    }

    /// Changes a record and returns it once it is stored. `change` returns whether it changed
    /// anything. Returns `None` if the attempt has no record that this version can read.
    async fn change(
        &self,
        attempt: AttemptId,
        change: impl FnOnce(&mut AttemptRecord) -> bool,
    ) -> Result<Option<AttemptRecord>, RequestError> {
        let Some(map) = self.map_of(attempt) else { return Ok(None) };
        let record = {
            let mut content = map.lock();
            let Some(mut record) = content.get(attempt) else { return Ok(None) };
            if change(&mut record) {
                content.put(attempt, StoredRecord::from_record(&record));
            }
            record
        };
        // An earlier change may not be stored yet, so this is needed even if nothing changed now.
        self.store(&map).await?;
        Ok(Some(record))
    }

    /// Records another name for an attempt's object, before that is created.
    pub(crate) async fn rename(&self, attempt: AttemptId, name: &str) -> Result<(), RequestError> {
        let change = |record: &mut AttemptRecord| record.object_name.replace(name.to_owned()).as_deref() != Some(name);
        self.change(attempt, change).await.map(drop)
    }

    /// Changes the size of an attempt. `resize` gets the current size and returns the new one.
    /// Returns the new record, or `None` if the attempt is ending.
    pub(crate) async fn resize(
        &self,
        attempt: AttemptId,
        resize: impl Fn(Option<&AttemptSize>) -> AttemptSize,
    ) -> Result<Option<AttemptRecord>, RequestError> {
        let is_live = |record: &AttemptRecord| record.outcome.is_none() && record.order.is_some();
        let change = |record: &mut AttemptRecord| {
            let size = Some(resize(record.size.as_ref()));
            let changes = is_live(record) && record.size != size;
            if changes {
                record.size = size;
            }
            changes
        };
        Ok(self.change(attempt, change).await?.filter(is_live))
    }

    /// Gives a serving attempt a new order and its size. Returns false if the attempt is ending.
    pub(crate) async fn reorder(
        &self,
        attempt: AttemptId,
        order: &LaunchOrder,
        size: &AttemptSize,
    ) -> Result<bool, RequestError> {
        let is_live = |record: &AttemptRecord| record.outcome.is_none() && record.order.is_some();
        let change = |record: &mut AttemptRecord| {
            let size = Some(AttemptSize::after_order(size.clone(), record.size.as_ref()));
            let changes = is_live(record) && (record.size != size || record.order.as_ref() != Some(order));
            if changes {
                (record.order, record.size) = (Some(order.clone()), size);
            }
            changes
        };
        Ok(self.change(attempt, change).await?.as_ref().is_some_and(is_live))
    }

    /// Records the outcome of an attempt, with a new record if it has none. Returns the recorded
    /// outcome: the first one counts.
    pub(crate) async fn conclude(&self, attempt: AttemptId, outcome: &Outcome) -> Result<Outcome, RequestError> {
        let change = |record: &mut AttemptRecord| {
            let is_first = record.outcome.is_none();
            record.outcome.get_or_insert_with(|| outcome.clone());
            is_first
        };
        if let Some(record) = self.change(attempt, change).await? {
            return Ok(record.outcome.unwrap_or_else(|| outcome.clone()));
        }
        self.create(&AttemptRecord::without_order(attempt, outcome)).await.map(|()| outcome.clone())
    }

    /// Replaces the outcome of an attempt, if that is provisional.
    pub(crate) async fn revise(&self, attempt: AttemptId, outcome: &Outcome) -> Result<(), RequestError> {
        let change = |record: &mut AttemptRecord| {
            let provisional = record.outcome.as_mut().filter(|recorded| recorded.is_provisional);
            provisional.map(|recorded| *recorded = outcome.clone()).is_some()
        };
        self.change(attempt, change).await.map(drop)
    }

    /// Records which pods of an attempt may still run although their objects are gone.
    pub(crate) async fn note_departed(&self, attempt: AttemptId, departed: &[DepartedPod]) -> Result<(), RequestError> {
        let change = |record: &mut AttemptRecord| {
            let changes = record.departed != departed;
            record.departed = departed.to_vec();
            changes
        };
        self.change(attempt, change).await.map(drop)
    }

    /// Records the progress of an attempt's Job.
    pub(crate) async fn note_job(&self, attempt: AttemptId, ledger: &JobLedger) -> Result<(), RequestError> {
        let change =
            |record: &mut AttemptRecord| record.job.replace(Box::new(ledger.clone())).as_deref() != Some(ledger);
        self.change(attempt, change).await.map(drop)
    }

    /// Deletes the record of an attempt, unless this version can't read it.
    pub(crate) async fn delete(&self, attempt: AttemptId) -> Result<(), RequestError> {
        let Some(map) = self.map_of(attempt) else { return Ok(()) };
        {
            let mut content = map.lock();
            if content.is_unreadable(attempt) {
                return Ok(());
            }
            content.remove(attempt);
        }
        self.store(&map).await?;
        self.lock().by_attempt.remove(&attempt);
        Ok(())
    }

    /// Returns once the API server has all changes that were made before the call. Can be cancelled
    /// and called again.
    pub(crate) async fn store(&self, map: &Arc<RecordMap>) -> Result<(), RequestError> {
        let (wanted, failures, is_new) = {
            let content = map.lock();
            (content.changes, content.failures, content.version.is_none())
        };
        // Only one config map is created at a time. Records that arrive meanwhile share the next
        // one.
        let _creating = if is_new { Some(self.creating.lock().await) } else { None };
        let _writing = map.writing.lock().await;
        {
            let content = map.lock();
            if content.stored_changes >= wanted {
                return Ok(());
            }
            // Somebody else's write failed while this one waited. If the API server does not
            // respond, not everybody has to wait for its own timeout.
            if let Some(error) = &content.last_error
                && content.failures > failures
            {
                return Err(error.clone());
            }
        }
        let stored = self.write(map).await;
        if let Err(error) = &stored {
            let mut content = map.lock();
            content.failures += 1;
            content.last_error = Some(error.clone());
        }
        stored
    }

    /// Creates, replaces or deletes the config map.
    async fn write(&self, map: &Arc<RecordMap>) -> Result<(), RequestError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let permit = self.api.permit().await;
            // From here on, new records go into another config map.
            self.lock().open.take_if(|open| Arc::ptr_eq(open, map));
            let (changes, records, version) = {
                let content = map.lock();
                (content.changes, content.records.clone(), content.version.clone())
            };
            let written = match &version {
                _ if records.is_empty() => {
                    self.delete_map(permit, &map.name, &DeleteParams::default()).await.map(|()| None)
                }
                None => {
                    let object = self.config_map(map, records, None);
                    self.api.post(permit, &self.config_maps, &object).await.map(Written::version)
                }
                Some(_) => {
                    let object = self.config_map(map, records, version);
                    self.api.put(permit, &self.config_maps, &map.name, &object).await.map(Written::version)
                }
            };
            match written {
                Ok(version) => {
                    let mut content = map.lock();
                    (content.stored_changes, content.version) = (changes, version);
                    return Ok(());
                }
                // An earlier write was carried out without a response, or somebody else changed or
                // deleted the config map. The records in memory count.
                Err(error) if (error.is_conflict() || error.is_not_found()) && tries < MAX_TRIES => {
                    let existing = self.api.send(self.config_maps.get_opt(&map.name)).await?;
                    map.lock().version = existing.and_then(|map| map.metadata.resource_version);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Deletes a config map, if it exists.
    pub(crate) async fn delete_map(
        &self,
        permit: RequestPermit,
        name: &str,
        parameters: &DeleteParams,
    ) -> Result<(), RequestError> {
        match self.api.send_with(permit, self.config_maps.delete(name, parameters)).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    fn config_map(
        &self,
        map: &RecordMap,
        records: BTreeMap<String, StoredRecord>,
        version: Option<String>,
    ) -> ConfigMap {
        let leading_term = self.lock().leading_term.to_string();
        let labels = [(MANAGED_BY, MANAGER.to_owned()), (CLUSTER, self.cluster.to_string()), (RECORDS, leading_term)];
        let mut object = ConfigMap::default();
        object.metadata.name = Some(map.name.clone());
        object.metadata.labels = Some(labels.map(|(name, value)| (name.to_owned(), value)).into());
        object.metadata.resource_version = version;
        for (key, record) in records {
            match record {
                StoredRecord::Outlined(bytes) => drop(object.binary_data.get_or_insert_default().insert(key, bytes)),
                StoredRecord::Json(text) => drop(object.data.get_or_insert_default().insert(key, text)),
            }
        }
        object
    }
}
