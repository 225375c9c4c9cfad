//! The score of a feasible cluster. The order of the fields of [`Score`] is the policy.
//! `Decision::verdict` explains it to people, and must compare in the same order.

use protocol::ids::ClusterName;
use protocol::resources::DataSize;
use protocol::workload::GroupNeed;
use smallvec::SmallVec;

use super::clusters::{ModelOrder, TargetCluster, activity};
use super::fit::{GroupAssignment, GroupShape, extra_domains};
use super::waste::Waste;
use crate::capacity::NodeCapacity;
use crate::level::Level;
use crate::requirements::Requirements;
use crate::state::reasons::{Criterion, data_step};

/// How good a placement is. The lowest score is best, and an earlier field outweighs all later
/// ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score {
    /// The index of the cluster in the workload's preferences.
    cluster: u64,
    /// Data that would be read from elsewhere, in coarse steps (`requirements`).
    data: u64,
    /// The index of the cluster's region in the preferences.
    region: u64,
    /// The same for the least preferred zone of its nodes.
    zone: u64,
    /// The number of its zones beyond the first.
    more_zones: u64,
    /// The index of the least preferred of the chosen GPU models.
    model: u64,
    /// Members without GPUs on nodes that have some.
    cpu_on_gpu: u64,
    /// The number of network domains beyond the fewest.
    extra_domains: u64,
    /// Members with GPUs on nodes that have sick devices or ghosts: what broke those may break
    /// more.
    beside_faults: u64,
    /// Wasted GPU, in steps of [`WASTE_STEP`]: less is not worth money.
    wasted: i64,
    /// Thousandths of the fleet's currency an hour; unknown prices come last.
    cost: u64,
    /// Wasted GPU, in millionths.
    exactly: i64,
    /// How active the GPUs of the busiest node are, in steps: members contend there for buses,
    /// power and network.
    contention: u8,
    /// Decides between equal placements.
    name: ClusterName,
    /// The parts of `wasted`. It decides nothing.
    kinds: Waste,
    /// The amount of which `data` is the step. It decides nothing.
    remote_data: Option<DataSize>,
    /// The feature level, which says what terms all replicas can read. It decides nothing.
    level: Level,
}

/// One step of waste, in millionths of a GPU.
pub(crate) const WASTE_STEP: i64 = 50_000;

impl Score {
    pub(crate) fn new(
        target: &TargetCluster<'_>,
        requirements: &Requirements<'_>,
        (gang, shapes): (&[GroupNeed], &[GroupShape]),
        assignments: &[GroupAssignment],
        kinds: Waste,
        order: ModelOrder,
    ) -> Self {
        let placement = &requirements.spec.placement;
        let info = &target.cluster.info;
        let remote_data = requirements.reads_data().then(|| requirements.remote_data(info));
        let groups = || gang.iter().zip(assignments);
        let model_rank = |(need, assignment): (&GroupNeed, &GroupAssignment)| match order {
            ModelOrder::InOrder => model_rank(target, need, assignment),
            ModelOrder::Equal => 0,
        };
        let without_gpus = groups().filter(|(need, _)| need.each.gpu_milli == 0);
        let cost = groups().map(|(need, assignment)| cost(target, need, assignment)).fold(0, u64::saturating_add);
        let rows = || assignments.iter().flat_map(|assignment| assignment.nodes.keys());
        let nodes = || rows().filter_map(|row| target.node(*row));
        let exactly = kinds.sum();
        Self {
            cluster: placement.clusters.rank(&info.name) as u64,
            data: remote_data.map_or(0, data_step),
            region: placement.regions.rank(Some(&info.region)) as u64,
            zone: nodes().map(|node| placement.zones.rank(node.zone.as_ref()) as u64).max().unwrap_or(0),
            more_zones: more_zones(nodes()),
            model: groups().map(model_rank).max().unwrap_or(0),
            cpu_on_gpu: without_gpus.map(|(_, assignment)| members_on_gpu_nodes(target, assignment)).sum(),
            extra_domains: extra_domains(shapes, assignments),
            beside_faults: assignments.iter().map(|a| a.beside_faults(&target.free_capacity)).sum(),
            wasted: exactly.div_euclid(WASTE_STEP),
            cost,
            exactly,
            contention: nodes().map(activity).max().unwrap_or(0),
            name: info.name.clone(),
            kinds,
            remote_data,
            level: target.state.level,
        }
    }

    /// Returns true unless it is worse than another score of its cluster in something that outweighs waste.
    pub(crate) fn is_as_preferred_as(&self, other: &Self) -> bool {
        let terms = |of: &Self| [of.zone, of.more_zones, of.model, of.cpu_on_gpu, of.extra_domains, of.beside_faults];
        terms(self) <= terms(other)
    }

    /// Returns the score as reasons, the most important first.
    pub(crate) fn terms(&self) -> SmallVec<[(Criterion, i64); 16]> {
        let count = |criterion, value: u64| Some((criterion, i64::try_from(value).unwrap_or(i64::MAX)));
        let if_any = |criterion, value: u64| count(criterion, value).filter(|_| value > 0);
        let waste = |criterion, micro: i64| Some((criterion, micro.div_euclid(1000)));
        let part = |criterion, micro: i64| waste(criterion, micro).filter(|(_, milli)| *milli != 0);
        let Waste { pieces, starved, fragments, claimed } = self.kinds;
        let terms = [
            if_any(Criterion::Cluster, self.cluster),
            self.remote_data.and_then(|data| count(Criterion::DataElsewhere, data.0 / 1024)),
            count(Criterion::Region, self.region),
            if_any(Criterion::Zone, self.zone),
            if_any(Criterion::MoreZones, self.more_zones).filter(|_| self.level >= Level(7)),
            count(Criterion::Model, self.model),
            count(Criterion::CpuOnGpuNodes, self.cpu_on_gpu),
            if_any(Criterion::ExtraDomains, self.extra_domains).filter(|_| self.level >= Level(7)),
            if_any(Criterion::BesideFaults, self.beside_faults),
            waste(Criterion::Wasted, self.wasted * WASTE_STEP),
            count(Criterion::Cost, self.cost),
            part(Criterion::WastedPieces, pieces),
            part(Criterion::WastedStarvedOfCpu, starved),
            part(Criterion::WastedFragments, fragments),
            part(Criterion::WastedClaimed, claimed),
            if_any(Criterion::Contention, 25 * u64::from(self.contention)),
        ];
        terms.into_iter().flatten().collect()
    }
}

fn more_zones<'n>(nodes: impl Iterator<Item = &'n NodeCapacity>) -> u64 {
    let mut zones: SmallVec<[_; 4]> = SmallVec::new();
    for node in nodes {
        if !zones.contains(&&node.zone) {
            zones.push(&node.zone);
        }
    }
    zones.len().saturating_sub(1) as u64
}

fn model_rank(target: &TargetCluster<'_>, need: &GroupNeed, assignment: &GroupAssignment) -> u64 {
    let index = need.skus.iter().position(|sku| Some(sku) == target.sku(assignment.sku));
    index.filter(|_| need.prefers_models()).unwrap_or(0) as u64
}

fn members_on_gpu_nodes(target: &TargetCluster<'_>, assignment: &GroupAssignment) -> u64 {
    let has_gpus = |row: &u32| target.node(*row).is_some_and(|node| node.sku.is_some());
    assignment.nodes.iter().filter(|(row, _)| has_gpus(row)).map(|(_, members)| members).sum()
}

fn cost(target: &TargetCluster<'_>, need: &GroupNeed, assignment: &GroupAssignment) -> u64 {
    let gpus = need.each.times(u64::from(need.count)).gpus();
    if gpus == 0 {
        return 0;
    }
    target.price(assignment.sku).map_or(u64::MAX, |price| price.saturating_mul(gpus))
}
