//! The clusters' capacity as the planner sees it. The coordinator builds it from the agents'
//! capacity frames. It is never in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

pub use protocol::capacity::IDLE_PERCENT;
use protocol::capacity::{ANY_PODS, NodeState, Sharing, Source};
use protocol::ids::{AttemptId, ClusterName, CommandNumber, NodeName, Zone};
use protocol::kubernetes::{NodeTraits, Taint};
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::topology::Domains;

use crate::facts::ClusterFacts;

/// The age from which on a frame is too old for placements, in ms.
pub const FRESH_MS: u64 = 10_000;
/// An attempt that has run for less than this is never called idle, in ms: it may still be loading.
pub const IDLE_AFTER_MS: u64 = 60_000;

/// The capacity of all clusters at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capacity {
    /// By cluster. A cluster that has joined but is not in it has not sent a frame yet.
    pub clusters: BTreeMap<ClusterName, ClusterCapacity>,
}

impl Capacity {
    /// Returns the GPU models of all nodes.
    pub fn models(&self) -> BTreeSet<Sku> {
        let nodes = self.clusters.values().flat_map(|cluster| &cluster.nodes);
        let mut models = BTreeSet::new();
        models.extend(nodes.filter_map(|node| node.sku.clone()));
        models
    }

    /// Returns true if both differ at most in the activity of GPUs, and in the numbers and ages of their frames.
    pub fn has_same_room_as(&self, other: &Self) -> bool {
        let is_same = |(own, other): (&ClusterCapacity, &ClusterCapacity)| {
            let has_same_rows = || {
                own.nodes
                    .iter()
                    .zip(&other.nodes)
                    .all(|(own, other)| own.is_same_kind_as(other) && own.has_as_much_free_as(other))
            };
            (own.fresh, own.nodes.len(), &own.nodes.facts) == (other.fresh, other.nodes.len(), &other.nodes.facts)
                && (own.nodes.is_copy_of(&other.nodes) || has_same_rows())
        };
        self.clusters.keys().eq(other.clusters.keys())
            && self.clusters.values().zip(other.clusters.values()).all(is_same)
    }
}

/// The capacity of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCapacity {
    /// The number of the last frame.
    pub sequence: u64,
    /// The last command whose effect the free capacity of the nodes includes. The planner subtracts
    /// live attempts with a later launch command.
    pub watermark: CommandNumber,
    /// Time since the last frame, in ms.
    pub age_ms: u64,
    /// Whether the last frame is recent enough for placements.
    pub fresh: bool,
    /// The nodes by row.
    pub nodes: Nodes,
}

/// The nodes of a cluster by row. They can be used like a vector. Copies share their memory until
/// one of them is changed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Nodes {
    rows: Arc<Vec<NodeCapacity>>,
    /// Their scheduling facts. `None` outside Kubernetes, and if the agent is older than 0.3.0.
    pub facts: Option<Arc<ClusterFacts>>,
}

impl Nodes {
    /// Returns true if these are an unchanged copy of the others. Equal nodes need not be.
    pub(crate) fn is_copy_of(&self, others: &Nodes) -> bool {
        Arc::ptr_eq(&self.rows, &others.rows)
    }
}

impl Deref for Nodes {
    type Target = Vec<NodeCapacity>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut Self::Target {
        Arc::make_mut(&mut self.rows)
    }
}

impl std::fmt::Debug for Nodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.rows.fmt(f)
    }
}

impl From<Vec<NodeCapacity>> for Nodes {
    fn from(nodes: Vec<NodeCapacity>) -> Self {
        Self { rows: Arc::new(nodes), facts: None }
    }
}

impl FromIterator<NodeCapacity> for Nodes {
    fn from_iter<I: IntoIterator<Item = NodeCapacity>>(nodes: I) -> Self {
        Vec::from_iter(nodes).into()
    }
}

impl<'n> IntoIterator for &'n Nodes {
    type Item = &'n NodeCapacity;
    type IntoIter = std::slice::Iter<'n, NodeCapacity>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'n> IntoIterator for &'n mut Nodes {
    type Item = &'n mut NodeCapacity;
    type IntoIter = std::slice::IterMut<'n, NodeCapacity>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

/// The capacity of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeCapacity {
    /// Its name.
    pub name: NodeName,
    /// Its GPU model.
    pub sku: Option<Sku>,
    /// Its zone, if known.
    pub zone: Option<Zone>,
    /// Its place in the network, if known.
    pub domains: Option<Arc<Domains>>,
    /// Its taints, labels and extended resources, if it is a Kubernetes node.
    pub traits: Option<Arc<NodeTraits>>,
    /// The most pods that it runs, or [`ANY_PODS`].
    pub max_pods: u16,
    /// The number of pods that can be added, or [`ANY_PODS`].
    pub free_pods: u16,
    /// Whether it accepts members.
    pub state: NodeState,
    /// Where the information about its devices comes from.
    pub source: Source,
    /// How its devices are shared.
    pub sharing: Sharing,
    /// Everything that can be allocated.
    pub total: Resources,
    /// Unallocated resources, without ghost, sick and foreign devices.
    pub free: Resources,
    /// The free part of each device that is partly allocated, in thousandths. `free` includes
    /// these, too.
    pub shares: Vec<u16>,
    /// Devices with memory in use by unknown processes.
    pub ghosts: u16,
    /// Unhealthy devices.
    pub sick: u16,
    /// Devices that Kubernetes allocated to pods that belong to no attempt.
    pub foreign: u16,
    /// The average activity of its devices in percent, if any is known.
    pub activity_percent: Option<u8>,
    /// The total activity of all devices that attempts hold, in percent. `None` if there are none,
    /// or if not all of them are measured.
    pub held_activity: Option<u32>,
    /// The attempts whose GPUs on this node are certainly idle. `None` if the agent is older than 0.3.0.
    pub idle_attempts: Option<Arc<[AttemptId]>>,
}

impl NodeCapacity {
    /// Returns true if both differ at most in what is free and in their activity.
    pub(crate) fn is_same_kind_as(&self, other: &Self) -> bool {
        let kind = |node: &Self| (node.state, node.sharing, node.total, node.max_pods);
        kind(self) == kind(other)
            && (&self.name, &self.sku, &self.zone, &self.traits, &self.domains)
                == (&other.name, &other.sku, &other.zone, &other.traits, &other.domains)
    }

    pub(crate) fn has_as_much_free_as(&self, other: &Self) -> bool {
        let usage = |node: &Self| (node.free, node.free_pods, node.ghosts, node.sick, node.foreign);
        usage(self) == usage(other) && self.shares.iter().eq(&other.shares)
    }

    /// Returns the taints that members must tolerate.
    pub fn taints(&self) -> &[Taint] {
        self.traits.as_ref().map_or(&[], |traits| &traits.taints)
    }

    /// Returns the number of devices that are entirely free.
    pub fn whole_devices(&self) -> u64 {
        let shared: u64 = self.shares.iter().map(|left| u64::from(*left)).sum();
        self.free.gpu_milli.saturating_sub(shared) / 1000
    }

    /// Returns an empty, healthy node whose devices can be allocated whole or in any shares.
    pub fn untouched(name: NodeName, sku: Option<Sku>, source: Source, total: Resources) -> Self {
        Self {
            name,
            sku,
            zone: None,
            domains: None,
            traits: None,
            max_pods: ANY_PODS,
            free_pods: ANY_PODS,
            state: NodeState::Ready,
            source,
            sharing: Sharing::Any,
            total,
            free: total,
            shares: vec![],
            ghosts: 0,
            sick: 0,
            foreign: 0,
            activity_percent: None,
            held_activity: None,
            idle_attempts: None,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeCapacity {
        NodeCapacity::untouched(NodeName::new(name).unwrap(), None, Source::Declared, Resources::ZERO)
    }

    #[test]
    fn node_mutation_is_detected() {
        let mut nodes = Nodes::from(vec![node("a"), node("b")]);
        let copy = nodes.clone();
        assert!(copy.is_copy_of(&nodes));
        nodes[0].ghosts = 1;
        assert!(!copy.is_copy_of(&nodes));
        assert_eq!(copy[0].ghosts, 0);
    }
}
