//! Indices that tell a plan what is due, so that it need not look at every workload.

use imbl::{OrdMap, OrdSet};
use protocol::ids::{UnixMs, WorkloadKey};

use super::{State, Workload};

/// How long a record outlasts its workload at least. Watches combine changes in quick succession, and `kubectl wait`
/// doesn't look for its condition in a deletion.
const MIN_RECORD_MS: u64 = 3_000;

/// Indices for time limits, schedules and expiry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Timers {
    /// Workloads by the time when they exceed a limit.
    timeouts: OrdSet<(UnixMs, WorkloadKey)>,
    /// The number of unfinished workloads that name each workload in `sameClusterAs`.
    followers: OrdMap<WorkloadKey, u64>,
    /// All schedules.
    pub(super) schedules: OrdSet<WorkloadKey>,
    /// Schedules by the time when the planner has to look at them.
    wakeups: OrdSet<(UnixMs, WorkloadKey)>,
}

impl Timers {
    pub(super) fn insert(&mut self, workload: &Workload) {
        if let Some((at, _)) = workload.times_out_at() {
            self.timeouts.insert((at, workload.key.clone()));
        }
        if let Some(other) = followed_by(workload) {
            *self.followers.entry(other).or_default() += 1;
        }
        if workload.runs.is_some() {
            self.schedules.insert(workload.key.clone());
            self.wakeups.extend(workload.wakes_at().map(|at| (at, workload.key.clone())));
        }
    }

    pub(super) fn remove(&mut self, workload: &Workload) {
        if let Some((at, _)) = workload.times_out_at() {
            self.timeouts.remove(&(at, workload.key.clone()));
        }
        if let Some(other) = followed_by(workload)
            && let Some(count @ 2..) = self.followers.remove(&other)
        {
            self.followers.insert(other, count - 1);
        }
        if workload.runs.is_some() {
            self.schedules.remove(&workload.key);
            workload.wakes_at().and_then(|at| self.wakeups.remove(&(at, workload.key.clone())));
        }
    }
}

fn followed_by(workload: &Workload) -> Option<WorkloadKey> {
    let name = workload.spec.placement.same_cluster_as.as_ref().filter(|_| !workload.phase.is_terminal())?;
    Some(workload.key.sibling(name))
}

impl State {
    /// Returns the workloads that have exceeded a limit, the longest overdue first. It is unknown how long those in
    /// doubt have run.
    pub fn out_of_time(&self, now: UnixMs) -> impl Iterator<Item = &Workload> {
        let due = self.indices.timers.timeouts.iter().take_while(move |(at, _)| *at <= now);
        due.filter_map(|(_, key)| self.workload(key)).filter(|workload| !workload.in_doubt)
    }

    /// Returns the schedules that the planner has to look at, the longest overdue first.
    pub fn due_schedules(&self, now: UnixMs) -> impl Iterator<Item = &Workload> {
        let due = self.indices.timers.wakeups.iter().take_while(move |(at, _)| *at <= now);
        due.filter_map(|(_, key)| self.workload(key))
    }

    /// Returns true if watches may not have reported its end yet.
    pub(crate) fn has_just_ended(&self, key: &WorkloadKey, now: UnixMs) -> bool {
        let ended_at = self.workload(key).filter(|workload| !workload.delete_requested).and_then(|w| w.ended_at);
        ended_at.is_some_and(|at| now.0 < at.0.saturating_add(MIN_RECORD_MS))
    }

    /// Returns true if an unfinished workload could never be placed without this record. An array is of no use for that,
    /// and a deleted parent relies on expiry to delete its remaining tasks.
    pub(crate) fn is_followed(&self, key: &WorkloadKey) -> bool {
        self.indices.timers.followers.contains_key(key)
            && self.workload(key).is_none_or(|workload| workload.spec.array.is_none() && !workload.delete_requested)
    }
}
