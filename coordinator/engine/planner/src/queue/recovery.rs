//! A gang whose attempt failed through no fault of its own keeps that attempt's healthy nodes, as a partial claim. Only
//! the missing nodes are then found: free ones, or without the reclaim delay those that other pools have borrowed.

use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::UnixMs;
use protocol::placement::{add, all_members, members};
use protocol::resources::Span;
use protocol::workload::GroupNeed;

use super::PlanContext;
use super::candidates::Place;
use super::claims::Terms;
use super::cycle::Cycle;
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::search::{Search, Surveys};
use super::step::Step;
use crate::placement::clusters::TargetCluster;
use crate::placement::evaluation::placements;
use crate::quota::ledger::NOTHING;
use crate::state::planner_memory::Claim;
use crate::state::recently_ended::SETTLING_MS;
use crate::state::{Attempt, AvoidedPlaces, Workload};

pub(super) struct Recovery<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    /// `None` in a plan that searches no victims.
    pub(super) surveys: Option<&'p mut Surveys<'a>>,
}

impl<'a> Recovery<'_, 'a> {
    /// Withholds what is left of the nodes of each such gang.
    pub(super) fn keep_nodes_of_failed_gangs(&mut self) {
        let PlanContext { state, now } = self.cycle.context;
        for (gang, until) in state.recovering(now) {
            let Some(attempt) = gang.attempts.last() else { continue };
            // Nobody is placed in such a cluster, and its next frame shows what is left.
            if !self.cycle.placer.targets.get(&attempt.cluster).is_some_and(TargetCluster::is_fresh) {
                continue;
            }
            let key = (gang.uid, attempt.number);
            self.cycle.next.local.recovering.insert(key);
            let is_own = |claim: &&Arc<Claim>| claim.uid == gang.uid && claim.attempt == gang.next_attempt();
            let placement = match self.cycle.memory.claims.iter().find(is_own) {
                Some(claim) if claim.kept_until.is_some() => &claim.placement,
                // `handovers` restores a whole claim.
                Some(_) => continue,
                _ if !self.cycle.memory.local.recovering.contains(&key) => &attempt.placement,
                _ => continue,
            };
            let can_start = !gang.spec.hold && !gang.is_over_budget && !gang.delegates();
            if can_start && self.cycle.claims.of(gang.uid).is_none() {
                self.keep_nodes(gang, attempt, placement.clone(), until);
            }
        }
    }

    fn keep_nodes(&mut self, gang: &'a Workload, attempt: &Attempt, mut placement: Vec<GroupPlacement>, until: UnixMs) {
        let now = self.cycle.context.now;
        let Some(cluster) = self.cycle.placer.targets.index_of(&attempt.cluster) else { return };
        let target = self.cycle.placer.targets.at_mut(cluster);
        let Some(frame) = target.frame else { return };
        let ended_at = attempt.ended_at.unwrap_or(now);
        let settles_at = ended_at.plus(SETTLING_MS).plus(frame.age_ms);
        let rows = target.node_rows();
        let repeated = avoided_on_own_nodes(gang, &gang.avoids(now), true);
        let avoided = repeated.nodes.get(&attempt.cluster);
        for group in &mut placement {
            group.nodes.retain(|share| avoided.is_none_or(|nodes| !nodes.contains_key(&share.node)));
            for share in &mut group.nodes {
                let usable = rows.get(&share.node).map_or(0, |row| match settles_at > now {
                    true => target.healthy().on_node(*row).members(&group.each),
                    false => target.free_capacity.on_node(*row).members(&group.each),
                });
                share.members = u32::try_from(usable).map_or(share.members, |usable| usable.min(share.members));
            }
            group.nodes.retain(|share| share.members > 0);
        }
        if all_members(&placement) == 0 {
            return;
        }
        let claim = Claim {
            uid: gang.uid,
            attempt: gang.next_attempt(),
            cluster: attempt.cluster.clone(),
            placement,
            // A backfill stays one.
            bypassed: attempt.decision.bypassed.clone(),
            until,
            last: None,
            victims: vec![],
            unconfirmed: vec![],
            doubted_since: None,
            made_at: ended_at,
            turn: attempt.decision.turn.and_then(|turn| attempt.bound_at.plus(turn.0).0.checked_sub(now.0)).map(Span),
            kept_until: Some(until),
        };
        self.cycle.add_claim(gang, cluster, claim);
        self.cycle.plan_again_at(gang.not_before.filter(|at| *at > now).map_or(until, |at| at.min(until)));
    }

    /// Binds the gangs with partial claims that are ready, or gets them whole claims.
    pub(super) fn recover_failed_gangs(&mut self) {
        let partial = self.cycle.claims.iter().filter(|claim| claim.stored.kept_until.is_some());
        for gang in Vec::from_iter(partial.map(|claim| claim.gang)) {
            let Some(request) = self.cycle.request_of(gang).filter(|_| !self.cycle.is_cut_short()) else { continue };
            if let Some(surveys) = &mut self.surveys {
                surveys.catch_up(self.cycle);
            }
            let Some(claim) = self.cycle.take_claim(gang.uid) else { continue };
            self.cycle.claims.changes += 1;
            if let Some(survey) = self.surveys.as_mut().and_then(|surveys| surveys.all.get_mut(&claim.cluster)) {
                survey.withdraw(self.cycle.placer.targets.at(claim.cluster), gang, &claim.stored.placement);
            }
            let mut stored = Arc::unwrap_or_clone(claim.stored);
            // The nodes were its own, whoever has reserved them.
            let request =
                PlacementRequest { access: ReservationAccess::ALL, backfill_access: ReservationAccess::ALL, ..request };
            if !self.recover(&request, &stored) {
                self.add_free_nodes(&request, claim.cluster, &mut stored);
                self.cycle.add_claim(gang, claim.cluster, stored);
            }
        }
    }

    /// Returns true if the gang has got a binding or a whole claim.
    fn recover(&mut self, request: &PlacementRequest<'a>, kept: &Claim) -> bool {
        let place = |step: &mut Self| {
            let place = step.cycle.find_place(request, request.admission.borrowing());
            place
                .map(|place| {
                    step.cycle.bind(request, Place { turn: kept.turn, bypassed: kept.bypassed.clone(), ..place })
                })
                .is_ok()
        };
        let avoided = |allows_named| avoided_on_own_nodes(request.workload, &request.avoids, allows_named);
        self.avoiding(request, place)
            || self.avoiding_only(request, &avoided(false), |step| place(step) || step.reclaim(request, kept))
            || self.avoiding_only(request, &avoided(true), place)
    }

    fn reclaim(&mut self, request: &PlacementRequest<'a>, kept: &Claim) -> bool {
        let is_within = self.cycle.ledger.is_entitled_to(&request.class.pool, &request.needs, &NOTHING);
        let Some(pool) = self.cycle.pool_index(&request.class.pool) else {
            return false;
        };
        let Some(surveys) = self.surveys.as_deref_mut().filter(|surveys| surveys.covers(request.class)) else {
            return false;
        };
        let queued = Queued { pool, position: request.position, class: request.class };
        let mut search = Search::new(self.cycle, surveys);
        let Some(set) = search.find_room(queued, request, is_within, true) else { return false };
        if let Some(until) = set.protected_until() {
            self.cycle.plan_again_at(until);
            return false;
        }
        search.cycle.pools[pool].preempts |= !set.victims.is_empty();
        search.claim(request, &set, 0, Some(Terms::of(kept)));
        true
    }

    /// Extends a partial claim by the missing members that fit now. Otherwise later workloads would take each node as it
    /// becomes free. A gang that would have to borrow gets no more than it had.
    fn add_free_nodes(&mut self, request: &PlacementRequest<'a>, cluster: usize, claim: &mut Claim) {
        if !self.cycle.ledger.is_entitled_to(&request.class.pool, &request.needs, &NOTHING) {
            return;
        }
        let target = self.cycle.placer.targets.at_mut(cluster);
        let mut rows = Arc::unwrap_or_clone(target.node_rows());
        claim.placement.iter().flat_map(|group| &group.nodes).for_each(|share| _ = rows.remove(&share.node));
        for need in request.gang.iter() {
            let Some(kept) = claim.placement.iter().find(|group| group.group == need.name) else { continue };
            let one = [GroupNeed { count: 1, skus: kept.sku.iter().cloned().collect(), ..need.clone() }];
            for _ in members(kept)..need.count {
                let found = target.fit_within(rows.values().copied(), &one, request.workload, &request.access);
                let Some(assignments) = found else { break };
                let member = placements(target, &one, &assignments);
                member.iter().flat_map(|group| &group.nodes).for_each(|share| _ = rows.remove(&share.node));
                add(&mut claim.placement, &member);
            }
        }
    }
}

impl<'a> Step<'a> for Recovery<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}

/// Returns the places that a gang still avoids if that keeps it from starting. They exclude the nodes that it avoids
/// only because they were part of the failed attempt, and with `allows_named` also the node that has failed it. Nodes
/// with several failures in a row stay avoided, unless the attempt made progress.
fn avoided_on_own_nodes(gang: &Workload, avoids: &AvoidedPlaces, allows_named: bool) -> AvoidedPlaces {
    let last = gang.attempts.last();
    let named = last.and_then(|attempt| attempt.incident.as_ref()).map(|incident| &incident.node);
    let mut avoids = avoids.clone();
    for nodes in avoids.nodes.values_mut() {
        nodes.retain(|node, avoided| {
            let is_chance = |attempt: &Attempt| {
                attempt.number == avoided.attempt && (avoided.failures == 1 || attempt.has_run_long())
            };
            let is_suspect = Some(node) == named && !allows_named;
            !last.is_some_and(is_chance) || is_suspect || avoided.is_quarantine || avoided.is_refusal
        });
    }
    avoids.nodes.retain(|_, nodes| !nodes.is_empty());
    avoids
}
