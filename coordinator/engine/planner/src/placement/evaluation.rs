//! Evaluates clusters for a gang: a feasible one gets a score, another one names the first
//! obstacle.

use std::borrow::Cow;

use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::ClusterName;
use protocol::workload::{Framework, GroupNeed};
use smallvec::SmallVec;

pub(crate) use super::assignment::NodeVersion;
use super::assignment::best_node;
use super::avoidance::NotAvoided;
use super::clusters::{LeastWaste, ModelOrder, TargetCluster};
use super::filters::fits_on;
use super::fit::{BestFit, Fit, GangShape, GroupAssignment, GroupShape, NodeFilter, fit, packing_order, total_waste};
use super::obstacles::{obstacle_to_cluster, stale_capacity, too_little_free, too_small};
use super::price::affordable_gangs;
use super::score::Score;
use super::topology::TopologyChoice;
use super::waste::WasteModel;
use crate::requirements::Requirements;
use crate::state::Workload;
use crate::state::reasons::{Candidate, Obstacle};

/// A cluster where a gang could run now. The lowest is best.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FeasibleCluster {
    pub(crate) score: Score,
    pub(crate) cluster: ClusterName,
    /// One for each group.
    pub(crate) assignments: Vec<GroupAssignment>,
}

impl FeasibleCluster {
    /// Returns it as a reason of a decision.
    pub(crate) fn candidate(&self) -> Candidate {
        Candidate::feasible(self.cluster.clone(), &self.score.terms())
    }
}

/// A cluster where a gang can't run now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InfeasibleCluster {
    pub(crate) cluster: ClusterName,
    pub(crate) obstacle: Obstacle,
}

/// The result of evaluating a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Evaluation {
    /// The gang could run there now.
    Feasible(FeasibleCluster),
    /// It could not.
    Infeasible(InfeasibleCluster),
}

/// The reserved nodes, as one workload sees them.
pub(crate) struct ReservedNodes<'r> {
    /// Allows those that it may use, and all that are not reserved.
    pub(crate) usable: &'r dyn NodeFilter,
    /// Returns the obstacle of a cluster that has others.
    pub(crate) obstacle: &'r dyn Fn(&TargetCluster<'_>) -> Option<Obstacle>,
}

/// Restrictions on the nodes for a gang.
pub(crate) struct Constraints<'c> {
    pub(crate) requirements: &'c Requirements<'c>,
    pub(crate) allowed: &'c dyn NodeFilter,
    pub(crate) order: ModelOrder,
}

/// Evaluates one cluster.
pub(crate) fn evaluate(
    target: &mut TargetCluster<'_>,
    waste: &WasteModel,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    reserved: &ReservedNodes<'_>,
) -> Evaluation {
    let search = ClusterSearch::new(target, requirements, framework, gang);
    match search.run(target, waste, requirements, gang, reserved.usable) {
        Some(found) => Evaluation::Feasible(found),
        None => Evaluation::Infeasible(why_infeasible(target, requirements, framework, gang, reserved)),
    }
}

/// A search for a gang in one cluster. It can be repeated while the cluster's free capacity changes.
pub(crate) struct ClusterSearch {
    /// The forms of the gang that it can pay for, the best first, each with its shapes. `None` stands for
    /// the gang itself. There are no forms if the cluster may not run it.
    forms: Vec<(Option<Vec<GroupNeed>>, GangShape)>,
}

impl ClusterSearch {
    pub(crate) fn new(
        target: &TargetCluster<'_>,
        requirements: &Requirements<'_>,
        framework: Framework,
        gang: &[GroupNeed],
    ) -> Self {
        if obstacle_to_cluster(target, requirements, framework, gang).is_some() || stale_capacity(target).is_some() {
            return Self { forms: vec![] };
        }
        let forms = affordable_gangs(target, requirements.spec, gang).into_iter().map(|form| {
            let shapes = target.shapes(&form, ModelOrder::InOrder, requirements.workload);
            (matches!(form, Cow::Owned(_)).then(|| form.into_owned()), shapes)
        });
        Self { forms: forms.collect() }
    }

    /// Returns the node that [`Self::run`] would choose, if the gang is a single member that fits. While that stays
    /// the same, so does the result, and this costs a fraction of it.
    pub(crate) fn best_node(
        &self,
        target: &mut TargetCluster<'_>,
        waste: &WasteModel,
        allowed: &dyn NodeFilter,
    ) -> Option<NodeVersion> {
        let [(_, shapes)] = &self.forms[..] else { return None };
        let [member @ GroupShape { count: 1, filters: None, topology: None, .. }] = &shapes[..] else { return None };
        let scorer = target.scorer(waste);
        best_node(&mut target.free_capacity, allowed, member, &scorer)
    }

    /// Returns the best placement now, if the gang fits.
    pub(crate) fn run(
        &self,
        target: &mut TargetCluster<'_>,
        waste: &WasteModel,
        requirements: &Requirements<'_>,
        gang: &[GroupNeed],
        allowed: &dyn NodeFilter,
    ) -> Option<FeasibleCluster> {
        let (scorer, constraints) =
            (target.scorer(waste), Constraints { requirements, allowed, order: ModelOrder::InOrder });
        let mut forms = self.forms.iter();
        forms.find_map(|(form, shapes)| {
            best_placement(target, &scorer, form.as_deref().unwrap_or(gang), shapes, &constraints)
        })
    }
}

/// Finds the obstacle of a cluster in which the search found nothing. This costs far more than the
/// search, because its numbers take a look at every node.
pub(crate) fn why_infeasible(
    target: &mut TargetCluster<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    reserved: &ReservedNodes<'_>,
) -> InfeasibleCluster {
    let cluster = target.cluster.info.name.clone();
    let infeasible = |obstacle| InfeasibleCluster { cluster, obstacle };
    if let Some(obstacle) = obstacle_to_cluster(target, requirements, framework, gang) {
        return infeasible(obstacle);
    }
    let affordable = affordable_gangs(target, requirements.spec, gang);
    let gang = affordable.first().map_or(gang, |best| best);
    let shapes = target.shapes(gang, ModelOrder::InOrder, requirements.workload);
    let stale = stale_capacity(target);
    if let Some(obstacle) = too_small(target, requirements.workload, gang, &shapes).or(stale) {
        return infeasible(obstacle);
    }
    if let Some(obstacle) = (reserved.obstacle)(target)
        && matches!(fit(&mut target.free_capacity, &NotAvoided, &shapes, &BestFit), Fit::Fits(..))
    {
        return infeasible(obstacle);
    }
    infeasible(too_little_free(target, requirements.workload, gang))
}

/// Returns the best placement for a gang in this cluster now, if it fits.
pub(crate) fn best_placement(
    target: &mut TargetCluster<'_>,
    scorer: &LeastWaste<'_>,
    gang: &[GroupNeed],
    shapes: &[GroupShape],
    constraints: &Constraints<'_>,
) -> Option<FeasibleCluster> {
    let found = fit(&mut target.free_capacity, constraints.allowed, shapes, scorer);
    let Fit::Fits(assignments, waste) = found else { return None };
    let score = Score::new(target, constraints.requirements, (gang, shapes), &assignments, waste, constraints.order);
    Some(FeasibleCluster { cluster: target.cluster.info.name.clone(), score, assignments })
}

/// Scores a gang on given nodes. Returns `None` if it does not fit there now.
pub(crate) fn evaluate_on(
    target: &mut TargetCluster<'_>,
    waste: &WasteModel,
    requirements: &Requirements<'_>,
    gang: &[GroupNeed],
    assignments: Vec<GroupAssignment>,
) -> Option<FeasibleCluster> {
    let shapes = target.shapes(gang, ModelOrder::InOrder, requirements.workload);
    let scorer = target.scorer(waste);
    let capacity = &mut target.free_capacity;
    let is_admitted = |(shape, assignment): (&GroupShape, &GroupAssignment)| {
        assignment.nodes.iter().all(|(row, members)| shape.spread.most(shape.admitted(capacity, *row)) >= *members)
    };
    let keeps_topology = TopologyChoice::of(&shapes).is_none_or(|topology| topology.holds(&shapes, &assignments));
    if !keeps_topology
        || !shapes.iter().zip(&assignments).all(is_admitted)
        || !fits_on(capacity, &shapes, &assignments, &BestFit)
    {
        return None;
    }
    let waste = total_waste(capacity, &shapes, &assignments, &scorer)?;
    let score = Score::new(target, requirements, (gang, &shapes), &assignments, waste, ModelOrder::InOrder);
    Some(FeasibleCluster { cluster: target.cluster.info.name.clone(), score, assignments })
}

/// Allocates capacity to a gang, until that is rolled back.
pub(crate) fn allocate(
    target: &mut TargetCluster<'_>,
    owner: Option<&Workload>,
    gang: &[GroupNeed],
    assignments: &[GroupAssignment],
) {
    for group in packing_order(gang.iter().map(|group| group.each)) {
        let pods = owner.and_then(|workload| target.members_of(workload, &gang[group].name));
        for (row, members) in &assignments[group].nodes {
            target.free_capacity.take_for(pods.as_ref(), *row, &gang[group].each, *members);
        }
    }
}

/// Allocates capacity to a gang, and returns its members by node.
pub(crate) fn place_gang(
    target: &mut TargetCluster<'_>,
    owner: Option<&Workload>,
    gang: &[GroupNeed],
    assignments: &[GroupAssignment],
) -> Vec<GroupPlacement> {
    allocate(target, owner, gang, assignments);
    placements(target, gang, assignments)
}

/// Returns the members of a gang by node. Ranks follow that order, so the nodes of each domain are adjacent.
pub(crate) fn placements(
    target: &TargetCluster<'_>,
    gang: &[GroupNeed],
    assignments: &[GroupAssignment],
) -> Vec<GroupPlacement> {
    let topology = target.topologies(gang);
    let placement = |(need, assignment): (&GroupNeed, &GroupAssignment)| {
        let mut nodes: SmallVec<[_; 1]> = assignment.nodes.iter().collect();
        if let Some(topology) = topology(need).filter(|_| nodes.len() > 1) {
            nodes.sort_by_cached_key(|(row, _)| topology.position(**row));
        }
        let share = |(row, members): (&u32, &u64)| {
            let node = target.node(*row)?.name.clone();
            Some(NodeShare { node, members: u32::try_from(*members).ok()? })
        };
        GroupPlacement {
            group: need.name.clone(),
            each: need.each,
            sku: target.sku(assignment.sku).cloned(),
            nodes: nodes.into_iter().filter_map(share).collect(),
        }
    };
    gang.iter().zip(assignments).map(placement).collect()
}

/// Returns the infeasible clusters with their obstacles, as reasons of a decision.
pub(crate) fn obstacles(infeasible: &[InfeasibleCluster]) -> impl Iterator<Item = Candidate> + '_ {
    infeasible.iter().map(|cluster| Candidate::new(cluster.cluster.clone(), Some(cluster.obstacle.clone())))
}
