//! A copy of the capacity with the nodes that are on their way, and those that could be requested.

use std::ops::Range;
use std::sync::Arc;

use protocol::autoscaling::{MAX_GROUP_NODES, NodeGroup};
use protocol::capacity::{Sharing, Source};
use protocol::ids::{NodeName, UnixMs};
use protocol::kubernetes::{ARCH, CountedResource, GPU, HOSTNAME, NodeFacts, NodeTraits, Taint};
use protocol::resources::Resources;
use protocol::workload::{GroupNeed, WorkloadSpec};

use super::Inventory;
use crate::capacity::{Capacity, NodeCapacity, Nodes};
use crate::state::State;

/// The nodes of each group that one search offers, unless a waiting gang has more members. The next search offers more.
const OFFERED_NODES: u32 = 256;

/// The new nodes that a fleet has beside those on their way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offer {
    /// The nodes that could be requested now.
    Allowed,
    /// All up to the groups' maximums.
    Declared,
    /// The same without GPU nodes, which are never requested for a job that has no GPUs.
    DeclaredWithoutGpus,
    /// Any number, to find out how many a gang needs.
    Unbounded,
}

impl Offer {
    pub(crate) fn declared_for(spec: &WorkloadSpec) -> Self {
        if needs_gpus(&spec.gang()) { Self::Declared } else { Self::DeclaredWithoutGpus }
    }
}

/// The fleet as it could be.
pub(crate) struct PossibleFleet<'a> {
    pub(crate) inventory: Inventory<'a>,
    /// Real nodes keep their rows.
    pub(crate) capacity: Capacity,
    /// For each stock, the rows of the nodes on their way.
    pub(crate) incoming: Vec<Range<u32>>,
    /// For each stock, the rows of the offered nodes.
    pub(crate) offered: Vec<Range<u32>>,
}

pub(crate) fn needs_gpus(gang: &[GroupNeed]) -> bool {
    gang.iter().any(|need| need.count > 0 && need.each.gpu_milli > 0)
}

pub(crate) fn members(gang: &[GroupNeed]) -> u32 {
    gang.iter().map(|need| need.count).fold(0, u32::saturating_add)
}

impl<'a> PossibleFleet<'a> {
    /// Offers enough nodes for any queued gang.
    pub(crate) fn new(state: &'a State, capacity: &'a Capacity, offer: Offer, now: UnixMs) -> Self {
        let classes = state.indices.equivalence_classes.by_pool().flat_map(|(_, classes)| classes.heads.values());
        let largest = classes.map(|class| members(&class.gang)).max().unwrap_or(0);
        let queued = u32::try_from(state.queue_length()).unwrap_or(u32::MAX);
        Self::up_to(state, capacity, offer, largest.saturating_mul(queued).min(OFFERED_NODES).max(largest), now)
    }

    /// Offers all that a workload could ever get, which need not be submitted yet.
    pub(crate) fn for_spec(state: &'a State, capacity: &'a Capacity, spec: &WorkloadSpec) -> Self {
        Self::up_to(state, capacity, Offer::declared_for(spec), members(&spec.gang()), state.now)
    }

    /// Offers a node of every group for each member of a workload.
    pub(super) fn unbounded(state: &'a State, capacity: &'a Capacity, spec: &WorkloadSpec) -> Self {
        Self::up_to(state, capacity, Offer::Unbounded, members(&spec.gang()), state.now)
    }

    fn up_to(state: &'a State, capacity: &'a Capacity, offer: Offer, most: u32, now: UnixMs) -> Self {
        let inventory = Inventory::of(state, capacity, now);
        let mut capacity = capacity.clone();
        let mut incoming = vec![];
        let mut offered = vec![];
        for stock in &inventory.stocks {
            let new = match offer {
                Offer::Allowed => inventory.possible(stock),
                Offer::DeclaredWithoutGpus if stock.group.sku.is_some() => 0,
                Offer::Declared | Offer::DeclaredWithoutGpus => stock.headroom(),
                Offer::Unbounded => most,
            };
            let mut frame = capacity.clusters.get_mut(&stock.cluster.info.name);
            let mut add = |count: u32| match &mut frame {
                Some(frame) => add_nodes(&mut frame.nodes, stock.group, stock.shape, count.min(MAX_GROUP_NODES)),
                None => 0..0,
            };
            incoming.push(add(stock.incoming));
            offered.push(add(new.min(most)));
        }
        Self { inventory, capacity, incoming, offered }
    }

    pub(crate) fn has_new_nodes(&self) -> bool {
        self.offered.iter().any(|rows| !rows.is_empty())
    }
}

/// Appends empty nodes of a group, and returns their rows.
pub(crate) fn add_nodes(nodes: &mut Nodes, group: &NodeGroup, shape: Resources, count: u32) -> Range<u32> {
    let first = nodes.len() as u32;
    // As on real nodes, the agent tolerates the taints for GPUs and for Arm.
    let taints =
        |is_wanted: fn(&Taint) -> bool| group.taints.iter().filter(|taint| is_wanted(taint)).cloned().collect();
    let traits = Arc::new(NodeTraits {
        taints: taints(|taint| taint.key != GPU && taint.key != ARCH),
        gpu_taints: taints(|taint| taint.key == GPU),
        labels: group.labels.clone(),
        resources: group.resources.clone(),
        ..NodeTraits::default()
    });
    let domains = (!group.domains.is_empty()).then(|| Arc::new(group.domains.clone()));
    for row in first..first + count {
        let name = NodeName::new(format!("new-{row}.{}.invalid", group.name)).expect("its parts are valid names");
        if let Some(facts) = &mut nodes.facts {
            Arc::make_mut(facts).set_node(name.clone(), Arc::new(facts_of(group, &name)));
        }
        nodes.push(NodeCapacity {
            zone: group.zone.clone(),
            domains: domains.clone(),
            traits: Some(Arc::clone(&traits)),
            sharing: Sharing::Whole,
            ..NodeCapacity::untouched(name, group.sku.clone(), Source::Declared, shape)
        });
    }
    first..first + count
}

fn facts_of(group: &NodeGroup, name: &NodeName) -> NodeFacts {
    let labels = group.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    // Every node has a disk, and few fleet files will say how large.
    let disk = ("ephemeral-storage".to_owned(), u64::MAX >> 1);
    let resources = [disk].into_iter().chain(group.resources.clone());
    NodeFacts {
        labels: labels.chain([(HOSTNAME, name.as_str())]).collect(),
        resources: resources.map(|(name, allocatable)| (name, CountedResource { allocatable, foreign: 0 })).collect(),
        ..NodeFacts::default()
    }
}
