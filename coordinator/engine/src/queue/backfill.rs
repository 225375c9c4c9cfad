//! Conditional backfill: a preemptible workload may use nodes and quota that are reserved for a
//! waiting gang, whatever its expected end. So reservations leave nothing idle and cost the gang
//! only a grace period: as soon as it could start without them, its backfills are preempted.

use std::collections::BTreeSet;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, Uid};

use super::models::Allowed;
use super::preemption::{Freed, is_preemptible};
use super::request::PlacementRequest;
use super::reservations::reservation_for_now;
use super::{LiveWorkload, SchedulingPass};
use crate::commands::Victim;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::{FeasibleCluster, allocate};
use crate::placement::filters::fits_on;
use crate::placement::fit::{BestFit, GroupShape};
use crate::quota::admission::{AdmissionRequest, Ledger, ReservedQuota};
use crate::state::reasons::Reserved;
use crate::state::usage::{holds, needs};
use crate::state::{Attempt, State, Workload};

/// Returns the ledger without those workloads of a gang's own pool that were backfilled on its
/// reservation.
pub(super) fn ledger_without_backfills(state: &State, ledger: &Ledger, gang: &Workload) -> Ledger {
    ledger.without(&state.pools, state.backfilled_for(gang.uid).filter(|(backfill, _)| backfill.pool == gang.pool))
}

/// Whose capacity is released to find a place for a gang, one after the other.
enum Release {
    Nothing,
    /// Attempts and members that are ending, wherever they are.
    Ending,
    Backfills,
}

impl<'a> SchedulingPass<'a> {
    /// Preempts the workloads that were backfilled on a gang's reservation if it can start without
    /// them, and reserves its place. Returns `None` if it can't start.
    pub(super) fn preempt_backfills(&mut self, request: &PlacementRequest<'a>) -> Option<Box<Reserved>> {
        let PlacementRequest { workload, class, .. } = request;
        let mut backfills: Vec<LiveWorkload<'a>> = self.context.state.backfilled_for(workload.uid).collect();
        if backfills.is_empty() {
            return None;
        }
        // Attempts that have run longest would lose most. They stay if there is enough capacity for
        // both.
        backfills.sort_by_key(|(w, attempt)| (attempt.running_at.unwrap_or(attempt.bound_at), w.order));
        let targets = self.placer.targets.iter();
        let checkpoints: Vec<(ClusterName, usize)> =
            targets.map(|(name, target)| (name.clone(), target.free_capacity.checkpoint())).collect();
        let found = self.place_without(request, &backfills);
        for (name, checkpoint) in checkpoints {
            if let Some(target) = self.placer.targets.get_mut(&name) {
                target.free_capacity.roll_back_to(checkpoint);
            }
        }
        let (feasible, victims) = found?;
        let is_leaving =
            |(w, attempt): &&LiveWorkload<'a>| attempt.stop.is_some() || victims.iter().any(|v| v.uid == w.uid);
        let saved = backfills.iter().filter(is_leaving).map(|(w, attempt)| w.stopped_by(attempt, self.context.now));
        let at = saved.max().or(Some(self.context.now));
        if !victims.is_empty() {
            let preemption = self.preemption(workload, Freed { victims, shrinks: vec![] }, false);
            self.backfill_preemptions.push(preemption);
        }
        let rows: BTreeSet<u32> = feasible.assignments.iter().flat_map(|a| a.nodes.keys().copied()).collect();
        let target = self.placer.targets.get(&feasible.cluster)?;
        let reservation = reservation_for_now(target, &rows, self.context.now);
        self.reservations.hold(&mut self.placer, workload, reservation);
        let holder = workload.as_holder();
        let quota = ReservedQuota { gang: needs(&class.gang), holder, backfill_until: None, is_due: true };
        self.ledger.reserve(&workload.pool, quota);
        let nodes = u32::try_from(rows.len()).unwrap_or(u32::MAX);
        Some(Box::new(Reserved { cluster: feasible.cluster, nodes, at, last: None }))
    }

    /// Finds the place where a gang starts once its backfills are gone, and which of them have to
    /// go. Leaves free capacity changed.
    fn place_without(
        &mut self,
        request: &PlacementRequest<'a>,
        backfills: &[LiveWorkload<'a>],
    ) -> Option<(FeasibleCluster, Vec<Victim>)> {
        let (state, pool) = (self.context.state, &request.class.pool);
        let pools = &state.pools;
        let admission = AdmissionRequest { may_use_reserved_quota: false, ..request.admission };
        let mut ledger = ledger_without_backfills(state, &self.ledger, request.workload);
        let Allowed { gang, .. } = self.allowed_models(&ledger, request, admission).ok()?;
        let is_ending = |(_, attempt): &LiveWorkload<'a>| attempt.stop.is_some();
        // As few as possible are preempted: it may be enough that their quota is free, or that
        // others are ending.
        let (mut place, mut released): (Option<FeasibleCluster>, Vec<LiveWorkload<'a>>) = (None, vec![]);
        for release in [Release::Nothing, Release::Ending, Release::Backfills] {
            let more: Vec<LiveWorkload<'a>> = match release {
                Release::Nothing => vec![],
                Release::Ending => {
                    let targets = self.placer.targets.names();
                    let ending: Vec<LiveWorkload<'a>> = targets.flat_map(|name| state.ending_in(name)).collect();
                    ending
                        .iter()
                        .for_each(|(workload, attempt)| self.simulate_end(workload, attempt, attempt.leaving()));
                    ending.into_iter().filter(is_ending).collect()
                }
                Release::Backfills => backfills.iter().copied().filter(|backfill| !is_ending(backfill)).collect(),
            };
            more.iter().for_each(|(workload, attempt)| self.simulate_end(workload, attempt, &attempt.placement));
            let feasible = self.feasible_clusters(request, &gang);
            let fits_quota = |feasible: &FeasibleCluster| {
                ledger.shortfall(pools, pool, &self.would_hold(feasible, &gang), admission).is_none()
            };
            place = feasible.into_iter().find(fits_quota);
            released.extend(more);
            if place.is_some() {
                break;
            }
        }
        let place = place?;
        ledger.allocate(pools, pool, &self.would_hold(&place, &gang), request.class.preemptible);
        let target = self.placer.targets.get_mut(&place.cluster)?;
        let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(request.workload));
        let conflicting = conflicting(target, &shapes, &place, &released);
        allocate(target, Some(request.workload), &gang, &place.assignments);
        let mut victims = vec![];
        for (backfill, attempt) in backfills {
            let is_of_pool = backfill.pool == *pool;
            let held = holds(attempt.held());
            // The gang's own quota is allocated by now, so a backfilled workload stays only if
            // there is enough for both.
            let any_quota = AdmissionRequest { may_use_reserved_quota: true, ..request.admission };
            let fits_quota = !is_of_pool || ledger.shortfall(pools, pool, &held, any_quota).is_none();
            let was_released = released.iter().any(|(other, _)| other.uid == backfill.uid);
            let stays = fits_quota
                && !conflicting.contains(&backfill.uid)
                && (!was_released || self.take_back(backfill, attempt));
            if stays && is_of_pool {
                ledger.allocate(pools, pool, &held, backfill.spec.preemptible);
            }
            if !stays && attempt.stop.is_none() && is_preemptible(backfill) {
                victims.push(Victim { key: backfill.key.clone(), uid: backfill.uid, attempt: attempt.number });
            }
        }
        Some((place, victims))
    }

    /// Counts the capacity of an attempt's members as free.
    fn simulate_end(&mut self, workload: &Workload, attempt: &Attempt, members: &[GroupPlacement]) {
        if let Some(target) = self.placer.targets.get_mut(&attempt.cluster) {
            let rows = target.node_rows();
            target.release(&rows, workload, members);
        }
    }

    fn take_back(&mut self, workload: &Workload, attempt: &Attempt) -> bool {
        self.placer.targets.get_mut(&attempt.cluster).is_none_or(|target| target.take_back(workload, attempt))
    }
}

/// Returns the released workloads beside which a gang's filters would keep it from its place, for example because
/// they have its host port. Free capacity is restored afterwards.
fn conflicting(
    target: &mut TargetCluster<'_>,
    gang: &[GroupShape],
    place: &FeasibleCluster,
    released: &[LiveWorkload<'_>],
) -> BTreeSet<Uid> {
    let start = target.free_capacity.checkpoint();
    let mut conflicting = BTreeSet::new();
    let running = released.iter().filter(|(_, attempt)| attempt.cluster == place.cluster && attempt.stop.is_none());
    for (workload, attempt) in running {
        let checkpoint = target.free_capacity.checkpoint();
        if target.take_back(workload, attempt)
            && !fits_on(&mut target.free_capacity, gang, &place.assignments, &BestFit)
        {
            target.free_capacity.roll_back_to(checkpoint);
            conflicting.insert(workload.uid);
        }
    }
    target.free_capacity.roll_back_to(start);
    conflicting
}
