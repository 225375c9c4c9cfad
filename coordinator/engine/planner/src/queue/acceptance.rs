//! Checks the claims that a review proposes against the present, at the cost of their victims and nodes. A claim is made
//! only if its gang still needs it, still has the right to its victims, and would fit once those are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, NodeName, Uid};
use protocol::placement::add;
use protocol::resources::Resources;

use super::PlanContext;
use super::candidates::Place;
use super::cycle::Cycle;
use super::fleet_usage::is_usable;
use super::handovers::{assignments, suits};
use super::occupants::Occupants;
use super::proposals::{Proposals, ProposedClaim};
use super::request::PlacementRequest;
use super::step::Step;
use super::survey::expected_exit;
use crate::commands::{Binding, Preemption, PreemptionBasis};
use crate::lifecycle::Phase;
use crate::placement::free_resources::FreeResources;
use crate::quota::ledger::PoolAmounts;
use crate::quota::reclaim::Rights;
use crate::state::planner_memory::{Claim, Earmark};
use crate::state::reasons::ReservationHolder;
use crate::state::{Attempt, Workload};

/// A victim that still runs, with the members that it gives up.
struct Loss<'a> {
    workload: &'a Workload,
    attempt: &'a Attempt,
    members: Vec<GroupPlacement>,
}

/// The part of a claim, or of a binding of this plan, on one node.
struct Newcomer {
    uid: Uid,
    requests: Resources,
    /// Whether the review has left room for it.
    is_expected: bool,
}

pub(super) struct Acceptance<'p, 'a> {
    cycle: &'p mut Cycle<'a>,
    occupants: &'p Occupants,
    proposals: &'p Proposals,
    newcomers: BTreeMap<(ClusterName, NodeName), Vec<Newcomer>>,
    /// The members that the victims of this plan give up.
    preempted: BTreeMap<Uid, Vec<GroupPlacement>>,
}

fn requests_by_node<'g>(placement: impl IntoIterator<Item = &'g GroupPlacement>) -> BTreeMap<&'g NodeName, Resources> {
    let mut all: BTreeMap<&NodeName, Resources> = BTreeMap::new();
    for group in placement {
        group
            .nodes
            .iter()
            .for_each(|share| *all.entry(&share.node).or_default() += group.each.times(share.members.into()));
    }
    all
}

impl<'p, 'a> Acceptance<'p, 'a> {
    /// Makes the proposed claims that still hold, and returns the number of the others.
    pub(super) fn run(cycle: &'p mut Cycle<'a>, occupants: &'p Occupants, proposals: &'p Proposals) -> u64 {
        if proposals.claims.is_empty() {
            return 0;
        }
        let claimed = cycle.claims.iter().map(|claim| (claim.gang.uid, &claim.stored.cluster, &claim.stored.placement));
        let bound = cycle.decisions.bindings.iter().map(|binding| (binding.uid, &binding.cluster, &binding.placement));
        let taken = claimed.chain(bound).map(|(uid, cluster, placement)| (uid, cluster.clone(), placement.clone()));
        let taken = Vec::from_iter(taken);
        let mut step = Self { cycle, occupants, proposals, newcomers: BTreeMap::new(), preempted: BTreeMap::new() };
        for (uid, cluster, placement) in &taken {
            step.add_newcomer(*uid, cluster, placement, step.is_expected(*uid, cluster, placement));
        }
        let mut rejected = 0;
        for proposal in &proposals.claims {
            if step.accept(proposal).is_none() {
                rejected += 1;
                step.earmark(proposal);
            }
        }
        rejected
    }

    fn is_expected(&self, uid: Uid, cluster: &ClusterName, placement: &[GroupPlacement]) -> bool {
        self.proposals.expected.get(&uid).is_some_and(|(expected, nodes)| expected == cluster && nodes == placement)
    }

    fn add_newcomer(&mut self, uid: Uid, cluster: &ClusterName, placement: &[GroupPlacement], is_expected: bool) {
        for (node, requests) in requests_by_node(placement) {
            let on_node = self.newcomers.entry((cluster.clone(), node.clone())).or_default();
            on_node.retain(|other| other.uid != uid);
            on_node.push(Newcomer { uid, requests, is_expected });
        }
    }

    fn accept(&mut self, proposal: &ProposedClaim) -> Option<()> {
        let request = self.waiting_gang(proposal)?;
        if proposal.preemption.is_some() && self.fits_without_victims(&request, &proposal.claims[0]) {
            return None;
        }
        let gang = request.workload;
        let displaced = proposal.overtaken.iter().chain([&gang.uid]).filter_map(|uid| self.cycle.take_claim(*uid));
        let displaced = Vec::from_iter(displaced);
        let preemption = proposal.preemption.as_ref().map(|proposed| self.renewed(gang, proposed));
        let losses = preemption.as_ref().map_or(vec![], |preemption| self.losses(preemption));
        let preemption = preemption.filter(|_| !losses.is_empty());
        if self.check(gang, proposal, preemption.as_ref(), &losses).is_none() {
            displaced.into_iter().for_each(|claim| self.cycle.return_claim(claim));
            return None;
        }
        let now = self.cycle.context.now;
        let ends = losses.iter().map(|loss| now.plus(loss.workload.grace_period_of(loss.attempt, &loss.members).0));
        let last_end = ends.max().unwrap_or(now);
        for loss in &losses {
            self.cycle.ledger.preempt(&loss.workload.pool, &loss.workload.holds(&loss.members));
            add(self.preempted.entry(loss.workload.uid).or_default(), &loss.members);
        }
        if let Some(pool) = self.cycle.pool_index(&gang.pool) {
            self.cycle.pools[pool].preempts |= !losses.is_empty() || !proposal.overtaken.is_empty();
        }
        if preemption.is_none() {
            // No command causes another plan, and the capacity may be free already.
            self.cycle.plan_again_at(now);
        }
        self.cycle.decisions.preemptions.extend(preemption);
        self.cycle.stop_waiting(&request);
        let mut unconfirmed = Vec::from_iter(losses.iter().map(|loss| (loss.workload.uid, loss.attempt.sized_by())));
        for proposed in &proposal.claims {
            let Some(workload) = self.cycle.context.state.workload_by_uid(proposed.uid) else { continue };
            let Some(cluster) = self.cycle.placer.targets.index_of(&proposed.cluster) else { continue };
            let claim = Claim {
                until: proposed.until.max(last_end),
                unconfirmed: std::mem::take(&mut unconfirmed),
                made_at: if proposal.overtaken.is_empty() { now } else { proposed.made_at },
                ..proposed.clone()
            };
            self.add_newcomer(claim.uid, &claim.cluster, &claim.placement, true);
            self.cycle.add_claim(workload, cluster, claim);
        }
        Some(())
    }

    /// Returns false if the pool of any workload in a proposal has changed, or if the gang is now outranked by a claim
    /// of its own pool. Other pools matter only through the entitlements, which are checked with the victims.
    fn has_same_rights(&self, proposal: &ProposedClaim) -> bool {
        let state = self.cycle.context.state;
        let Some(claim) = proposal.claims.first() else { return false };
        let Some(gang) = state.workload_by_uid(claim.uid) else { return false };
        let involved = claim.victims.iter().chain(&proposal.overtaken).filter_map(|uid| state.workload_by_uid(*uid));
        let version = self.proposals.pools_version;
        let may_overtake = |other: &Workload| {
            if other.pool == gang.pool {
                other.spec.priority <= gang.spec.priority
            } else {
                state.pools.version == version
            }
        };
        involved.chain([gang]).all(|workload| !state.pools.has_changed_since(&workload.pool, version))
            && proposal.overtaken.iter().filter_map(|uid| state.workload_by_uid(*uid)).all(may_overtake)
    }

    /// Returns the request of a proposal's gang, if that still suits its claim.
    fn waiting_gang(&mut self, proposal: &ProposedClaim) -> Option<PlacementRequest<'a>> {
        let has_same_rights = self.has_same_rights(proposal);
        let cycle = &mut *self.cycle;
        let state = cycle.context.state;
        cycle.work.requests += 1;
        let claim = proposal.claims.first().filter(|_| has_same_rights)?;
        let gang = state.workload_by_uid(claim.uid).filter(|gang| gang.next_attempt() == claim.attempt)?;
        let has_whole_claim = |uid| cycle.claims.of(uid).is_some_and(|claim| claim.stored.kept_until.is_none());
        if cycle.decisions.placed.contains(&gang.uid) || proposal.claims.iter().any(|claim| has_whole_claim(claim.uid))
        {
            return None;
        }
        let request = cycle.request_of(gang)?;
        let target = cycle.placer.targets.get(&claim.cluster)?;
        (request.permits(target) && suits(target, &request, &claim.placement)).then_some(request)
    }

    /// Returns true if a gang fits into the free capacity. It is bound at once, because the rounds could give that
    /// capacity to others, and then reject the next proposal for the same reason.
    fn fits_without_victims(&mut self, request: &PlacementRequest<'a>, claim: &Claim) -> bool {
        let cycle = &mut *self.cycle;
        let queued = cycle.queued_of(request.workload).filter(|queued| cycle.may_fit_now(*queued, true));
        let Some(queued) = queued else { return false };
        let admission =
            if cycle.pools[queued.pool].preempts { request.admission } else { request.admission.borrowing() };
        let bound = cycle.decisions.bindings.len();
        let fits = cycle.avoiding(request, |cycle| {
            let Ok(mut place) = cycle.find_place(request, admission) else { return false };
            if !cycle.is_cut_short() && cycle.claims.of(claim.uid).is_none() {
                // No pool has reserved quota yet, but the review knows whose quota the gang uses.
                let is_of_pool = |holder: &&ReservationHolder| {
                    cycle.context.state.workload_by_uid(holder.uid).is_some_and(|gang| gang.pool == request.class.pool)
                };
                place.bypassed.extend(claim.bypassed.iter().filter(is_of_pool).cloned());
                place.bypassed.sort();
                place.bypassed.dedup();
                cycle.bind(request, Place { turn: claim.turn, ..place });
            }
            true
        });
        if let Some(Binding { uid, cluster, placement, .. }) = cycle.decisions.bindings.get(bound).cloned() {
            self.add_newcomer(uid, &cluster, &placement, false);
        }
        fits
    }

    /// Returns a preemption with the present fleet and entitlements.
    fn renewed(&self, gang: &Workload, proposed: &Preemption) -> Preemption {
        let state = self.cycle.context.state;
        let victims = proposed.victims.iter().map(|victim| &victim.key);
        let keys = victims.chain(proposed.shrinks.iter().map(|shrink| &shrink.key));
        let pools = keys.filter_map(|key| Some(&state.workload(key)?.pool));
        Preemption {
            fleet: self.cycle.ledger.fleet.clone(),
            clusters: self.cycle.usage.usable.clone(),
            entitlements: self.cycle.planned_entitlements(gang, pools),
            ..proposed.clone()
        }
    }

    fn losses(&self, preemption: &Preemption) -> Vec<Loss<'a>> {
        let state = self.cycle.context.state;
        let whole = preemption.victims.iter().map(|victim| (victim.uid, victim.attempt, None));
        let partial = preemption.shrinks.iter().map(|shrink| (shrink.uid, shrink.attempt, Some(&shrink.members)));
        let losses = whole.chain(partial).filter_map(|(uid, number, members)| {
            let workload = state.workload_by_uid(uid)?;
            let attempt = workload.live_attempt().filter(|live| live.number == number && live.stop.is_none())?;
            Some(Loss { workload, attempt, members: members.unwrap_or(&attempt.placement).clone() })
        });
        losses.collect()
    }

    fn check(
        &mut self,
        gang: &Workload,
        proposal: &ProposedClaim,
        preemption: Option<&Preemption>,
        losses: &[Loss<'a>],
    ) -> Option<()> {
        let PlanContext { state, now } = self.cycle.context;
        let rights = || Rights::new(state, &self.cycle.ledger, gang, false, now);
        // A workload that no longer runs where it did may not be placed without its pool's quota.
        let running: BTreeSet<Uid> = losses.iter().map(|loss| loss.workload.uid).collect();
        if preemption.is_some_and(|preemption| !preemption.is_allowed_by(rights()))
            || proposal.claims[1..].iter().any(|moved| !running.contains(&moved.uid))
        {
            return None;
        }
        let mut released = PoolAmounts::new();
        for loss in losses.iter().filter(|loss| proposal.claims.iter().all(|moved| moved.uid != loss.workload.uid)) {
            released.entry(loss.workload.pool.clone()).or_default().add_all(&loss.workload.holds(&loss.members));
        }
        let held = gang.holds(&proposal.claims[0].placement);
        if rights().exceeded_limit(&held, &released).is_some()
            || self.cycle.ledger.static_shortage(&gang.pool, &held, &released).is_some()
        {
            return None;
        }
        let losses = losses.iter().map(|loss| (loss.workload.uid, &loss.members[..])).collect();
        let mut requested: BTreeMap<_, Resources> = BTreeMap::new();
        for claim in &proposal.claims {
            let target = self.cycle.placer.targets.get_mut(&claim.cluster);
            let target = target.filter(|target| is_usable(target) && target.is_fresh());
            target.and_then(|target| assignments(target, &claim.placement))?;
            for (node, requests) in requests_by_node(&claim.placement) {
                *requested.entry((&claim.cluster, node)).or_default() += requests;
            }
        }
        for ((cluster, node), requests) in requested {
            let left = self.left_on(cluster, node, &losses);
            left.filter(|left| requests.fits_in(left))?;
        }
        Some(())
    }

    /// Returns what the staying attempts and the claims leave of a node, or `None` if one of them is new to the review.
    /// Sums don't show whether other pods or shared GPUs leave room beside such a newcomer.
    fn left_on(
        &mut self,
        cluster: &ClusterName,
        node: &NodeName,
        losses: &BTreeMap<Uid, &[GroupPlacement]>,
    ) -> Option<Resources> {
        let now = self.cycle.context.now;
        let target = self.cycle.placer.targets.get_mut(cluster)?;
        let row = *target.node_rows().get(node)?;
        let mut left = FreeResources::after_attempts(target.node(row)?).all;
        let seen = self.proposals.last_commands.get(cluster)?;
        self.cycle.work.nodes += 1;
        for (workload, attempt) in self.occupants.on_node(cluster, node) {
            self.cycle.work.attempts += 1;
            let ending = expected_exit(workload, attempt, now).into_iter().flat_map(|_| attempt.ending());
            let lost = losses.get(&workload.uid).copied().unwrap_or_default();
            let gone = ending.chain(lost).chain(self.preempted.get(&workload.uid).into_iter().flatten());
            let [held, gone] = [requests_by_node(attempt.held()), requests_by_node(gone)]
                .map(|mut requests| requests.remove(node).unwrap_or_default());
            let staying = held.saturating_sub(&gone);
            let is_new = attempt.sized_by() > *seen && !self.is_expected(workload.uid, cluster, &attempt.placement);
            if is_new && staying != Resources::ZERO {
                return None;
            }
            if workload.ends_within_grace_period(attempt, now).is_none() {
                left = left.saturating_sub(&staying);
            }
        }
        let is_current = |newcomer: &&Newcomer| {
            self.cycle.claims.of(newcomer.uid).is_some() || self.cycle.decisions.placed.contains(&newcomer.uid)
        };
        let mut newcomers =
            self.newcomers.get(&(cluster.clone(), node.clone())).into_iter().flatten().filter(is_current);
        newcomers.try_fold(left, |left, newcomer| newcomer.is_expected.then(|| left.saturating_sub(&newcomer.requests)))
    }

    /// Keeps further newcomers off the nodes of a rejected claim until the next review. Otherwise one of the many jobs on
    /// a large gang's nodes would be replaced during every review.
    fn earmark(&mut self, proposal: &ProposedClaim) {
        let PlanContext { state, now } = self.cycle.context;
        let claim = &proposal.claims[0];
        let is_waiting = |gang: &&Workload| {
            gang.phase == Phase::Queued
                && !gang.spec.hold
                && !self.cycle.decisions.placed.contains(&gang.uid)
                && self.cycle.claims.of(gang.uid).is_none()
        };
        let Some(gang) = state.workload_by_uid(claim.uid).filter(is_waiting) else { return };
        let earmark = Earmark {
            cluster: claim.cluster.clone(),
            nodes: requests_by_node(&claim.placement).into_keys().cloned().collect(),
            until: now,
            is_turn: proposal.preemption.as_ref().is_some_and(|preemption| preemption.basis == PreemptionBasis::Turn),
        };
        self.cycle.earmarks.insert(gang, Arc::new(earmark));
        self.cycle.limit_backfill_for(gang);
    }
}
