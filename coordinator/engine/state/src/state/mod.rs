//! The replicated state: everything that the Raft log decides. Every replica has the same.
//!
//! It has the clusters, pools and workloads with their attempts, their stored form (`codec`), and
//! indices that are derived from the workloads (`indices`). Only `commands` changes it; the
//! planner, the API and the sessions read it.

mod additions;
mod archive;
pub mod attained_service;
mod attempt;
mod avoided;
pub mod balances;
mod claims;
mod clock;
pub(crate) mod codec;
mod contents;
mod cordon;
mod deleted;
pub mod demand_mix;
mod dependencies;
mod durations;
mod elastic_size;
mod indices;
mod job;
mod landing;
mod listing;
mod live_indices;
mod metadata;
mod objects;
pub(crate) mod outstanding;
pub mod planner_memory;
pub mod pools;
mod prefetch;
mod queue_entry;
pub mod recently_ended;
mod recovery;
mod refusals;
mod rename;
mod restored;
mod returned;
mod runs;
mod scale_ups;
mod serving;
mod stopping;
mod suspects;
mod tasks;
mod timeline;
mod timeline_text;
mod timers;
pub mod turns;
pub mod usage;
mod used_objects;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use protocol::control::ClusterInfo;
use protocol::identity::Revocations;
use protocol::ids::{ClusterName, CommandNumber, Incarnation, LogIndex, Term, Uid, UnixMs, WorkloadKey};
use record::Record;
use serde::Serialize;

use crate::data::DataLocations;
use crate::level::Level;
use crate::token_keys::TokenKeys;
use planner_memory::PlannerMemory;
use pools::Pools;

pub use additions::Additions;
pub use archive::{Archive, Archived, ArchivedWorkload, KEPT_ENDED};
pub use attempt::{Attempt, MAX_FREE_RETRIES, PROGRESS_MS};
pub(crate) use avoided::doubled;
pub use avoided::{AVOID_MS, AvoidedPlaces, MAX_AVOID_MS};
pub use clock::{Clock, Limit};
pub use contents::Contents;
pub use cordon::{Cordon, Drain, DrainEffect, NodeCordon, NodeCordons, Removal};
pub use deleted::DeletedUids;
pub use durations::{Durations, WorkloadKind};
pub(crate) use elastic_size::MemberRemovalError;
pub use elastic_size::{Arrival, ElasticGroup, ElasticSize, KEPT_ARRIVALS, Resize};
pub(crate) use indices::Indices;
pub use indices::QueueKey;
pub use job::JobHistory;
pub(crate) use listing::encoded_size;
pub use listing::{WorkloadRecord, WorkloadRecords, stored_size};
pub use metadata::{CLUSTER_KIND, MetadataStore, StoredMetadata};
pub use objects::{MAX_OBJECT_BYTES, MAX_OBJECT_BYTES_OF_NAMESPACE, StoredObject, StoredObjects, WrittenObject};
pub use prefetch::prefetching;
pub(crate) use prefetch::{PREFETCH_GROUP, prefetch};
pub use protocol::api::reasons::{self, Avoided, UnmetDependency};
pub use protocol::api::{InDoubtWorkload, RestoreStatus, UnknownAttempt};
pub use queue_entry::{EquivalenceClass, Family, PoolClasses, QueueEntry, main_group, within_an_eighth};
pub use refusals::{MAX_REFUSED_NODES, Refusals};
pub use restored::{Restored, SKIPPED_ENTRIES, Stray};
pub use runs::{Run, Runs, SkipReason};
pub use scale_ups::{FIRST_PAUSE_MS, MAX_PAUSE_MS, MAX_SCALE_UPS, Pause, ScaleUp, ScaleUps};
pub use stopping::Stopping;
pub use suspects::{
    FAILURE_MEMORY_MS, MAX_QUARANTINE_MS, MAX_SUSPECTS, NodeFailure, QUARANTINE_MS, Quarantine, Suspect, Suspects,
    Tenant,
};
pub use tasks::{FIRST_WINDOW, KEPT_RUNS, MAX_VARIANTS, TASK_BYTES, TaskSet, Tasks};
pub(crate) use tasks::{TaskRun, TaskSummary, TasksEnding};
pub use timeline::{PreemptionReason, TimelineEntry, TimelineEvent};
pub use used_objects::{CHANGED_OBJECT_MS, MISSING_OBJECT_MS};
pub use workload::{KEPT_ATTEMPTS, KEPT_TIMELINE_ENTRIES, Workload};

/// The replicated state.
///
/// Everyone may read the fields, but only [`State::apply`] writes them, because it keeps the
/// indices up to date. Clones share the memory of everything that grows with the number of
/// workloads until one of them changes it, so cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(check = State::indexed)]
pub struct State {
    /// The term of the current leader; it never decreases.
    pub term: Term,
    /// The last log entry applied.
    pub applied: LogIndex,
    /// The latest time of any command; it never decreases.
    pub now: UnixMs,
    /// Clusters by name.
    pub clusters: BTreeMap<ClusterName, Cluster>,
    /// Clusters that were removed and have not joined again.
    pub removed: BTreeMap<ClusterName, Removal>,
    /// Workloads by name, except archived ones.
    #[n(with = codec::workloads)]
    pub workloads: OrdMap<WorkloadKey, Arc<Workload>>,
    /// Names by uid, for reports and for repeated submissions.
    #[n(skip)]
    pub by_uid: OrdMap<Uid, WorkloadKey>,
    /// The number of workloads ever submitted, and the `order` of the next one.
    pub submitted: u64,
    /// Uids of recently deleted workloads.
    pub deleted: Arc<DeletedUids>,
    /// Resource pools and ownership rules.
    pub pools: Pools,
    /// Data locations.
    pub data: DataLocations,
    /// How long earlier workloads ran, by kind.
    pub durations: Arc<Durations>,
    /// The keys with which replicas sign workload tokens.
    pub token_keys: TokenKeys,
    /// The planner's memory as the leader last wrote it.
    pub memory: PlannerMemory,
    /// The feature level: which commands, fields and rules may be used, because all replicas
    /// support them.
    #[n(13, default)]
    pub level: Level,
    /// Counts [`crate::commands::next`].
    #[cfg(feature = "planted")]
    #[n(1000, default, level = 9)]
    pub rehearsals: u64,
    /// The restore from which this state comes, if any. It is critical: an earlier version would
    /// ignore it, and start workloads again that have run since the backup.
    #[n(20, default, critical)]
    pub restored: Option<Restored>,
    /// Ended workloads that are not in memory any more. It is critical: an earlier version would
    /// ignore it, and accept their names and uids again.
    #[n(21, default, critical)]
    pub archive: Archive,
    /// Revoked certificates.
    #[n(22, default, level = 2)]
    pub revocations: Arc<Revocations>,
    /// The contents of the objects that come with workloads.
    #[n(23, default, level = 3)]
    pub contents: Contents,
    /// Access bindings and tokens.
    #[n(24, default, level = 4)]
    pub access: crate::access::Access,
    /// The labels and other metadata of clusters and configuration objects.
    #[n(25, default, level = 4)]
    pub metadata: MetadataStore,
    /// How long the records of ended workloads are kept; `None` for ever.
    #[n(26, default, level = 7)]
    pub retention: Option<protocol::resources::Span>,
    /// The kinds and training runtimes that administrators have added.
    #[n(27, default, level = 7)]
    pub definitions: Arc<crate::definitions::Definitions>,
    /// The ConfigMaps and Services that clients have stored by themselves.
    #[n(28, default, level = 7)]
    pub objects: StoredObjects,
    /// Who held which GPUs when.
    #[n(29, default, level = 7)]
    pub accounts: crate::accounting::Accounts,
    /// The requests for nodes that don't exist yet.
    #[n(30, default, level = 7)]
    pub scale_ups: Arc<ScaleUps>,
    /// Indices of `workloads`, derived from it.
    #[n(skip)]
    pub indices: Indices,
}

/// A member cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Its description, as sent by its agent.
    pub info: ClusterInfo,
    /// The incarnation of its agent's records.
    #[serde(skip)]
    pub incarnation: Incarnation,
    /// The highest number of a command for it.
    pub last_command: CommandNumber,
    /// When it was declared lost, because its agent had been silent for longer than a lease; `None`
    /// while it is connected.
    pub lost_since: Option<UnixMs>,
    /// Set while an operator has closed it to new placements.
    pub cordon: Option<Cordon>,
    /// When it first joined.
    pub joined_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
    /// Its nodes on which attempts failed recently.
    #[serde(skip)]
    #[n(7, default, level = 7)]
    pub suspects: Arc<Suspects>,
    /// Its nodes that an operator has closed to new placements.
    #[serde(skip)]
    #[n(8, default, level = 7)]
    pub node_cordons: Arc<NodeCordons>,
}
