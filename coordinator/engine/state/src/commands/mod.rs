//! The commands of the replicated log, one file each.
//!
//! `State::apply` never fails or panics: it rejects a command that does not fit the state with a
//! reason. A rejected command changes nothing but `applied` and `now`. The one exception is a
//! report of a running attempt that has no owner: it also uses up the number of the stop command
//! that answers it.
//!
//! When a command ends an attempt, it may store a message in the state (`AttemptState::Failed`).
//! Such a text is a rule of the feature level (see `level`): if one release changed it, replicas of
//! two releases would hold different states.

use std::sync::Arc;

use protocol::access::BindingSpec;
use protocol::api::ClientMetadata;
use protocol::control::{AttemptReport, ClusterInfo};
use protocol::data::DataSpec;
use protocol::identity::Identity;
use protocol::ids::{
    AttemptId, BindingName, ClusterName, CommandNumber, DataName, DefinitionName, Incarnation, LogIndex, Namespace,
    NodeName, PoolName, ReplicaId, Term, Uid, UnixMs, WorkloadKey,
};
use protocol::kinds::{KindSpec, RuntimeSpec};
use protocol::pool::{OwnershipSpec, PoolSpec};
use protocol::workload::{IndexSet, WorkloadSpec};

use crate::access::Caller;
use crate::level::Level;
use crate::state::WrittenObject;
use crate::state::planner_memory::PlannerMemory;
use crate::token_keys::PublicKey;

mod access;
mod applied;
mod archive;
mod begin_term;
mod bind;
mod cancel;
mod context;
mod cordon;
mod cordon_node;
mod decisions;
mod define;
mod delete_data;
mod delete_exactly;
mod delete_ownership_rule;
mod delete_pool;
mod dispatch;
mod edit;
mod end;
mod end_drained;
mod end_idle;
mod expire;
mod fence;
pub mod forget;
mod found;
mod grant_credit;
mod grow;
mod hold;
mod join;
mod lose_cluster;
mod metadata;
#[cfg(feature = "planted")]
pub mod next;
mod objects;
mod outcome;
mod preempt;
mod quarantine;
mod raise_level;
mod refusal;
mod remember;
mod remove_cluster;
mod replace;
mod report;
mod rerun;
mod reschedule;
mod reset_balances;
mod resume;
mod review_budgets;
mod revise;
mod revoke;
mod runs;
mod scale;
mod set_data;
mod set_ownership_rule;
mod set_pool;
mod set_token_key;
mod submit;
mod submit_list;
mod tasks;
mod tick;
mod time_out;

pub use applied::{Applied, ChangedKeys, Gone, Remains};
pub use cordon::{Cordoning, unknown_cluster};
pub use cordon_node::{GONE_NODE_MS, MAX_NODE_CORDONS};
pub use decisions::{Binding, GrantCredit, Growth, IdleEnd, Preemption, PreemptionBasis, Shrink, Victim};
pub use delete_exactly::DeletionTarget;
pub use edit::{Edit, EditableFields};
pub use end::FREE_RETRIES;
#[cfg(feature = "planted")]
pub(crate) use end::end_attempt;
pub use end_drained::DrainEnd;
pub use fence::{Fence, fence_passes_after};
pub use forget::MAX_REASON;
pub use outcome::Outcome;
pub use preempt::PlannedEntitlements;
pub use refusal::Refusal;
pub use reschedule::Reschedule;
pub use revise::Revise;
pub use scale::{Scale, ScaleStep};
pub use submit_list::Submission;
pub use tick::Tick;

/// A command of the log.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub enum Command {
    /// Begins the term of a new leader, as its first command. Bindings of earlier terms are
    /// rejected from here on.
    BeginTerm {
        /// The leader's Raft term.
        term: Term,
    },
    /// Submits a workload. A second submission with the same UID and name counts as the same one.
    Submit {
        /// Its name.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
        /// Its specification.
        spec: Arc<WorkloadSpec>,
    },
    /// Binds a workload to a cluster and nodes.
    Bind(Box<Binding>),
    /// Begins a session of an agent with the leader: its cluster joins or returns, with all the
    /// attempts that it holds.
    Join {
        /// The cluster.
        info: ClusterInfo,
        /// Identifies the agent's data directory. A new one means that the agent lost its records.
        incarnation: Incarnation,
        /// The highest command that the agent has made durable.
        last_command: CommandNumber,
        /// The latest report on every attempt of which the agent has a record.
        attempts: Vec<AttemptReport>,
    },
    /// Reports the state of an attempt.
    Report {
        /// The cluster that reports it.
        cluster: ClusterName,
        /// The report.
        report: AttemptReport,
    },
    /// Marks a cluster as lost: there was no contact with it for longer than a lease.
    LoseCluster {
        /// The cluster.
        cluster: ClusterName,
    },
    /// Cancels a workload. This is final.
    Cancel {
        /// Its name.
        key: WorkloadKey,
    },
    /// Cancels a workload, and deletes its record once it has ended.
    Delete {
        /// Its name.
        key: WorkloadKey,
    },
    /// Declares an attempt gone that no agent can observe any more. Only a user can know that.
    Forget {
        /// The workload's name.
        key: WorkloadKey,
        /// The attempt that the user means, so that a later one is never affected.
        attempt: AttemptId,
        /// How the user knows, or who says so; truncated to [`MAX_REASON`] characters.
        reason: String,
    },
    /// Deletes the record of an ended workload after its time to live.
    Expire {
        /// Its name.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
    },
    /// Ends running attempts, or takes members from them, for a waiting gang.
    Preempt(Box<Preemption>),
    /// Creates or changes a pool.
    SetPool {
        /// Its name.
        name: PoolName,
        /// Its new specification.
        spec: Box<PoolSpec>,
        /// The condition for the change.
        expect: Expect,
    },
    /// Deletes a pool.
    DeletePool {
        /// Its name.
        name: PoolName,
    },
    /// Creates or changes the ownership rule of a namespace.
    SetOwnershipRule {
        /// The namespace.
        owner: Namespace,
        /// Its new rule.
        spec: OwnershipSpec,
        /// The condition for the change.
        expect: Expect,
    },
    /// Deletes the ownership rule of a namespace.
    DeleteOwnershipRule {
        /// The namespace.
        owner: Namespace,
    },
    /// Ends a workload whose GPUs have been idle for longer than it allows.
    EndIdle(Box<IdleEnd>),
    /// Creates or changes a data location.
    SetData {
        /// Its name.
        name: DataName,
        /// Its new specification.
        spec: Box<DataSpec>,
        /// The condition for the change.
        expect: Expect,
    },
    /// Deletes a data location.
    DeleteData {
        /// Its name.
        name: DataName,
    },
    /// Adds members to a running attempt.
    Grow(Box<Growth>),
    /// Ends a pool's raised entitlement. Releases before 0.4.0 also raised it.
    GrantCredit(Box<GrantCredit>),
    /// Cordons, drains or reopens a cluster.
    Cordon {
        /// The cluster.
        cluster: ClusterName,
        /// Its new status.
        to: Cordoning,
    },
    /// Ends an attempt because its cluster or one of its nodes is drained.
    EndDrained(Box<DrainEnd>),
    /// Removes a cluster.
    RemoveCluster {
        /// The cluster.
        cluster: ClusterName,
        /// The operator and the reason; truncated to [`MAX_REASON`] characters.
        reason: String,
        /// Whether the cluster is lost and never comes back, so that nothing runs there any more.
        lost_for_good: bool,
    },
    /// Declares an attempt gone that has ended itself, because its lease was not renewed for long
    /// enough.
    Fence(Box<Fence>),
    /// Sets the key with which a replica signs workload tokens.
    SetTokenKey {
        /// The replica.
        replica: ReplicaId,
        /// The public key. `None` if the replica stops issuing tokens.
        key: Option<PublicKey>,
    },
    /// Deletes something if it has not changed since the user saw it.
    DeleteExactly {
        /// The object.
        what: DeletionTarget,
        /// Its expected version. `None` accepts any.
        version: Option<LogIndex>,
    },
    /// Stores the planner's memory, for the next leader and for requests to other replicas.
    Remember {
        /// The planner's term, which must be the current one.
        term: Term,
        /// The memory.
        memory: Box<PlannerMemory>,
    },
    /// Raises the feature level. All replicas must support the new one.
    RaiseLevel {
        /// The level.
        to: Level,
    },
    /// A command of the next release, for tests of upgrades.
    #[cfg(feature = "planted")]
    #[n(1000, level = 9)]
    Rehearse {
        /// By how much it raises the counter.
        by: u64,
    },
    /// Moves ended workloads out of memory.
    #[n(41)]
    Archive {
        /// The workloads, each with its UID.
        workloads: Vec<(WorkloadKey, Uid)>,
    },
    /// Releases a workload that may have run since the backup from which it was restored.
    #[n(40)]
    Resume {
        /// Its name.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
    },
    /// Revokes the certificates that an identity has.
    #[n(42, level = 2)]
    Revoke {
        /// The identity.
        whose: Identity,
    },
    /// Submits several workloads, in this order.
    #[n(43, level = 2)]
    SubmitList {
        /// The workloads.
        items: Arc<Vec<Submission>>,
        /// Whether one rejected workload rejects all of them.
        atomic: bool,
    },
    /// Cancels a workload as `Cancel` does, and records who asked for it.
    #[n(44, level = 4)]
    CancelBy {
        /// Its name.
        key: WorkloadKey,
        /// The user; empty if unknown.
        user: String,
        /// Whether its attempt gets no grace period, even if it is being stopped already.
        is_immediate: bool,
    },
    /// Applies a user's command, if the user may send it.
    #[n(45, level = 4)]
    As {
        /// The user.
        caller: Arc<Caller>,
        /// The command.
        command: Box<Command>,
    },
    /// Creates or changes an access binding.
    #[n(46, level = 4)]
    SetBinding {
        /// Its name.
        name: BindingName,
        /// Its new specification.
        spec: Box<BindingSpec>,
        /// The condition for the change.
        expect: Expect,
    },
    /// Deletes an access binding.
    #[n(47, level = 4)]
    DeleteBinding {
        /// Its name.
        name: BindingName,
    },
    /// Creates a token for automation. The command's user is its creator.
    #[n(48, level = 4)]
    CreateToken {
        /// Its name.
        name: String,
        /// The hash of its text.
        hash: String,
        /// Its groups.
        groups: Vec<String>,
        /// Its expiry.
        expires_at: UnixMs,
    },
    /// Revokes a token for automation.
    #[n(49, level = 4)]
    RevokeToken {
        /// Its name.
        name: String,
    },
    /// Records that tokens were used.
    #[n(50, level = 4)]
    TokensUsed {
        /// Their names.
        names: Vec<String>,
    },
    /// Stores metadata with the object that a command submits or sets.
    #[n(51, level = 4)]
    WithMetadata {
        /// The metadata.
        metadata: Arc<ClientMetadata>,
        /// The command.
        command: Box<Command>,
    },
    /// Changes a workload.
    #[n(52, level = 4)]
    Edit(Box<Edit>),
    /// Changes the metadata of a cluster.
    #[n(53, level = 4)]
    LabelCluster {
        /// The cluster.
        cluster: ClusterName,
        /// Its new metadata.
        metadata: Arc<ClientMetadata>,
        /// The condition for the change.
        expect: Expect,
    },
    /// Ends the quarantine of a node, and forgets its failures.
    #[n(54, level = 7)]
    LiftQuarantine {
        /// The cluster.
        cluster: ClusterName,
        /// The node.
        node: NodeName,
    },
    /// Sets how long the records of ended workloads are kept.
    #[n(55, level = 7)]
    SetRetention {
        /// The time; `None` for ever.
        period: Option<protocol::resources::Span>,
    },
    /// Runs tasks of an array again, even if it has ended.
    #[n(70, level = 7)]
    Rerun {
        /// The array.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
        /// The failed and cancelled tasks among these run again; by default all failed ones.
        indexes: Option<IndexSet>,
        /// Identifies the request, so that a repetition changes nothing.
        request: Option<Uid>,
        /// Corrections for these tasks.
        #[n(4, default, level = 8)]
        changes: Option<Box<protocol::workload::SpecChanges>>,
    },
    /// Cancels tasks of an array, whether they have been created or not.
    #[n(71, level = 7)]
    CancelTasks {
        /// The array.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
        /// The tasks.
        indexes: IndexSet,
        /// The user; empty if unknown.
        user: String,
        /// Whether their attempts get no grace period.
        is_immediate: bool,
    },
    /// Holds or releases a workload.
    #[n(85, level = 7)]
    SetHold {
        /// Its name.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
        /// Its new `spec.hold`.
        hold: bool,
    },
    /// Ends a workload that has exceeded its time limit or its deadline.
    #[n(86, level = 7)]
    TimeOut {
        /// Its name.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
    },
    /// Advances a schedule.
    #[n(90, level = 7)]
    Tick(Box<Tick>),
    /// Replaces the specification of a schedule.
    #[n(91, level = 7)]
    Reschedule(Box<Reschedule>),
    /// Changes the manifest of a serving workload.
    #[n(92, level = 7)]
    Revise(Box<Revise>),
    /// Creates or changes the definition of a kind, which has been checked.
    #[n(93, level = 7)]
    SetKind {
        /// Its name.
        name: DefinitionName,
        /// The definition.
        spec: Arc<KindSpec>,
        /// The expected state of the object.
        expect: Expect,
    },
    /// Creates or changes a training runtime.
    #[n(94, level = 7)]
    SetRuntime {
        /// Its name.
        name: DefinitionName,
        /// Its specification.
        spec: Arc<RuntimeSpec>,
        /// The expected state of the object.
        expect: Expect,
    },
    /// Creates or changes a ConfigMap or a Service.
    #[n(95, level = 7)]
    SetObject {
        /// The object.
        object: Box<WrittenObject>,
        /// Its expected state.
        expect: Expect,
    },
    /// Replaces the Pod of a Spark driver by its whole application, once `spark-submit` has sent the rest.
    #[n(96, level = 7)]
    CompleteDriver {
        /// The workload.
        key: WorkloadKey,
        /// Its UID.
        uid: Uid,
        /// Its new manifest and objects.
        application: Arc<WorkloadSpec>,
    },
    /// Compares all budgets with what has been spent until now.
    #[n(97, level = 7)]
    ReviewBudgets,
    /// Cordons, drains or reopens a node.
    #[n(60, level = 7)]
    CordonNode {
        /// The cluster.
        cluster: ClusterName,
        /// The node.
        node: NodeName,
        /// The requested state.
        to: Cordoning,
    },
    /// Records which cordoned nodes have left a cluster, and drops the cordons of those that left long ago.
    #[n(61, level = 7)]
    NodesGone {
        /// The cluster.
        cluster: ClusterName,
        /// All such nodes.
        nodes: std::collections::BTreeSet<NodeName>,
    },
    /// Requests nodes for a workload, or releases them.
    #[n(98, level = 7)]
    Scale(Box<Scale>),
    /// Resets the balances of a pool, of those below it, and of their users.
    #[n(99, level = 8)]
    ResetBalances {
        /// The pool.
        pool: PoolName,
    },
    /// Renames a failed or cancelled workload, and applies the submission that takes its name.
    #[n(100, level = 8)]
    InPlaceOf {
        /// The UID of that workload.
        earlier: Uid,
        /// Its new metadata.
        metadata: Arc<ClientMetadata>,
        /// The submission.
        command: Box<Command>,
    },
    /// Records why a command cancels workloads.
    #[n(101, level = 8)]
    WithReason {
        /// The user's words; truncated to [`MAX_REASON`] characters.
        reason: String,
        /// The command.
        command: Box<Command>,
    },
}

/// The condition for a change, so that nobody overwrites what they have not seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, record::Record)]
pub enum Expect {
    /// No condition.
    Any,
    /// It does not exist yet, or is identical.
    Absent,
    /// It has this version, or is identical.
    Version(LogIndex),
}

protocol::stored! { Command: 4 * 1024 * 1024 }
