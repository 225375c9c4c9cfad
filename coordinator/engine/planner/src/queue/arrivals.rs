//! Keeps the nodes that have arrived for a scale-up from everybody else, and starts its gang on them.

use super::SchedulingPass;
use super::candidates::{Place, would_hold};
use super::models::Allowed;
use crate::autoscaling::Arrivals;
use crate::placement::free_resources::FreeResources;
use crate::state::Workload;

/// The free capacity of the nodes that one scale-up holds.
pub(super) struct HeldNodes<'a> {
    gang: &'a Workload,
    cluster: usize,
    free: Vec<(u32, FreeResources)>,
}

impl<'a> SchedulingPass<'a> {
    /// Withholds the nodes of all scale-ups.
    pub(super) fn hold_arrivals(&mut self) -> Vec<HeldNodes<'a>> {
        let state = self.context.state;
        if state.scale_ups.open.is_empty() {
            return vec![];
        }
        let mut all = vec![];
        for arrivals in Arrivals::of_all(state, self.capacity) {
            let Some(cluster) = self.placer.targets.index_of(&arrivals.scale_up.cluster) else { continue };
            let capacity = &self.placer.targets.at(cluster).free_capacity;
            let free = arrivals.held_rows().map(|row| (row, capacity.on_node(row).clone()));
            // Nothing is free in a cluster that accepts no members, and a change would open its nodes.
            let free: Vec<_> = free.filter(|(_, free)| *free != FreeResources::default()).collect();
            if !free.is_empty() {
                let held = HeldNodes { gang: arrivals.workload, cluster, free };
                self.set_withheld(&held, true);
                all.push(held);
            }
        }
        all
    }

    /// Binds the gangs that fit with their held nodes.
    pub(super) fn start_on_arrivals(&mut self, all: &[HeldNodes<'a>]) {
        for held in all {
            let uid = held.gang.uid;
            if self.is_cut_short() || self.placed.contains(&uid) || self.claims.of(uid).is_some() {
                continue;
            }
            self.set_withheld(held, false);
            if !self.start_in(held.cluster, held.gang) {
                self.set_withheld(held, true);
            }
        }
    }

    fn set_withheld(&mut self, held: &HeldNodes<'a>, is_withheld: bool) {
        let capacity = &mut self.placer.targets.at_mut(held.cluster).free_capacity;
        for (row, free) in &held.free {
            let none = FreeResources { all: Default::default(), ..free.clone() };
            capacity.set_for(None, *row, 0, if is_withheld { none } else { free.clone() });
        }
    }

    /// Binds a gang in a cluster if it fits. Entitlements don't matter, because they have not counted its nodes.
    fn start_in(&mut self, cluster: usize, gang: &'a Workload) -> bool {
        let Some(request) = self.request_of(gang) else { return false };
        self.avoiding(&request, |pass| {
            let evaluations = pass.evaluate_clusters(&request, &request.gang, &request.access);
            let target = pass.placer.targets.at(cluster);
            let pool = &request.class.pool;
            let best = evaluations.feasible().find(|found| found.cluster == target.cluster.info.name).filter(|found| {
                let held = would_hold(target, &request.gang, &found.assignments);
                pass.ledger.over_limit(pool, &held).is_none()
                    && pass.ledger.over_reservation(pool, &held, request.admission).is_none()
            });
            let Some(best) = best.cloned() else { return false };
            let allowed = Allowed { gang: request.gang.to_vec(), denied: vec![] };
            pass.bind(&request, Place { best, allowed, evaluations, bypassed: vec![], turn: None });
            true
        })
    }
}
