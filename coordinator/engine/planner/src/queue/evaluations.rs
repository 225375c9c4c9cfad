//! Evaluations of all clusters for a gang, kept for equivalent workloads. One holds until the cluster's
//! free capacity changes. So in a long queue of equivalent workloads, a step searches only the cluster
//! that took the last one. Obstacles are only worked out for clusters that a reason names. Debug builds
//! evaluate again at each hit, and compare.

use std::collections::BTreeMap;

use protocol::api::reasons::data_step;
use protocol::workload::{GroupNeed, WorkloadSpec};

use super::cycle::Cycle;
use super::request::{ClassId, PlacementRequest};
use super::reservations::ReservationAccess;
use crate::placement::clusters::TargetCluster;
use crate::placement::evaluation::{
    ClusterSearch, FeasibleCluster, InfeasibleCluster, NodeVersion, ReservedNodes, why_infeasible,
};
use crate::placement::free_capacity::Generation;
use crate::state::reasons::Obstacle;

/// The most classes that are kept: each has an evaluation of every cluster.
const MAX_CLASSES: usize = 256;

/// The evaluations of all classes.
#[derive(Default)]
pub(super) struct EvaluationCache<'a>(BTreeMap<(ClassId, ReservationAccess), Evaluations<'a>>);

/// The evaluations of all clusters for one gang.
pub(super) struct Evaluations<'a> {
    /// `None` if the workload may use other nodes than its equivalents.
    class: Option<ClassId>,
    access: ReservationAccess,
    gang: Vec<GroupNeed>,
    spec: &'a WorkloadSpec,
    /// By the cluster's index among the targets.
    clusters: Vec<ClusterEvaluation>,
}

struct ClusterEvaluation {
    /// `None` if the workload's companion is in another cluster.
    search: Option<ClusterSearch>,
    /// The free capacity to which the results apply.
    generation: Option<Generation>,
    /// The chosen node, if the gang is a single member.
    node: Option<NodeVersion>,
    found: Option<FeasibleCluster>,
    obstacle: Option<Box<InfeasibleCluster>>,
}

impl<'a> EvaluationCache<'a> {
    /// Keeps evaluations for the next equivalent workload.
    pub(super) fn keep(&mut self, evaluations: Evaluations<'a>) {
        let Some(class) = evaluations.class else { return };
        if self.0.len() >= MAX_CLASSES {
            self.0.clear();
        }
        self.0.insert((class, evaluations.access.clone()), evaluations);
    }
}

impl Evaluations<'_> {
    /// Returns the feasible clusters, by name.
    pub(super) fn feasible(&self) -> impl Iterator<Item = &FeasibleCluster> {
        self.clusters.iter().filter_map(|cluster| cluster.found.as_ref())
    }

    /// Returns the number of all clusters.
    pub(super) fn len(&self) -> usize {
        self.clusters.len()
    }
}

impl<'a> Cycle<'a> {
    /// Searches every cluster for a gang that may use these reserved nodes.
    pub(super) fn evaluate_clusters(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        access: &ReservationAccess,
    ) -> Evaluations<'a> {
        let mut evaluations = self.earlier_evaluations(request, gang, access);
        for (target, cluster) in self.placer.targets.values_mut().zip(&mut evaluations.clusters) {
            let Some(search) = &cluster.search else { continue };
            let (generation, waste) = (Some(target.free_capacity.generation()), &self.placer.waste_model);
            let mut still_holds = cluster.generation == generation;
            if !still_holds {
                let node = search.best_node(target, waste, access);
                still_holds = node.is_some() && node == cluster.node;
                (cluster.node, cluster.obstacle, cluster.generation) = (node, None, generation);
            }
            let mut run = || search.run(target, waste, &request.requirements, gang, access);
            if still_holds {
                debug_assert_eq!(cluster.found, run(), "a cached evaluation still holds");
            } else {
                cluster.found = run();
                self.work.nodes += cluster
                    .found
                    .iter()
                    .flat_map(|found| &found.assignments)
                    .map(|group| group.nodes.len() as u64)
                    .sum::<u64>();
            }
        }
        evaluations
    }

    /// Takes the evaluations of an equivalent workload out of the cache, or prepares new ones.
    fn earlier_evaluations(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        access: &ReservationAccess,
    ) -> Evaluations<'a> {
        let (class, spec) = (request.shares_searches().then(|| ClassId::of(request.class)), request.requirements.spec);
        let known = class.and_then(|class| self.evaluations.0.remove(&(class, access.clone())));
        // The quota may allow other models by now, and equivalent workloads may prefer different places.
        let applies = |known: &Evaluations<'_>| {
            known.gang == gang && known.spec.placement == spec.placement && known.spec.data == spec.data
        };
        known.filter(applies).unwrap_or_else(|| {
            let clusters = self.placer.targets.iter().map(|(name, target)| {
                let is_allowed = request.companion.as_ref().is_none_or(|(_, cluster)| cluster == name);
                let search =
                    is_allowed.then(|| ClusterSearch::new(target, &request.requirements, request.framework, gang));
                ClusterEvaluation { search, generation: None, node: None, found: None, obstacle: None }
            });
            Evaluations { class, access: access.clone(), gang: gang.to_vec(), spec, clusters: clusters.collect() }
        })
    }

    /// Returns the infeasible clusters with their obstacles. If there are more than `most`, it returns
    /// those that the workload would prefer for their data and region.
    pub(super) fn infeasible_clusters(
        &mut self,
        request: &PlacementRequest<'a>,
        evaluations: &mut Evaluations<'a>,
        most: usize,
    ) -> Vec<InfeasibleCluster> {
        if most == 0 {
            return vec![];
        }
        let Evaluations { access, gang, spec, clusters, .. } = evaluations;
        let mut indices: Vec<usize> = (0..clusters.len()).filter(|index| clusters[*index].found.is_none()).collect();
        if indices.len() > most {
            indices.sort_by_cached_key(|index| {
                let info = &self.placer.targets.at(*index).cluster.info;
                let (regions, region) = (&spec.placement.regions, Some(&info.region));
                let is_excluded = clusters[*index].search.is_none() || !regions.allow(region);
                (is_excluded, data_step(request.requirements.remote_data(info)), regions.rank(region))
            });
            indices.truncate(most);
        }
        let obstacle = |target: &TargetCluster<'_>| self.reservations.obstacle(target, access);
        let reserved = ReservedNodes { usable: &*access, obstacle: &obstacle };
        let explain = |index: usize| {
            let target = self.placer.targets.at_mut(index);
            let name = &target.cluster.info.name;
            if let Some((workload, cluster)) = request.companion.clone().filter(|(_, cluster)| cluster != name) {
                let obstacle = Obstacle::ElsewhereThan { workload, cluster };
                return InfeasibleCluster { cluster: name.clone(), obstacle };
            }
            let mut why =
                || Box::new(why_infeasible(target, &request.requirements, request.framework, gang, &reserved));
            let known = &mut clusters[index].obstacle;
            debug_assert!(known.as_ref().is_none_or(|known| *known == why()), "a cached obstacle still holds");
            InfeasibleCluster::clone(known.get_or_insert_with(why))
        };
        indices.into_iter().map(explain).collect()
    }
}
