//! Turns. A gang beyond its pool's entitlement would never start while all other pools use theirs. So the first gang of
//! a pool that is behind may replace workloads of pools that are ahead of it, beyond their reservations, once these
//! have had their own turns (`state::turns`). If that gang finds no victims, the next smaller one is tried.
//!
//! Balances change slowly, so turns are decided at fixed times, and when the victims of an earmark are due.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Span;
use protocol::workload::Preemptible;

use super::PlanContext;
use super::balances::{LEAST_ENTITLEMENT, as_time_ms, behind_ms};
use super::candidates::Place;
use super::claims::Terms;
use super::cycle::Cycle;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::search::{Search, Surveys};
use super::step::Step;
use super::victims::{Scope, VictimSet};
use crate::commands::PreemptionBasis;
use crate::level::Level;
use crate::quota::ledger::NOTHING;
use crate::state::attained_service::size_of_gang;
use crate::state::balances::{Balances, HALF_LIFE};
use crate::state::recently_ended::SETTLING_MS;
use crate::state::turns::TURN_MS;
use crate::state::usage::needs;
use crate::state::{Attempt, QueueEntry};

/// The time between two decisions, in ms.
const INTERVAL_MS: u64 = 10 * 60_000;
/// For how much of a turn a pool's balance must pay in advance, and by how much it must be behind the pools of its
/// victims, in ms. A pool that had to save for a whole turn would always be behind, and never ahead.
const LEAD_MS: u64 = TURN_MS / 4;
/// The same distance for a pool that holds its entitlement already. It catches up by borrowing first, which loses no work.
const SERVED_LEAD_MS: u64 = 3 * TURN_MS;
/// The longest turn that a balance buys, in ms.
const MAX_TURN_MS: u64 = 3 * TURN_MS;
/// How many classes of a queue are considered.
const FIRST_CLASSES: usize = 16;
/// The most pools that get searches at one decision: those that are furthest behind.
const SEARCHES: usize = 16;
/// The most decisions that an explanation looks ahead: about a week.
const EXPLAINED_DECISIONS: u64 = 1_024;

/// A gang that a turn could help, and what it lacks.
struct Applicant<'a> {
    gang: &'a QueueEntry,
    resource: Resource,
    /// By how much its pool would exceed its entitlement.
    lacking: u64,
}

fn next_decision(after: UnixMs) -> UnixMs {
    UnixMs((after.0 / INTERVAL_MS + 1).saturating_mul(INTERVAL_MS))
}

pub(super) struct Turns<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
}

impl<'a> Turns<'_, 'a> {
    /// Gives the rest of a turn whose gang has finished to the next gang of its pool, if that needs no victims. Otherwise
    /// others would start on its nodes, only to be preempted for the next turn.
    pub(super) fn pass_on_turns(&mut self, mut surveys: Option<&mut Surveys<'a>>) {
        let PlanContext { state, now } = self.cycle.context;
        let running = self.cycle.memory.local.turns.iter().filter(|(_, (_, until))| *until > now.plus(INTERVAL_MS));
        for (uid, (pool, until)) in running {
            let gang = state.workload_by_uid(*uid);
            let stays = match gang.filter(|gang| !gang.phase.is_terminal()) {
                Some(gang) => gang.live_attempt().is_some(),
                None => {
                    // The frame that shows the free nodes may follow the report of the end.
                    let is_recent = |attempt: &&Attempt| attempt.ended_at.is_some_and(|at| at.plus(SETTLING_MS) > now);
                    let recent = gang.and_then(|gang| gang.attempts.last()).filter(is_recent);
                    let applicants = self.cycle.pool_index(pool).into_iter().flat_map(|pool| self.applicants(pool));
                    let is_passed_on = Vec::from_iter(applicants).iter().any(|applicant| {
                        self.pass_on(applicant, Span(until.0 - now.0), recent.zip(surveys.as_deref_mut())).is_some()
                    });
                    !is_passed_on && recent.is_some()
                }
            };
            if stays {
                self.cycle.next.local.turns.insert(*uid, (pool.clone(), *until));
            }
        }
    }

    /// `recent` is the attempt that had the turn. A full pass claims its nodes before a frame shows them as free.
    fn pass_on(
        &mut self,
        applicant: &Applicant<'a>,
        rest: Span,
        recent: Option<(&Attempt, &mut Surveys<'a>)>,
    ) -> Option<()> {
        let pool = &applicant.gang.class.pool;
        (self.can_pay(&self.cycle.balances, applicant) && !self.cycle.is_cut_short()).then_some(())?;
        let access = self.access_of_turn(pool, &self.spared_pools(applicant, &self.cycle.balances));
        let request = self.cycle.request(applicant.gang).ok()?;
        let request = PlacementRequest { access: access.clone(), backfill_access: access, ..request };
        self.avoiding(&request, |step| {
            if let Ok(place) = step.cycle.find_place(&request, request.admission.borrowing()) {
                step.cycle.bind(&request, Place { turn: Some(rest), bypassed: vec![], ..place });
                return Some(());
            }
            let (attempt, surveys) = recent?;
            let cluster = step.cycle.placer.targets.index_of(&attempt.cluster)?;
            let mut search = Search::new(step.cycle, surveys);
            search.survey(cluster);
            let scope = Scope { only_attempts: true, basis: PreemptionBasis::Turn, ..Scope::default() };
            let set = search.cheapest_victims(&request, &[cluster], Some(scope), &request.access, false)?;
            search.claim(&request, &set, 0, Some(Terms { turn: Some(rest), bypassed: vec![] }));
            Some(())
        })
    }

    /// Makes room for the gangs that are due a turn, or earmarks nodes for them.
    pub(super) fn give_turns(&mut self, surveys: &mut Surveys<'a>) {
        let PlanContext { state, now } = self.cycle.context;
        if state.pools.is_unconfigured() || state.level < Level(8) {
            return;
        }
        let decided_at = *self.cycle.next.local.turns_decided_at.get_or_insert(now);
        let earmarked = self.cycle.earmarks.all.iter().filter(|(_, earmark)| earmark.is_turn);
        let earmarked: Vec<_> = earmarked.map(|(gang, earmark)| (*gang, earmark.until)).collect();
        let is_due = next_decision(decided_at) <= now || earmarked.iter().any(|(_, until)| *until <= now);
        if is_due {
            self.cycle.next.local.turns_decided_at = Some(now);
            earmarked.iter().for_each(|(gang, _)| self.cycle.drop_earmark(*gang));
            let pools = (0..self.cycle.pools.len()).map(|pool| Vec::from_iter(self.applicants(pool)));
            // Smaller gangs must not spend the balance that the first one is saving.
            let can_pay = |first: &Applicant<'_>| self.can_pay(&self.cycle.balances, first);
            let mut pools = Vec::from_iter(pools.filter(|applicants| applicants.first().is_some_and(can_pay)));
            pools.sort_by_cached_key(|applicants| Reverse(self.behind_ms(&self.cycle.balances, &applicants[0])));
            for applicants in pools.iter().take(SEARCHES) {
                for applicant in applicants {
                    if self.give_turn(applicant, surveys) {
                        break;
                    }
                }
            }
        }
        let earmarks = self.cycle.earmarks.all.values().filter(|earmark| earmark.is_turn);
        let victims_due = earmarks.map(|earmark| earmark.until).min();
        let may_be_due = (0..self.cycle.pools.len()).any(|pool| self.applicants(pool).next().is_some());
        if let Some(at) = victims_due.into_iter().chain(may_be_due.then(|| next_decision(now))).min() {
            self.cycle.plan_again_at(at);
        }
    }

    /// Returns the first gang of a pool that a turn could help, and then ever smaller ones, up to a gang that needs none.
    fn applicants(&self, pool: usize) -> impl Iterator<Item = Applicant<'a>> {
        let PlanContext { state, now } = self.cycle.context;
        let name = self.cycle.pools[pool].name;
        let mut heads = self.cycle.pools[pool].classes.heads.iter().take(FIRST_CLASSES);
        let mut smallest = u64::MAX;
        std::iter::from_fn(move || {
            for (position, class) in &mut heads {
                let gang = state.queue_entry(name, *position)?;
                let is_ready = !gang.dependent && gang.is_due(now) && !self.cycle.decisions.placed.contains(&gang.uid);
                if !is_ready || class.preemptible == Preemptible::No || self.cycle.usage.queued.is_unplaceable(class) {
                    continue;
                }
                let needs = needs(&class.gang);
                if self.cycle.claims.of(gang.uid).is_some() || self.cycle.ledger.is_entitled_to(name, &needs, &NOTHING)
                {
                    return None;
                }
                if size_of_gang(&class.gang) < smallest
                    && let Some((resource, lacking)) = lacking(self.cycle, name, &needs)
                    && self.fits_beside_reservations(name, &needs)
                {
                    smallest = size_of_gang(&class.gang);
                    return Some(Applicant { gang, resource, lacking });
                }
            }
            None
        })
    }

    /// Returns false if the reservations of other pools leave a gang too little of the fleet, or of a limit. Whatever
    /// else those pools hold may be preempted for the turn.
    fn fits_beside_reservations(&self, pool: &PoolName, needs: &Amounts) -> bool {
        let ledger = &self.cycle.ledger;
        let pools = &self.cycle.context.state.pools;
        needs.iter().all(|(resource, more)| {
            let reserved = ledger.reserved_apart_from(pool, resource);
            let taken = ledger.will_hold(pool, resource).saturating_add(more).saturating_add(reserved);
            let is_within_limit = |above: &PoolName| {
                let limit = pools.spec(above).and_then(|spec| spec.quota(resource).limit);
                limit.is_none_or(|limit| taken.saturating_sub(ledger.reserved_apart_from(above, resource)) <= limit)
            };
            let fits_fleet = !ledger.divided.contains(resource) || taken <= ledger.fleet.of(resource);
            fits_fleet && pools.with_ancestors(pool).all(is_within_limit)
        })
    }

    fn can_pay(&self, balances: &Balances, applicant: &Applicant<'_>) -> bool {
        let price = i128::from(applicant.lacking) * i128::from(LEAD_MS);
        let price = self.reachable_balance(applicant).map_or(price, |reachable| price.min(reachable));
        balances.of(&applicant.gang.class.pool, &applicant.resource) >= price
    }

    /// Returns a balance that an applicant's pool reaches by waiting, or `None` if the pool holds its entitlement.
    ///
    /// Decay stops a balance at 1.44 half-lives of its rate, so a higher price would never be paid. This amount is a
    /// third of that, because the rate follows the entitlement before rounding.
    fn reachable_balance(&self, applicant: &Applicant<'_>) -> Option<i128> {
        let ledger = &self.cycle.ledger;
        let pool = &applicant.gang.class.pool;
        let entitled = ledger.entitled(pool).of(&applicant.resource);
        let unused = entitled.saturating_sub(ledger.will_hold(pool, &applicant.resource));
        if entitled > 0 && unused == 0 {
            return None;
        }
        let half_life = self.cycle.context.state.pools.balance_half_life(pool).unwrap_or(HALF_LIFE);
        Some(i128::from(unused.max(LEAST_ENTITLEMENT)) * i128::from(half_life.0 / 2))
    }

    fn behind_ms(&self, balances: &Balances, applicant: &Applicant<'_>) -> i128 {
        behind_ms(balances, &self.cycle.ledger, &applicant.gang.class.pool, &applicant.resource)
    }

    /// Returns true if the gang has got a claim or an earmark.
    fn give_turn(&mut self, applicant: &Applicant<'a>, surveys: &mut Surveys<'a>) -> bool {
        let Ok(request) = self.cycle.request(applicant.gang) else { return false };
        let balances = Rc::clone(&self.cycle.balances);
        let found = self.victims_of_turn(&request, applicant, &balances, surveys);
        let mut search = Search::new(self.cycle, surveys);
        let has_victims = found.is_some();
        match found {
            Some(set) if set.protected_until().is_none() => search.claim(&request, &set, 0, None),
            found => search.earmark(request.workload, found),
        }
        has_victims
    }

    /// Returns the pools that are not far enough ahead of an applicant's pool to lose anything for its turn.
    fn spared_pools(&self, applicant: &Applicant<'a>, balances: &Balances) -> BTreeSet<&'a PoolName> {
        let pool = &applicant.gang.class.pool;
        let lead_ms = match self.reachable_balance(applicant) {
            Some(balance) => as_time_ms(balance, &self.cycle.ledger, pool, &applicant.resource).min(LEAD_MS.into()),
            None => SERVED_LEAD_MS.into(),
        };
        let threshold = self.behind_ms(balances, applicant) - lead_ms;
        let is_behind =
            |pool: &&PoolName| behind_ms(balances, &self.cycle.ledger, pool, &applicant.resource) > threshold;
        self.cycle.context.state.indices.usage.keys().filter(is_behind).collect()
    }

    /// Returns the reserved nodes that a pool's turn may take: all but those of the other spared pools.
    fn access_of_turn(&self, pool: &PoolName, spared: &BTreeSet<&PoolName>) -> ReservationAccess {
        ReservationAccess::AllBut(
            self.cycle.reservations.ids_of(|gang| spared.contains(&gang.pool) && gang.pool != *pool),
        )
    }

    fn victims_of_turn(
        &mut self,
        request: &PlacementRequest<'a>,
        applicant: &Applicant<'a>,
        balances: &Balances,
        surveys: &mut Surveys<'a>,
    ) -> Option<VictimSet<'a>> {
        let spared = self.spared_pools(applicant, balances);
        let access = self.access_of_turn(&request.class.pool, &spared);
        let scope = Scope {
            backfills: true,
            other_pools: true,
            basis: PreemptionBasis::Turn,
            spared: Some(&spared),
            ..Scope::default()
        };
        let mut search = Search::new(self.cycle, surveys);
        search.survey_fleet();
        let clusters = Vec::from_iter(search.surveys.all.keys().copied());
        search.avoiding(request, |search| search.cheapest_victims(request, &clusters, Some(scope), &access, false))
    }

    /// Returns when a gang gets a turn if nothing changes.
    pub(super) fn coming_turn(&mut self, gang: &'a QueueEntry, surveys: &mut Surveys<'a>) -> Option<UnixMs> {
        let PlanContext { state, now } = self.cycle.context;
        if let Some(earmark) = self.cycle.earmarks.all.get(&gang.uid) {
            return earmark.is_turn.then_some(earmark.until);
        }
        let pool = self.cycle.pool_index(&gang.class.pool).filter(|_| state.level >= Level(8))?;
        let applicants = Vec::from_iter(self.applicants(pool));
        let position = applicants.iter().position(|applicant| applicant.gang.uid == gang.uid)?;
        let applicant = &applicants[position];
        let request = self.cycle.request(gang).ok()?;
        let balances = self.cycle.next_balances();
        let time = |decision: u64| next_decision(now).plus(decision * INTERVAL_MS);
        let mut search = |decision: u64| {
            let later = balances.at(time(decision));
            self.can_pay(&later, &applicants[0]).then(|| self.victims_of_turn(&request, applicant, &later, surveys))?
        };
        // A pool that waits only falls further behind, so the first decision that finds victims is bisected.
        let mut range = 0..EXPLAINED_DECISIONS;
        let mut found = search(range.end)?;
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            match search(middle) {
                Some(set) => (found, range.end) = (set, middle),
                None => range.start = middle + 1,
            }
        }
        // A larger gang before it gets that turn, unless it finds no victims.
        let later = balances.at(time(range.end));
        for larger in &applicants[..position] {
            if let Ok(request) = self.cycle.request(larger.gang)
                && self.victims_of_turn(&request, larger, &later, surveys).is_some()
            {
                return None;
            }
        }
        Some(time(range.end)).max(found.protected_until())
    }
}

impl<'a> Step<'a> for Turns<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}

/// Returns the scarcest resource of which a gang exceeds its pool's entitlement, and by how much.
fn lacking(cycle: &Cycle<'_>, pool: &PoolName, needs: &Amounts) -> Option<(Resource, u64)> {
    needs.0.iter().rev().find_map(|(resource, more)| {
        let wanted = cycle.ledger.will_hold(pool, resource).saturating_add(*more);
        let lacking = wanted.saturating_sub(cycle.ledger.bound(pool, resource)?);
        (lacking > 0).then(|| (resource.clone(), lacking))
    })
}

/// Returns the length of a gang's turn: until its pool's balance is used up, within bounds.
pub(super) fn length_of_turn(cycle: &Cycle<'_>, request: &PlacementRequest<'_>) -> Span {
    let pool = &request.class.pool;
    let paid = |(resource, lacking)| u64::try_from(cycle.balances.of(pool, &resource) / i128::from(lacking)).ok();
    Span(lacking(cycle, pool, &request.needs).and_then(paid).unwrap_or(0).clamp(TURN_MS, MAX_TURN_MS))
}
