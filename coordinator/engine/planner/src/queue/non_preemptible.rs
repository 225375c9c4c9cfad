//! Packs non-preemptible workloads onto the same nodes. One such GPU on each node would keep every gang that needs whole
//! nodes from its reservation.

use std::collections::{BTreeMap, BTreeSet};

use protocol::workload::{GroupNeed, Preemptible};

use super::cycle::Cycle;
use super::request::PlacementRequest;
use super::survey::on_rows;
use crate::placement::evaluation::{FeasibleCluster, evaluate_on};
use crate::placement::fit::GroupAssignment;

/// The nodes with non-preemptible attempts, by the index of their cluster. A cluster is added on first use.
#[derive(Default)]
pub(super) struct NonPreemptibleRows {
    of_attempts: BTreeMap<usize, BTreeSet<u32>>,
    of_bindings: BTreeMap<usize, BTreeSet<u32>>,
}

impl NonPreemptibleRows {
    /// Notes a binding of this plan.
    pub(super) fn add(&mut self, cluster: usize, preemptible: Preemptible, assignments: &[GroupAssignment]) {
        if preemptible == Preemptible::No {
            let rows = assignments.iter().flat_map(|assignment| assignment.nodes.keys());
            self.of_bindings.entry(cluster).or_default().extend(rows);
        }
    }
}

impl<'a> Cycle<'a> {
    /// Returns a place for a non-preemptible gang beside others of its kind, if that is as good as `best` apart from waste.
    pub(super) fn beside_non_preemptible(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        best: &FeasibleCluster,
    ) -> Option<FeasibleCluster> {
        if request.class.preemptible == Preemptible::Yes || request.class.total.gpu_milli == 0 {
            return None;
        }
        let cluster = self.placer.targets.index_of(&best.cluster)?;
        let target = self.placer.targets.at_mut(cluster);
        let open = target.node_rows();
        let NonPreemptibleRows { of_attempts, of_bindings } = &mut self.non_preemptible_rows;
        let of_attempts = of_attempts.entry(cluster).or_insert_with(|| {
            let firm = target.live().filter(|(workload, _)| workload.spec.preemptible == Preemptible::No);
            let groups = firm.flat_map(|(_, attempt)| &attempt.placement).filter(|group| group.each.gpu_milli > 0);
            groups.flat_map(|group| on_rows(&open, group)).map(|(row, _)| row).collect()
        });
        let rows = &*of_attempts | of_bindings.entry(cluster).or_default();
        if best.assignments.iter().flat_map(|assignment| assignment.nodes.keys()).all(|row| rows.contains(row)) {
            return None;
        }
        let assignments = target.fit_within(rows, gang, request.workload, &request.access)?;
        let has_same_models = assignments.iter().zip(&best.assignments).all(|(own, other)| own.sku == other.sku);
        let packed = evaluate_on(target, &self.placer.waste_model, &request.requirements, gang, assignments)?;
        (has_same_models && packed.score.is_as_preferred_as(&best.score)).then_some(packed)
    }
}
