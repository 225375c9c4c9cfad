//! Counts of waits, preemptions and ends, on their way from the core to `/metrics`.
//!
//! They are made from the fleet's events, which only the leader reports, and only for commands of its own term. So no
//! event is counted twice in the fleet, whatever logs are replayed and snapshots installed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::commands::ChangedKeys;
use engine::state::{Attempt, PreemptionReason, State, Workload};
use protocol::control::{AttemptState, StopCause};
use protocol::errors::FailureClass;
use protocol::ids::{ClusterName, PoolName};
use protocol::placement::members;
use protocol::sku::Sku;

use crate::replica::FleetEvent;

/// The upper bounds of the histogram of waits, in seconds.
pub const WAIT_BUCKETS: [u64; 12] = [1, 10, 30, 60, 300, 900, 1_800, 3_600, 14_400, 43_200, 86_400, 604_800];
/// All labels of [`Outcome::Preempted`].
pub const PREEMPTION_REASONS: [&str; 10] = [
    "reclaim",
    "priority",
    "backfill",
    "attained_service",
    "extra_members",
    "consolidation",
    "stranded_gpus",
    "turn",
    "drain",
    "node_shutdown",
];
/// All labels of [`Outcome::Failed`].
pub const FAILURE_CLASSES: [&str; 5] = ["user", "infrastructure", "capacity", "idle", "time_limit"];

/// An event of an attempt that the metrics count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// It succeeded.
    Succeeded,
    /// It had to give up some or all of its members, for this reason.
    Preempted(&'static str),
    /// It had a failure of this class.
    Failed(&'static str),
}

/// A cluster and a GPU model; `None` stands for no GPUs.
pub type ClusterModel = (ClusterName, Option<Sku>);

/// The events of a pool, or of a model in a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of waits in each of [`WAIT_BUCKETS`] alone, followed by that of longer ones.
    pub waits: [u64; WAIT_BUCKETS.len() + 1],
    /// The sum of all waits.
    pub waited_ms: u64,
    /// The number of times that each outcome occurred.
    pub outcomes: BTreeMap<Outcome, u64>,
}

impl Counts {
    /// Adds other events.
    pub fn add(&mut self, other: &Counts) {
        self.waits.iter_mut().zip(other.waits).for_each(|(sum, more)| *sum += more);
        self.waited_ms = self.waited_ms.saturating_add(other.waited_ms);
        other.outcomes.iter().for_each(|(outcome, more)| *self.outcomes.entry(*outcome).or_default() += more);
    }

    fn count(&mut self, event: &FleetEvent, workload: &Workload, attempt: &Attempt) {
        let outcome = match event {
            FleetEvent::WorkloadBound { .. } => {
                let waited_ms = attempt.bound_at.0.saturating_sub(workload.queued_since().0);
                self.waits[WAIT_BUCKETS.partition_point(|bound| bound * 1000 < waited_ms)] += 1;
                self.waited_ms = self.waited_ms.saturating_add(waited_ms);
                None
            }
            FleetEvent::AttemptPreempted { reason, .. } => Some(Outcome::Preempted(reason_label(reason))),
            FleetEvent::AttemptEnded { state, .. } if !workload.cancel_requested => outcome_of_end(attempt, state),
            _ => None,
        };
        if let Some(outcome) = outcome {
            *self.outcomes.entry(outcome).or_default() += 1;
        }
    }
}

/// The events that no scrape has taken yet. Each is in both maps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// By pool.
    pub pools: BTreeMap<PoolName, Counts>,
    /// By cluster and model.
    pub models: BTreeMap<ClusterModel, Counts>,
}

/// The counts that the core adds to and scrapes take from. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct EventCounts(Arc<Mutex<PendingCounts>>);

impl EventCounts {
    /// Locks the counts. The core may wait meanwhile.
    pub fn lock(&self) -> MutexGuard<'_, PendingCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the events of a command. `state` is the state after it.
    pub(crate) fn record(&self, events: &[FleetEvent], state: &State, changed: &ChangedKeys) {
        for event in events {
            let Some((workload, attempt)) = subject(event, state) else { continue };
            let mut pending = self.lock();
            pending.pools.entry(workload.pool.clone()).or_default().count(event, workload, attempt);
            pending.models.entry(main_model(attempt)).or_default().count(event, workload, attempt);
        }
        // Otherwise the maps would grow for ever on a replica that nobody scrapes.
        for deleted in changed.pools.iter().filter(|pool| state.pools.spec(pool).is_none()) {
            self.lock().pools.remove(deleted);
        }
        for removed in changed.clusters.iter().filter(|cluster| !state.clusters.contains_key(*cluster)) {
            self.lock().models.retain(|(cluster, _), _| cluster != removed);
        }
    }
}

fn subject<'a>(event: &FleetEvent, state: &'a State) -> Option<(&'a Workload, &'a Attempt)> {
    let (FleetEvent::WorkloadBound { workload, attempt: id, .. }
    | FleetEvent::AttemptPreempted { workload, attempt: id, .. }
    | FleetEvent::AttemptEnded { workload, attempt: id, .. }) = event
    else {
        return None;
    };
    let workload = state.workload(workload)?;
    Some((workload, workload.attempts.iter().rfind(|attempt| attempt.number == id.number)?))
}

/// Returns the model of the group with the most GPUs, so that an attempt counts once.
fn main_model(attempt: &Attempt) -> ClusterModel {
    let groups = attempt.placement.iter().filter(|group| group.each.gpu_milli > 0);
    let largest = groups.max_by_key(|group| group.each.times(members(group).into()).gpu_milli);
    (attempt.cluster.clone(), largest.and_then(|group| group.sku.clone()))
}

fn outcome_of_end(attempt: &Attempt, state: &AttemptState) -> Option<Outcome> {
    Some(match (state, attempt.stop.map(|(_, cause)| cause)) {
        (AttemptState::Succeeded, _) => Outcome::Succeeded,
        (_, Some(StopCause::Drained)) => Outcome::Preempted("drain"),
        (_, Some(StopCause::Idle)) => Outcome::Failed("idle"),
        (_, Some(StopCause::TimeLimit)) => Outcome::Failed("time_limit"),
        // A preemption was counted when it was decided, and the exit code after a SIGTERM is no failure.
        (_, Some(StopCause::Preempted | StopCause::Cancelled | StopCause::Orphaned | StopCause::Held)) => return None,
        _ if attempt.had_notice() => Outcome::Preempted("node_shutdown"),
        (AttemptState::Failed { class: FailureClass::User, .. }, None) => Outcome::Failed("user"),
        (AttemptState::Failed { class: FailureClass::Capacity, .. }, None) => Outcome::Failed("capacity"),
        (_, None) => Outcome::Failed("infrastructure"),
    })
}

fn reason_label(reason: &PreemptionReason) -> &'static str {
    match reason {
        PreemptionReason::OverEntitlement { .. } | PreemptionReason::BeyondReservation => "reclaim",
        PreemptionReason::Turn => "turn",
        PreemptionReason::Priority { .. } => "priority",
        PreemptionReason::Backfilled => "backfill",
        PreemptionReason::AttainedService { .. } => "attained_service",
        PreemptionReason::ExtraMembers => "extra_members",
        PreemptionReason::Consolidated => "consolidation",
        PreemptionReason::StrandsGpus => "stranded_gpus",
    }
}
