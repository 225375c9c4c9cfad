//! Evaluating clusters for one workload, and binding it to the best of them.
//!
//! The gang must fit its pool's quota first. Then each cluster is evaluated: a feasible one gets a score, and the
//! obstacles of some others are recorded with the decision.

use std::collections::BTreeSet;

use protocol::ids::{PoolName, Uid};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Span;
use protocol::workload::GroupNeed;

use super::cycle::Cycle;
use super::evaluations::Evaluations;
use super::models::Allowed;
use super::request::PlacementRequest;
use crate::commands::{Binding, PlannedEntitlements};
use crate::level::Level;
use crate::placement::clusters::TargetCluster;
use crate::placement::decision::NamedClusters;
use crate::placement::evaluation::{FeasibleCluster, obstacles, place_gang};
use crate::placement::fit::GroupAssignment;
use crate::quota::admission::AdmissionRequest;
use crate::state::Workload;
use crate::state::reasons::{Candidate, Decision, ReservationHolder, Shortfall};
use crate::state::usage::needs;

/// A place where a gang can start now.
pub(super) struct Place<'a> {
    pub(super) best: FeasibleCluster,
    pub(super) allowed: Allowed,
    pub(super) evaluations: Evaluations<'a>,
    /// The gangs for which it is preempted once they can start.
    pub(super) bypassed: Vec<ReservationHolder>,
    /// The length of its turn, if it has one.
    pub(super) turn: Option<Span>,
}

/// Why a gang can't start now.
pub(super) enum Miss {
    Quota(Shortfall),
    /// No cluster has room for it on the GPU models that its quota allows. It may accept `other_models`.
    Room {
        other_models: bool,
    },
}

impl Miss {
    /// Returns the shortfall if quota that is kept for another gang is in the way.
    pub(super) fn kept_quota(&self) -> Option<&Shortfall> {
        match self {
            Miss::Quota(shortfall) if shortfall.kept > 0 => Some(shortfall),
            _ => None,
        }
    }
}

impl<'a> Cycle<'a> {
    /// Finds the best place for a gang. It uses the reserved nodes of others only if it fits nowhere else.
    pub(super) fn find_place(
        &mut self,
        request: &PlacementRequest<'a>,
        admission: AdmissionRequest,
    ) -> Result<Place<'a>, Miss> {
        let allowed = self.allowed_models(request, admission).map_err(Miss::Quota)?;
        let mut evaluations = self.evaluate_clusters(request, &allowed.gang, &request.access);
        if evaluations.feasible().next().is_none()
            && admission.may_backfill()
            && self.reservations.widens(&request.access, &request.backfill_access)
        {
            self.evaluations.keep(evaluations);
            evaluations = self.evaluate_clusters(request, &allowed.gang, &request.backfill_access);
        }
        let mut miss = Miss::Room { other_models: !allowed.denied.is_empty() };
        let mut rejected = None;
        // Groups that fit the quota on their models one by one may exceed it together.
        loop {
            let next = evaluations.feasible().filter(|cluster| Some(*cluster) > rejected).min();
            let Some(best) = next else { break };
            let target = self.placer.targets.get(&best.cluster).expect("a feasible cluster has joined");
            let held = would_hold(target, &allowed.gang, &best.assignments);
            if self.ledger.awaits_end_report(&held) {
                rejected = Some(best);
                continue;
            }
            let Some(shortfall) = self.ledger.shortfall(&request.class.pool, &held, admission) else {
                let bypassed = self.bypassed(request, target, &best.assignments, &held);
                let best = best.clone();
                let best = self.beside_non_preemptible(request, &allowed.gang, &best).unwrap_or(best);
                return Ok(Place { best, allowed, evaluations, bypassed, turn: None });
            };
            miss = Miss::Quota(shortfall);
            rejected = Some(best);
        }
        self.evaluations.keep(evaluations);
        Err(miss)
    }

    /// Binds a gang to its best place.
    pub(super) fn place(&mut self, request: &PlacementRequest<'a>, admission: AdmissionRequest) -> Result<(), Miss> {
        self.find_place(request, admission).map(|place| self.bind(request, place))
    }

    /// Returns the gangs whose quota or nodes a placement uses on condition that it is preempted for them.
    pub(super) fn bypassed(
        &self,
        request: &PlacementRequest<'a>,
        target: &TargetCluster<'_>,
        assignments: &[GroupAssignment],
        held: &Amounts,
    ) -> Vec<ReservationHolder> {
        if !request.admission.may_backfill() {
            return vec![];
        }
        let mut all = Vec::from_iter(self.ledger.bypassed(&request.class.pool, held, request.admission).cloned());
        for row in assignments.iter().flat_map(|assignment| assignment.nodes.keys()) {
            // An owed gang without other room gets closed nodes outright: as a backfill it would start in vain.
            let reservation =
                target.free_capacity.reserved_for(*row).filter(|id| request.backfill_access.allows_node(Some(*id)));
            let holder = self.reservations.holder_against(reservation, &request.access);
            let gangs = holder.into_iter().chain(self.earmarks.against(request, target, *row));
            all.extend(gangs.filter(|gang| !self.would_strand(gang, request)).map(Workload::as_holder));
        }
        all.sort();
        all.dedup();
        all
    }

    /// Returns true if a gang without GPUs would be preempted for a workload as soon as it had taken its place. So that
    /// is no backfill, or the two would preempt each other for ever.
    fn would_strand(&self, gang: &Workload, request: &PlacementRequest<'a>) -> bool {
        if request.class.total.gpu_milli == 0 || gang.pool == request.class.pool {
            return false;
        }
        let needs = needs(&gang.gang());
        let reserved =
            self.context.state.pools.spec(&gang.pool).map_or(0, |spec| spec.quota(&Resource::Cpu).reservation);
        let cpu = self.ledger.will_hold(&gang.pool, &Resource::Cpu).saturating_add(needs.of(&Resource::Cpu));
        needs.of(&Resource::Gpu) == 0 && cpu > reserved
    }

    /// Allocates capacity and quota to a workload.
    pub(super) fn bind(&mut self, request: &PlacementRequest<'a>, mut place: Place<'a>) {
        let PlacementRequest { workload, class, .. } = *request;
        let decision = self.decision(request, &mut place);
        let Place { best, allowed, evaluations, bypassed, turn } = place;
        self.evaluations.keep(evaluations);
        let cluster = self.placer.targets.index_of(&best.cluster).expect("a feasible cluster has joined");
        let target = self.placer.targets.at_mut(cluster);
        let placement = place_gang(target, Some(workload), &allowed.gang, &best.assignments);
        self.ledger.allocate(&class.pool, &workload.holds(&placement), class.preemptible);
        self.non_preemptible_rows.add(cluster, class.preemptible, &best.assignments);
        self.users.serve(workload, class.total);
        self.stop_waiting(request);
        let despite = request.avoids.first_avoided(&best.cluster, &placement).map(|(_, avoided)| avoided);
        self.decisions.placed.insert(workload.uid);
        if let Some(turn) = turn {
            self.next.local.turns.insert(workload.uid, (class.pool.clone(), self.context.now.plus(turn.0)));
        }
        self.decisions.bindings.push(Binding {
            key: workload.key.clone(),
            uid: workload.uid,
            attempt: workload.next_attempt(),
            term: self.context.state.term,
            cluster: best.cluster,
            placement,
            decision: Decision { bypassed, despite, turn, ..decision }.into(),
        });
        self.stop_at_end_of_window(workload);
    }

    /// Releases all that was reserved for a gang, which has a binding or a claim now.
    pub(super) fn stop_waiting(&mut self, request: &PlacementRequest<'a>) {
        let pool = &request.class.pool;
        if self.reservations.of(request.workload).is_some() {
            self.reservations.release(&mut self.placer.targets, pool);
        }
        self.ledger.release_reserved(pool, request.position);
        self.drop_earmark(request.workload.uid);
    }

    pub(super) fn drop_earmark(&mut self, gang: Uid) {
        if self.earmarks.all.remove(&gang).is_some() {
            self.reservations.unmark_earmark(&mut self.placer.targets, gang);
        }
    }

    /// Returns the entitlements with which replicas check a preemption for a gang.
    pub(super) fn planned_entitlements<'p>(
        &self,
        gang: &'p Workload,
        victims: impl Iterator<Item = &'p PoolName>,
    ) -> Option<PlannedEntitlements> {
        let state = self.context.state;
        if state.level < Level(7) {
            return None;
        }
        let mut pools: BTreeSet<_> = victims.chain([&gang.pool]).cloned().collect();
        if state.level >= Level(8) {
            let above = pools.iter().flat_map(|pool| state.pools.apart_from(pool, &gang.pool));
            pools.extend(Vec::from_iter(above.cloned()));
        }
        let by_pool = pools.into_iter().map(|pool| (pool.clone(), self.ledger.entitled(&pool).clone())).collect();
        Some(PlannedEntitlements { version: state.pools.version, by_pool })
    }

    /// Returns the reasons for a place: its score, and the most interesting of the other clusters.
    fn decision(&mut self, request: &PlacementRequest<'a>, place: &mut Place<'a>) -> Decision {
        let Place { best, allowed, evaluations, .. } = place;
        let mut others: Vec<_> = evaluations.feasible().filter(|other| other.cluster != best.cluster).collect();
        let feasible = others.len() + 1;
        let named = NamedClusters::among(feasible, evaluations.len() - feasible, self.context.state.level);
        // Only the first few of a hundred clusters matter.
        if named.feasible < feasible {
            others.select_nth_unstable(named.feasible - 1);
            others.truncate(named.feasible - 1);
        }
        others.sort_unstable();
        let mut candidates: Vec<Candidate> =
            std::iter::once(&*best).chain(others).map(FeasibleCluster::candidate).collect();
        let mut infeasible = self.infeasible_clusters(request, evaluations, named.infeasible);
        infeasible.retain(|other| other.cluster != best.cluster);
        self.blame_quota_for_denied_models(request, &allowed.denied, &mut infeasible);
        candidates.extend(obstacles(&infeasible));
        named.decision(self.placer.targets.get(&best.cluster).expect("a feasible cluster has joined"), candidates)
    }
}

/// Returns what a gang would hold, with the models of these assignments.
pub(super) fn would_hold(target: &TargetCluster<'_>, gang: &[GroupNeed], assignments: &[GroupAssignment]) -> Amounts {
    let mut held = Amounts::default();
    for (need, assignment) in gang.iter().zip(assignments) {
        let skus = target.sku(assignment.sku).cloned().into_iter().collect();
        held.add_all(&needs(&[GroupNeed { skus, ..need.clone() }]));
    }
    held
}
