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

use itertools::Itertools;
use protocol::ids::{Uid, UnixMs};
use protocol::pool::{Amounts, Resource};
use protocol::workload::GroupNeed;

use super::PlanContext;
use super::candidates::would_hold;
use super::claims::OVERTAKE_AFTER_MS;
use super::order::Next;
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::room::View;
use super::search::Search;
use super::victims::{Pick, Query, Scope, VictimSet};
use crate::commands::PreemptionBasis;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::price::affordable_gangs;
use crate::placement::zones::{in_zone, needs_one_zone};
use crate::quota::ledger::{NOTHING, PoolAmounts};
use crate::quota::reclaim::{Released, Rights};
use crate::state::{Workload, main_group};

impl<'a> Search<'_, 'a> {
    /// Gets a claim for a gang, or an earmark if its victims are too young. `is_within` tells whether it fits its
    /// pool's entitlement.
    pub(super) fn make_room(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>, is_within: bool) -> Next {
        let uid = request.workload.uid;
        if self.cycle.could_strand_gang_ahead(request) {
            return Next::OtherClass;
        }
        let ripe_at = self.cycle.reclaims_from(queued.pool, request.entry);
        let is_ripe = ripe_at <= self.cycle.context.now;
        if !is_ripe && self.cycle.has_backfills(request) {
            self.cycle.plan_again_at(ripe_at);
        }
        let is_worthwhile = self.has_running_backfills(request) || self.may_get_claim(queued, is_within);
        if is_worthwhile {
            // Nothing is preempted for a gang that can start in the next round.
            if self.can_borrow(queued, request) {
                self.cycle.pools[queued.pool].can_borrow = true;
                self.cycle.pools[queued.pool].wants_more = true;
                return Next::OtherClass;
            }
            self.surveys.work += 10;
            // The rights of other gangs depend on more than their size.
            let is_comparable = is_ripe
                && request.is_plain()
                && request.shares_searches()
                && !self.cycle.pools[queued.pool].gives_way
                && !self.cycle.has_backfills(request);
            let version = self.cycle.version();
            let is_hopeless = is_comparable && self.surveys.is_hopeless(queued, version);
            let found = if is_hopeless { None } else { self.find_room(queued, request, is_within, is_ripe) };
            if is_comparable && !is_hopeless && found.is_none() {
                self.surveys.add_hopeless(queued, version);
            }
            if let Some(set) = found.as_ref().filter(|set| set.protected_until().is_none()) {
                self.cycle.pools[queued.pool].preempts |= !set.victims.is_empty();
                self.claim(request, set, 0, None);
                return Next::SameClass;
            }
            // A gang that finds no victims of its own pool keeps waiting for its turn.
            if found.is_some() || self.cycle.earmarks.all.get(&uid).is_none_or(|earmark| !earmark.is_turn) {
                self.earmark(request.workload, found);
            }
        }
        // The rest of its class has waited longer than a gang that was preempted.
        let next = if request.entry.is_retry && !is_ripe { Next::SameClass } else { Next::OtherClass };
        let Some(until) = self.cycle.earmarks.all.get(&uid).map(|earmark| earmark.until) else { return next };
        if until > self.cycle.context.now {
            self.cycle.plan_again_at(until);
        }
        // Its class goes on until the earmarks fill the pool's entitlement.
        let earmarked = &mut self.cycle.pools[queued.pool].earmarked;
        earmarked.add_all(&request.needs);
        let mut with_next = earmarked.clone();
        with_next.add_all(&request.needs);
        let is_owed = self.cycle.ledger.is_entitled_to(&request.class.pool, &with_next, &NOTHING);
        if is_owed { Next::SameClass } else { next }
    }

    fn can_borrow(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> bool {
        let admission = request.admission.borrowing();
        let needs_no_search = request.is_plain()
            && request.shares_searches()
            && admission.may_backfill()
            && !self.cycle.reservations.widens(&request.backfill_access, &ReservationAccess::ALL);
        self.cycle.may_fit_now(queued, false)
            && match self.cycle.allowed_models(request, admission) {
                Ok(allowed) if needs_no_search && allowed.denied.is_empty() => self.cycle.may_fit_now(queued, true),
                Ok(_) => self.cycle.find_place(request, admission).is_ok(),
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
        self.survey_fleet();
        let may_backfill = request.admission.may_backfill();
        // Only the gangs ahead in its own pool keep their nodes from it.
        let mut kept = self.cycle.reservations.ids_of(|gang| gang.pool == request.class.pool);
        kept.retain(|id| !request.backfill_access.allows_node(Some(*id)));
        let anywhere = ReservationAccess::AllBut(kept);
        let overrides = is_ripe && self.cycle.reservations.widens(&request.access, &anywhere);
        let backfills = self.cycle.has_backfills(request) && self.cycle.is_owed(request);
        let scope = Scope {
            backfills,
            own_pool: is_ripe,
            other_pools: is_ripe && !self.cycle.context.state.pools.is_unconfigured(),
            ..Scope::default()
        };
        // A gang beyond the entitlement first tries to replace work of its own pool.
        let replacing = (!is_within && scope.other_pools).then_some(Scope { other_pools: false, ..scope });
        // A gang within it tries that last: the GPU model that it would get may still exceed the entitlement.
        let may_borrow_model = is_within
            && scope.other_pools
            && self.cycle.pools[queued.pool].gives_way
            && self.cycle.ledger.divided.iter().any(|resource| matches!(resource, Resource::Model(_)));
        let replacing_last = may_borrow_model.then_some(Scope { other_pools: false, ..scope });
        let mut searches = vec![];
        if is_within {
            searches.push((None, if overrides && may_backfill { &request.backfill_access } else { &request.access }));
        }
        for scope in replacing.into_iter().chain([scope]).chain(replacing_last) {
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
        let room =
            self.cycle.rooms.of((queued.class, queued.position), &mut self.cycle.placer.targets, View::Healthy, 0);
        let clusters: Vec<usize> = room.clusters(queued.class).dedup().collect();
        let mut best: Option<VictimSet<'a>> = None;
        for (scope, access) in searches {
            if !is_within && scope.is_some_and(|scope| scope.other_pools && !self.could_be_entitled(request, scope)) {
                break;
            }
            if scope.is_some_and(|scope| scope.overtakes) && !self.may_overtake(queued, request) {
                continue;
            }
            let mut found = self.cheapest_victims(request, &clusters, scope, access, false);
            // An entitled backfill would reclaim its capacity from a borrower, so the borrower had better go at once.
            let is_entitled = |pick: &Pick<'_>| {
                pick.workload.pool != request.class.pool && !self.cycle.ledger.borrows(&pick.workload.pool)
            };
            if let Some(scope) = scope.filter(|scope| scope.backfills && scope.other_pools)
                && found.as_ref().is_some_and(|set| set.victims.iter().any(is_entitled))
            {
                let sparing = self.cheapest_victims(
                    request,
                    &clusters,
                    Some(Scope { spares_entitled: true, ..scope }),
                    access,
                    false,
                );
                found = sparing.filter(|set| set.protected_until().is_none()).or(found);
            }
            best = best.into_iter().chain(found).min_by_key(VictimSet::protected_until);
            if best.as_ref().is_some_and(|set| set.protected_until().is_none()) {
                break;
            }
        }
        best
    }

    /// Returns false if a gang would exceed its pool's entitlement whichever of the pool's workloads gave way.
    fn could_be_entitled(&self, request: &PlacementRequest<'a>, scope: Scope<'_>) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let rights = Rights::new(state, &self.cycle.ledger, request.workload, false, now);
        let mut released = Amounts::default();
        self.surveys
            .all
            .values()
            .for_each(|survey| released.add_all(&scope.own_resources(&survey.candidates, &rights)));
        scope.backfills || self.cycle.ledger.is_entitled_to(&request.class.pool, &request.needs, &released)
    }

    /// Returns true if a gang may take over any claim of another pool.
    fn may_overtake(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let candidates = || self.surveys.all.values().map(|survey| &survey.candidates);
        let slow_claims: usize = candidates().map(|all| all.slow_claims.len()).sum();
        let is_possible = slow_claims > 0 && {
            let rights = Rights::new(state, &self.cycle.ledger, request.workload, false, now);
            candidates().any(|all| all.overtakable(&rights).next().is_some())
        };
        self.surveys.work += slow_claims / 4;
        // Most victims exit sooner, and their claim is then bound.
        let ripe_at = self.cycle.reclaims_from(queued.pool, request.entry);
        let due = ripe_at.plus(OVERTAKE_AFTER_MS);
        if is_possible && (ripe_at..due).contains(&now) {
            self.cycle.plan_again_at(due);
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
    ) -> Option<VictimSet<'a>> {
        let PlanContext { state, now } = self.cycle.context;
        let basis = scope.map(|scope| scope.basis).unwrap_or_default();
        let rights = &Rights { basis, ..Rights::new(state, &self.cycle.ledger, request.workload, moves, now) };
        let mut sets = vec![];
        for &cluster in clusters {
            let target = self.cycle.placer.targets.at(cluster);
            for gang in request.permits(target).then(|| forms(target, request)).iter().flatten() {
                let query = Query { rights, scope, owner: request.workload, gang, access, target, cluster };
                sets.extend(query.run(&mut self.surveys.all, &mut self.surveys.work));
            }
        }
        let is_guaranteed = |set: &VictimSet<'_>| {
            let held = || would_hold(self.cycle.placer.targets.at(set.cluster), &request.gang, &set.assignments);
            request.admission.may_backfill()
                || self.cycle.ledger.over_reservation(&request.class.pool, &held(), request.admission).is_none()
        };
        sets.retain(|set| {
            let held = || would_hold(self.cycle.placer.targets.at(set.cluster), &request.gang, &set.assignments);
            !self
                .cycle
                .ledger
                .claim_awaits_end_report(held, |resource| set.victims.iter().map(|pick| pick.held.of(resource)).sum())
        });
        sets.retain(is_guaranteed);
        // Nothing is preempted in the hope of a declared end that the gang could not enforce. Against another pool that
        // takes an entitlement without the gang's own victims, which may have started again by then.
        let is_entitled = || rights.exceeded_entitlement(&request.needs, &PoolAmounts::new(), false).is_none();
        let can_enforce = |other: &Workload| {
            !moves
                && rights.reason(other, Released::nothing()).is_some()
                && (other.pool == request.class.pool || is_entitled())
        };
        sets.retain(|set| {
            let mut finishing =
                self.surveys.all.get(&set.cluster).into_iter().flat_map(|survey| survey.finishing_on(&set.assignments));
            // The claim of a gang without GPUs does harm even without victims: it withholds the cpu that free GPUs need.
            (set.victims.is_empty() && request.class.total.gpu_milli > 0) || finishing.all(can_enforce)
        });
        VictimSet::cheapest(sets, |set| self.last_end(set))
    }

    /// Returns the last pending end on the nodes that a gang gets, and its workload.
    pub(super) fn last_end(&self, set: &VictimSet<'_>) -> Option<(UnixMs, Uid)> {
        let survey = self.surveys.all.get(&set.cluster)?;
        set.assignments
            .iter()
            .flat_map(|assignment| assignment.nodes.keys())
            .filter_map(|row| survey.last_end(*row))
            .max()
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
