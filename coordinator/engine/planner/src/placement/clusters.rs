//! The clusters as targets of a plan, with their free capacity: what their frames say, less what
//! bindings take that the frames do not include yet.

use std::cell::OnceCell;
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::pool::Amounts;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::GroupNeed;
use smallvec::SmallVec;

use super::accepted_models::AcceptedModels;
use super::avoidance::AvoidanceMarks;
use super::filters::ClusterPods;
use super::fit::{BestFit, Fit, GangShape, GroupAssignment, GroupShape, NodeFilter, Scorer, fit, packing_order};
use super::free_capacity::{FreeCapacity, SkuId};
use super::free_resources::FreeResources;
use super::model_demand::ModelDemand;
use super::models::ClusterModels;
use super::plan_cache::{CachedCluster, ClusterSummary, HealthVersion, InFlight, NodeRows, PlanCache, unassigned};
use super::profiles::NodeProfiles;
use super::topology::{NamedLevels, NetworkLevels};
use super::waste::{NodeWaste, Waste, WasteModel};
use super::zones::ZoneChoice;
use crate::capacity::{Capacity, ClusterCapacity, NodeCapacity};
use crate::state::{Attempt, Cluster, State, Workload};

/// A joined cluster during a plan.
pub(crate) struct TargetCluster<'a> {
    pub(crate) cluster: &'a Cluster,
    /// Its last capacity frame.
    pub(crate) frame: Option<&'a ClusterCapacity>,
    /// Results that depend on the cluster alone.
    summary: ClusterSummary,
    /// The capacity that is free now.
    pub(crate) free_capacity: FreeCapacity,
    /// Nodes that the current workload avoids.
    pub(crate) marks: AvoidanceMarks,
    pub(super) state: &'a State,
    pub(super) pods: Box<ClusterPods>,
    pub(super) named_levels: NamedLevels,
    /// The index of each of its models in the waste model.
    fleet_models: SmallVec<[usize; 4]>,
    /// The models for groups that name none; computed on first use.
    whole_gpus: OnceCell<AcceptedModels>,
}

/// How a workload prefers the GPU models that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelOrder {
    /// An earlier one is used wherever it is free, as specifications mean it.
    InOrder,
    /// It has no preference, as in traces.
    Equal,
}

/// Scores nodes by how much of the demand mix they would waste.
pub(crate) struct LeastWaste<'w> {
    waste: &'w WasteModel,
    /// By the cluster's models.
    demands: SmallVec<[Option<&'w ModelDemand>; 8]>,
}

impl<'w> LeastWaste<'w> {
    /// Scores nodes of a cluster whose models have these demands.
    pub(crate) fn new(waste: &'w WasteModel, demands: impl Iterator<Item = Option<&'w ModelDemand>>) -> Self {
        Self { waste, demands: demands.collect() }
    }

    fn demand(&self, sku: SkuId) -> Option<&'w ModelDemand> {
        *self.demands.get(usize::from(sku?))?
    }
}

impl Scorer for LeastWaste<'_> {
    fn waste(&self, sku: SkuId, free: &FreeResources, each: &Resources, members: u64) -> Waste {
        self.demand(sku).map_or_else(Waste::default, |demand| self.waste.waste(demand, free, each, members))
    }

    fn is_ranked(&self) -> bool {
        true
    }

    fn of_node(&self, sku: SkuId, free: &FreeResources) -> NodeWaste {
        self.demand(sku).map_or_else(NodeWaste::default, |demand| self.waste.of_node(demand, free))
    }

    fn waste_up_to(
        &self,
        sku: SkuId,
        free: &FreeResources,
        before: &NodeWaste,
        each: &Resources,
        most: i64,
    ) -> Option<i64> {
        let Some(demand) = self.demand(sku) else { return (most >= 0).then_some(0) };
        let bound = Some(self.waste.lower_bound(demand, free, before, each)).filter(|bound| bound.sum() <= most)?;
        Some(self.waste.waste_from_bound(demand, free, before, each, bound).sum()).filter(|waste| *waste <= most)
    }
}

impl<'a> TargetCluster<'a> {
    /// Makes a target without a plan.
    pub(crate) fn alone(state: &'a State, cluster: &'a Cluster, frame: Option<&'a ClusterCapacity>) -> Self {
        Self::new(state, cluster, frame, None)
    }

    fn new(
        state: &'a State,
        cluster: &'a Cluster,
        frame: Option<&'a ClusterCapacity>,
        cached: Option<CachedCluster>,
    ) -> Self {
        let in_flight = frame.map_or_else(InFlight::new, |frame| missing_from_frame(state, cluster, frame));
        let nodes = frame.map(|frame| &frame.nodes);
        let (summary, free_capacity) = ClusterSummary::of(nodes, cluster.accepts_members(), in_flight, cached);
        Self {
            cluster,
            frame,
            summary,
            free_capacity,
            marks: AvoidanceMarks::default(),
            state,
            pods: Box::default(),
            named_levels: NamedLevels::default(),
            fleet_models: SmallVec::new(),
            whole_gpus: OnceCell::new(),
        }
    }

    /// Returns what the next plan can reuse.
    fn into_cached(self) -> Option<CachedCluster> {
        Some(self.summary.into_cached(self.free_capacity, &self.frame?.nodes))
    }

    /// Returns the live attempts in the order of their launches. Each is looked up anew.
    pub(crate) fn live(&self) -> impl Iterator<Item = (&'a Workload, &'a Attempt)> + use<'a> {
        self.state.live_in(&self.cluster.info.name)
    }

    /// Returns true if its last frame is recent enough for placements.
    pub(crate) fn is_fresh(&self) -> bool {
        self.frame.is_some_and(|frame| frame.fresh)
    }

    /// Returns the time of the last command.
    pub(crate) fn now(&self) -> UnixMs {
        self.state.now
    }

    /// Returns the nodes by row.
    pub(crate) fn nodes(&self) -> &'a [NodeCapacity] {
        self.frame.map_or(&[], |frame| &frame.nodes)
    }

    pub(crate) fn node(&self, row: u32) -> Option<&'a NodeCapacity> {
        self.nodes().get(row as usize)
    }

    pub(crate) fn models(&self) -> &ClusterModels {
        &self.summary.models
    }

    pub(crate) fn profiles(&self) -> &NodeProfiles {
        &self.summary.profiles
    }

    pub(crate) fn levels(&self) -> &NetworkLevels {
        &self.summary.levels
    }

    /// Returns the number of nodes whose free capacity was not in the cache.
    pub(crate) fn updated_nodes(&self) -> usize {
        self.summary.updated_nodes
    }

    /// Returns all free capacity before anything is placed.
    pub(crate) fn initially_free(&self) -> &Amounts {
        &self.summary.free
    }

    /// Returns what its frame shows as free for new members, or as used by attempts. Computed on first use.
    pub(crate) fn free_or_used(&self) -> &Amounts {
        self.summary.free_or_used(self.nodes())
    }

    /// Returns the free capacity if every node were empty, healthy and open. Computed on first use.
    pub(crate) fn empty(&mut self) -> &mut FreeCapacity {
        let nodes = self.nodes();
        self.summary.empty(nodes)
    }

    /// Returns the free capacity once every attempt has ended, with ghosts, sick and foreign
    /// devices and cordons as they are now. Computed on first use.
    pub(crate) fn healthy(&mut self) -> &mut FreeCapacity {
        let nodes = self.nodes();
        self.summary.healthy(nodes)
    }

    /// Returns the version of [`Self::healthy`].
    pub(crate) fn health_version(&self) -> &HealthVersion {
        &self.summary.health_version
    }

    /// Returns a gang with the models, node profiles and filters of this cluster. `owner` is its workload, if it has
    /// been submitted.
    pub(crate) fn shapes(&self, gang: &[GroupNeed], order: ModelOrder, owner: Option<&Workload>) -> GangShape {
        let zones = ZoneChoice::of(self.profiles(), gang);
        let topology = self.topologies(gang);
        let mut all_filters = self.filters(gang, owner).into_iter().flatten();
        let shape = |need: &GroupNeed| {
            let filters = all_filters.next();
            let pod = filters.as_ref().map(|filters| &*filters.constraints).or(need.constraints.as_deref());
            GroupShape {
                count: u64::from(need.count),
                each: need.each,
                skus: self.accepted_models(need, order),
                spread: need.spread,
                profiles: self.profiles().ranks(&need.zones, pod),
                zones: zones.clone(),
                topology: topology(need),
                filters,
            }
        };
        gang.iter().map(shape).collect()
    }

    /// Returns where a gang fits on these nodes alone.
    pub(crate) fn fit_within(
        &mut self,
        rows: impl IntoIterator<Item = u32>,
        gang: &[GroupNeed],
        owner: &Workload,
        allowed: &dyn NodeFilter,
    ) -> Option<Vec<GroupAssignment>> {
        let shapes = self.shapes(gang, ModelOrder::InOrder, Some(owner));
        match self.free_capacity.within(rows, |capacity| fit(capacity, allowed, &shapes, &BestFit)) {
            Fit::Fits(assignments, _) => Some(assignments),
            Fit::No | Fit::NotFound => None,
        }
    }

    /// Returns true if a group may use a GPU model.
    pub(crate) fn accepts(&self, need: &GroupNeed, sku: &Sku) -> bool {
        self.state.accepts(need, sku)
    }

    /// Looks up its models among those of the fleet, which are sorted. [`Self::scorer`] needs that.
    pub(super) fn find_models_in(&mut self, fleet: &[&Sku]) {
        self.fleet_models = self.models().skus().map(|sku| fleet.partition_point(|other| *other < sku)).collect();
    }

    pub(crate) fn scorer<'w>(&self, waste: &'w WasteModel) -> LeastWaste<'w> {
        LeastWaste::new(waste, self.fleet_models.iter().map(|model| waste.demand_at(*model)))
    }

    /// Returns the models of this cluster that a group accepts. A group that prefers no model gets the cheapest
    /// first, and has no preference between models of one price.
    pub(crate) fn accepted_models(&self, need: &GroupNeed, order: ModelOrder) -> AcceptedModels {
        let by_price = || {
            let accepted = (0..).zip(self.models().skus()).filter(|(_, sku)| self.accepts(need, sku));
            AcceptedModels::by_rank(accepted.map(|(model, _)| (model, self.price(Some(model)).unwrap_or(u64::MAX))))
        };
        if need.each.gpu_milli == 0 {
            return AcceptedModels::default();
        }
        if need.skus.is_empty() {
            return self.whole_gpus.get_or_init(by_price).clone();
        }
        if !need.prefers_models() {
            return by_price();
        }
        let mut known: SmallVec<[u16; 8]> = SmallVec::new();
        for sku in need.skus.iter().filter_map(|sku| self.models().index_of(Some(sku))) {
            if !known.contains(&sku) {
                known.push(sku);
            }
        }
        AcceptedModels::by_rank(
            known.into_iter().zip((0..).map(|rank| if order == ModelOrder::InOrder { rank } else { 0 })),
        )
    }

    /// Returns the price of a GPU-hour of a model in thousandths of the fleet's currency, if it is
    /// known.
    pub(crate) fn price(&self, sku: SkuId) -> Option<u64> {
        let sku = self.sku(sku)?;
        self.cluster.info.prices.iter().find(|price| price.sku == *sku).map(|price| price.milli_per_gpu_hour)
    }

    pub(crate) fn sku(&self, sku: SkuId) -> Option<&Sku> {
        self.models().at(sku?).map(|model| &model.sku)
    }

    /// Returns the rows of the nodes that accept members, by name. Computed on first use.
    pub(crate) fn node_rows(&mut self) -> Arc<NodeRows> {
        let nodes = self.nodes();
        self.summary.rows(nodes)
    }

    /// Returns the row of any node.
    pub(super) fn row_of(&self, node: &NodeName) -> Option<u32> {
        self.summary.all_rows(self.nodes()).get(node).copied()
    }

    /// Returns the nodes of placed members, as far as they accept more.
    pub(crate) fn nodes_of(&mut self, groups: &[GroupPlacement]) -> Vec<&'a NodeCapacity> {
        let rows = self.node_rows();
        let shares = groups.iter().flat_map(|group| &group.nodes);
        shares.filter_map(|share| self.node(*rows.get(&share.node)?)).collect()
    }

    /// Releases the capacity of placed members.
    pub(crate) fn release(&mut self, rows: &NodeRows, workload: &Workload, groups: &[GroupPlacement]) {
        for group in groups {
            let pods = self.members_of(workload, &group.group);
            for share in &group.nodes {
                if let Some(row) = rows.get(&share.node) {
                    self.free_capacity.give_for(pods.as_ref(), *row, &group.each, u64::from(share.members));
                }
            }
        }
    }
}

/// Returns how active a node's GPUs are, in steps of a quarter: a finer measure would change all
/// the time. An unknown activity counts as none.
pub(crate) fn activity(node: &NodeCapacity) -> u8 {
    node.activity_percent.unwrap_or(0) / 25
}

/// All joined clusters, sorted by name. An index stands for a cluster in data that is looked up
/// millions of times, so this is no map.
pub(crate) struct TargetClusters<'a>(Vec<(&'a ClusterName, TargetCluster<'a>)>);

impl<'a> TargetClusters<'a> {
    pub(crate) fn new(state: &'a State, capacity: &'a Capacity) -> Self {
        Self::with_cache(state, capacity, PlanCache::default())
    }

    /// Reuses what the last plan left.
    pub(crate) fn with_cache(state: &'a State, capacity: &'a Capacity, mut cache: PlanCache) -> Self {
        let target = |(name, cluster): (&'a ClusterName, &'a Cluster)| {
            (name, TargetCluster::new(state, cluster, capacity.clusters.get(name), cache.take(name)))
        };
        Self(state.clusters.iter().map(target).collect())
    }

    /// Returns what the next plan can reuse.
    pub(crate) fn into_cache(self) -> PlanCache {
        self.0.into_iter().filter_map(|(name, target)| Some((name.clone(), target.into_cached()?))).collect()
    }

    pub(crate) fn index_of(&self, name: &ClusterName) -> Option<usize> {
        self.0.binary_search_by(|(known, _)| (*known).cmp(name)).ok()
    }

    pub(crate) fn at(&self, index: usize) -> &TargetCluster<'a> {
        &self.0[index].1
    }

    pub(crate) fn at_mut(&mut self, index: usize) -> &mut TargetCluster<'a> {
        &mut self.0[index].1
    }

    pub(crate) fn get(&self, name: &ClusterName) -> Option<&TargetCluster<'a>> {
        self.index_of(name).map(|index| self.at(index))
    }

    pub(crate) fn get_mut(&mut self, name: &ClusterName) -> Option<&mut TargetCluster<'a>> {
        self.index_of(name).map(|index| self.at_mut(index))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &TargetCluster<'a>> {
        self.0.iter().map(|(_, target)| target)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut TargetCluster<'a>> {
        self.0.iter_mut().map(|(_, target)| target)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'a ClusterName, &TargetCluster<'a>)> {
        self.0.iter().map(|(name, target)| (*name, target))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&'a ClusterName, &mut TargetCluster<'a>)> {
        self.0.iter_mut().map(|(name, target)| (*name, target))
    }
}

/// Returns the nodes of a frame that accept members, with their rows and what is free on them. For a single pass
/// over them, this is much faster than making a target.
pub(crate) fn open_nodes<'a>(
    state: &State,
    cluster: &Cluster,
    frame: &'a ClusterCapacity,
) -> impl Iterator<Item = (u32, &'a NodeCapacity, FreeResources)> + use<'a> {
    let in_flight = missing_from_frame(state, cluster, frame);
    (0..).zip(&frame.nodes).filter_map(move |(row, node)| Some((row, node, unassigned(node, &in_flight)?)))
}

fn missing_from_frame(state: &State, cluster: &Cluster, frame: &ClusterCapacity) -> InFlight {
    let name = &cluster.info.name;
    let found =
        in_flight(state.attempts_missing_from_frame(name, cluster.incarnation, frame.watermark), cluster, frame);
    debug_assert_eq!(found, in_flight(state.live_in(name), cluster, frame), "the frame includes all others");
    found
}

/// Returns the members that the frame does not include: those that a command above its watermark
/// added. What a resize removes is free once a frame says so. An attempt of another incarnation of
/// the agent counts in any case: this incarnation's frames can't know of it.
fn in_flight<'s>(
    live: impl IntoIterator<Item = (&'s Workload, &'s Attempt)>,
    cluster: &Cluster,
    frame: &ClusterCapacity,
) -> InFlight {
    let mut taken = InFlight::new();
    for (_, attempt) in live {
        let mut take = |groups: &[GroupPlacement]| {
            for index in packing_order(groups.iter().map(|group| group.each)) {
                let group = &groups[index];
                for share in &group.nodes {
                    taken.entry(share.node.clone()).or_default().push((group.each, u64::from(share.members)));
                }
            }
        };
        if attempt.incarnation == cluster.incarnation {
            attempt.missing_from_frame(frame.watermark).for_each(take);
        } else {
            take(&attempt.placement);
            take(attempt.leaving());
        }
    }
    taken
}
