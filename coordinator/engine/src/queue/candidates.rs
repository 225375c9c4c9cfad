//! Evaluating clusters for one workload, and choosing the best of them.
//!
//! The gang must fit its pool's quota first. Then each cluster is evaluated: a feasible one gets a
//! score, another one names its obstacle. If no cluster is feasible, nodes may be reserved for the
//! workload, and other workloads preempted after the pass.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use protocol::ids::ClusterName;
use protocol::pool::{Amounts, PoolSpec};
use protocol::workload::GroupNeed;

use super::evaluations::Evaluations;
use super::models::Allowed;
use super::preemption::{BlockedGang, MAX_BLOCKED, VictimScope};
use super::request::{PlacementRequest, Unschedulable};
use super::reservations::{ReservationAccess, is_lent};
use super::{SchedulingPass, StepOutcome};
use crate::placement::avoidance::fits_elsewhere;
use crate::placement::clusters::TargetCluster;
use crate::placement::decision::NamedClusters;
use crate::placement::evaluation::{FeasibleCluster, InfeasibleCluster, obstacles, place_gang};
use crate::placement::free_capacity::ReservationId;
use crate::placement::obstacles::is_permanent;
use crate::quota::admission::AdmissionRequest;
use crate::state::Cluster;
use crate::state::reasons::{Candidate, Decision, Obstacle, QuotaBound, Shortfall, WaitCause};
use crate::state::usage::{holds, needs};

impl<'a> SchedulingPass<'a> {
    /// Places a workload away from where it failed recently, or finds out why it can't be placed.
    pub(super) fn place(&mut self, request: &PlacementRequest<'a>) -> Result<StepOutcome<'a>, Unschedulable> {
        if request.avoids.is_empty() {
            return self.place_on_unmarked(request, false);
        }
        let own = self.reservations.index_of(request.workload.uid).and_then(|own| ReservationId::try_from(own).ok());
        let avoids = self.mark_avoided(request);
        let result = self.place_on_unmarked(request, avoids);
        self.placer.targets.values_mut().for_each(|target| target.avoid_nothing(own));
        result
    }

    /// Marks the places where a workload failed recently. If it could run nowhere else, it takes them last instead
    /// of avoiding them, except for refused nodes. Returns true if any place stays avoided.
    fn mark_avoided(&mut self, request: &PlacementRequest<'a>) -> bool {
        let targets = &mut self.placer.targets;
        targets.values_mut().for_each(|target| target.avoid(&request.avoids));
        let companion = request.companion.as_ref().map(|(_, cluster)| cluster);
        let fits = fits_elsewhere(targets, &request.requirements, request.framework, &request.gang, companion);
        if !fits {
            targets.values_mut().for_each(TargetCluster::avoid_less);
        }
        fits || request.workload.refusals_at(self.context.now).is_some()
    }

    /// Places a workload on nodes that are not marked. `must_avoid` tells whether any are.
    fn place_on_unmarked(
        &mut self,
        request: &PlacementRequest<'a>,
        must_avoid: bool,
    ) -> Result<StepOutcome<'a>, Unschedulable> {
        let allowed = match self.allowed_models(&self.ledger, request, request.admission) {
            Ok(allowed) => allowed,
            Err(shortfall) => return Err(self.over_quota(request, shortfall)),
        };
        let Allowed { gang, denied } = &allowed;
        let mut evaluations = self.evaluate_clusters(request, gang, &request.access);
        if evaluations.feasible().next().is_none() && request.admission.may_use_reserved_quota {
            let wider = self.reservations.backfill_access(&request.access);
            if wider.is_wider_than(&request.access) {
                self.evaluations.keep(evaluations);
                evaluations = self.evaluate_clusters(request, gang, &wider);
            }
        }
        if evaluations.feasible().next().is_none() {
            let mut infeasible = self.infeasible_clusters(request, &mut evaluations, usize::MAX);
            self.evaluations.keep(evaluations);
            self.blame_quota_for_denied_models(request, denied, &mut infeasible);
            return Err(self.without_capacity(request, gang, infeasible, must_avoid));
        }
        let outcome = self.choose(request, &allowed, &mut evaluations);
        self.evaluations.keep(evaluations);
        outcome.map_err(|shortfall| self.over_quota(request, shortfall))
    }

    /// Takes the best cluster where the gang fits its pool's quota. Groups that fit it on their
    /// models one by one may exceed it together.
    fn choose(
        &mut self,
        request: &PlacementRequest<'a>,
        Allowed { gang, denied }: &Allowed,
        evaluations: &mut Evaluations<'a>,
    ) -> Result<StepOutcome<'a>, Shortfall> {
        let state = self.context.state;
        // A heap and no sort: only the first few of a hundred clusters matter.
        let mut feasible: BinaryHeap<_> = evaluations.feasible().map(Reverse).collect();
        let infeasible = evaluations.len() - feasible.len();
        let (best, held) = loop {
            let Reverse(best) = feasible.peek().expect("the caller saw a feasible cluster");
            let held = self.would_hold(best, gang);
            match self.ledger.shortfall(&state.pools, &request.class.pool, &held, request.admission) {
                None => break (FeasibleCluster::clone(best), held),
                Some(shortfall) if feasible.len() == 1 => return Err(shortfall),
                Some(_) => feasible.pop(),
            };
        };
        let named = NamedClusters::among(feasible.len(), infeasible, state.level);
        let by_score = std::iter::from_fn(|| feasible.pop()).take(named.feasible);
        let mut candidates: Vec<Candidate> = by_score.map(|Reverse(cluster)| cluster.candidate()).collect();
        let mut infeasible = self.infeasible_clusters(request, evaluations, named.infeasible);
        self.blame_quota_for_denied_models(request, denied, &mut infeasible);
        candidates.extend(obstacles(&infeasible));
        let target = self.placer.targets.get(&best.cluster).expect("a feasible cluster has joined");
        let decision = named.decision(target, candidates);
        Ok(self.bind(request, gang, best, &held, decision))
    }

    /// Allocates capacity and quota to a workload.
    fn bind(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        best: FeasibleCluster,
        held: &Amounts,
        decision: Decision,
    ) -> StepOutcome<'a> {
        let pool = &request.class.pool;
        let mut bypassed = self.ledger.preempted_for(pool, held, request.admission);
        bypassed.extend(self.reservations.preempted_for(&self.placer, &best, &request.access));
        bypassed.sort();
        bypassed.dedup();
        self.ledger.allocate(&self.context.state.pools, pool, held, request.class.preemptible);
        let target = self.placer.targets.get_mut(&best.cluster).expect("a feasible cluster has joined");
        let placement = place_gang(target, Some(request.workload), gang, &best.assignments);
        debug_assert!(!holds(&placement).is_empty() || gang.is_empty(), "a placed gang holds something");
        let despite = request.avoids.first_avoided(&best.cluster, &placement).map(|(_, avoided)| avoided);
        let decision = Decision { bypassed, despite, ..decision };
        StepOutcome::Placed { workload: request.workload, cluster: best.cluster, placement, decision }
    }

    /// Handles a gang for which no cluster has enough free capacity: nodes are reserved for it, and
    /// others may be preempted.
    fn without_capacity(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        infeasible: Vec<InfeasibleCluster>,
        must_avoid: bool,
    ) -> Unschedulable {
        let cause = self.cause(&infeasible, &request.access);
        let may_fit_later = || infeasible.iter().filter(|cluster| cluster.may_fit_later);
        self.contended.extend(may_fit_later().map(|cluster| cluster.cluster.clone()));
        // Just after a gang's victims end, the frame may still show their nodes as used. The gang keeps its
        // reservation then, and preempts nothing more.
        if !self.reservations.awaits_frame(request.workload) {
            if self.gets_no_reservation(request, gang) {
                return Unschedulable { cause, infeasible, reservation: None };
            }
            if let Some(reservation) = self.preempt_backfills(request) {
                return Unschedulable { cause, infeasible, reservation: Some(reservation) };
            }
        }
        let reservation = self.reserve(request, gang, Some(&infeasible));
        // With several models to choose from, capacity could be freed on one that the workload
        // can't pay for.
        let has_one_model = |group: &GroupNeed| group.each.gpu_milli == 0 || group.skus.len() == 1;
        if request.class.max_cost.is_none() || gang.iter().all(has_one_model) {
            // Skips clusters where the capacity would be on nodes that the workload must avoid.
            let is_useful = |cluster: &&InfeasibleCluster| !(must_avoid && request.avoids.affects(&cluster.cluster));
            let clusters = may_fit_later().filter(is_useful).map(|cluster| cluster.cluster.clone()).collect();
            self.add_blocked(request, gang.to_vec(), clusters, VictimScope::AllPools);
        }
        Unschedulable { cause, infeasible, reservation }
    }

    /// Returns true for a workload that gets no reservation, and for which nothing is preempted:
    ///
    /// - It may start only as a backfill of its own pool.
    /// - It is moving for a gang, and needs the room beside that gang. A reservation elsewhere would divert the
    ///   other moved workloads into that room.
    fn gets_no_reservation(&self, request: &PlacementRequest<'a>, gang: &[GroupNeed]) -> bool {
        let (pools, pool) = (&self.context.state.pools, &request.class.pool);
        let without_backfill = AdmissionRequest { may_use_reserved_quota: false, ..request.admission };
        self.ledger.shortfall(pools, pool, &needs(gang), without_backfill).is_some()
            || self.was_moved_for_due_gang(request.workload)
    }

    /// Handles a gang that exceeds its pool's quota: a part of the quota is reserved for it.
    fn over_quota(&mut self, request: &PlacementRequest<'a>, shortfall: Shortfall) -> Unschedulable {
        let because = |shortfall, reservation| Unschedulable {
            cause: WaitCause::Quota(shortfall),
            infeasible: vec![],
            reservation,
        };
        if let Some(reservation) = self.preempt_backfills(request) {
            return because(shortfall, Some(reservation));
        }
        let (state, class) = (self.context.state, request.class);
        let (pool, gang) = (&class.pool, &*request.gang);
        // Backfilled workloads may use the pool's entitlement until the gang starts.
        let reservation = if is_lent(&shortfall) { self.reserve(request, gang, None) } else { None };
        if reservation.is_none() {
            let holder = request.workload.as_holder();
            self.ledger.reserve_for_first(&state.pools, &shortfall, pool, &needs(gang), holder);
        }
        // In a pool that allows it, workloads behind this one give up their quota, and elastic ones
        // their extra members.
        let allows_preemption_within = state.pools.spec(pool).is_some_and(PoolSpec::gives_way_within);
        let may_run_anywhere = class.max_cost.is_none() && class.companion.is_none();
        let has_elastic = || state.elastic().any(|(workload, _)| workload.pool == *pool);
        if shortfall.bound != QuotaBound::Reservation && may_run_anywhere && (allows_preemption_within || has_elastic())
        {
            let is_open = |name: &ClusterName| state.clusters.get(name).is_some_and(Cluster::accepts_members);
            let has_data = |name: &ClusterName| state.has_data(request.workload, name);
            let is_useful = |name: &&ClusterName| is_open(name) && !request.avoids.affects(name) && has_data(name);
            let clusters = self.placer.targets.names().filter(is_useful).cloned().collect();
            self.add_blocked(request, gang.to_vec(), clusters, VictimScope::OwnPool);
        }
        because(shortfall, reservation)
    }

    /// Adds a gang for which workloads in these clusters may be preempted after the pass.
    fn add_blocked(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: Vec<GroupNeed>,
        clusters: Vec<ClusterName>,
        scope: VictimScope,
    ) {
        if self.blocked.len() < MAX_BLOCKED && !clusters.is_empty() {
            self.blocked.push(BlockedGang { workload: request.workload, gang, clusters, scope });
        }
    }

    /// Returns what a gang would hold in a feasible cluster, with the models that it would get
    /// there.
    pub(super) fn would_hold(&self, feasible: &FeasibleCluster, gang: &[GroupNeed]) -> Amounts {
        let Some(target) = self.placer.targets.get(&feasible.cluster) else { return Amounts::default() };
        let mut held = Amounts::default();
        for (need, assignment) in gang.iter().zip(&feasible.assignments) {
            let skus = target.sku(assignment.sku).cloned().into_iter().collect();
            held.add_all(&needs(&[GroupNeed { skus, ..need.clone() }]));
        }
        held
    }

    /// Returns the feasible clusters for a gang, the best first.
    pub(super) fn feasible_clusters(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Vec<FeasibleCluster> {
        let evaluations = self.evaluate_clusters(request, gang, &request.access);
        let mut feasible: Vec<FeasibleCluster> = evaluations.feasible().cloned().collect();
        self.evaluations.keep(evaluations);
        feasible.sort_by(|a, b| a.score.cmp(&b.score));
        feasible
    }

    /// Returns the main reason why no cluster is feasible.
    fn cause(&self, infeasible: &[InfeasibleCluster], access: &ReservationAccess) -> WaitCause {
        let mut temporary = infeasible.iter().map(|c| &c.obstacle).filter(|obstacle| !is_permanent(obstacle));
        let Some(first) = temporary.next() else { return WaitCause::Impossible };
        if let Obstacle::BeyondEntitlement(shortfall) = first
            && temporary.all(|other| matches!(other, Obstacle::BeyondEntitlement(_)))
        {
            return WaitCause::Quota(shortfall.clone());
        }
        let behind = infeasible.iter().filter(|c| matches!(c.obstacle, Obstacle::BehindOthers { .. }));
        let targets = behind.filter_map(|c| self.placer.targets.get(&c.cluster));
        self.reservations.holders_ahead(targets, access)
    }
}
