//! The configuration, inputs and outputs of the cluster role: the interface between
//! [`super::Agent`] and its caller (the agent process or the simulation).

use std::collections::BTreeMap;

use protocol::control::{AgentMessage, AttemptState, ClusterInfo, CoordinatorMessage, LaunchOrder, Price};
use protocol::ids::{AttemptId, CommandNumber, GroupName, MonotonicMs, NodeName, ReplicaId, Zone};
use protocol::kubernetes::NodeTraits;
use protocol::node::NodeClosed;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::topology::Domains;

use super::attempt::{Assignment, MemberAssignment};
use super::job::JobUpdate;
use super::nodes::{NodeInput, NodeSession};
use super::offer::Offer;
use super::uplink::Pace;

/// A node that `fleet.toml` declares. If a node role reports under the same name, its measured
/// devices replace the declared ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredNode {
    /// Its name.
    pub name: NodeName,
    /// Its GPU model.
    pub sku: Option<Sku>,
    /// The number of its GPUs.
    pub devices: u16,
    /// Allocatable CPU, in thousandths of a core.
    pub cpu_milli: u64,
    /// Allocatable memory, in MiB.
    pub memory_mib: u64,
    /// Its zone, if declared.
    pub zone: Option<Zone>,
    /// Its place in the network.
    pub domains: Domains,
}

/// A node of the Kubernetes API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNode {
    /// Its name.
    pub name: NodeName,
    /// Its GPU model, from its label or its driver.
    pub sku: Option<Sku>,
    /// How Kubernetes allocates its devices.
    pub offer: Offer,
    /// Allocatable CPU, in thousandths of a core.
    pub cpu_milli: u64,
    /// Allocatable memory, in MiB.
    pub memory_mib: u64,
    /// The most pods that it runs.
    pub max_pods: u16,
    /// Its zone, from its label.
    pub zone: Option<Zone>,
    /// Its place in the network, from its labels.
    pub domains: Domains,
    /// Its taints, labels and extended resources.
    pub traits: NodeTraits,
    /// Why it accepts no new members. `None` if it does.
    pub closed: Option<String>,
    /// Which of its other devices are ignored, and why. `None` if there are none.
    pub passed_over: Option<String>,
}

/// The requests of the live pods on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodePods {
    /// The requests of pods without an attempt label. Here and below `gpu_milli` is 1000 for each
    /// unit of the node's offer.
    pub others: Resources,
    /// The requests of pods with an attempt label, by attempt.
    pub attempts: BTreeMap<AttemptId, Resources>,
    /// Pods that have an attempt label or request devices, by name.
    pub named: BTreeMap<PodName, PodGpus>,
    /// If claims allocate the node's devices: the devices of its [`ByClaims`](super::ByClaims) that
    /// a claim holds, with the attempt. The units above include them.
    pub claimed: BTreeMap<Box<str>, Option<AttemptId>>,
    /// The number of all pods.
    pub count: usize,
    /// The pods that are members of gangs.
    pub members: super::MemberPods,
}

/// The name of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodName {
    /// Its namespace.
    pub namespace: Box<str>,
    /// Its name within the namespace.
    pub name: Box<str>,
}

/// The GPUs and the owner of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodGpus {
    /// The attempt, from its label.
    pub attempt: Option<AttemptId>,
    /// The number of units of the node's offer that it requests.
    pub gpus: u16,
}

/// A change in the cluster's Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KubernetesInput {
    /// Nodes or the requests of their pods changed. The first such input lists all nodes.
    Changed {
        /// New and changed nodes, each once.
        nodes: Vec<(ClusterNode, NodePods)>,
        /// Deleted nodes.
        gone: Vec<NodeName>,
    },
    /// All events up to a certain time have been delivered.
    Current {
        /// The age of that time, in ms.
        age_ms: u64,
    },
}

/// The configuration of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentConfig {
    /// The cluster's description of itself.
    pub cluster: ClusterInfo,
    /// Declared nodes.
    pub nodes: Vec<DeclaredNode>,
    /// True if the nodes are those of a Kubernetes cluster. Then launches wait until all nodes are
    /// known; earlier ones would be rejected.
    pub follows_kubernetes: bool,
    /// Time between lease requests, in ms.
    pub lease_every_ms: u64,
    /// Time after which an unacknowledged report is sent again, in ms.
    pub resend_every_ms: u64,
    /// How often capacity frames are sent.
    pub pace: Pace,
    /// Fenced attempts end this many times faster than their specifications say. It is 1 except in
    /// simulations, and must be the same for coordinators.
    pub fence_speed: u64,
}

impl AgentConfig {
    /// Creates a configuration with the default intervals.
    pub fn new(cluster: ClusterInfo, nodes: Vec<DeclaredNode>) -> Self {
        let (follows_kubernetes, pace) = (false, Pace::default());
        Self { cluster, nodes, follows_kubernetes, lease_every_ms: 5_000, resend_every_ms: 3_000, pace, fence_speed: 1 }
    }
}

/// An input of the cluster role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A session with a replica started. Messages of an earlier session may be lost.
    Connected {
        /// The replica.
        replica: ReplicaId,
    },
    /// A session ended.
    Disconnected {
        /// The replica.
        replica: ReplicaId,
    },
    /// A message from a replica, in the order of sending.
    FromCoordinator {
        /// The replica.
        replica: ReplicaId,
        /// The message.
        message: CoordinatorMessage,
    },
    /// The runtime reports the state of an attempt. A final state means that nothing of it is left.
    Runtime {
        /// The attempt.
        attempt: AttemptId,
        /// Its state.
        state: AttemptState,
    },
    /// The runtime reports that members of a resized attempt are gone or never started; nothing of
    /// them is left.
    Members {
        /// The attempt.
        attempt: AttemptId,
        /// The members, by group and rank.
        gone: Vec<(GroupName, u32)>,
    },
    /// The runtime reports the progress of a Job.
    Job {
        /// The attempt.
        attempt: AttemptId,
        /// All of its progress.
        update: Box<JobUpdate>,
        /// Its state, which only counts if it is final.
        state: AttemptState,
    },
    /// The runtime reports the state of an attempt's object.
    Object {
        /// The attempt.
        attempt: AttemptId,
        /// The state.
        report: Box<protocol::object_report::ObjectReport>,
    },
    /// The runtime recorded a resize, so a successor of this agent will find it.
    SizeRecorded {
        /// The attempt.
        attempt: AttemptId,
        /// The command that ordered the resize.
        number: CommandNumber,
    },
    /// An event on a node role's session.
    Node {
        /// The session.
        session: NodeSession,
        /// The event.
        input: NodeInput,
    },
    /// A change in the cluster's Kubernetes.
    Kubernetes(KubernetesInput),
    /// The cluster's current prices.
    Prices(Vec<Price>),
    /// The kinds that the cluster serves now.
    Kinds(std::collections::BTreeSet<String>),
    /// The disk that its attempts use has become full, or has room again.
    Disk {
        /// True while no attempt could start.
        is_full: bool,
    },
    /// Time passed.
    Tick,
}

/// An output that the caller must carry out, in order. Everything it depends on is durable when it
/// is returned.
// Nearly all outputs are messages, so boxing them would cost an allocation each and save nothing.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a message on the replica's session, or drop it if the session has ended.
    Send {
        /// The replica.
        replica: ReplicaId,
        /// The message.
        message: AgentMessage,
    },
    /// Start an attempt. This comes at most once per attempt in the lifetime of the journal.
    Start {
        /// The command that ordered it.
        number: CommandNumber,
        /// The order.
        order: Box<LaunchOrder>,
        /// The nodes and devices of its members.
        assignment: Assignment,
    },
    /// Change the members of a running attempt, and ensure that removed ones are gone. This may be
    /// repeated.
    Resize {
        /// The latest command that ordered it.
        number: CommandNumber,
        /// The order, with the latest placement.
        order: Box<LaunchOrder>,
        /// The members that should run.
        assignment: Assignment,
        /// Members to be removed that are not confirmed gone.
        leaving: Vec<MemberAssignment>,
        /// Time that removed members get to end before they are killed, in ms.
        grace_ms: u64,
    },
    /// Give later pods of an attempt these nodes, because members have left their planned ones.
    Relocate {
        /// The attempt.
        attempt: AttemptId,
        /// All its members.
        assignment: Assignment,
    },
    /// Stop an attempt and ensure that it is gone. This may be repeated.
    Stop {
        /// The attempt.
        attempt: AttemptId,
        /// Time that it gets to end before it is killed, in ms.
        grace_ms: u64,
    },
    /// Permit an attempt to run on. Without permission it ends itself.
    ExtendPermission {
        /// The attempt.
        attempt: AttemptId,
        /// The end of the permission, by the caller's monotonic clock. It never shortens an earlier
        /// permission.
        until: MonotonicMs,
    },
    /// The end of an attempt is committed: the runtime may delete its records.
    Forget {
        /// The attempt.
        attempt: AttemptId,
    },
    /// A frame of a node was missed: request a full one from its node role.
    WantFullFrame {
        /// Its session.
        session: NodeSession,
    },
    /// End a node role's session and send it the reason.
    EndNode {
        /// The session.
        session: NodeSession,
        /// The reason, for the program.
        why: NodeClosed,
        /// The reason, for people.
        reason: String,
    },
}
