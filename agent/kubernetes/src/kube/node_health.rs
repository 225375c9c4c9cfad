//! Whether the pods that a node already has can go on there, and whether others should get its GPUs. Pure.

use std::borrow::Cow;

use protocol::kubernetes::{ARM, GPU};
use serde::Deserialize;

use super::follow::{Encoding, Followed, Selection};
use super::notice;
use super::objects::{Condition, NodeSpec};
use super::summary::gpu_condition;

/// All nodes.
pub(crate) const NODE_HEALTH: Selection<NodeHealthObject> = Selection {
    name: "nodes",
    path: Cow::Borrowed("/api/v1/nodes"),
    fields: None,
    labels: None,
    optional: false,
    encoding: Encoding::Json,
};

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

/// The fields of a node that tell its health.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeHealthObject {
    metadata: Metadata,
    spec: NodeSpec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    name: Option<String>,
    resource_version: Option<String>,
    labels: Option<Labels>,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct Labels {
    #[serde(rename = "kubernetes.io/arch")]
    architecture: Option<String>,
    #[serde(rename = "karpenter.k8s.aws/capacity-reservation-type")]
    reservation_type: Option<String>,
    #[serde(rename = "eks.amazonaws.com/capacity-reservation-type")]
    reservation_type_of_auto_mode: Option<String>,
    #[serde(rename = "node.kubernetes.io/instance-type")]
    instance_type: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct Status {
    conditions: Option<Vec<Condition>>,
    capacity: Option<Capacity>,
}

#[derive(Debug, Deserialize)]
struct Capacity {
    #[serde(rename = "nvidia.com/gpu")]
    gpus: Option<String>,
}

impl Followed for NodeHealthObject {
    type Key = String;
    type Summary = WatchedNode;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<String> {
        self.metadata.name.clone()
    }

    fn summary(mut self) -> Option<Self::Summary> {
        let gpus = NodeGpus {
            instance_type: self.metadata.labels.as_mut().and_then(|labels| labels.instance_type.take()),
            units: self.status.capacity.take().and_then(|capacity| capacity.gpus),
            is_sick: self.status.conditions.iter().flatten().any(|c| gpu_condition(c).is_some()),
        };
        let is_cordoned = self.spec.unschedulable == Some(true);
        let is_arm = self.metadata.labels.as_ref().is_some_and(|labels| labels.architecture.as_deref() == Some(ARM));
        let has_gpu_taint = self.spec.taints.iter().flatten().any(|taint| taint.key == GPU);
        Some(WatchedNode { health: self.health(), gpus, is_cordoned, is_arm, has_gpu_taint })
    }
}

impl NodeHealthObject {
    fn health(self) -> NodeHealth {
        let taints = self.spec.taints.unwrap_or_default();
        let conditions = self.status.conditions.unwrap_or_default();
        if let Some(notice) = notice::of_node(&taints, &conditions) {
            return NodeHealth::Notice(notice);
        }
        if let Some(ready) = conditions.iter().find(|c| c.kind == "Ready" && c.status != "True") {
            let details = ready.message.as_deref().or(ready.reason.as_deref()).unwrap_or("no reason given");
            return NodeHealth::Lost(format!("Ready is {} ({details})", ready.status));
        }
        if !taints.iter().any(|taint| taint.key.starts_with(KARPENTER_TAINT)) {
            return NodeHealth::Healthy;
        }
        let reservation =
            self.metadata.labels.and_then(|labels| labels.reservation_type.or(labels.reservation_type_of_auto_mode));
        // At the end of a block, Karpenter deletes its nodes without an event, ten minutes before EC2 terminates them.
        if reservation.as_deref() == Some("capacity-block") && self.metadata.deletion_timestamp.is_some() {
            return NodeHealth::Notice("Karpenter removes this node of a Capacity Block".to_owned());
        }
        NodeHealth::Draining
    }
}
