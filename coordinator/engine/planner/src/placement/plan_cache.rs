//! Results that are kept for the next plan: computing all clusters of a large fleet takes longer than
//! a thousand placements.
//!
//! The cached data of a cluster depends on three things: the nodes of its frame, whether it accepts
//! members, and which members are in flight. The next plan compares these, so nobody has to invalidate
//! the cache. If only free capacity differs, the nodes concerned are updated, together with those on
//! which the last plan allocated something. Otherwise the cluster is computed anew. Debug builds compute
//! everything that is reused again, and compare.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, NodeName};
use protocol::pool::Amounts;
use protocol::resources::Resources;

use super::clusters::activity;
use super::filters::Present;
use super::free_capacity::{FreeCapacity, NewNode};
use super::free_resources::FreeResources;
use super::models::ClusterModels;
use super::profiles::NodeProfiles;
use super::topology::NetworkLevels;
use super::waste::WasteModel;
use crate::capacity::{NodeCapacity, Nodes};
use crate::closed_nodes::ClosedNodes;
use crate::queue::occupants::Occupants;
use crate::queue::queued_demand::QueuedDemand;

/// Results of a plan that the next one reuses. It saves time, and changes no decision except through
/// the age of a large fleet's waste model (`placer`).
#[derive(Debug, Clone, Default)]
pub struct PlanCache {
    clusters: BTreeMap<ClusterName, CachedCluster>,
    /// The model by which the clusters' rankings were made.
    pub(super) waste_model: Option<WasteModel>,
    pub(crate) closed_nodes: ClosedNodes,
    pub(crate) queued: Arc<QueuedDemand>,
    pub(crate) occupants: Occupants,
}

impl PlanCache {
    pub(super) fn take(&mut self, cluster: &ClusterName) -> Option<CachedCluster> {
        self.clusters.remove(cluster)
    }
}

impl FromIterator<(ClusterName, CachedCluster)> for PlanCache {
    fn from_iter<I: IntoIterator<Item = (ClusterName, CachedCluster)>>(clusters: I) -> Self {
        Self { clusters: clusters.into_iter().collect(), ..Self::default() }
    }
}

/// The cached data of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct CachedCluster {
    nodes: Nodes,
    summary: ClusterSummary,
    free_capacity: FreeCapacity,
    /// The rows on which the plan allocated or released capacity.
    touched: Vec<u32>,
}

/// The rows of the nodes that accept members, by name.
pub(crate) type NodeRows = BTreeMap<NodeName, u32>;

/// The members in flight by node: what each needs, and how many there are.
pub(super) type InFlight = BTreeMap<NodeName, Vec<(Resources, u64)>>;

/// Identifies what a cluster's nodes have free once every attempt has ended. Only clones are equal.
#[derive(Debug, Clone, Default, Eq)]
pub(crate) struct HealthVersion(Arc<()>);

impl PartialEq for HealthVersion {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Results that follow from a cluster's nodes, whether it accepts members, and what is in flight,
/// apart from its free capacity.
#[derive(Debug, Clone)]
pub(super) struct ClusterSummary {
    is_open: bool,
    in_flight: InFlight,
    pub(super) models: ClusterModels,
    pub(super) profiles: NodeProfiles,
    pub(super) levels: NetworkLevels,
    /// All free capacity, before this plan's bindings.
    pub(super) free: Amounts,
    /// The number of nodes that this plan has computed anew.
    pub(super) updated_nodes: usize,
    free_or_used: OnceLock<Amounts>,
    empty: Option<FreeCapacity>,
    healthy: Option<FreeCapacity>,
    pub(super) health_version: HealthVersion,
    rows: Option<Arc<NodeRows>>,
    all_rows: OnceLock<NodeRows>,
}

impl ClusterSummary {
    fn new(nodes: &[NodeCapacity], is_open: bool, in_flight: InFlight) -> (Self, FreeCapacity) {
        let (models, profiles) = (ClusterModels::of(nodes), NodeProfiles::of(nodes));
        let capacity =
            free_capacity(nodes, &models, &profiles, |node| unassigned(node, &in_flight).filter(|_| is_open));
        let free = models.free_in(&capacity);
        let (free_or_used, empty, healthy, rows) = (OnceLock::new(), None, None, None);
        (
            Self {
                is_open,
                in_flight,
                models,
                profiles,
                levels: NetworkLevels::of(nodes),
                free,
                updated_nodes: nodes.len(),
                free_or_used,
                empty,
                healthy,
                health_version: HealthVersion::default(),
                rows,
                all_rows: OnceLock::new(),
            },
            capacity,
        )
    }

    /// Summarizes a cluster, and reuses what is cached of it as far as that is still valid.
    pub(super) fn of(
        nodes: Option<&Nodes>,
        is_open: bool,
        in_flight: InFlight,
        cached: Option<CachedCluster>,
    ) -> (Self, FreeCapacity) {
        let there = nodes.map_or(&[][..], |nodes| nodes);
        let cached = cached.filter(|cached| cached.summary.is_open == is_open);
        let changed = cached.as_ref().zip(nodes).and_then(|(cached, nodes)| changed_rows(&cached.nodes, nodes));
        let Some((cached, mut changed)) = cached.zip(changed) else { return Self::new(there, is_open, in_flight) };
        let CachedCluster { mut summary, mut free_capacity, touched, .. } = cached;
        if !changed.is_empty() {
            summary.free_or_used.take();
        }
        changed.extend(touched);
        if summary.in_flight != in_flight {
            let (rows, before) = (summary.rows(there), &summary.in_flight);
            let new = in_flight.iter().filter(|(name, members)| before.get(*name) != Some(*members));
            let arrived = before.iter().filter(|(name, _)| !in_flight.contains_key(*name));
            changed.extend(new.chain(arrived).filter_map(|(name, _)| rows.get(name)));
            summary.in_flight = in_flight;
        }
        changed.sort_unstable();
        changed.dedup();
        summary.updated_nodes = changed.len();
        for &row in &changed {
            let node = &there[row as usize];
            free_capacity.replace(row, unassigned(node, &summary.in_flight).filter(|_| is_open), activity(node));
            if let Some(empty) = &mut summary.empty {
                empty.replace(row, Some(FreeResources::of_empty(node)), activity(node));
            }
            if let Some(healthy) = &mut summary.healthy {
                let before = healthy.on_node(row).clone();
                healthy.replace(row, free_after_attempts(node).filter(|_| is_open), activity(node));
                if *healthy.on_node(row) != before {
                    summary.health_version = HealthVersion::default();
                }
            }
        }
        if !changed.is_empty() {
            summary.free = summary.models.free_in(&free_capacity);
        }
        debug_assert!(summary.is_valid(&free_capacity, there), "the cached cluster differs from what is computed now");
        (summary, free_capacity)
    }

    /// Returns the rows of the nodes that accept members. Computed on first use.
    pub(super) fn rows(&mut self, nodes: &[NodeCapacity]) -> Arc<NodeRows> {
        let open = (0u32..).zip(nodes).filter(|(_, node)| self.is_open && node.state == NodeState::Ready);
        Arc::clone(
            self.rows.get_or_insert_with(|| Arc::new(open.map(|(row, node)| (node.name.clone(), row)).collect())),
        )
    }

    /// Returns the rows of all nodes. Computed on first use.
    pub(super) fn all_rows(&self, nodes: &[NodeCapacity]) -> &NodeRows {
        self.all_rows.get_or_init(|| nodes.iter().map(|node| node.name.clone()).zip(0..).collect())
    }

    /// Returns whether all of this is what would be computed of these nodes now.
    fn is_valid(&self, free: &FreeCapacity, nodes: &[NodeCapacity]) -> bool {
        let (mut anew, mut free_anew) = Self::new(nodes, self.is_open, self.in_flight.clone());
        free_anew.set_marks(free.marks());
        let is_same =
            |cached: &Option<FreeCapacity>, anew: &FreeCapacity| cached.as_ref().is_none_or(|cached| cached == anew);
        *free == free_anew
            && (&self.models, &self.profiles, &self.free) == (&anew.models, &anew.profiles, &anew.free)
            && self.levels == anew.levels
            && self.free_or_used.get().is_none_or(|cached| cached == anew.free_or_used(nodes))
            && is_same(&self.empty, anew.empty(nodes))
            && is_same(&self.healthy, anew.healthy(nodes))
    }

    /// Returns what the nodes show as free for new members, or as used by attempts. Computed on first use.
    pub(super) fn free_or_used(&self, nodes: &[NodeCapacity]) -> &Amounts {
        let of_node = |node: &NodeCapacity| {
            let all = FreeResources::after_attempts(node).all;
            let accepts_members = self.is_open && node.state == NodeState::Ready;
            (
                self.models.index_of(node.sku.as_ref()),
                if accepts_members { all } else { all.saturating_sub(&node.free) },
            )
        };
        self.free_or_used.get_or_init(|| self.models.sum(nodes.iter().map(of_node)))
    }

    /// Returns the free capacity if every node were empty, healthy and open. Computed on first use.
    pub(super) fn empty(&mut self, nodes: &[NodeCapacity]) -> &mut FreeCapacity {
        let free = |node: &NodeCapacity| Some(FreeResources::of_empty(node));
        self.empty
            .get_or_insert_with(|| free_capacity(nodes, &self.models, &self.profiles, free).with_only(Present::Nobody))
    }

    /// Returns the free capacity once every attempt has ended, with ghosts, sick and foreign
    /// devices and cordons as they are now. Computed on first use.
    pub(super) fn healthy(&mut self, nodes: &[NodeCapacity]) -> &mut FreeCapacity {
        let free = |node: &NodeCapacity| free_after_attempts(node).filter(|_| self.is_open);
        self.healthy.get_or_insert_with(|| {
            free_capacity(nodes, &self.models, &self.profiles, free).with_only(Present::ForeignPods)
        })
    }

    /// Returns what the next plan can reuse. Allocations and reservations stay, because it has most of them too.
    pub(super) fn into_cached(mut self, mut free_capacity: FreeCapacity, nodes: &Nodes) -> CachedCluster {
        for other in [&mut self.empty, &mut self.healthy].into_iter().flatten() {
            other.roll_back_to(0);
            other.clear_marks();
        }
        CachedCluster { nodes: nodes.clone(), summary: self, touched: free_capacity.commit(), free_capacity }
    }
}

/// Returns the rows whose free capacity or activity differs, or `None` if the nodes differ in more than
/// that.
fn changed_rows(before: &Nodes, now: &Nodes) -> Option<Vec<u32>> {
    let mut changed = vec![];
    if before.is_copy_of(now) {
        return Some(changed);
    }
    for (row, (before, now)) in (0u32..).zip(before.iter().zip(now)) {
        if !before.is_same_kind_as(now) {
            return None;
        }
        if !before.has_as_much_free_as(now) || activity(before) != activity(now) {
            changed.push(row);
        }
    }
    (before.len() == now.len()).then_some(changed)
}

/// Returns what is free on a node without the members in flight, or `None` if it accepts no members.
pub(super) fn unassigned(node: &NodeCapacity, in_flight: &InFlight) -> Option<FreeResources> {
    Some(in_flight.get(&node.name).into_iter().flatten().fold(free_now(node)?, without_members))
}

fn free_capacity(
    nodes: &[NodeCapacity],
    models: &ClusterModels,
    profiles: &NodeProfiles,
    free: impl Fn(&NodeCapacity) -> Option<FreeResources>,
) -> FreeCapacity {
    let new_node = |node: &NodeCapacity| NewNode {
        sku: models.index_of(node.sku.as_ref()),
        profile: profiles.id(node),
        free: free(node),
        activity: activity(node),
    };
    FreeCapacity::new(nodes.iter().map(new_node))
}

/// Returns what a frame says is free on a node, or `None` if it accepts no members.
pub(crate) fn free_now(node: &NodeCapacity) -> Option<FreeResources> {
    (node.state == NodeState::Ready).then(|| FreeResources::of(node))
}

/// Returns what is free on a node once no attempt runs on it, without its ghosts, sick and foreign
/// devices, or `None` if it accepts no members.
pub(crate) fn free_after_attempts(node: &NodeCapacity) -> Option<FreeResources> {
    (node.state == NodeState::Ready).then(|| FreeResources::after_attempts(node))
}

/// Takes what members in flight need, as far as it is free. A frame and a binding together can need
/// more than there is, if Kubernetes or a person changed something since.
fn without_members(mut free: FreeResources, (each, members): &(Resources, u64)) -> FreeResources {
    free.take_at_most(each, *members);
    free
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::capacity::{NodeState, Source};
    use protocol::sku::Sku;

    use super::*;

    fn nodes() -> Nodes {
        let total = Resources { cpu_milli: 8_000, memory_mib: 8_000, gpu_milli: 4_000 };
        let node = |name: &str, sku: Option<&str>, total| {
            NodeCapacity::untouched(NodeName::new(name).unwrap(), sku.map(Sku::from_driver), Source::Declared, total)
        };
        [
            node("a", Some("H100"), total),
            node("b", Some("L4"), total),
            node("c", None, Resources { gpu_milli: 0, ..total }),
        ]
        .into_iter()
        .collect()
    }

    /// Returns what a plan leaves that computed everything, allocated capacity and reserved nodes.
    fn cached(nodes: &Nodes, is_open: bool, in_flight: InFlight) -> CachedCluster {
        let (mut summary, mut free_capacity) = ClusterSummary::of(Some(nodes), is_open, in_flight, None);
        summary.empty(nodes);
        summary.healthy(nodes).reserve_for(0, Some(1));
        if is_open {
            free_capacity.take(0, &Resources { cpu_milli: 1_000, memory_mib: 1, gpu_milli: 1_500 }, 1);
            free_capacity.reserve_for(0, Some(3));
            free_capacity.take(0, &Resources { cpu_milli: 1_000, memory_mib: 1, gpu_milli: 300 }, 2);
            free_capacity.give(1, &Resources { cpu_milli: 1_000, memory_mib: 1, gpu_milli: 0 }, 1);
        }
        summary.into_cached(free_capacity, nodes)
    }

    fn in_flight() -> InFlight {
        InFlight::from([(NodeName::new("b").unwrap(), vec![(Resources { gpu_milli: 700, ..Resources::ZERO }, 2)])])
    }

    /// Summarizes a cluster again; [`ClusterSummary::of`] itself checks what is reused.
    fn again(
        cached: CachedCluster,
        nodes: &Nodes,
        is_open: bool,
        in_flight: InFlight,
    ) -> (ClusterSummary, FreeCapacity) {
        let (anew, free_anew) = ClusterSummary::of(Some(nodes), is_open, in_flight.clone(), None);
        let (summary, mut free_capacity) = ClusterSummary::of(Some(nodes), is_open, in_flight, Some(cached));
        // Each plan then replaces the reservations with those in its memory.
        free_capacity.set_marks(&[]);
        assert_eq!((&summary.models, &summary.free, &free_capacity), (&anew.models, &anew.free, &free_anew));
        (summary, free_capacity)
    }

    #[test]
    fn cache_is_reused_after_undoing_plan_changes() {
        let nodes = nodes();
        let (summary, _) = again(cached(&nodes, true, in_flight()), &nodes, true, in_flight());
        assert!(summary.empty.is_some() && summary.healthy.is_some());
        let (summary, _) = again(cached(&nodes, true, in_flight()), &nodes, true, InFlight::new());
        assert!(summary.empty.is_some() && summary.healthy.is_some(), "they do not depend on what is in flight");
        let (summary, _) = again(cached(&nodes, true, in_flight()), &nodes, false, in_flight());
        assert!(summary.healthy.is_none(), "nothing is healthy in a closed cluster");
        let (summary, _) = again(cached(&nodes, false, in_flight()), &nodes, true, in_flight());
        assert!(summary.healthy.is_none());
    }

    #[test]
    fn node_change_invalidates_cache() {
        let mut nodes = nodes();
        let before = cached(&nodes, true, in_flight());
        nodes[2].state = NodeState::Cordoned;
        let (summary, _) = again(before, &nodes, true, in_flight());
        assert!(summary.empty.is_none() && summary.healthy.is_none());
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "the cached cluster differs")]
    fn stale_cache_fails_consistency_check() {
        let nodes = nodes();
        let before =
            CachedCluster { nodes: nodes.clone(), touched: vec![], ..cached(&self::nodes(), true, in_flight()) };
        let free_capacity = cached(&nodes, true, InFlight::new()).free_capacity;
        ClusterSummary::of(Some(&nodes), true, in_flight(), Some(CachedCluster { free_capacity, ..before }));
    }

    #[test]
    fn changes_of_free_capacity_only_update_their_nodes() {
        let mut nodes = nodes();
        let before = cached(&nodes, true, in_flight());
        (nodes[0].sick, nodes[0].free.gpu_milli, nodes[1].activity_percent) = (1, 3_000, Some(90));
        nodes[2].free.cpu_milli = 0;
        let (summary, _) = again(before, &nodes, true, in_flight());
        assert!(summary.empty.is_some() && summary.healthy.is_some());
    }
}
