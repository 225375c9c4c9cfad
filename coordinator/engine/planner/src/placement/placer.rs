//! The clusters together with the waste model. The scheduling pass searches them for the workloads of
//! its queues; replays of traces hand gangs in one by one, for the same search.

use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::ids::ClusterName;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::{GroupNeed, WorkloadSpec};

use super::clusters::{ModelOrder, TargetCluster, TargetClusters, activity};
use super::evaluation::{Constraints, best_placement, place_gang};
use super::fit::AllNodes;
use super::models::{ClusterModels, larger_node};
use super::plan_cache::{PlanCache, free_now};
use super::waste::WasteModel;
use crate::capacity::{Capacity, NodeCapacity};
use crate::requirements::Requirements;
use crate::state::State;
use crate::state::demand_mix::{DemandMix, MemberRequest};

/// From this many nodes on, plans keep their waste model until the mix has changed by an eighth, because
/// all nodes have to be ranked again for a new one. In smaller fleets it follows every change.
const LARGE_FLEET: usize = 1_000;

/// Places gangs one after the other.
pub struct Placer<'a> {
    pub(crate) targets: TargetClusters<'a>,
    pub(crate) waste_model: WasteModel,
    /// The fleet's models, each with its GPUs in thousandths.
    fleet: BTreeMap<Sku, u64>,
    mix: DemandMix,
}

impl<'a> Placer<'a> {
    /// Makes a placer for a plan: the mix has every workload on record.
    pub(crate) fn new(state: &'a State, capacity: &'a Capacity, cache: PlanCache) -> Self {
        Self::with(state, capacity, cache, state.mix().clone())
    }

    /// Makes a placer for a trace: nothing has been requested yet.
    pub fn of_fleet(state: &'a State, capacity: &'a Capacity) -> Self {
        Self::with(state, capacity, PlanCache::default(), DemandMix::default())
    }

    fn with(state: &'a State, capacity: &'a Capacity, mut cache: PlanCache, mut mix: DemandMix) -> Self {
        let earlier_model = cache.waste_model.take();
        let mut targets = TargetClusters::with_cache(state, capacity, cache);
        // The models of clusters that have not joined count, too.
        let other = capacity.clusters.iter().filter(|(name, _)| targets.index_of(name).is_none());
        let other: Vec<ClusterModels> = other.map(|(_, frame)| ClusterModels::of(&frame.nodes)).collect();
        let models = || targets.values().map(TargetCluster::models).chain(&other);
        let mut fleet: BTreeMap<Sku, u64> = BTreeMap::new();
        for model in models().flat_map(ClusterModels::iter) {
            // Nodes that accept no members now may do so later, so their models count.
            let known = fleet.entry(model.sku.clone()).or_default();
            *known = known.saturating_add(model.gpu_milli);
        }
        add_whole_nodes(&mut mix, models());
        let is_large = targets.values().map(|target| target.nodes().len()).sum::<usize>() >= LARGE_FLEET;
        let still_holds = if is_large { WasteModel::is_close_to } else { WasteModel::is_for };
        let earlier_model = earlier_model.filter(|model| still_holds(model, &mix, &fleet));
        let waste_model = earlier_model.unwrap_or_else(|| new_waste_model(&mut targets, &mix, &fleet));
        let skus: Vec<&Sku> = fleet.keys().collect();
        targets.values_mut().for_each(|target| target.find_models_in(&skus));
        Self { targets, waste_model, fleet, mix }
    }

    /// Returns what the next plan can reuse.
    pub(crate) fn into_cache(self) -> PlanCache {
        let mut cache = self.targets.into_cache();
        cache.waste_model = Some(self.waste_model);
        cache
    }

    /// Adds a gang to the mix. The waste model is updated once the mix has grown by an eighth.
    pub fn add_to_mix(&mut self, gang: &[GroupNeed]) {
        self.mix.add_gang(gang);
        if !self.waste_model.is_close_to(&self.mix, &self.fleet) {
            self.waste_model = new_waste_model(&mut self.targets, &self.mix, &self.fleet);
        }
    }

    /// Updates what is free on a node, after a capacity frame or the end of an attempt.
    pub fn update_node(&mut self, cluster: &ClusterName, row: u32, node: &NodeCapacity) {
        if let Some(target) = self.targets.get_mut(cluster) {
            target.free_capacity.replace(row, free_now(node), activity(node));
        }
    }

    /// Places a gang where it fits best in any cluster. Returns `None` if it fits nowhere.
    pub fn place(&mut self, gang: &[GroupNeed], order: ModelOrder) -> Option<(ClusterName, Vec<GroupPlacement>)> {
        let spec = WorkloadSpec::default();
        let requirements = Requirements::without_data(&spec);
        let constraints = Constraints { requirements: &requirements, allowed: &AllNodes, order };
        let feasible = self.targets.values_mut().filter_map(|target| {
            let (scorer, shapes) = (target.scorer(&self.waste_model), target.shapes(gang, order, None));
            best_placement(target, &scorer, gang, &shapes, &constraints)
        });
        let best = feasible.min_by(|a, b| a.score.cmp(&b.score))?;
        let target = self.targets.get_mut(&best.cluster)?;
        let placement = place_gang(target, None, gang, &best.assignments);
        target.free_capacity.commit();
        Some((best.cluster, placement))
    }
}

/// Makes a waste model, and drops the rankings of the last one.
fn new_waste_model(targets: &mut TargetClusters<'_>, mix: &DemandMix, fleet: &BTreeMap<Sku, u64>) -> WasteModel {
    targets.values_mut().for_each(|target| target.free_capacity.forget_rankings());
    WasteModel::new(mix, fleet)
}

/// Adds a request for one whole node of each model. So the first workload that needs a
/// share does not break up an empty node if a used one suffices.
fn add_whole_nodes<'m>(mix: &mut DemandMix, models: impl Iterator<Item = &'m ClusterModels>) {
    let mut largest: BTreeMap<&Sku, Resources> = BTreeMap::new();
    for model in models.flat_map(ClusterModels::iter) {
        let Some(node) = model.largest else { continue };
        let known = largest.entry(&model.sku).or_default();
        *known = larger_node(*known, node);
    }
    largest.into_values().for_each(|each| mix.add_members(MemberRequest { each, skus: vec![] }, 1));
}
