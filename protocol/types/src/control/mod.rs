//! Messages between a coordinator replica and a cluster's agent on their control stream.
//!
//! Commands are numbered for each cluster. The agent makes each command durable before it acts, and
//! executes each number at most once, so that a command can safely be sent again. Reports carry a
//! revision for each attempt. They are sent again until a report of that revision or a later one is
//! acknowledged, which happens once it is committed.

mod setup;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::autoscaling::{Autoscaling, ScaleOrder};
use crate::capacity::CapacityFrame;
use crate::errors::FailureClass;
use crate::ids::{
    AttemptId, ClusterName, CommandNumber, GroupName, Incarnation, NodeName, Region, ReplicaId, Term, UnixMs,
    WorkloadKey,
};
use crate::kubernetes::FactsFrame;
use crate::object_report::ObjectReport;
use crate::progress::JobProgress;
use crate::readings::NodeReadings;
use crate::resources::Resources;
use crate::sku::Sku;
use crate::workload::{Features, Framework, NativeManifest, Task, WorkloadSpec};
pub use setup::{AgentSetup, DiskState, Transport};
pub use streams::{LogRequest, NO_LOG, NO_WORKER_LOG, Opening, PageAnswer, PageRequest};

/// A cluster's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ClusterInfo {
    /// Its name. It must match the agent's certificate.
    pub name: ClusterName,
    /// Its region.
    pub region: Region,
    /// The frameworks that it can run.
    pub frameworks: Vec<Framework>,
    /// True if attempts there end themselves after they got no lease for as long as their
    /// specification allows.
    pub fences: bool,
    /// True if workloads can use secrets there.
    pub secrets: bool,
    /// The frameworks whose Kubernetes manifests it accepts.
    pub manifests: Vec<Framework>,
    /// The price of a GPU-hour by model, in thousandths of the fleet's currency.
    pub prices: Vec<Price>,
    /// True if attempts there can't read each other's files and the agent's key.
    #[n(7, default, level = 2)]
    #[serde(default)]
    pub separates_jobs: bool,
    /// The optional fields of workloads that it carries out. Agents before 0.3.0 announce none.
    #[n(8, default, level = 7)]
    #[serde(default)]
    pub features: Features,
    /// The kinds that it serves and that its agent may create, as [`KindSpec::resource`](crate::kinds::KindSpec::resource)
    /// names them.
    #[n(9, default, level = 7)]
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kinds: BTreeSet<String>,
    /// How it can grow.
    #[n(10, default, level = 7)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<Arc<Autoscaling>>,
    /// The GPU models that only workloads which name them may use, in any cluster of the fleet.
    #[n(11, default, level = 8)]
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub named_only: BTreeSet<Sku>,
}

/// The price of one GPU model in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Price {
    /// The model.
    pub sku: Sku,
    /// The price of a GPU-hour, in thousandths of the fleet's currency.
    pub milli_per_gpu_hour: u64,
}

/// The members of one group on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct NodeShare {
    /// The node.
    pub node: NodeName,
    /// The number of members.
    pub members: u32,
}

/// The placement of one group of a gang.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct GroupPlacement {
    /// The group.
    pub group: GroupName,
    /// The resources of each member.
    pub each: Resources,
    /// The chosen GPU model, if the group needs GPUs.
    pub sku: Option<Sku>,
    /// Its members, by node.
    pub nodes: Vec<NodeShare>,
}

impl GroupPlacement {
    /// Returns the number of members.
    pub fn members(&self) -> u32 {
        self.nodes.iter().map(|share| share.members).sum()
    }
}

/// A command to start an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct LaunchOrder {
    /// The attempt.
    pub attempt: AttemptId,
    /// The workload's name, for people and labels.
    pub key: WorkloadKey,
    /// The workload's specification.
    pub spec: WorkloadSpec,
    /// The placement of its groups.
    pub placement: Vec<GroupPlacement>,
    /// Set if the workload is a task of another.
    #[n(4, default, critical)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Box<Task>>,
    /// The progress of an independent Job's earlier attempts. This one does the rest.
    #[n(5, default, critical)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<JobProgress>>,
}

/// The reason why an attempt is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "kebab-case")]
pub enum StopCause {
    /// A user cancelled or deleted the workload.
    Cancelled,
    /// No live workload has this attempt.
    Orphaned,
    /// Another workload gets its capacity. This one is queued again.
    Preempted,
    /// Its GPUs were idle for too long, so the workload has failed.
    Idle,
    /// Its cluster or one of its nodes is being drained, and the workload continues elsewhere.
    Drained,
    /// A user put the workload on hold.
    #[n(5, level = 7)]
    Held,
    /// The workload exceeded its time limit or its deadline, so it has failed.
    #[n(6, level = 7)]
    TimeLimit,
}

impl StopCause {
    /// Returns a cause with the same consequences that agents of every release can read.
    pub fn for_agents(self) -> Self {
        match self {
            Self::Held => Self::Preempted,
            Self::TimeLimit => Self::Idle,
            known => known,
        }
    }
}

/// A command to end an attempt and make sure that nothing of it is left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct StopOrder {
    /// The attempt.
    pub attempt: AttemptId,
    /// The reason.
    pub cause: StopCause,
    /// The longest time between SIGTERM and SIGKILL, in ms. Members may have shorter grace periods.
    pub grace_ms: u64,
}

/// A command to give an attempt exactly these members: missing ones are started, surplus ones are
/// ended, and the others continue. A later resize of the same attempt supersedes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ResizeOrder {
    /// The attempt.
    pub attempt: AttemptId,
    /// All of its members.
    pub placement: Vec<GroupPlacement>,
    /// The time between SIGTERM and SIGKILL of the members that are ended, in ms.
    pub grace_ms: u64,
    /// The latest revision of a serving workload's manifest.
    #[n(3, default, critical)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<NativeManifest>,
}

/// The instruction of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    /// Start an attempt.
    Launch(Box<LaunchOrder>),
    /// End an attempt.
    Stop(StopOrder),
    /// Add members to a running attempt, or remove some.
    Resize(Box<ResizeOrder>),
}

/// The state of an attempt, as its agent sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "state")]
pub enum AttemptState {
    /// The launch is durable at the agent, and nothing runs yet.
    Accepted,
    /// Its processes are being started.
    Starting {
        /// The condition that the start is waiting for.
        waiting_for: String,
    },
    /// Every member of the gang is running.
    Running,
    /// It succeeded, and nothing of it is left.
    Succeeded,
    /// It failed, and nothing of it is left.
    Failed {
        /// Whose failure it was.
        class: FailureClass,
        /// A description of the failure.
        message: String,
        /// The exit code, if there was one.
        exit_code: Option<i32>,
    },
    /// It was stopped by a command, or never ran. Nothing of it is left.
    Stopped,
}

/// Begins the text of [`AttemptState::unconfirmed_end`]. Must not change, because agents and
/// coordinators of several releases use it. Releases that don't know it show it as what the attempt
/// waits for, so it is no state of its own.
const UNCONFIRMED_END: &str = "proof that it has ended: ";

/// Begins the text of [`AttemptState::ending`]. Must not change, for the same reason.
const ENDING: &str = "its end: ";

/// Begins the text of [`AttemptState::with_notice`]. Must not change, for the same reason.
const NOTICE: &str = "its pods; note that ";

/// Begins the message of [`AttemptState::missing_object`]. Must not change, for the same reason. Releases that
/// don't know it see an ordinary failure of the workload.
const MISSING_OBJECT: &str = "missing in this cluster: ";

/// Stands between an object and its namespace in the message of a failed creation. Must not change, for the same reason.
pub const NOT_CREATED: &str = " can't be created in namespace ";

/// The message of [`AttemptState::killed`]. Must not change, for the same reason. Releases that don't know
/// it ignore it, like any failure of an attempt that they have stopped.
const KILLED: &str = "it was killed at the end of its grace period";

impl AttemptState {
    /// Returns the state of an attempt that was stopped, and did not exit within its grace period.
    pub fn killed() -> Self {
        AttemptState::Failed { class: FailureClass::Infrastructure, message: KILLED.to_owned(), exit_code: None }
    }

    /// Returns true for [`Self::killed`].
    pub fn is_killed(&self) -> bool {
        matches!(self, AttemptState::Failed { class: FailureClass::Infrastructure, message, .. } if message == KILLED)
    }

    /// Returns the failure of an attempt that uses an object which its cluster doesn't have, such as a Secret.
    /// Another cluster may have it.
    pub fn missing_object(message: &str) -> Self {
        AttemptState::Failed {
            class: FailureClass::User,
            message: format!("{MISSING_OBJECT}{message}"),
            exit_code: None,
        }
    }

    /// Returns true for [`Self::missing_object`].
    pub fn is_missing_object(&self) -> bool {
        matches!(self, AttemptState::Failed { class: FailureClass::User, message, exit_code: None } if message.starts_with(MISSING_OBJECT))
    }

    /// Returns true if the cluster's API server found one of the attempt's objects invalid or forbidden.
    pub fn is_rejected_object(&self) -> bool {
        matches!(self, AttemptState::Failed { class: FailureClass::User, message, exit_code: None } if message.contains(NOT_CREATED))
            && !self.is_missing_object()
    }

    /// Returns the state of an attempt that has ended as far as its cluster can tell, although parts
    /// of it may still run where nobody can look. `why` says where, and what proves the end.
    pub fn unconfirmed_end(why: &str) -> Self {
        AttemptState::Starting { waiting_for: format!("{UNCONFIRMED_END}{why}") }
    }

    /// Returns the text of [`Self::unconfirmed_end`], or `None` if this is another state. Only then
    /// can a user declare an attempt gone that its agent reports.
    pub fn unconfirmed(&self) -> Option<&str> {
        match self {
            AttemptState::Starting { waiting_for } => waiting_for.strip_prefix(UNCONFIRMED_END),
            _ => None,
        }
    }

    /// Returns the state of an attempt that is over, for this reason, while parts of it are still being ended.
    pub fn ending(why: &str) -> Self {
        AttemptState::Starting { waiting_for: format!("{ENDING}{why}") }
    }

    /// Returns the text of [`Self::ending`], or `None` if this is another state.
    pub fn why_ending(&self) -> Option<&str> {
        match self {
            AttemptState::Starting { waiting_for } => waiting_for.strip_prefix(ENDING),
            _ => None,
        }
    }

    /// Returns the state of an attempt that starts differently than its author would expect.
    pub fn with_notice(notice: &str) -> Self {
        AttemptState::Starting { waiting_for: format!("{NOTICE}{notice}") }
    }

    /// Returns the text of [`Self::with_notice`], or `None` if this is another state.
    pub fn notice(&self) -> Option<&str> {
        match self {
            AttemptState::Starting { waiting_for } => waiting_for.strip_prefix(NOTICE),
            _ => None,
        }
    }

    /// Returns true if nothing of the attempt is left and no other state can follow.
    pub fn is_final(&self) -> bool {
        matches!(self, AttemptState::Succeeded | AttemptState::Failed { .. } | AttemptState::Stopped)
    }
}

/// The progress of an attempt's latest resize.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Resized {
    /// The number of the resize command.
    pub number: CommandNumber,
    /// True if all members that this and earlier resizes removed are gone.
    pub settled: bool,
    /// Members that are part of the resize but don't run: there was no capacity for them, or they
    /// ended by themselves.
    pub missing: Vec<GroupPlacement>,
    /// The removed members that are not gone yet. If it is empty, only `settled` tells whether any are gone.
    #[n(3, default, level = 7)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<GroupPlacement>,
}

/// The nodes on which the members of a group really are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
pub struct LandedGroup {
    /// The group.
    pub group: GroupName,
    /// Its members, by node.
    pub nodes: Vec<NodeShare>,
}

/// An agent's report on one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct AttemptReport {
    /// The attempt.
    pub attempt: AttemptId,
    /// A number that grows with each change of this attempt.
    pub revision: u64,
    /// Its state.
    pub state: AttemptState,
    /// The progress of its latest resize, if there was one.
    pub resized: Option<Resized>,
    /// The time of the change, by the agent's clock.
    pub at: UnixMs,
    /// The real nodes of its members after that resize, without missing and leaving ones. Empty unless the agent has
    /// found a member on another node than was ordered, or an independent Job has returned members.
    #[n(5, default, level = 7)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub landed: Vec<LandedGroup>,
    /// The progress of a Job's pods in this attempt.
    #[n(6, default, level = 7)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<JobProgress>>,
    /// The state of its object, if a definition describes the kind.
    #[n(7, default, level = 7)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Box<ObjectReport>>,
    /// The CPU and memory that the pods of each group have requested beyond their order, because the cluster's admission
    /// has changed them.
    #[n(8, default, level = 8)]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub additions: BTreeMap<GroupName, Resources>,
}

impl AttemptReport {
    /// Creates a report that has only a state.
    pub fn new(attempt: AttemptId, revision: u64, state: AttemptState, at: UnixMs) -> Self {
        let additions = BTreeMap::new();
        Self { attempt, revision, state, resized: None, landed: vec![], at, progress: None, object: None, additions }
    }
}

/// A message from an agent to a coordinator replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum AgentMessage {
    /// The first message of every session: the agent's identity, and all that it runs.
    Hello {
        /// The cluster.
        cluster: ClusterInfo,
        /// The ID of its data directory.
        incarnation: Incarnation,
        /// The highest command number that it made durable.
        last_command: CommandNumber,
        /// The latest report on every attempt that it has a record of.
        attempts: Vec<AttemptReport>,
        /// The agent's version of Tidewater.
        version: String,
        /// The highest term of a leader that it has followed.
        #[n(5, default)]
        #[serde(default)]
        term: Term,
    },
    /// A request for a lease. A granted lease counts from the time when this was sent.
    LeaseRequest {
        /// The number of the request. The agent remembers when it sent it.
        nonce: u64,
    },
    /// A state of an attempt that changed or isn't acknowledged yet.
    Report(AttemptReport),
    /// The cluster's capacity.
    Capacity(CapacityFrame),
    /// The agent's setup. It is sent in each session, and again when it changes.
    Setup(AgentSetup),
    /// The scheduling facts of a Kubernetes cluster. They precede the capacity of their nodes.
    Facts(FactsFrame),
    /// The readings of the GPUs that attempts hold.
    Readings(Vec<NodeReadings>),
}

/// A message from a coordinator replica to an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum CoordinatorMessage {
    /// The response to `Hello`.
    Welcome {
        /// The replica that sends it.
        replica: ReplicaId,
    },
    /// Permission to act. Only a leader sends it, after a quorum confirmed that it still leads.
    Lease {
        /// The request that this responds to.
        nonce: u64,
        /// The leader's term.
        term: Term,
        /// The length of the lease, in ms from the time when the agent sent the request.
        ttl_ms: u64,
        /// Attempts in this cluster that would otherwise end themselves. Each may continue for as
        /// long as its specification says, from the time when the agent sent the request.
        attempts: Vec<AttemptId>,
    },
    /// A command, to be executed once.
    Command {
        /// Its number in this cluster.
        number: CommandNumber,
        /// The leader's term.
        term: Term,
        /// The instruction.
        order: Order,
    },
    /// The report of this revision, or a later one, is committed.
    ReportCommitted {
        /// The attempt.
        attempt: AttemptId,
        /// Its revision.
        revision: u64,
    },
    /// A frame is missing, so the agent has to send a snapshot.
    SnapshotWanted,
    /// A new leader needs the list of the agent's attempts, so the agent has to send `Hello` again.
    HelloWanted,
    /// The session ends. The agent shows the reason and tries again later.
    Refused {
        /// The reason, and how to resolve it.
        reason: String,
    },
    /// The cluster's nodes that operators have cordoned, for pods whose node the scheduler chooses. Every replica
    /// sends this when they change. A session begins with none.
    CordonedNodes {
        /// All of them.
        nodes: Vec<NodeName>,
    },
    /// The nodes that the cluster's autoscaler is to provide. Only the leader sends this, after the join, when they
    /// change, and from time to time. Until then, an agent leaves alone what its predecessor has requested.
    NodeOrders {
        /// The leader's term.
        term: Term,
        /// All of them.
        orders: Vec<ScaleOrder>,
    },
}
