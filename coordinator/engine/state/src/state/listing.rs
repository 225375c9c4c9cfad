//! Queries for lists and pages: workloads by namespace and name, by position in the queue, and the
//! most recently ended ones. Each query costs as much as the page that it returns, not as much as
//! all workloads.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use imbl::OrdMap;
use itertools::Itertools;
use protocol::ids::{ClusterName, LogIndex, Namespace, Uid, WorkloadKey, WorkloadName};
use protocol::workload::WorkloadSpec;
use record::{Record, Writer};

use super::{Archived, QueueEntry, QueueKey, State, TASK_BYTES, Workload};
use crate::lifecycle::Phase;

/// Returns the encoded size of a specification, in bytes, plus [`TASK_BYTES`] for each task of an array.
pub fn stored_size(spec: &WorkloadSpec) -> u64 {
    encoded_size(spec) + spec.array.as_ref().map_or(0, |array| u64::from(array.indexes.len()) * TASK_BYTES)
}

pub(crate) fn encoded_size(value: &impl Record) -> u64 {
    let mut writer = Writer::default();
    value.write(&mut writer);
    writer.finish().0.len() as u64
}

/// The number and size of some workloads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Count {
    workloads: usize,
    /// The total size of their specifications.
    bytes: u64,
}

/// The number and size of the workloads in each namespace. Namespaces without workloads have no
/// entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    all: Count,
    by_namespace: BTreeMap<Namespace, Count>,
}

impl Counts {
    /// Counts a new workload.
    pub(super) fn add(&mut self, namespace: &Namespace, bytes: u64) {
        if !self.by_namespace.contains_key(namespace) {
            self.by_namespace.insert(namespace.clone(), Count::default());
        }
        for count in self.by_namespace.get_mut(namespace).into_iter().chain([&mut self.all]) {
            count.workloads += 1;
            count.bytes += bytes;
        }
    }

    /// Stops counting a deleted workload.
    pub(super) fn remove(&mut self, namespace: &Namespace, bytes: u64) {
        let Some(count) = self.by_namespace.get_mut(namespace) else { return };
        let is_last = count.workloads == 1;
        for count in [count, &mut self.all] {
            count.workloads -= 1;
            count.bytes -= bytes;
        }
        if is_last {
            self.by_namespace.remove(namespace);
        }
    }

    fn of(&self, namespace: Option<&Namespace>) -> Count {
        match namespace {
            Some(namespace) => self.by_namespace.get(namespace).copied().unwrap_or_default(),
            None => self.all,
        }
    }
}

/// A workload that is either in memory or archived.
#[derive(Debug, Clone, Copy)]
pub enum WorkloadRecord<'a> {
    /// The complete workload.
    InMemory(&'a Arc<Workload>),
    /// Its name and a summary. The complete workload is on the replicas' disks.
    Archived(&'a WorkloadKey, &'a Archived),
}

impl<'a> WorkloadRecord<'a> {
    /// Returns its name.
    pub fn key(self) -> &'a WorkloadKey {
        match self {
            Self::InMemory(workload) => &workload.key,
            Self::Archived(key, _) => key,
        }
    }

    /// Returns its pool, if that is known.
    pub fn pool(self) -> Option<&'a protocol::ids::PoolName> {
        match self {
            Self::InMemory(workload) => Some(&workload.pool),
            Self::Archived(_, archived) => archived.pool(),
        }
    }

    /// Returns its ID.
    pub fn uid(self) -> Uid {
        match self {
            Self::InMemory(workload) => workload.uid,
            Self::Archived(_, archived) => archived.uid,
        }
    }

    /// Returns true if it is a task of another workload.
    pub fn is_task(self) -> bool {
        match self {
            Self::InMemory(workload) => workload.task.is_some(),
            Self::Archived(_, archived) => archived.is_task,
        }
    }

    /// Returns its phase.
    pub fn phase(self) -> Phase {
        match self {
            Self::InMemory(workload) => workload.phase,
            Self::Archived(_, archived) => archived.phase,
        }
    }

    /// Returns the log entry that last changed it.
    pub fn version(self) -> LogIndex {
        match self {
            Self::InMemory(workload) => workload.version,
            Self::Archived(_, archived) => archived.version,
        }
    }

    /// Returns the cluster of its last attempt.
    pub fn cluster(self) -> Option<&'a ClusterName> {
        match self {
            Self::InMemory(workload) => workload.attempts.last().map(|attempt| &attempt.cluster),
            Self::Archived(_, archived) => archived.cluster(),
        }
    }
}

/// Workloads in the order of their keys.
pub type WorkloadRecords<'a> = Box<dyn Iterator<Item = WorkloadRecord<'a>> + 'a>;

impl State {
    /// Returns the workload with this name, archived or not.
    pub fn find(&self, key: &WorkloadKey) -> Option<WorkloadRecord<'_>> {
        if let Some(workload) = self.workloads.get(key) {
            return Some(WorkloadRecord::InMemory(workload));
        }
        let (key, archived) = self.archive.all().get_key_value(key)?;
        Some(WorkloadRecord::Archived(key, archived))
    }

    /// Returns the number of workloads in a namespace, or in all of them if it is `None`.
    pub fn count(&self, namespace: Option<&Namespace>) -> usize {
        self.indices.counts.of(namespace).workloads
    }

    /// Returns how many of the workloads of [`Self::count`] are tasks.
    pub fn count_tasks(&self, namespace: Option<&Namespace>) -> usize {
        self.indices.task_counts.of(namespace).workloads
    }

    /// Returns the namespaces that have workloads.
    pub fn namespaces(&self) -> impl Iterator<Item = &Namespace> {
        self.indices.counts.by_namespace.keys()
    }

    /// Returns the total size of the specifications and metadata in a namespace, or in all, in bytes.
    pub fn stored_bytes(&self, namespace: Option<&Namespace>) -> u64 {
        self.indices.counts.of(namespace).bytes
    }

    /// Returns the number of workloads in each phase. Phases without workloads have no entry.
    pub fn phases(&self) -> &BTreeMap<Phase, u64> {
        &self.indices.phases
    }

    /// Returns the workloads of a namespace that come after a key, in the order of their keys.
    /// `None` stands for all namespaces, and for the beginning of the list.
    pub fn list(&self, namespace: Option<&Namespace>, after: Option<&WorkloadKey>) -> WorkloadRecords<'_> {
        let first_key = |namespace: &Namespace| WorkloadKey { namespace: namespace.clone(), name: first_name() };
        let start: Bound<WorkloadKey> = match (after, namespace) {
            (Some(after), Some(namespace)) if after.namespace < *namespace => Included(first_key(namespace)),
            (Some(after), _) => Excluded(after.clone()),
            (None, Some(namespace)) => Included(first_key(namespace)),
            (None, None) => Unbounded,
        };
        self.list_from(namespace, start)
    }

    /// Returns the same without tasks. It skips all those of a parent in one step.
    pub fn list_without_tasks(
        &self,
        namespace: Option<&Namespace>,
        after: Option<&WorkloadKey>,
    ) -> WorkloadRecords<'_> {
        let mut records = self.list(namespace, after);
        if self.count_tasks(namespace) == 0 {
            return records;
        }
        let namespace = namespace.cloned();
        Box::new(std::iter::from_fn(move || {
            loop {
                let record = records.next()?;
                if !record.is_task() {
                    return Some(record);
                }
                if let Some(keys) = self.parent_of(record.key()).and_then(Workload::task_keys) {
                    records = self.list_from(namespace.as_ref(), Included(keys.end));
                }
            }
        }))
    }

    fn list_from(&self, namespace: Option<&Namespace>, start: Bound<WorkloadKey>) -> WorkloadRecords<'_> {
        let mut in_memory = self.workloads.range::<_, WorkloadKey>((start.clone(), Unbounded)).peekable();
        let mut archived = self.archive.all().range::<_, WorkloadKey>((start, Unbounded)).peekable();
        // Both are in the order of keys, and no key is in both.
        let merged = std::iter::from_fn(move || match (in_memory.peek(), archived.peek()) {
            (Some((in_memory_key, _)), Some((archived_key, _))) if archived_key < in_memory_key => {
                archived.next().map(|(k, a)| WorkloadRecord::Archived(k, a))
            }
            (None, _) => archived.next().map(|(k, a)| WorkloadRecord::Archived(k, a)),
            _ => in_memory.next().map(|(_, workload)| WorkloadRecord::InMemory(workload)),
        });
        match namespace.cloned() {
            Some(wanted) => Box::new(merged.take_while(move |workload| workload.key().namespace == wanted)),
            None => Box::new(merged),
        }
    }

    /// Returns the workloads with this name, in all namespaces.
    pub fn named(&self, name: &WorkloadName) -> WorkloadRecords<'_> {
        let name = name.clone();
        let namespaces = self.indices.counts.by_namespace.keys();
        let keys = namespaces.map(move |n| WorkloadKey { namespace: n.clone(), name: name.clone() });
        Box::new(keys.filter_map(|key| self.find(&key)))
    }

    /// Returns the number of queued workloads.
    pub fn queue_length(&self) -> usize {
        self.indices.usage.values().map(|usage| usage.queue.len()).sum()
    }

    /// Returns the queued workloads, in the order of the queue.
    pub fn waiting(&self) -> impl Iterator<Item = &WorkloadKey> {
        self.queue_from(Unbounded).map(|(_, entry)| &entry.key)
    }

    /// Returns the queued workloads behind a position, in the order of the queue. `None` stands for
    /// the beginning of the queue.
    pub fn behind(&self, position: Option<QueueKey>) -> impl Iterator<Item = (QueueKey, &Workload)> {
        let queue = self.queue_from(position.map_or(Unbounded, Excluded));
        queue.filter_map(|(position, entry)| Some((*position, self.workload(&entry.key)?)))
    }

    /// Merges the queues of all pools.
    fn queue_from(&self, start: Bound<QueueKey>) -> impl Iterator<Item = (&QueueKey, &QueueEntry)> {
        let queues = self.indices.usage.values().map(move |usage| usage.queue.range((start, Unbounded)));
        queues.kmerge_by(|one, other| one.0 < other.0)
    }

    /// Returns the occupied positions up to this one, nearest first.
    pub fn ahead(&self, position: QueueKey) -> impl Iterator<Item = QueueKey> {
        let queues = self.indices.usage.values().map(move |usage| usage.queue.range(..=position).rev());
        queues.kmerge_by(|one, other| one.0 > other.0).map(|(position, _)| *position)
    }

    /// Returns the workloads that have a live attempt, by cluster.
    pub fn live(&self) -> impl Iterator<Item = &Workload> {
        self.indices.live.values().flat_map(OrdMap::values).filter_map(|key| self.workload(key))
    }

    /// Returns the ended workloads in memory, the most recently changed first.
    pub fn ended(&self) -> impl Iterator<Item = &Workload> {
        let parents = self.indices.ended_parents.iter().rev();
        self.indices
            .ended
            .iter()
            .rev()
            .merge_by(parents, |one, other| one > other)
            .filter_map(|(_, key)| self.workload(key))
    }

    /// Returns the number of live attempts in a cluster.
    pub fn live_count(&self, cluster: &ClusterName) -> usize {
        self.indices.live.get(cluster).map_or(0, OrdMap::len)
    }
}

/// Returns the first possible name: names begin with a letter or a digit.
fn first_name() -> WorkloadName {
    WorkloadName::new("0").expect("a digit is a name")
}
