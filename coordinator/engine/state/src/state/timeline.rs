//! The history of a workload. Text is made where a person reads it (`reasons`).

use protocol::control::{AttemptState, NodeShare};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptNumber, ClusterName, NodeName, PoolName, UnixMs, WorkloadKey};
use protocol::pool::Resource;
use protocol::progress::JobVerdict;
use protocol::resources::Span;
use record::Record;
use serde::{Deserialize, Serialize};

use crate::lifecycle::Phase;

/// An event in a workload's timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct TimelineEntry {
    /// When it happened.
    pub at: UnixMs,
    /// The phase after it.
    pub phase: Phase,
    /// The event.
    pub what: TimelineEvent,
}

/// Something that happened to a workload. The large parts of rare events are boxed, because every workload has several
/// events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum TimelineEvent {
    /// It was submitted.
    Submitted,
    /// It was bound to a cluster.
    Bound {
        /// The attempt.
        attempt: AttemptNumber,
        /// The cluster.
        cluster: ClusterName,
    },
    /// Its agent reported a state.
    Reported {
        /// The attempt.
        attempt: AttemptNumber,
        /// Its state.
        state: AttemptState,
    },
    /// It is queued again after a failure.
    Retried {
        /// The failed attempt.
        attempt: AttemptNumber,
        /// The class of the failure: who caused it.
        class: FailureClass,
        /// The end of the backoff.
        not_before: UnixMs,
    },
    /// A person cancelled it.
    CancelRequested,
    /// Its cluster has not been heard from for longer than a lease.
    ClusterLost {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Its cluster is back.
    ClusterReturned {
        /// The cluster.
        cluster: ClusterName,
    },
    /// It is preempted for another workload, and keeps its place in the queue.
    Preempted {
        /// The attempt.
        attempt: AttemptNumber,
        /// The other workload.
        by: Box<WorkloadKey>,
        /// The other workload's pool.
        pool: PoolName,
        /// Why it may be preempted.
        #[serde(rename = "ground")]
        reason: Box<PreemptionReason>,
    },
    /// Its cluster is back with an agent that lost its records. Whether the attempt still runs
    /// there is unknown.
    ClusterReplaced {
        /// The cluster.
        cluster: ClusterName,
    },
    /// It is ended because its GPUs have been idle for too long.
    Idle {
        /// The attempt.
        attempt: AttemptNumber,
        /// Since when they have been idle.
        since: UnixMs,
        /// For how long they may be.
        timeout: Span,
    },
    /// A person stated that the attempt is gone.
    Forgotten {
        /// The attempt.
        attempt: AttemptNumber,
        /// How they know, in their words.
        reason: String,
    },
    /// It got more members, on capacity that nobody waits for.
    Grew {
        /// The attempt.
        attempt: AttemptNumber,
        /// How many members were added.
        by: u32,
        /// How many members its elastic groups have now.
        size: u32,
    },
    /// It gives up members beyond its minimum for another workload, and goes on.
    Shrunk {
        /// The attempt.
        attempt: AttemptNumber,
        /// How many members leave.
        members: u32,
        /// How many members its elastic groups keep.
        size: u32,
        /// The other workload.
        by: Box<WorkloadKey>,
        /// The other workload's pool.
        pool: PoolName,
        /// Why the members may be preempted.
        #[serde(rename = "ground")]
        reason: Box<PreemptionReason>,
    },
    /// Members beyond its minimum did not start, or ended by themselves.
    Missing {
        /// The attempt.
        attempt: AttemptNumber,
        /// How many are missing.
        members: u32,
        /// How many members its elastic groups have.
        size: u32,
    },
    /// It is not retried: its infrastructure failed too often in a row.
    GivenUp {
        /// How often.
        failures: u32,
    },
    /// It is ended because its cluster or a node is drained, and keeps its place in the queue.
    Drained {
        /// The attempt.
        attempt: AttemptNumber,
        /// The cluster.
        cluster: ClusterName,
        /// The operator and the reason, in the operator's words; may be empty.
        reason: String,
        /// The drained node; `None` for the whole cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[n(3, default, level = 7)]
        node: Option<NodeName>,
    },
    /// A backup was restored that ends here.
    #[n(40)]
    Restored,
    /// An agent has an attempt that began after that backup.
    #[n(41)]
    Found {
        /// The attempt.
        attempt: AttemptNumber,
        /// The cluster.
        cluster: ClusterName,
    },
    /// A person let it continue, though it may have run since that backup.
    #[n(42)]
    Resumed,
    /// Members are on other nodes than were planned.
    #[n(43, level = 7)]
    OffPlan {
        /// The attempt.
        attempt: AttemptNumber,
        /// The first nodes of the plan, with their members.
        planned: Vec<NodeShare>,
        /// How many more nodes the plan had.
        other_nodes: u32,
    },
    /// The remaining indexes of a Job run as tasks from now on.
    #[n(70, level = 7)]
    Split {
        /// Their number.
        tasks: u32,
    },
    /// Its first task was placed.
    #[n(71, level = 7)]
    TasksStarted,
    /// All its tasks have ended.
    #[n(72, level = 7)]
    TasksEnded {
        /// The number of indexes that succeeded.
        succeeded: u32,
        /// The number of those that failed.
        failed: u32,
        /// The number of those that were cancelled.
        cancelled: u32,
    },
    /// Tasks that ended without success run again.
    #[n(73, level = 7)]
    Rerun {
        /// Their number.
        tasks: u32,
    },
    /// A rule of its Job ends its remaining tasks.
    #[n(74, level = 7)]
    Judged {
        /// The rule.
        verdict: JobVerdict,
    },
    /// It is queued again after a refusal by the cluster's scheduler.
    #[n(44, level = 7)]
    Refused {
        /// When the refused nodes may be used again.
        until: UnixMs,
    },
    /// It was put on hold.
    #[n(85, level = 7)]
    Held {
        /// The user; empty if unknown.
        by: String,
    },
    /// Its hold was released.
    #[n(86, level = 7)]
    Released {
        /// The user; empty if unknown.
        by: String,
    },
    /// It ran out of time.
    #[n(87, level = 7)]
    TimedOut {
        /// The limit that it exceeded.
        limit: super::Limit,
        /// The length of that limit.
        length: Span,
    },
    /// A schedule submitted a run.
    #[n(90, level = 7)]
    RunSubmitted {
        /// The run.
        run: protocol::ids::WorkloadName,
    },
    /// A tick of a schedule got no run.
    #[n(91, level = 7)]
    TickSkipped {
        /// The tick, or the first of several.
        tick: UnixMs,
        /// The reason.
        reason: super::SkipReason,
    },
    /// The specification of a schedule was replaced.
    #[n(92, level = 7)]
    Rescheduled {
        /// The user; empty if unknown.
        by: String,
    },
    /// A serving workload got a new revision of its manifest.
    #[n(94, level = 7)]
    Revised {
        /// The number of changes so far.
        revision: u32,
        /// The user; empty if unknown.
        by: String,
    },
    /// A serving workload returned members that it no longer needs.
    #[n(95, level = 7)]
    GaveBack {
        /// The attempt.
        attempt: AttemptNumber,
        /// How many members it returned.
        members: u32,
        /// How many it has left.
        size: u32,
    },
    /// The last run of a cancelled schedule has ended.
    #[n(93, level = 7)]
    ScheduleEnded,
    /// An array has reached `maxFailed`.
    #[n(96, level = 8)]
    TooManyFailed {
        /// The number of failed tasks.
        failed: u32,
        /// The number of tasks that don't start for that reason.
        cancelled: u32,
    },
    /// It is a rerun that has taken the name of an earlier run.
    #[n(97, level = 8)]
    Replaces {
        /// The new name of the earlier run.
        earlier: protocol::ids::WorkloadName,
    },
    /// A person cancelled it, and said why.
    #[n(98, level = 8)]
    CancelExplained {
        /// The user; empty if unknown.
        by: String,
        /// The user's words.
        reason: String,
    },
}

/// Why a workload may be preempted for another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum PreemptionReason {
    /// Its pool exceeds its entitlement.
    #[serde(rename = "lent")]
    OverEntitlement {
        /// The resource.
        resource: Resource,
        /// Its pool's usage, in the resource's unit.
        held: u64,
        /// Its pool's entitlement.
        entitled: u64,
    },
    /// It was backfilled on capacity that is reserved for the other.
    #[serde(rename = "passed")]
    Backfilled,
    /// It has attained more service, in a pool that serves the least served first.
    #[serde(rename = "served")]
    AttainedService {
        /// Its length in GPU-ms, as the pool counts it.
        own: u64,
        /// The other's length.
        other: u64,
    },
    /// These are members beyond the minimum: they are preempted for any gang of their pool.
    #[serde(rename = "extra")]
    ExtraMembers,
    /// Its priority is lower, in a pool that allows that.
    Priority {
        /// Its priority.
        own: i32,
        /// The other's priority.
        other: i32,
    },
    /// It fits on other nodes, and the other workload fits only where it is.
    #[serde(rename = "moved")]
    Consolidated,
    /// Its cpu or memory keeps the other workload from GPUs to which that is entitled.
    #[n(6, level = 7)]
    StrandsGpus,
    /// Its pool exceeds its reservation, and the other workload's pool does not.
    #[n(7, level = 8)]
    BeyondReservation,
    /// It has had its turn, and the other workload's pool is further behind.
    #[n(8, level = 8)]
    Turn,
}
