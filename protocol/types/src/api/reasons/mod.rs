//! Explanations of decisions, as types with numbers. `text` turns them into sentences where a
//! person reads them.

mod candidate;
mod compact_score;
mod details;
mod domains;
mod excluded_nodes;
mod grouped;
mod outline;
mod scales;
mod text;
mod verdict;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::capacity::Sharing;
use crate::data::DataKey;
use crate::ids::{
    AttemptNumber, ClusterName, DataName, GroupName, PoolName, Region, Uid, UnixMs, WorkloadKey, WorkloadName, Zone,
};
use crate::lifecycle::Phase;
use crate::pool::Resource;
use crate::resources::{DataSize, Gpus, Money, Resources, Span};
use crate::sku::Sku;
use crate::workload::{Feature, Framework, Spread};

pub use candidate::{Candidate, ScoreTerm};
pub use compact_score::Criterion;
pub use details::WaitDetail;
pub use domains::DomainShortage;
pub use excluded_nodes::{ExcludedNodes, Exclusion};
pub use grouped::Grouped;
pub use outline::Outline;
pub use scales::{CLAIM_DIVISOR, FRAGMENT_DIVISOR, data_step};
pub use text::{failure_text, group_wait, largest_share, members, state_text, wait_text};

/// Why a workload was placed where it is. It is stored with the attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Decision {
    /// The clusters that were evaluated: the chosen one first, then the other feasible ones by
    /// score, then the infeasible ones.
    pub candidates: Vec<Candidate>,
    /// The number of the chosen cluster's capacity frame on which the decision is based.
    pub sequence: u64,
    /// The age of that frame at the time of the decision, in ms.
    pub age_ms: u64,
    /// The engine's version.
    pub engine: smol_str::SmolStr,
    /// Workloads ahead in the queue on whose reserved capacity it was backfilled. It is preempted
    /// once one of them can start in its place.
    #[serde(rename = "passed")]
    pub bypassed: Vec<ReservationHolder>,
    /// Set if an attempt failed there recently, and no other place could ever hold the gang.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub despite: Option<Avoided>,
    /// The clusters that `candidates` leaves out, in a fleet of many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(6, default, level = 2)]
    pub omitted: Option<OmittedClusters>,
    /// The length of its turn, if it got one because its pool was behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(7, default, level = 8)]
    pub turn: Option<Span>,
}

/// The numbers of clusters that were evaluated for a decision, and that it does not name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
pub struct OmittedClusters {
    /// The number of feasible clusters that scored worse than the named ones.
    pub feasible: u32,
    /// The number of clusters with an obstacle.
    pub infeasible: u32,
}

/// A workload that has a reservation and could not start yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ReservationHolder {
    /// Its name.
    pub workload: WorkloadKey,
    /// Its ID.
    pub uid: Uid,
}

/// The first condition that makes a cluster infeasible for a gang.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum Obstacle {
    /// The cluster's agent has been silent for longer than a lease.
    ClusterLost {
        /// When it was declared lost.
        since: UnixMs,
    },
    /// No capacity frame has arrived yet.
    NoCapacityYet,
    /// The last capacity frame is too old.
    StaleCapacity {
        /// Its age, in ms.
        age_ms: u64,
        /// The age limit, in ms.
        bound_ms: u64,
    },
    /// The cluster is not in a region that the workload requires.
    WrongRegion {
        /// The cluster's region.
        region: Region,
        /// The required regions.
        required: Vec<Region>,
    },
    /// No node is in a zone that the workload requires.
    WrongZone {
        /// The zones that have nodes; empty if no node names its zone.
        zones: Vec<Zone>,
        /// The required zones.
        required: Vec<Zone>,
    },
    /// The cluster can't run the framework.
    NoRuntime {
        /// The framework.
        framework: Framework,
    },
    /// The workload needs attempts that end by themselves when their cluster is cut off, and the
    /// cluster can't do that.
    NoFence,
    /// The workload uses secrets, and the cluster does not provide any.
    NoSecrets,
    /// The workload is a Kubernetes manifest, and the cluster can't run manifests.
    NoManifests {
        /// The framework of the manifest.
        framework: Framework,
    },
    /// No node has an accepted GPU model.
    NoSku {
        /// The group that needs it.
        group: GroupName,
        /// The accepted models.
        accepted: Vec<Sku>,
    },
    /// The cluster could not hold the gang even if it were empty.
    TooSmall {
        /// The group that does not fit.
        group: GroupName,
        /// How many members it has.
        needs: u32,
        /// How many members the empty cluster could hold.
        holds: u32,
        /// How members have to be spread over nodes.
        #[serde(default)]
        spread: Spread,
        /// The zones to which members are limited; empty for any.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        zones: Vec<Zone>,
        /// Nodes that would hold members, but that they may not use.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[n(5, default, level = 3)]
        excluded: Option<ExcludedNodes>,
        /// Set if the topology is in the way. The numbers then count all members that it concerns, in the best domain.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[n(6, default, level = 7)]
        domains: Option<Box<DomainShortage>>,
    },
    /// The cluster has not enough free capacity for the gang now.
    NoRoom {
        /// The group that does not fit.
        group: GroupName,
        /// The resources for each member.
        each: Resources,
        /// The GPU model that was tried, if it needs GPUs.
        sku: Option<Sku>,
        /// How members have to be spread over nodes.
        #[serde(default)]
        spread: Spread,
        /// The zones to which members are limited; empty for any.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        zones: Vec<Zone>,
        /// How many members it has.
        needs: u32,
        /// How many members fit after the gang's larger groups have been placed.
        fits: u32,
        /// How many more members of this group alone would fit without ghosts: GPUs whose memory
        /// is in use although nothing accounts for it.
        held_by_ghosts: u32,
        /// How many more members of this group alone would fit without sick GPUs.
        held_by_sick: u32,
        /// How many more members of this group alone would fit without GPUs that Kubernetes
        /// assigned to other pods.
        #[serde(default)]
        held_by_foreign: u32,
        /// How many more members of this group alone will fit once running attempts have ended.
        held_by_attempts: u32,
        /// How many more members of this group alone would fit on nodes that the workload avoids.
        on_avoided: u32,
        /// Why the first of those nodes is avoided, and until when.
        avoided: Option<Avoided>,
        /// Nodes that have enough free capacity for members, but that they may not use.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[n(13, default, level = 3)]
        excluded: Option<ExcludedNodes>,
        /// Set if the topology is in the way. The numbers then count all members that it concerns, in the best domain.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[n(14, default, level = 7)]
        domains: Option<Box<DomainShortage>>,
    },
    /// The gang would cost more per hour there than the workload allows, even on the cheapest
    /// models that it accepts.
    TooDear {
        /// The workload's cost limit.
        most: Money,
        /// The lowest possible cost.
        least: Money,
    },
    /// The workload has a cost limit, and the cluster has no price for any model that a group
    /// accepts.
    NoPrice {
        /// The group.
        group: GroupName,
        /// The accepted models that the cluster has.
        models: Vec<Sku>,
    },
    /// The workload must run in the same cluster as another, which is elsewhere.
    ElsewhereThan {
        /// The other workload.
        workload: WorkloadName,
        /// The cluster of the other workload's last attempt.
        cluster: ClusterName,
    },
    /// The cluster had no capacity for the workload's last attempt there, although the planner saw
    /// some.
    Avoided(Avoided),
    /// The cluster's free capacity is earmarked for workloads ahead in the queue.
    BehindOthers {
        /// The first of them.
        first: String,
        /// Workloads that end by then may use it all the same; `None` if no workload may.
        until: Option<UnixMs>,
    },
    /// The cluster has no copy of data that the workload requires.
    NoCopy {
        /// The data.
        data: DataName,
        /// The size of the data.
        size: DataSize,
        /// Where copies are.
        copies: Copies,
    },
    /// The cluster is cordoned.
    Cordoned {
        /// When it was cordoned.
        since: UnixMs,
        /// The operator and the reason, in the operator's words; may be empty.
        reason: String,
        /// True if it is also drained.
        drained: bool,
    },
    /// No node with an accepted model offers its GPUs in the way that a group requests them: the
    /// nodes have only whole GPUs, only shares that are too small, or no whole GPUs.
    OtherSharing {
        /// The group.
        group: GroupName,
        /// The request of each member.
        asked: Gpus,
        /// How nodes with the accepted models offer their GPUs.
        given: Vec<Sharing>,
    },
    /// The cluster has an accepted model, but the workload's pool is not entitled to enough of it
    /// now, and nothing else there would do.
    #[serde(rename = "beyondPart")]
    BeyondEntitlement(Shortfall),
    /// The workload requires other clusters, or avoids this one.
    #[n(30, level = 3)]
    WrongCluster {
        /// The required clusters; empty if this one is avoided.
        required: Vec<ClusterName>,
    },
    /// The cluster can't carry out a field of the workload.
    #[n(40, level = 7)]
    NoFeature {
        /// The field.
        feature: Feature,
    },
    /// The cluster does not serve the manifest's kind, or its agent may not create it.
    #[n(43, level = 7)]
    NoKind {
        /// The kind, with its `apiVersion`.
        wanted: String,
        /// The operator that provides it.
        operator: String,
    },
    /// An earlier attempt may have written to a volume claim of another cluster.
    #[n(41, level = 7)]
    ClaimElsewhere {
        /// That cluster.
        cluster: ClusterName,
    },
    /// An object that the scheduler needs for its pods, such as a volume claim, is missing or can't be used now.
    #[n(42, level = 7)]
    UnusableObject {
        /// Its kind and name.
        object: String,
        /// The problem, as the end of a sentence about the object.
        problem: String,
    },
}

/// How long a place is avoided, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Avoided {
    /// When the place may be used again.
    pub until: UnixMs,
    /// The last attempt that failed there.
    pub attempt: AttemptNumber,
    /// The number of attempts in a row that failed there.
    pub failures: u32,
    /// True for a quarantined node. Then `failures` counts different workloads, and `attempt` is 0.
    #[n(3, default, level = 7)]
    #[serde(default, rename = "quarantined", skip_serializing_if = "std::ops::Not::not")]
    pub is_quarantine: bool,
    /// True if the cluster's scheduler refused members there. The node is avoided even if the workload fits nowhere
    /// else. `attempt` and `failures` then refer to its refusals on any node.
    #[n(4, default, level = 7)]
    #[serde(default, rename = "refused", skip_serializing_if = "std::ops::Not::not")]
    pub is_refusal: bool,
}

/// Where copies of data are. Only the first few places are named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Copies {
    /// Clusters.
    pub clusters: Vec<ClusterName>,
    /// Regions.
    pub regions: Vec<Region>,
    /// The number of further places.
    pub more: u32,
}

/// The basis of an expected end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum Basis {
    /// The submitter declared the duration.
    Declared,
    /// Earlier workloads of the same namespace, framework and size took that long.
    Learnt {
        /// How many such runs are known.
        runs: u32,
    },
    /// The workload is already ending.
    Ending,
    /// Some members of the workload are ending.
    Shrinking,
}

/// A reservation of nodes for a waiting gang.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reserved {
    /// The cluster of the nodes.
    pub cluster: ClusterName,
    /// The number of nodes.
    pub nodes: u32,
    /// When the gang is expected to start; `None` if that is unknown.
    pub at: Option<UnixMs>,
    /// The last workload that has to end before that.
    pub last: Option<AwaitedEnd>,
}

/// A workload that has to end before another can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AwaitedEnd {
    /// Its name.
    pub workload: String,
    /// The basis of its expected end; `None` if no end is expected.
    pub basis: Option<Basis>,
}

/// Why a workload waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// Its position in its pool's queue, from 1.
    pub place: u64,
    /// The length of that queue.
    pub of: u64,
    /// How many of those ahead of it are tasks of other arrays. Both numbers above count tasks that have no record yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks_ahead: Option<u64>,
    /// Its pool.
    pub pool: PoolName,
    /// The main reason.
    pub cause: WaitCause,
    /// All clusters, each with the first condition that failed.
    pub candidates: Vec<Candidate>,
    /// Other pools that exceed their entitlements, if it waits for capacity: that will be taken
    /// back for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lent: Vec<Borrower>,
    /// The nodes that are reserved for it, if it is the first of its pool that waits for capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved: Option<Reserved>,
    /// The rule that keeps it from free or borrowed capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<WaitRule>,
    /// Further rules that apply. Clients before 0.4.0 reject a `rule` that they don't know, but ignore this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<WaitDetail>,
}

/// A rule that keeps a workload from capacity that is free, or that other pools have borrowed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum WaitRule {
    /// The free capacity belongs to a STATIC reservation.
    StaticReservation {
        /// The pool with the reservation.
        pool: PoolName,
        /// The reserved resource.
        resource: Resource,
    },
    /// Nothing is preempted for it before the reclaim delay has passed.
    ReclaimDelay {
        /// The end of the delay.
        until: UnixMs,
    },
    /// Its victims have not reached their minimum run time.
    MinRunTime {
        /// When the last of them does.
        until: UnixMs,
    },
    /// The workloads that may be preempted would not make room for it.
    NoVictims,
    /// The free capacity is part of what is being freed for another gang, of any pool.
    Handover {
        /// When the last grace period for that ends.
        until: UnixMs,
    },
}

/// A pool that exceeds its entitlement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Borrower {
    /// The pool.
    pub pool: PoolName,
    /// The resource.
    pub resource: Resource,
    /// Its usage, in the resource's unit.
    pub held: u64,
    /// Its entitlement.
    pub entitled: u64,
}

/// The main reason for waiting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum WaitCause {
    /// No cluster has joined.
    NoClusters,
    /// No cluster could ever hold it, even empty.
    Impossible,
    /// Its last attempt failed, and the next one has to wait.
    Backoff {
        /// When the next attempt may start.
        until: UnixMs,
    },
    /// Workloads on which it depends have not succeeded.
    Dependencies {
        /// The dependencies, by name.
        awaited: Vec<UnmetDependency>,
    },
    /// It must run in the same cluster as another workload, which was never placed.
    Companion {
        /// The other workload, in the same namespace.
        workload: WorkloadName,
        /// The other workload's phase; `None` if it does not exist.
        phase: Option<Phase>,
    },
    /// It was restored from a backup, and may have run since.
    InDoubt {
        /// When the backup ends.
        as_of: UnixMs,
        /// Clusters whose agents have not joined since the restore. One of them may have it.
        unheard: Vec<ClusterName>,
    },
    /// It is on hold. Explanations say so only in their summary, because released clients can't read this cause.
    Held,
    /// A budget is used up. Like a hold, this is only in the summary of an explanation.
    OverBudget {
        /// A sentence that names the budget.
        budget: String,
    },
    /// It requires data that has no known location.
    UnknownData {
        /// The data.
        data: Vec<DataKey>,
    },
    /// It needs workload tokens, and no coordinator issues any.
    NoTokens,
    /// No cluster has enough free capacity for the whole gang now.
    NoRoom,
    /// Workloads ahead of it in the queue wait for the same capacity.
    BehindOthers {
        /// The number of these workloads.
        ahead: u64,
        /// The first of them.
        first: String,
    },
    /// It has been placed, and the binding is being committed.
    BeingPlaced,
    /// It exceeds its pool's quota.
    Quota(Shortfall),
}

/// A dependency that has not succeeded yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct UnmetDependency {
    /// Its name, in the same namespace.
    pub workload: WorkloadName,
    /// Its phase; `None` if no such workload exists.
    pub phase: Option<Phase>,
    /// How the last workload with that name ended, if it did not succeed and does not exist any
    /// more.
    pub ended: Option<Phase>,
}

/// The kinds of quota that a pool has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum QuotaBound {
    /// Its present entitlement.
    Entitlement,
    /// The limit of the pool, or of a pool above it.
    Limit,
    /// Its reservation, into which its non-preemptible workloads have to fit.
    Reservation,
}

/// By how much a gang exceeds a quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Shortfall {
    /// The pool with the quota: the workload's, or one above it.
    pub pool: PoolName,
    /// The kind of quota.
    pub bound: QuotaBound,
    /// The first resource that does not suffice.
    pub resource: Resource,
    /// The quota, in the resource's unit.
    pub most: u64,
    /// How much of it is used already.
    pub held: u64,
    /// How much more is reserved for workloads ahead in the pool's queue.
    pub kept: u64,
    /// How much the gang needs.
    pub needs: u64,
}

/// The complete explanation of a workload's state, in any phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// Its phase.
    pub phase: Phase,
    /// Its state in one sentence.
    pub summary: String,
    /// Why it waits, if it does.
    pub waiting: Option<Waiting>,
    /// Why it was placed where it is, if it has been placed.
    pub decision: Option<Decision>,
    /// Remedies that would let a waiting workload start, or clarify the state of an attempt that
    /// can't be observed any more; each in one sentence.
    pub cures: Vec<String>,
}
