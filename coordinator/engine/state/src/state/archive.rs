//! Ended workloads that have been moved out of memory. The engine needs only a little of each: its
//! name and uid, which stay taken, how it ended, where its last attempt was, and what it requested.
//! Each replica keeps the complete record on disk, under a number that is the same on all replicas.
//!
//! `commands::archive` moves them. Whoever applies that command gets the complete workloads, and
//! must store them ([`Applied::archived`](crate::Applied)).

use std::sync::Arc;

use imbl::OrdMap;
use protocol::api::ClientMetadata;
use protocol::ids::{ClusterName, LogIndex, PoolName, Uid, UnixMs, WorkloadKey};
use record::Record;

use super::codec::packed;
use super::{State, Workload};
use crate::level::Level;
use crate::lifecycle::Phase;
use crate::state::demand_mix::GangRequest;

/// The number of ended workloads that stay in memory, the most recent ones: pages show them first.
pub const KEPT_ENDED: usize = 1_000;
/// How long a workload stays in memory after its end, in ms. Plans need it until capacity frames show its resources
/// as free. Any longer, and ended workloads would be most of a busy fleet's snapshots.
const SETTLED_MS: u64 = super::recently_ended::SETTLING_MS + 1_000;
/// The most workloads that one plan archives.
const MAX_PER_PLAN: usize = 2_000;

/// The archived workloads, as far as they are in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(check = Archive::indexed)]
pub struct Archive {
    /// The number of workloads and pages of the accounts ever archived, and the number of the next one.
    numbered: u64,
    #[n(with = codec)]
    by_key: OrdMap<WorkloadKey, Archived>,
    /// Details that archived workloads share. Each value is stored once, with the number of
    /// workloads that have it.
    #[n(skip)]
    shared: OrdMap<Arc<SharedDetails>, u64>,
}

/// Details that an archived workload has in common with many others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
#[n(name = "Alike")]
pub(crate) struct SharedDetails {
    /// The cluster of its last attempt.
    cluster: Option<ClusterName>,
    /// The requests of its members.
    pub(crate) asks: GangRequest,
    /// Its pool, which decides who may see it.
    #[n(2, default, level = 4)]
    pool: Option<PoolName>,
}

/// The part of an archived workload that stays in memory.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Archived {
    /// The number of its record on disk.
    pub number: u64,
    /// Its ID.
    pub uid: Uid,
    /// The phase in which it ended.
    pub phase: Phase,
    /// The log entry that last changed it.
    pub version: LogIndex,
    /// When its record expires; `None` if never.
    pub expires_at: Option<UnixMs>,
    /// The encoded size of its specification, in bytes.
    pub(crate) bytes: u32,
    pub(crate) alike: Arc<SharedDetails>,
    /// Its metadata, if that was changed after its record was written.
    #[n(7, default, level = 4)]
    pub metadata: Option<Arc<ClientMetadata>>,
    /// True if it is a task. Its record has no specification: see [`Workload::inherit_from`].
    #[n(70, default, level = 7)]
    pub is_task: bool,
}

impl Archived {
    /// Returns the cluster of its last attempt.
    pub fn cluster(&self) -> Option<&ClusterName> {
        self.alike.cluster.as_ref()
    }

    /// Returns the size that counts against the storage limits.
    pub fn stored_bytes(&self) -> u64 {
        self.bytes.into()
    }

    /// Returns its pool, unless it was archived below feature level 4.
    pub fn pool(&self) -> Option<&PoolName> {
        self.alike.pool.as_ref()
    }
}

/// A workload that leaves memory, and has to be stored on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedWorkload {
    /// The number of its record on disk.
    pub number: u64,
    /// The complete workload.
    pub workload: Arc<Workload>,
}

impl Archive {
    /// Restores what is not stored.
    fn indexed(mut self) -> Result<Self, &'static str> {
        let mut all: Vec<(WorkloadKey, Archived)> = std::mem::take(&mut self.by_key).into_iter().collect();
        for (_, archived) in &mut all {
            if archived.number >= self.numbered {
                return Err("an archived workload has a number that was never assigned");
            }
            archived.alike = self.share(Arc::clone(&archived.alike));
        }
        self.by_key = packed(all);
        Ok(self)
    }

    /// Returns the shared copy of these details, and counts one more workload that has them.
    fn share(&mut self, details: Arc<SharedDetails>) -> Arc<SharedDetails> {
        if let Some((shared, count)) = self.shared.get_key_value_mut(&details) {
            *count += 1;
            return Arc::clone(shared);
        }
        self.shared.insert(Arc::clone(&details), 1);
        details
    }

    /// Returns the number for a new record on disk.
    pub(crate) fn take_number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered - 1
    }

    /// Gives a workload its number, and returns the part of it that stays in memory.
    fn summarise(&mut self, workload: &Workload, level: Level) -> Archived {
        let number = self.take_number();
        let cluster = workload.attempts.last().map(|attempt| attempt.cluster.clone());
        let pool = (level >= Level(4)).then(|| workload.pool.clone());
        let shared =
            self.share(Arc::new(SharedDetails { cluster, pool, asks: GangRequest::of(&workload.spec.gang()) }));
        Archived {
            number,
            uid: workload.uid,
            phase: workload.phase,
            version: workload.version,
            expires_at: workload.expires_at(),
            bytes: u32::try_from(workload.stored_bytes()).unwrap_or(u32::MAX),
            alike: shared,
            metadata: None,
            is_task: workload.task.is_some(),
        }
    }

    fn remove(&mut self, key: &WorkloadKey) -> Option<Archived> {
        let archived = self.by_key.remove(key)?;
        if let Some(count) = self.shared.get_mut(&archived.alike) {
            *count -= 1;
            if *count == 0 {
                self.shared.remove(&archived.alike);
            }
        }
        Some(archived)
    }

    /// Returns an archived workload by name.
    pub fn get(&self, key: &WorkloadKey) -> Option<&Archived> {
        self.by_key.get(key)
    }

    /// Returns all archived workloads, by name.
    pub fn all(&self) -> &OrdMap<WorkloadKey, Archived> {
        &self.by_key
    }

    /// Returns how many records were ever archived.
    pub fn next_number(&self) -> u64 {
        self.numbered
    }
}

impl State {
    /// Returns the ended workloads that should leave memory now, the longest ended first. At least
    /// `kept` of them stay.
    pub fn to_archive(&self, now: UnixMs, kept: usize) -> Vec<(WorkloadKey, Uid)> {
        let ended = &self.indices.ended;
        let oldest = ended.iter().take(ended.len().saturating_sub(kept).min(MAX_PER_PLAN));
        let oldest = oldest.filter_map(|(_, key)| self.workload(key));
        let is_settled = |w: &&Workload| w.ended_at.is_some_and(|at| at.0.saturating_add(SETTLED_MS) <= now.0);
        oldest.take_while(is_settled).map(|workload| (workload.key.clone(), workload.uid)).collect()
    }

    /// Moves an ended workload out of memory, unless its tasks, runs or finalizers still depend on it.
    pub(crate) fn archive(&mut self, key: &WorkloadKey) -> Option<ArchivedWorkload> {
        self.workload(key).filter(|workload| !workload.stays_in_memory())?;
        let workload = self.workloads.remove(key)?;
        self.indices.remove(&workload);
        let archived = self.archive.summarise(&workload, self.level);
        let number = archived.number;
        self.indices.insert_archived(key, &archived);
        self.archive.by_key.insert(key.clone(), archived);
        Some(ArchivedWorkload { number, workload })
    }

    /// Replaces the metadata of an archived workload. That of its record still counts as stored.
    pub(crate) fn relabel_archived(&mut self, key: &WorkloadKey, metadata: &Arc<ClientMetadata>, version: LogIndex) {
        let Some(archived) = self.archive.by_key.get_mut(key) else { return };
        self.indices.counts.remove(&key.namespace, archived.bytes.into());
        let before = archived.metadata.replace(metadata.clone()).map_or(0, |before| before.bytes());
        let bytes = (u64::from(archived.bytes) + metadata.bytes()).saturating_sub(before);
        (archived.bytes, archived.version) = (u32::try_from(bytes).unwrap_or(u32::MAX), version);
        self.indices.counts.add(&key.namespace, archived.bytes.into());
    }

    /// Gives an archived workload another name. Its record on disk keeps the old one.
    pub(super) fn rename_archived(&mut self, from: &WorkloadKey, to: &WorkloadKey) {
        let Some(archived) = self.archive.by_key.remove(from) else { return };
        self.indices.remove_archived(from, &archived);
        self.indices.insert_archived(to, &archived);
        self.by_uid.insert(archived.uid, to.clone());
        self.archive.by_key.insert(to.clone(), archived);
    }

    /// Deletes an archived workload.
    pub(crate) fn discard(&mut self, key: &WorkloadKey) -> Option<Archived> {
        let archived = self.archive.remove(key)?;
        self.indices.remove_archived(key, &archived);
        self.indices.count_deleted(&key.namespace, &archived.alike.asks, archived.bytes.into());
        self.note_deleted(key, archived.uid, archived.is_task);
        Some(archived)
    }
}

super::codec::stored_map!(codec, WorkloadKey, Archived);
