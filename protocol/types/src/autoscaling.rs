//! Node groups that a cluster's autoscaler can grow, and the requests for their nodes.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::ids::{NodeGroupName, Uid, UnixMs, Zone};
use crate::kubernetes::{LabelOperator, LabelRequirement, Taint};
use crate::resources::{Money, Resources, Span};
use crate::sku::Sku;
use crate::topology::Domains;

/// The namespace of the objects that ask autoscalers for nodes. Its pods give way to attempts, so they take no capacity.
pub const PLACEHOLDERS: &str = "tidewater-placeholders";
/// The most node groups of a cluster.
pub const MAX_NODE_GROUPS: usize = 32;
/// The most nodes of a group, which is Kubernetes' own limit for a cluster.
pub const MAX_GROUP_NODES: u32 = 5_000;
/// How often a leader repeats a cluster's [`ScaleOrder`]s, in ms.
pub const ORDERS_REPEAT_MS: u64 = 60_000;
/// How long an agent keeps asking for nodes without hearing from a leader, in ms.
pub const ORDERS_EXPIRE_MS: u64 = 5 * ORDERS_REPEAT_MS;

/// The label that agents report for the nodes of spot groups, whatever their cloud calls them.
pub const SPOT: (&str, &str) = ("tidewater.dev/spot", "true");
/// Karpenter's label of spot nodes.
pub const KARPENTER_SPOT: (&str, &str) = ("karpenter.sh/capacity-type", "spot");
const SPOT_LABELS: [(&str, &str); 6] = [
    SPOT,
    KARPENTER_SPOT,
    ("eks.amazonaws.com/capacityType", "SPOT"),
    ("cloud.google.com/gke-spot", "true"),
    ("cloud.google.com/gke-preemptible", "true"),
    ("kubernetes.azure.com/scalesetpriority", "spot"),
];

/// Returns the conditions that no spot node meets together.
pub fn not_spot() -> impl Iterator<Item = LabelRequirement> {
    let other_than =
        |(key, value)| LabelRequirement { operator: LabelOperator::NotIn, ..LabelRequirement::equals(key, value) };
    SPOT_LABELS.into_iter().map(other_than)
}

/// How a cluster can grow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Autoscaling {
    /// Its node groups. A node belongs to the first that selects it.
    pub groups: Vec<NodeGroup>,
    /// The most that the nodes of all clusters' groups may cost together. The lowest value of any cluster applies.
    pub max_cost_per_hour: Option<Money>,
}

impl Autoscaling {
    /// Returns a group by its name.
    pub fn group(&self, name: &NodeGroupName) -> Option<&NodeGroup> {
        self.groups.iter().find(|group| group.name == *name)
    }

    /// Returns the index of a node's group. `label` looks up a label of the node.
    pub fn group_of<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> Option<usize> {
        self.groups.iter().position(|group| group.selector.iter().all(|(key, value)| label(key) == Some(value)))
    }
}

/// Identical nodes that an autoscaler adds on demand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct NodeGroup {
    /// Its name in its cluster.
    pub name: NodeGroupName,
    /// The labels that select its nodes, and that its autoscaler knows before a node exists.
    pub selector: BTreeMap<String, String>,
    /// All known labels of its nodes, including the selector.
    pub labels: BTreeMap<String, String>,
    /// The taints of its nodes, except those that the agent tolerates for all jobs.
    pub taints: Vec<Taint>,
    /// The GPU model.
    pub sku: Option<Sku>,
    /// A node's allocatable resources.
    pub shape: Resources,
    /// The other counted resources of a node, such as network adapters.
    pub resources: BTreeMap<String, u64>,
    /// The zone of all its nodes.
    pub zone: Option<Zone>,
    /// The network domains that all its nodes share.
    pub domains: Domains,
    /// The most nodes.
    pub max: u32,
    /// The price of a node-hour.
    pub price: Money,
    /// The usual time from a request until a node takes jobs.
    pub boot_time: Span,
    /// The time after which a request is given up.
    pub timeout: Span,
    /// True if the cloud may take its nodes back.
    pub is_spot: bool,
}

/// The nodes that a gang needs of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct GroupDemand {
    /// The group.
    pub group: NodeGroupName,
    /// The number of vacant nodes, including those that exist already. So asking twice for it buys nothing twice.
    pub nodes: u32,
    /// The resources that must be free on each node.
    pub each: Resources,
}

/// A leader's request that an agent get nodes for a workload, and keep them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ScaleOrder {
    /// The workload.
    pub workload: Uid,
    /// When the leader gives up, by its own clock. It also tells the requests of a workload apart.
    pub deadline: UnixMs,
    /// The nodes.
    pub demands: Vec<GroupDemand>,
}

/// An agent's report on why the nodes of an order have not come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct FailedOrder {
    /// The order's workload.
    pub workload: Uid,
    /// The order's deadline.
    pub deadline: UnixMs,
    /// The group that can't grow.
    pub group: NodeGroupName,
    /// The words of the autoscaler or the API server.
    pub reason: String,
}
