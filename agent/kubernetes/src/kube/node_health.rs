//! Whether the pods that a node already has can go on there, and whether others should get its GPUs.

use protocol::kubernetes::{ARCH, ARM, GPU};

use super::follow::{WatchUpdate, follow_with};
use super::notice;
use super::objects::{Condition, NodeObject, Taint};
use super::summary::{NODES, gpu_condition};

/// The labels with the type of a node's capacity reservation: that of Karpenter, and that of EKS Auto Mode.
const RESERVATION_TYPE: [&str; 2] =
    ["karpenter.k8s.aws/capacity-reservation-type", "eks.amazonaws.com/capacity-reservation-type"];
/// The beginning of the taint with which Karpenter marks a node that it removes, for whatever reason.
const KARPENTER_TAINT: &str = "karpenter.sh/disrupt";

/// The state of a node, as far as it matters to its pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeHealth {
    /// Nothing is known against it.
    Healthy,
    /// Karpenter removes this node. Only an event tells an interruption from drift or consolidation.
    Draining,
    /// It is about to be shut down, for this reason.
    Notice(String),
    /// Its kubelet is silent or broken, in these words.
    Lost(String),
}

/// The fields of a node that the runtime needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WatchedNode {
    pub health: NodeHealth,
    pub gpus: NodeGpus,
    pub is_cordoned: bool,
    pub is_arm: bool,
    pub has_gpu_taint: bool,
}

/// The facts about a node's GPUs that no label tells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeGpus {
    instance_type: Option<String>,
    /// Its capacity of `nvidia.com/gpu`, which is higher if the GPUs are time-sliced.
    units: Option<String>,
    is_sick: bool,
}

impl NodeGpus {
    /// Returns true if pods that are planned for these nodes must not get this one instead.
    pub(crate) fn is_no_substitute_for(&self, planned: &[&Self]) -> bool {
        let mut of_its_type = planned.iter().filter(|other| other.instance_type == self.instance_type).peekable();
        let is_comparable = self.instance_type.is_some() && self.units.is_some() && of_its_type.peek().is_some();
        self.is_sick || (is_comparable && of_its_type.all(|other| other.units != self.units))
    }
}

/// Passes what the watch of all nodes sees on to a runtime.
#[derive(Debug)]
pub struct NodeHealthSender(pub(crate) tokio::sync::mpsc::Sender<WatchUpdate<WatchedNode>>);

impl NodeHealthSender {
    /// Watches the nodes for a runtime that has no feed beside it.
    pub(crate) async fn follow_nodes(self, client: kube::Client) {
        follow_with(client, NODES, self.0, |node| Some(WatchedNode::read(&node))).await;
    }
}

impl WatchedNode {
    pub(super) fn read(node: &NodeObject) -> Self {
        let capacity = node.status.iter().flat_map(|status| &status.capacity);
        let mut devices = capacity.flat_map(|amounts| &amounts.gpus);
        let whole_gpus = devices.find(|(resource, _)| &**resource == GPU);
        let gpus = NodeGpus {
            instance_type: node.label("node.kubernetes.io/instance-type").map(str::to_owned),
            units: whole_gpus.map(|(_, units)| units.to_string()),
            is_sick: conditions(node).iter().any(|condition| gpu_condition(condition).is_some()),
        };
        Self {
            health: health(node),
            gpus,
            is_cordoned: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)),
            is_arm: node.label(ARCH) == Some(ARM),
            has_gpu_taint: taints(node).iter().any(|taint| taint.key == GPU),
        }
    }
}

fn taints(node: &NodeObject) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

fn conditions(node: &NodeObject) -> &[Condition] {
    node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

fn health(node: &NodeObject) -> NodeHealth {
    let taints = taints(node);
    let conditions = conditions(node);
    if let Some(notice) = notice::of_node(taints, conditions) {
        return NodeHealth::Notice(notice);
    }
    if let Some(ready) = conditions.iter().find(|c| c.kind == "Ready" && c.status != "True") {
        let details = ready.message.as_deref().or(ready.reason.as_deref()).unwrap_or("no reason given");
        return NodeHealth::Lost(format!("Ready is {} ({details})", ready.status));
    }
    if !taints.iter().any(|taint| taint.key.starts_with(KARPENTER_TAINT)) {
        return NodeHealth::Healthy;
    }
    let reservation = RESERVATION_TYPE.into_iter().find_map(|key| node.label(key));
    // At the end of a block, Karpenter deletes its nodes without an event, ten minutes before EC2 terminates them.
    if reservation == Some("capacity-block") && node.metadata.deletion_timestamp.is_some() {
        return NodeHealth::Notice("Karpenter removes this node of a Capacity Block".to_owned());
    }
    NodeHealth::Draining
}
