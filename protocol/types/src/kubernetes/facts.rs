//! The inputs of kube-scheduler's filters that capacity frames don't have. They leave out the members of attempts,
//! which coordinators know from their state, so they need no watermark.

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Serialize};

use super::{AffinityTerm, Disk, HostPort, LabelRequirement, LabelSet, ObjectUse, Taint, Toleration};

/// The scheduling facts of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct NodeFacts {
    /// All its labels.
    pub labels: LabelSet,
    /// The taints of a node that takes no pods, which its capacity frames leave out.
    pub closing_taints: Vec<Taint>,
    /// Its counted resources other than cpu, memory, pods and the accelerators of device plugins. It has none of a
    /// missing one, except that attachable volumes are unlimited then.
    pub resources: BTreeMap<String, CountedResource>,
    /// Its pods that belong to none of this cluster's attempts.
    pub pods: Vec<Arc<ForeignPod>>,
}

/// The amount of a resource on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct CountedResource {
    /// The allocatable units.
    pub allocatable: u64,
    /// The units that foreign pods and claims hold.
    pub foreign: u64,
}

/// A pod of no attempt, as far as it decides where other pods can run.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ForeignPod {
    /// Its namespace.
    pub namespace: String,
    /// Its labels.
    pub labels: LabelSet,
    /// Its required pod anti-affinity, which also binds the pods that come later.
    pub anti_affinity: Vec<AffinityTerm>,
    /// The ports of the node that it listens on.
    pub host_ports: Vec<HostPort>,
    /// Its volume claims and resource claims that other pods could name.
    pub objects: Vec<ObjectUse>,
    /// The disks of its in-line volumes.
    pub disks: Vec<Disk>,
    /// True if it is being deleted. Spread constraints don't count it then.
    pub is_terminating: bool,
}

/// Identifies an object in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ObjectKey {
    /// Its namespace, which is empty if its kind has none.
    pub namespace: String,
    /// Its kind and name.
    pub object: ObjectUse,
}

/// The effect of an object on the pods that use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ObjectFacts {
    /// The reason why no pod can use it now, which follows its name: "is being deleted".
    pub problem: Option<String>,
    /// Lists of conditions, one of which a node must meet completely. Empty if it can be used on all nodes.
    pub node_terms: Vec<Vec<LabelRequirement>>,
    /// The labels in which the nodes of all its users must agree: [`NODE_NAME`](super::NODE_NAME) if only one node
    /// can have it, or the topology of a volume that is made for its first user.
    pub together_by: Vec<String>,
    /// The most pods that can use it at once, such as 1 for `ReadWriteOncePod`.
    pub max_users: Option<u32>,
    /// The counted resources that it takes for each pod, or once on each node if its kind is shared.
    pub resources: BTreeMap<String, u64>,
    /// True for a DeviceClass whose devices the agent can't count. Requests for them are left to the scheduler.
    pub is_uncounted: bool,
    /// The tolerations that a RuntimeClass adds.
    pub tolerations: Vec<Toleration>,
    /// The cpu that a RuntimeClass adds, in thousandths of a core.
    pub overhead_cpu_milli: u64,
    /// The memory that a RuntimeClass adds, in MiB.
    pub overhead_memory_mib: u64,
    /// For a StorageClass: its `node_terms` by the size of the largest volume there, in MiB.
    pub node_terms_by_mib: BTreeMap<u64, Vec<Vec<LabelRequirement>>>,
}
