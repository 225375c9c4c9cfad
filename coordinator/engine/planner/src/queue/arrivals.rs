//! Keeps the nodes that have arrived for a scale-up from everybody else, and starts its gang on them.

use super::candidates::{Place, would_hold};
use super::cycle::Cycle;
use super::models::Allowed;
use super::step::Step;
use crate::autoscaling::Arrivals;
use crate::capacity::Capacity;
use crate::placement::free_resources::FreeResources;
use crate::state::Workload;

/// The free capacity of the nodes that one scale-up holds.
struct HeldNodes<'a> {
    gang: &'a Workload,
    cluster: usize,
    free: Vec<(u32, FreeResources)>,
}

/// The nodes that all scale-ups hold.
pub(super) struct ArrivedNodes<'a>(Vec<HeldNodes<'a>>);

impl<'a> ArrivedNodes<'a> {
    /// Withholds the nodes of all scale-ups.
    pub(super) fn hold(cycle: &mut Cycle<'a>, capacity: &'a Capacity) -> Self {
        let state = cycle.context.state;
        if state.scale_ups.open.is_empty() {
            return Self(vec![]);
        }
        let mut all = vec![];
        for arrivals in Arrivals::of_all(state, capacity) {
            let Some(cluster) = cycle.placer.targets.index_of(&arrivals.scale_up.cluster) else { continue };
            let capacity = &cycle.placer.targets.at(cluster).free_capacity;
            let free = arrivals.held_rows().map(|row| (row, capacity.on_node(row).clone()));
            // Nothing is free in a cluster that accepts no members, and a change would open its nodes.
            let free: Vec<_> = free.filter(|(_, free)| *free != FreeResources::default()).collect();
            if !free.is_empty() {
                let held = HeldNodes { gang: arrivals.workload, cluster, free };
                held.set_withheld(cycle, true);
                all.push(held);
            }
        }
        Self(all)
    }

    /// Binds the gangs that fit with their held nodes.
    pub(super) fn start_gangs(&self, cycle: &mut Cycle<'a>) {
        for held in &self.0 {
            let uid = held.gang.uid;
            if cycle.is_cut_short() || cycle.decisions.placed.contains(&uid) || cycle.claims.of(uid).is_some() {
                continue;
            }
            held.set_withheld(cycle, false);
            if !held.start(cycle) {
                held.set_withheld(cycle, true);
            }
        }
    }
}

impl<'a> HeldNodes<'a> {
    fn set_withheld(&self, cycle: &mut Cycle<'a>, is_withheld: bool) {
        let capacity = &mut cycle.placer.targets.at_mut(self.cluster).free_capacity;
        for (row, free) in &self.free {
            let none = FreeResources { all: Default::default(), ..free.clone() };
            capacity.set_for(None, *row, 0, if is_withheld { none } else { free.clone() });
        }
    }

    /// Binds the gang in its cluster if it fits. Entitlements don't matter, because they have not counted its nodes.
    fn start(&self, cycle: &mut Cycle<'a>) -> bool {
        let Self { gang, cluster, .. } = *self;
        let Some(request) = cycle.request_of(gang) else { return false };
        cycle.avoiding(&request, |cycle| {
            let evaluations = cycle.evaluate_clusters(&request, &request.gang, &request.access);
            let target = cycle.placer.targets.at(cluster);
            let pool = &request.class.pool;
            let best = evaluations.feasible().find(|found| found.cluster == target.cluster.info.name).filter(|found| {
                let held = would_hold(target, &request.gang, &found.assignments);
                cycle.ledger.over_limit(pool, &held).is_none()
                    && cycle.ledger.over_reservation(pool, &held, request.admission).is_none()
            });
            let Some(best) = best.cloned() else { return false };
            let allowed = Allowed { gang: request.gang.to_vec(), denied: vec![] };
            cycle.bind(&request, Place { best, allowed, evaluations, bypassed: vec![], turn: None });
            true
        })
    }
}
