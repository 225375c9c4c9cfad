//! Makes room for a blocked gang: it gets a claim where attempts are ending anyway, or else where its victims lose
//! least. Each gang has its own search, on what the gangs before it have left.
//!
//! | Victims | When |
//! |---|---|
//! | workloads that have bypassed it, extra members in its pool, and claims of lower priorities there | at once |
//! | other workloads of its pool, if that allows it | after the reclaim delay |
//! | workloads of pools that exceed their entitlement, or whose cpu or memory strands its GPUs | after the reclaim delay |
//!
//! After the delay it may also take nodes that are reserved for others, if there is no other way. Its last resort is
//! the claim of another pool's gang that it could preempt as soon as that is bound: waiting for both would take two
//! grace periods.

use std::collections::BTreeSet;
use std::sync::Arc;

use itertools::Itertools;
use protocol::ids::{Uid, UnixMs};
use protocol::placement::add;
use protocol::pool::{Amounts, Resource};
use protocol::workload::GroupNeed;

use super::candidates::would_hold;
use super::claims::{OVERTAKE_AFTER_MS, Terms};
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::room::View;
use super::rounds::Next;
use super::victims::{Failure, Kind, Pick, Query, Scope, VictimSet};
use super::{PlanContext, SchedulingPass};
use crate::commands::{PlannedEntitlements, Preemption, PreemptionBasis, Shrink, Victim};
use crate::level::Level;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::placements;
use crate::placement::price::affordable_gangs;
use crate::placement::zones::{in_zone, needs_one_zone};
use crate::quota::ledger::NOTHING;
use crate::quota::reclaim::{Released, Rights};
use crate::state::planner_memory::{Claim, Earmark};
use crate::state::{Workload, main_group};

impl<'a> SchedulingPass<'a> {
    /// Returns true if it would take quota that a gang ahead of it waits for and could not take back.
    pub(super) fn could_strand_gang_ahead(&self, request: &PlacementRequest<'a>) -> bool {
        !request.admission.may_backfill()
            && self.ledger.bypassed(&request.class.pool, &request.needs, request.admission).is_some()
    }

    /// Gets a claim for a gang, or an earmark if its victims are too young. `is_within` tells whether it fits its
    /// pool's entitlement.
    pub(super) fn make_room(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>, is_within: bool) -> Next {
        let uid = request.workload.uid;
        if self.could_strand_gang_ahead(request) {
            return Next::OtherClass;
        }
        let ripe_at = self.reclaims_from(queued.pool, request.entry);
        let is_ripe = ripe_at <= self.context.now;
        if !is_ripe && self.has_backfills(request) {
            self.plan_again_at(ripe_at);
        }
        let is_worthwhile = self.has_backfills_under_review(request) || self.may_get_claim(queued, is_within);
        if is_worthwhile && self.has_search(request.entry) {
            // Nothing is preempted for a gang that can start in the next round.
            if self.can_borrow(queued, request) {
                self.pools[queued.pool].can_borrow = true;
                self.pools[queued.pool].wants_more = true;
                return Next::OtherClass;
            }
            let work = self.review.victim_work;
            self.review.victim_work += 10;
            let found = self.find_room(queued, request, is_within, is_ripe);
            if let Some(set) = found.as_ref().filter(|set| set.protected_until().is_none()) {
                self.pools[queued.pool].preempts |= !set.victims.is_empty();
                self.claim(request, set, 0, None);
                self.review.reward(self.review.victim_work - work);
                return Next::SameClass;
            }
            self.review.progress.searched.insert(uid);
            // A gang that finds no victims of its own pool keeps waiting for its turn.
            if found.is_some() || self.earmarks.all.get(&uid).is_none_or(|earmark| !earmark.is_turn) {
                self.earmark(request.workload, found);
            }
        }
        let Some(until) = self.earmarks.all.get(&uid).map(|earmark| earmark.until) else {
            // The rest of its class has waited longer than a gang that was preempted.
            return if request.entry.is_retry && !is_ripe { Next::SameClass } else { Next::OtherClass };
        };
        if until > self.context.now {
            self.plan_again_at(until);
        }
        // Its class goes on until the earmarks fill the pool's entitlement.
        let earmarked = &mut self.pools[queued.pool].earmarked;
        earmarked.add_all(&request.needs);
        let mut with_next = earmarked.clone();
        with_next.add_all(&request.needs);
        let is_owed = !is_within || self.ledger.is_entitled_to(&request.class.pool, &with_next, &NOTHING);
        if is_owed { Next::SameClass } else { Next::OtherClass }
    }

    fn can_borrow(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> bool {
        let admission = request.admission.borrowing();
        let needs_no_search = request.is_plain()
            && request.shares_searches()
            && admission.may_backfill()
            && !self.reservations.widens(&request.backfill_access, &ReservationAccess::ALL);
        self.may_fit_now(queued, false)
            && match self.allowed_models(request, admission) {
                Ok(allowed) if needs_no_search && allowed.denied.is_empty() => self.may_fit_now(queued, true),
                Ok(_) => self.find_place(request, admission).is_ok(),
                Err(_) => false,
            }
    }

    /// Searches in ever wider scopes, until one has victims that can be preempted now.
    pub(super) fn find_room(
        &mut self,
        queued: Queued<'a>,
        request: &PlacementRequest<'a>,
        is_within: bool,
        is_ripe: bool,
    ) -> Option<VictimSet<'a>> {
        let may_backfill = request.admission.may_backfill();
        // Only the gangs ahead in its own pool keep their nodes from it.
        let mut kept = self.reservations.ids_of(|gang| gang.pool == request.class.pool);
        kept.retain(|id| !request.backfill_access.allows_node(Some(*id)));
        let anywhere = ReservationAccess::AllBut(kept);
        let overrides = is_ripe && self.reservations.widens(&request.access, &anywhere);
        let backfills = self.has_backfills(request) && self.is_owed(request);
        let scope = Scope {
            backfills,
            own_pool: is_ripe,
            other_pools: is_ripe && !self.context.state.pools.is_unconfigured(),
            ..Scope::default()
        };
        // A gang beyond the entitlement first tries to replace work of its own pool.
        let replacing = (!is_within && scope.other_pools).then_some(Scope { other_pools: false, ..scope });
        let mut searches = vec![];
        if is_within {
            searches.push((None, if overrides && may_backfill { &request.backfill_access } else { &request.access }));
        }
        for scope in replacing.into_iter().chain([scope]) {
            searches.push((Some(scope), &request.access));
            searches.extend(overrides.then_some((Some(scope), &anywhere)));
        }
        if is_within && scope.other_pools {
            searches
                .push((Some(Scope { overtakes: true, ..scope }), if overrides { &anywhere } else { &request.access }));
        }
        if is_within && scope.other_pools && self.needs_its_reservation(request) {
            let scope = Scope { basis: PreemptionBasis::Reservation, ..scope };
            searches.push((Some(scope), if overrides { &anywhere } else { &request.access }));
        }
        let room = self.rooms.of((queued.class, queued.position), &mut self.placer.targets, View::Healthy, 0);
        let clusters: Vec<usize> =
            room.clusters(queued.class).dedup().filter(|cluster| self.review.covers(*cluster)).collect();
        let mut best: Option<VictimSet<'a>> = None;
        for (scope, access) in searches {
            if !is_within && scope.is_some_and(|scope| scope.other_pools && !self.could_be_entitled(request, scope)) {
                break;
            }
            if scope.is_some_and(|scope| scope.overtakes) && !self.may_overtake(queued, request) {
                continue;
            }
            let mut found = self.cheapest_victims(request, &clusters, scope, access, false);
            if scope.is_some() && matches!(found, Err(Failure::Quota)) && self.survey_fleet() {
                found = self.cheapest_victims(request, &clusters, scope, access, false);
            }
            // An entitled backfill would reclaim its capacity from a borrower, so the borrower had better go at once.
            let is_entitled =
                |pick: &Pick<'_>| pick.workload.pool != request.class.pool && !self.ledger.borrows(&pick.workload.pool);
            if let Some(scope) = scope.filter(|scope| scope.backfills && scope.other_pools)
                && found.as_ref().is_ok_and(|set| set.victims.iter().any(is_entitled))
            {
                let sparing = self.cheapest_victims(
                    request,
                    &clusters,
                    Some(Scope { spares_entitled: true, ..scope }),
                    access,
                    false,
                );
                found = sparing.ok().filter(|set| set.protected_until().is_none()).map_or(found, Ok);
            }
            best = best.into_iter().chain(found.ok()).min_by_key(VictimSet::protected_until);
            if best.as_ref().is_some_and(|set| set.protected_until().is_none()) {
                break;
            }
        }
        best
    }

    /// Returns false if a gang would exceed its pool's entitlement whichever of the pool's workloads gave way.
    fn could_be_entitled(&self, request: &PlacementRequest<'a>, scope: Scope<'_>) -> bool {
        let PlanContext { state, now } = self.context;
        let rights = Rights::new(state, &self.ledger, request.workload, false, now);
        let mut released = Amounts::default();
        self.review
            .surveys
            .values()
            .for_each(|survey| released.add_all(&scope.own_resources(&survey.candidates, &rights)));
        scope.backfills || self.ledger.is_entitled_to(&request.class.pool, &request.needs, &released)
    }

    /// Returns true if a gang may take over any claim of another pool in the surveyed clusters.
    fn may_overtake(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> bool {
        let PlanContext { state, now } = self.context;
        let candidates = || self.review.surveys.values().map(|survey| &survey.candidates);
        let slow_claims: usize = candidates().map(|all| all.slow_claims.len()).sum();
        let is_possible = slow_claims > 0 && {
            let rights = Rights::new(state, &self.ledger, request.workload, false, now);
            candidates().any(|all| all.overtakable(&rights).next().is_some())
        };
        self.review.victim_work += slow_claims / 4;
        // Meanwhile it looks for other victims in all windows of the review.
        let ripe_at = self.reclaims_from(queued.pool, request.entry);
        let due = ripe_at.plus(OVERTAKE_AFTER_MS);
        if is_possible && (ripe_at..due).contains(&now) {
            self.plan_again_at(due);
            return false;
        }
        is_possible
    }

    /// Returns the victims that lose least in any of these surveyed clusters.
    pub(super) fn cheapest_victims(
        &mut self,
        request: &PlacementRequest<'a>,
        clusters: &[usize],
        scope: Option<Scope<'_>>,
        access: &ReservationAccess,
        moves: bool,
    ) -> Result<VictimSet<'a>, Failure> {
        let PlanContext { state, now } = self.context;
        let basis = scope.map(|scope| scope.basis).unwrap_or_default();
        let rights = &Rights { basis, ..Rights::new(state, &self.ledger, request.workload, moves, now) };
        let mut failure = Failure::Capacity;
        let mut sets = vec![];
        for &cluster in clusters {
            let target = self.placer.targets.at(cluster);
            for gang in request.permits(target).then(|| forms(target, request)).iter().flatten() {
                let query = Query { rights, scope, owner: request.workload, gang, access, target, cluster };
                match query.run(&mut self.review.surveys, &mut self.review.victim_work) {
                    Ok(set) => sets.push(set),
                    Err(Failure::Quota) => failure = Failure::Quota,
                    Err(Failure::Capacity) => {}
                }
            }
        }
        let is_guaranteed = |set: &VictimSet<'_>| {
            let held = || would_hold(self.placer.targets.at(set.cluster), &request.gang, &set.assignments);
            request.admission.may_backfill()
                || self.ledger.over_reservation(&request.class.pool, &held(), request.admission).is_none()
        };
        sets.retain(|set| {
            let held = || would_hold(self.placer.targets.at(set.cluster), &request.gang, &set.assignments);
            !self
                .ledger
                .claim_awaits_end_report(held, |resource| set.victims.iter().map(|pick| pick.held.of(resource)).sum())
        });
        sets.retain(is_guaranteed);
        // Nothing is preempted in the hope of a declared end that the gang could not enforce.
        sets.retain(|set| {
            let mut finishing = self
                .review
                .surveys
                .get(&set.cluster)
                .into_iter()
                .flat_map(|survey| survey.finishing_on(&set.assignments));
            set.victims.is_empty()
                || finishing.all(|other| !moves && rights.reason(other, Released::nothing()).is_some())
        });
        VictimSet::cheapest(sets, |set| self.last_end(set)).ok_or(failure)
    }

    /// Returns the last pending end on the nodes that a gang gets, and its workload.
    fn last_end(&self, set: &VictimSet<'_>) -> Option<(UnixMs, Uid)> {
        let survey = self.review.surveys.get(&set.cluster)?;
        set.assignments
            .iter()
            .flat_map(|assignment| assignment.nodes.keys())
            .filter_map(|row| survey.last_end(*row))
            .max()
    }

    /// Returns the gangs of other pools that have reserved the nodes of a gang's victims, and had to wait for these. They
    /// have to wait for the gang too. As their backfill it would lose its place at once, and could win it back for ever.
    fn outranked_holders(&self, request: &PlacementRequest<'a>, set: &VictimSet<'a>) -> Vec<Uid> {
        let gang = request.workload;
        let ends_for = |pick: &Pick<'_>, other: Uid| match self.claims.of(pick.workload.uid) {
            Some(claim) => claim.stored.bypassed.iter().any(|holder| holder.uid == other),
            None => pick.workload.live_attempt().is_some_and(|attempt| attempt.ends_for(other)),
        };
        // A pool that only replaces its work with more of the same must not keep a reserved node from draining.
        let is_replaced = |pick: &Pick<'_>| {
            pick.workload.pool == gang.pool
                && pick.kind() != Kind::Claim
                && !ends_for(pick, gang.uid)
                && (request.class.total.gpu_milli > 0 || pick.held.of(&Resource::Gpu) == 0)
        };
        let won = set.victims.iter().filter(|pick| pick.cluster == set.cluster && !is_replaced(pick));
        let nodes: BTreeSet<_> =
            won.flat_map(|pick| &*pick.members).flat_map(|group| &group.nodes).map(|share| &share.node).collect();
        let target = self.placer.targets.at(set.cluster);
        set.assignments
            .iter()
            .flat_map(|assignment| assignment.nodes.keys())
            .filter(|row| target.node(**row).is_some_and(|node| nodes.contains(&node.name)))
            .filter_map(|row| {
                self.reservations.holder_against(target.free_capacity.reserved_for(*row), &request.access)
            })
            .filter(|holder| holder.pool != gang.pool && !set.victims.iter().any(|pick| ends_for(pick, holder.uid)))
            .map(|holder| holder.uid)
            .collect()
    }

    /// Preempts victims, and gives their gang its claim. In a consolidation, the last `moved` victims move. A gang
    /// that continues an earlier attempt or turn has `inherited` its terms.
    pub(super) fn claim(
        &mut self,
        request: &PlacementRequest<'a>,
        set: &VictimSet<'a>,
        moved: usize,
        inherited: Option<Terms>,
    ) {
        let now = self.context.now;
        let gang = request.workload;
        let outranked = self.outranked_holders(request, set);
        let overtaken = set.victims.iter().filter_map(|pick| self.claims.of(pick.workload.uid));
        let made_at = overtaken.map(|claim| claim.stored.made_at).min().unwrap_or(now);
        let mut last = self.last_end(set);
        let mut unconfirmed = vec![];
        let mut victims = BTreeSet::new();
        for pick in &set.victims {
            let victim = pick.workload;
            let end = victim
                .live_attempt()
                .map(|attempt| UnixMs(now.0.saturating_add(victim.grace_period_of(attempt, &pick.members).0)));
            if let Some(survey) = self.review.surveys.get_mut(&pick.cluster) {
                survey.preempt(self.placer.targets.at(pick.cluster), pick, end);
            }
            last = last.max(end.map(|end| (end, victim.uid)));
            match self.claims.of(victim.uid) {
                Some(overtaken) => victims.extend(&overtaken.stored.victims),
                None => victims.extend([victim.uid]),
            }
            match victim.live_attempt() {
                Some(attempt) => {
                    self.ledger.preempt(&victim.pool, &pick.held);
                    unconfirmed.push((victim.uid, attempt.sized_by()));
                }
                None => self.drop_claim(victim.uid),
            }
        }
        unconfirmed.dedup();
        if unconfirmed.is_empty() {
            // No command causes another plan, and the capacity may be free already.
            self.plan_again_at(now);
        } else {
            self.preemptions.push(self.preemption(gang, set, moved));
        }
        let target = self.placer.targets.at(set.cluster);
        let held = would_hold(target, &request.gang, &set.assignments);
        let mut bypassed = self.bypassed(request, target, &set.assignments, &held);
        let turn = (set.basis == PreemptionBasis::Turn).then(|| self.length_of_turn(request));
        // A turn takes only the nodes of gangs that it outranks.
        bypassed.retain(|holder| turn.is_none() && !outranked.contains(&holder.uid));
        let Terms { turn, bypassed } = inherited.unwrap_or(Terms { turn, bypassed });
        let claim = Claim {
            uid: gang.uid,
            attempt: gang.next_attempt(),
            cluster: target.cluster.info.name.clone(),
            placement: placements(target, &request.gang, &set.assignments),
            bypassed,
            until: last.map_or(now, |(end, _)| end),
            last: last.map(|(_, uid)| uid),
            victims: victims.into_iter().collect(),
            unconfirmed,
            doubted_since: None,
            made_at,
            turn,
            kept_until: None,
        };
        self.stop_waiting(request);
        self.add_claim(gang, set.cluster, claim);
    }

    /// Replaces a gang's earmark by the result of a search, unless it has an earlier one in a cluster that was left out.
    pub(super) fn earmark(&mut self, gang: &'a Workload, found: Option<VictimSet<'a>>) {
        let until = found.as_ref().and_then(VictimSet::protected_until);
        let is_better = |earlier: &Arc<Earmark>| {
            let is_left_out =
                self.placer.targets.index_of(&earlier.cluster).is_some_and(|cluster| !self.review.covers(cluster));
            is_left_out && until.is_none_or(|until| earlier.until <= until)
        };
        if self.earmarks.all.get(&gang.uid).is_some_and(is_better) {
            return;
        }
        let Some((set, until)) = found.zip(until) else {
            // Workloads before it may now use its nodes.
            if self.earmarks.all.contains_key(&gang.uid) {
                self.plan_again_at(self.context.now);
            }
            return self.drop_earmark(gang.uid);
        };
        for pick in set.victims.iter().filter(|pick| pick.protected_until().is_some()) {
            if let Some(survey) = self.review.surveys.get_mut(&pick.cluster) {
                survey.candidates.skip_if_young(pick);
            }
        }
        let target = self.placer.targets.at(set.cluster);
        let rows = set.assignments.iter().flat_map(|assignment| assignment.nodes.keys());
        let nodes = rows.filter_map(|row| Some(target.node(*row)?.name.clone())).collect();
        let is_turn = set.basis == PreemptionBasis::Turn;
        self.earmarks
            .insert(gang, Arc::new(Earmark { cluster: target.cluster.info.name.clone(), nodes, until, is_turn }));
    }

    pub(super) fn drop_earmark(&mut self, gang: Uid) {
        if self.earmarks.all.remove(&gang).is_some() {
            self.reservations.unmark_earmark(&mut self.placer.targets, gang);
        }
    }

    /// Makes the command that preempts workloads for a gang. The picks of one workload are adjacent.
    fn preemption(&self, by: &Workload, set: &VictimSet<'_>, moved: usize) -> Preemption {
        let picks = &set.victims;
        let state = self.context.state;
        let mut victims = vec![];
        let mut shrinks = vec![];
        for picks in picks.chunk_by(|one, other| one.workload.uid == other.workload.uid) {
            let workload = picks[0].workload;
            let Some(attempt) = workload.live_attempt().map(|attempt| attempt.number) else { continue };
            if picks.iter().any(|pick| pick.kind() == Kind::Attempt) {
                victims.push(Victim { key: workload.key.clone(), uid: workload.uid, attempt });
            } else {
                let mut members = vec![];
                picks.iter().for_each(|pick| add(&mut members, &pick.members));
                shrinks.push(Shrink { key: workload.key.clone(), uid: workload.uid, attempt, members });
            }
        }
        let entitlements = (state.level >= Level(7)).then(|| {
            let mut pools: BTreeSet<_> = picks.iter().map(|pick| &pick.workload.pool).chain([&by.pool]).collect();
            if state.level >= Level(8) {
                pools.extend(pools.clone().into_iter().flat_map(|pool| state.pools.apart_from(pool, &by.pool)));
            }
            let by_pool = pools.into_iter().map(|pool| (pool.clone(), self.ledger.entitled(pool).clone())).collect();
            PlannedEntitlements { version: state.pools.version, by_pool }
        });
        Preemption {
            term: state.term,
            by: by.key.clone(),
            by_uid: by.uid,
            reclaimed: if moved > 0 { (victims.len() - moved) as u32 } else { 0 },
            victims,
            shrinks,
            moves: moved > 0,
            fleet: self.ledger.fleet.clone(),
            clusters: self.usable.clone(),
            entitlements,
            basis: set.basis,
        }
    }
}

/// Returns the forms of a gang that are searched apart, because room in one of them is of no use to another: one for
/// each model of its main group, and for each zone if it can't span them.
fn forms(target: &TargetCluster<'_>, request: &PlacementRequest<'_>) -> Vec<Vec<GroupNeed>> {
    let mut forms = vec![];
    for gang in affordable_gangs(target, &request.workload.spec, &request.gang) {
        let Some(main) = main_group(&gang).filter(|main| gang[*main].each.gpu_milli > 0) else {
            forms.push(gang.into_owned());
            continue;
        };
        for model in target.accepted_models(&gang[main], ModelOrder::InOrder).iter() {
            let mut form = gang.to_vec();
            form[main].skus = target.sku(Some(model)).cloned().into_iter().collect();
            forms.push(form);
        }
    }
    if !needs_one_zone(&request.gang) || target.profiles().by_zone().is_empty() {
        return forms;
    }
    let zones =
        target.profiles().zones().dedup().filter(|zone| request.gang.iter().all(|group| group.zones.allow(Some(zone))));
    zones.flat_map(|zone| forms.iter().map(|form| in_zone(form, zone))).collect()
}
