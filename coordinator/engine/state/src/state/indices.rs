//! Indices of the workloads for the most frequent queries, such as queued workloads in order and
//! live attempts by cluster. `State::change` keeps them up to date. They are never stored: they are
//! rebuilt when a snapshot is read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::data::DataKey;
use protocol::ids::{ClusterName, CommandNumber, DataName, LogIndex, Namespace, PoolName, Uid, UnixMs, WorkloadKey};

use super::archive::{Archive, Archived};
use super::listing::Counts;
use super::live_indices::LiveIndices;
use super::queue_entry::EquivalenceClasses;
use super::{Attempt, QueueEntry, State, Workload};
use crate::lifecycle::Phase;
use crate::state::demand_mix::{DemandMix, GangRequest};
use crate::state::pools::Pools;
use crate::state::usage::{self, Usage, UsageByPool};

/// A position in the queue. Higher priorities come first, then earlier submissions. Pools can delay
/// workloads that have attained much service: these are placed as if they had been submitted later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueKey {
    priority: Reverse<i32>,
    delayed_submission: UnixMs,
    order: u64,
}

impl QueueKey {
    /// Returns the position of a queued workload.
    pub fn of(workload: &Workload) -> Self {
        if workload.blocked_by.is_some() {
            // It gets its position back once its pipeline goes on.
            return Self::new(i32::MIN, UnixMs(u64::MAX), workload.order);
        }
        Self::delayed_by(workload, workload.late_ms)
    }

    /// Returns the position that a workload with an attempt gets when it is queued again.
    pub(crate) fn when_queued_again(workload: &Workload, pools: &Pools, now: UnixMs) -> Self {
        Self::delayed_by(workload, workload.queue_delay(pools, now))
    }

    fn delayed_by(workload: &Workload, ms: u64) -> Self {
        let delayed_submission = UnixMs(workload.submitted_at.0.saturating_add(ms));
        Self::new(workload.spec.priority, delayed_submission, workload.order)
    }

    pub(super) fn new(priority: i32, delayed_submission: UnixMs, order: u64) -> Self {
        Self { priority: Reverse(priority), delayed_submission, order }
    }

    /// Returns the number of its workload among all workloads, in the order of submission.
    pub fn order(&self) -> u64 {
        self.order
    }

    /// Returns true if it is ahead of the other not just because it was submitted first: its
    /// priority is higher, or its workload has attained less service.
    pub fn outranks(&self, other: &Self) -> bool {
        self < other && (self.priority < other.priority || self.order > other.order)
    }
}

impl fmt::Display for QueueKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.priority.0, self.delayed_submission, self.order)
    }
}

impl FromStr for QueueKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(3, '.');
        let mut next = || parts.next().ok_or("a queue position has three parts");
        let bad = |_| "a part of the queue position is not a number";
        Ok(Self {
            priority: Reverse(next()?.parse().map_err(bad)?),
            delayed_submission: UnixMs(next()?.parse().map_err(bad)?),
            order: next()?.parse().map_err(bad)?,
        })
    }
}

/// Indices of the workloads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Indices {
    /// The equivalence classes of queued workloads.
    pub equivalence_classes: EquivalenceClasses,
    /// Workloads with a live attempt, by its cluster and the number of its launch.
    pub live: BTreeMap<ClusterName, OrdMap<CommandNumber, WorkloadKey>>,
    /// Workloads with a live attempt, by what every plan looks for.
    pub(crate) live_indices: LiveIndices,
    /// Elastic workloads with a live attempt.
    pub elastic: OrdSet<WorkloadKey>,
    /// Serving workloads whose live attempt lacks members.
    pub short_of_members: OrdSet<WorkloadKey>,
    /// Workloads whose live attempt was backfilled on reserved capacity, by the workload for which
    /// that is reserved.
    pub backfilled_for: OrdMap<Uid, OrdSet<WorkloadKey>>,
    /// The usage and demand of each pool.
    pub usage: UsageByPool,
    /// Queued workloads with a backoff, by its end.
    pub backoffs: OrdSet<(UnixMs, WorkloadKey)>,
    /// Workloads that have released capacity, by the last time that they did.
    pub(crate) released: OrdSet<(UnixMs, WorkloadKey)>,
    /// Ended workloads whose record expires, by the time when it does.
    pub(crate) expiries: OrdSet<(UnixMs, WorkloadKey)>,
    /// Time limits, schedules, and records that must not expire yet.
    pub(crate) timers: super::timers::Timers,
    /// Ended workloads in memory, by the log entry that last changed them.
    pub(crate) ended: OrdSet<(LogIndex, WorkloadKey)>,
    /// The same for parents, schedules and workloads with finalizers, which are never archived.
    pub(crate) ended_parents: OrdSet<(LogIndex, WorkloadKey)>,
    /// Parents by the first name that they own for tasks.
    pub(crate) parents: OrdMap<WorkloadKey, WorkloadKey>,
    /// The number of tasks in each namespace, archived or not.
    pub(crate) task_counts: Counts,
    /// Queued workloads that wait for others, by the names of those.
    pub(crate) dependents: OrdMap<WorkloadKey, OrdSet<WorkloadKey>>,
    /// Workloads that have not ended, by the data that they use.
    pub(crate) readers: OrdMap<DataKey, OrdSet<WorkloadKey>>,
    /// The requests of all workloads, in any phase, archived or not.
    pub(crate) mix: DemandMix,
    /// The number of workloads in each phase, archived or not.
    pub(crate) phases: BTreeMap<Phase, u64>,
    /// The number of workloads in each namespace, archived or not.
    pub(crate) counts: Counts,
    /// The number of queued workloads of each account.
    pub(crate) queued_by: OrdMap<String, u64>,
}

impl Indices {
    /// Builds the indices from the workloads.
    pub(crate) fn rebuilt<'a>(workloads: impl Iterator<Item = &'a Workload>, archive: &Archive) -> Self {
        let mut indices = Self::default();
        for workload in workloads {
            indices.insert(workload);
            indices.count_new(workload);
            indices.count_task(&workload.key, workload.task.is_some());
        }
        for (key, archived) in archive.all() {
            indices.insert_archived(key, archived);
            indices.count_task(key, archived.is_task);
            indices.mix.add(&archived.alike.asks);
            indices.counts.add(&key.namespace, archived.bytes.into());
        }
        indices
    }

    /// Counts a new workload.
    pub(super) fn count_new(&mut self, workload: &Workload) {
        self.mix.add_gang(&workload.spec.gang());
        self.counts.add(&workload.key.namespace, workload.stored_bytes());
    }

    /// Stops counting a deleted workload, which had these requests and a specification of this
    /// size.
    pub(super) fn count_deleted(&mut self, namespace: &Namespace, asks: &GangRequest, bytes: u64) {
        self.mix.remove(asks);
        self.counts.remove(namespace, bytes);
    }

    /// Adds an archived workload.
    pub(super) fn insert_archived(&mut self, key: &WorkloadKey, archived: &Archived) {
        *self.phases.entry(archived.phase).or_default() += 1;
        if let Some(at) = archived.expires_at {
            self.expiries.insert((at, key.clone()));
        }
    }

    /// Removes an archived workload that is deleted.
    pub(super) fn remove_archived(&mut self, key: &WorkloadKey, archived: &Archived) {
        self.decrement_phase(archived.phase);
        if let Some(at) = archived.expires_at {
            self.expiries.remove(&(at, key.clone()));
        }
    }

    fn ended_like(&mut self, workload: &Workload) -> &mut OrdSet<(LogIndex, WorkloadKey)> {
        if workload.stays_in_memory() { &mut self.ended_parents } else { &mut self.ended }
    }

    fn count_task(&mut self, key: &WorkloadKey, is_task: bool) {
        if is_task {
            self.task_counts.add(&key.namespace, 0);
        }
    }

    fn decrement_phase(&mut self, phase: Phase) {
        let Some(count) = self.phases.get_mut(&phase) else { return };
        *count -= 1;
        if *count == 0 {
            self.phases.remove(&phase);
        }
    }

    pub(super) fn insert(&mut self, workload: &Workload) {
        *self.phases.entry(workload.phase).or_default() += 1;
        if let Some(submitter) = workload.submitter.as_ref().filter(|_| counts_as_queued(workload)) {
            *self.queued_by.entry(submitter.account.clone()).or_default() += 1;
        }
        if workload.is_in_queue() {
            let queue = &mut self.usage.entry(workload.pool.clone()).or_default().queue;
            queue.insert(QueueKey::of(workload), self.equivalence_classes.insert(workload));
            if let Some(until) = workload.not_before {
                self.backoffs.insert((until, workload.key.clone()));
            }
        }
        for other in dependency_keys(workload) {
            self.dependents.entry(other).or_default().insert(workload.key.clone());
        }
        if let Some(at) = workload.last_release() {
            self.released.insert((at, workload.key.clone()));
        }
        self.timers.insert(workload);
        if let Some(at) = workload.expires_at() {
            self.expiries.insert((at, workload.key.clone()));
        }
        if workload.phase.is_terminal() {
            self.ended_like(workload).insert((workload.version, workload.key.clone()));
        }
        for name in data_in_use(workload) {
            self.readers.entry(name.clone()).or_default().insert(workload.key.clone());
        }
        self.parents.extend(workload.task_keys().map(|keys| (keys.start, workload.key.clone())));
        usage::add_workload(&mut self.usage, workload);
        if let Some(attempt) = workload.live_attempt() {
            self.live.entry(attempt.cluster.clone()).or_default().insert(attempt.launch, workload.key.clone());
            self.live_indices.insert(workload, attempt);
            if workload.spec.elastic().next().is_some() {
                self.elastic.insert(workload.key.clone());
            }
            if !workload.lacking_members().is_empty() {
                self.short_of_members.insert(workload.key.clone());
            }
            for holder in &attempt.decision.bypassed {
                self.backfilled_for.entry(holder.uid).or_default().insert(workload.key.clone());
            }
        }
    }

    pub(super) fn remove(&mut self, workload: &Workload) {
        if let Some(submitter) = workload.submitter.as_ref().filter(|_| counts_as_queued(workload))
            && let Some(count @ 2..) = self.queued_by.remove(&submitter.account)
        {
            self.queued_by.insert(submitter.account.clone(), count - 1);
        }
        self.decrement_phase(workload.phase);
        if workload.is_in_queue() {
            let queue = self.usage.get_mut(&workload.pool).map(|usage| &mut usage.queue);
            if let Some(entry) = queue.and_then(|queue| queue.remove(&QueueKey::of(workload))) {
                self.equivalence_classes.remove(&entry, QueueKey::of(workload));
            }
            if let Some(until) = workload.not_before {
                self.backoffs.remove(&(until, workload.key.clone()));
            }
        }
        for other in dependency_keys(workload) {
            if let Some(all) = self.dependents.get_mut(&other) {
                all.remove(&workload.key);
                if all.is_empty() {
                    self.dependents.remove(&other);
                }
            }
        }
        if let Some(at) = workload.last_release() {
            self.released.remove(&(at, workload.key.clone()));
        }
        self.timers.remove(workload);
        if let Some(at) = workload.expires_at() {
            self.expiries.remove(&(at, workload.key.clone()));
        }
        if workload.phase.is_terminal() {
            self.ended_like(workload).remove(&(workload.version, workload.key.clone()));
        }
        for name in data_in_use(workload) {
            if let Some(all) = self.readers.get_mut(name) {
                all.remove(&workload.key);
                if all.is_empty() {
                    self.readers.remove(name);
                }
            }
        }
        if let Some(keys) = workload.task_keys() {
            self.parents.remove(&keys.start);
        }
        usage::remove_workload(&mut self.usage, workload);
        let Some(attempt) = workload.live_attempt() else { return };
        self.live_indices.remove(attempt);
        if let Some(in_cluster) = self.live.get_mut(&attempt.cluster) {
            in_cluster.remove(&attempt.launch);
            if in_cluster.is_empty() {
                self.live.remove(&attempt.cluster);
            }
        }
        self.elastic.remove(&workload.key);
        self.short_of_members.remove(&workload.key);
        for holder in &attempt.decision.bypassed {
            if let Some(all) = self.backfilled_for.get_mut(&holder.uid) {
                all.remove(&workload.key);
                if all.is_empty() {
                    self.backfilled_for.remove(&holder.uid);
                }
            }
        }
    }
}

/// Returns true if it counts against its user's limit. An array counts once, however many of its tasks are queued.
fn counts_as_queued(workload: &Workload) -> bool {
    workload.phase == Phase::Queued && workload.task.is_none()
}

/// Returns the data that a workload uses, until it ends.
fn data_in_use(workload: &Workload) -> impl Iterator<Item = &DataKey> {
    let named = workload.spec.data.iter().map(|need| &need.data);
    named.filter(|_| !workload.phase.is_terminal())
}

fn dependency_keys(workload: &Workload) -> impl Iterator<Item = WorkloadKey> + '_ {
    let namespace = &workload.key.namespace;
    let is_waiting = workload.is_in_queue() || (workload.tasks.is_some() && !workload.phase.is_terminal());
    workload
        .awaits
        .keys()
        .filter(move |_| is_waiting)
        .map(|name| WorkloadKey { namespace: namespace.clone(), name: name.clone() })
}

impl State {
    /// Returns the workload with this name, unless it is archived.
    pub fn workload(&self, key: &WorkloadKey) -> Option<&Workload> {
        self.workloads.get(key).map(|workload| &**workload)
    }

    /// Returns all workloads that are not archived, by name.
    pub fn workloads(&self) -> impl DoubleEndedIterator<Item = &Workload> {
        self.workloads.values().map(|workload| &**workload)
    }

    /// Changes a workload and everything that is derived from it. If the workload has ended and its
    /// deletion was requested, it is removed and returned.
    pub(crate) fn change(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Workload)) -> Option<Arc<Workload>> {
        let shared = self.workloads.get_mut(key)?;
        self.indices.remove(shared);
        let workload = Arc::make_mut(shared);
        change(workload);
        if workload.phase == Phase::Queued {
            workload.late_ms = workload.queue_delay(&self.pools, self.now);
        }
        workload.is_over_budget = self.accounts.obstacle(&self.pools, workload).is_some();
        self.accounts.observe(workload, &self.clusters, &self.pools, self.now);
        let is_needed = workload.has_finalizers() || workload.tasks.as_ref().is_some_and(|tasks| tasks.has_records);
        if workload.delete_requested && workload.phase.is_terminal() && !is_needed {
            self.indices.count_deleted(
                &key.namespace,
                &GangRequest::of(&workload.spec.gang()),
                workload.stored_bytes(),
            );
            let gone = self.workloads.remove(key)?;
            self.note_deleted(key, gone.uid, gone.task.is_some());
            return Some(gone);
        }
        self.indices.insert(workload);
        None
    }

    /// Retires the UID of a deleted workload. Those of tasks are not remembered: no client submits them, and they would
    /// displace all others.
    pub(super) fn note_deleted(&mut self, key: &WorkloadKey, uid: Uid, is_task: bool) {
        self.by_uid.remove(&uid);
        if is_task {
            self.indices.task_counts.remove(&key.namespace, 0);
        } else {
            Arc::make_mut(&mut self.deleted).add(uid, self.now, self.level);
        }
    }

    /// Counts a workload again whose specification or metadata has changed.
    pub(crate) fn recount(&mut self, before: &Workload) {
        let Some(now) = self.workloads.get(&before.key) else { return };
        self.indices.count_deleted(&before.key.namespace, &GangRequest::of(&before.spec.gang()), before.stored_bytes());
        self.indices.count_new(now);
    }

    /// Changes a workload whose live attempt keeps its members, and is neither stopped nor ended. Of all
    /// indices only the counts of phases depend on that. Most entries of the log are such changes.
    pub(crate) fn change_progress(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Workload)) {
        let Some(workload) = self.workloads.get_mut(key).map(Arc::make_mut) else { return };
        self.indices.decrement_phase(workload.phase);
        let was_in_doubt = workload.in_doubt;
        change(workload);
        if was_in_doubt {
            self.accounts.observe(workload, &self.clusters, &self.pools, self.now);
        }
        debug_assert!(
            workload.live_attempt().is_some() && workload.phase != Phase::Queued && !workload.phase.is_terminal()
        );
        *self.indices.phases.entry(workload.phase).or_default() += 1;
    }

    /// Adds a new workload.
    pub(crate) fn add(&mut self, mut workload: Workload) {
        workload.late_ms = workload.queue_delay(&self.pools, self.now);
        workload.is_over_budget = self.exhausted_budget(&workload).is_some();
        self.indices.insert(&workload);
        self.indices.count_new(&workload);
        self.indices.count_task(&workload.key, workload.task.is_some());
        self.by_uid.insert(workload.uid, workload.key.clone());
        self.workloads.insert(workload.key.clone(), Arc::new(workload));
    }

    /// Returns the queued workloads of a pool whose stored position differs from the one that the
    /// pool's order gives them now.
    pub(crate) fn with_stale_position(&self, pool: &PoolName) -> Vec<WorkloadKey> {
        let queue = self.indices.usage.get(pool).into_iter().flat_map(|usage| usage.queue.values());
        let is_current = |w: &Workload| w.late_ms == w.queue_delay(&self.pools, self.now);
        let is_stale = |key: &&WorkloadKey| self.workload(key).is_some_and(|w| !is_current(w));
        queue.map(|entry| &entry.key).filter(is_stale).cloned().collect()
    }

    /// Returns what all workloads request, archived or not.
    pub fn mix(&self) -> &DemandMix {
        &self.indices.mix
    }

    /// Returns the ended workloads whose record has expired, the longest overdue first.
    pub fn overdue(&self, now: UnixMs) -> impl Iterator<Item = (&WorkloadKey, Uid)> {
        let due = self.indices.expiries.iter().take_while(move |(at, _)| *at <= now);
        due.filter(move |(_, key)| !self.is_followed(key) && !self.has_just_ended(key, now))
            .filter_map(|(_, key)| Some((key, self.find(key)?.uid())))
    }

    /// Returns the entry at a position of a pool's queue.
    pub fn queue_entry(&self, pool: &PoolName, key: QueueKey) -> Option<&QueueEntry> {
        self.indices.usage.get(pool)?.queue.get(&key)
    }

    /// Returns the workload with this UID, unless it is archived.
    pub fn workload_by_uid(&self, uid: Uid) -> Option<&Workload> {
        self.workload(self.by_uid.get(&uid)?)
    }

    /// Returns the live attempts that were backfilled on capacity which is reserved for this
    /// workload. They are preempted once it can start without them.
    pub fn backfilled_for(&self, of: Uid) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let keys = self.indices.backfilled_for.get(&of).into_iter().flatten();
        keys.filter_map(|key| {
            let workload = self.workload(key)?;
            Some((workload, workload.live_attempt()?))
        })
    }

    /// Returns the workloads that use the data of this location and have not ended, by name.
    pub fn readers(&self, data: &DataName) -> BTreeSet<&WorkloadKey> {
        let readers = &self.indices.readers;
        let uri = self.data.get(data).and_then(|location| location.spec.uri.as_ref());
        let below = uri.into_iter().flat_map(|uri| {
            let keys = readers.range(DataKey::Uri(uri.clone())..);
            keys.take_while(|(key, _)| matches!(key, DataKey::Uri(below) if below.as_str().starts_with(uri.as_str())))
        });
        let by_uri = below.filter(|(key, _)| self.data.find(key).is_some_and(|(name, _)| name == data));
        let by_name = readers.get(&DataKey::Name(data.clone()));
        by_name.into_iter().chain(by_uri.map(|(_, readers)| readers)).flatten().collect()
    }

    /// Returns the elastic workloads that have a live attempt.
    pub fn elastic(&self) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let all = self.indices.elastic.iter().filter_map(|key| self.workload(key));
        all.filter_map(|workload| Some((workload, workload.live_attempt()?)))
    }

    /// Returns what a pool's workloads hold and request, or `None` if all of them have ended.
    pub fn usage(&self, pool: &PoolName) -> Option<&Usage> {
        self.indices.usage.get(pool)
    }

    /// Returns the live attempts in a cluster, in the order of their launches.
    pub fn live_in<'a>(&'a self, cluster: &ClusterName) -> Box<dyn Iterator<Item = (&'a Workload, &'a Attempt)> + 'a> {
        let keys = self.indices.live.get(cluster).into_iter().flat_map(OrdMap::values);
        Box::new(keys.filter_map(|key| {
            let workload = self.workload(key)?;
            Some((workload, workload.live_attempt()?))
        }))
    }
}
