//! Credit grants: entitlements that are raised for a while, decided after the pass.
//!
//! A gang that is larger than its pool's entitlement would never start while all other pools use
//! theirs. But pools earn credit for what they did not get (`state::credit`). Once a pool's credit
//! pays for a while ([`PREPAID_MS`]) of what one of its first preemptible gangs lacks, its entitlement
//! is raised by just that: for a turn ([`TURN_MS`]), or until the credit is used up if that is later.
//! Reservations of other pools are not touched; the rest of the fleet is divided as always.
//!
//! A plan makes at most one new grant, to the pool that has missed most of its entitlement. It makes none that
//! would not let the gang start, and none that would take away what another grant gives: its gang
//! would be stopped, and the two would take turns. But when a grant expires, a pool that has missed
//! more goes first, and grants that bypass such a pool end when there is room for it.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};
use protocol::workload::Preemptible;

use super::request::ClassId;
use super::{PlanContext, SchedulingPass};
use crate::commands::GrantCredit;
use crate::quota::admission::could_ever_admit;
use crate::quota::division::{Entitlements, allocation_unit, with_grants, without_grants};
use crate::state::Workload;
use crate::state::attained_service::size_of_gang;
use crate::state::credit::{EntitlementCredit, Share};
use crate::state::pools::CreditGrant;
use crate::state::usage::needs;

/// The bounds of a gang's turn, in ms. A turn is as long as the gang's earlier attempts have run:
/// most jobs end soon, and one that has run for long is likely to go on. The upper bound applies to
/// gangs that declare their duration. A shorter turn would achieve little for the work that others
/// lose by it. A longer one would make the other pools wait longer for theirs.
const TURN_MS: (u64, u64) = (3_600_000, 2 * 3_600_000);
/// How much of a turn a pool's credit must pay for in advance, in ms. The rest becomes its debt. A pool
/// that had to save for all of it would always be behind its entitlement, and never ahead.
const PREPAID_MS: u64 = TURN_MS.0 / 2;
/// The same for a pool that holds its entitlement already. Each further GPU costs another pool a job,
/// so credit is better spent on few GPUs for long than on many for one turn.
const PREPAID_BEYOND_MS: u64 = 8 * 3_600_000;
/// The longest time until a grant is decided anew, in ms.
const MAX_GRANT_MS: u64 = 24 * 3_600_000;
/// The shortest time that a grant lasts, or is renewed for, in ms. One grant may remove the reason
/// for another, which then comes back: if they ended at once, that would never stop.
const MIN_GRANT_MS: u64 = 10 * 60_000;

/// How many gangs of a queue are considered.
const FIRST_GANGS: usize = 16;

impl<'a> SchedulingPass<'a> {
    /// Returns the first gangs that still wait in a pool's queue and could start in an empty fleet, with their needs.
    fn first_gangs(&self, pool: &PoolName) -> impl Iterator<Item = (&'a Workload, Amounts)> {
        let state = self.context.state;
        let entries = state.usage(pool).into_iter().flat_map(|usage| usage.queue.values());
        let ready = entries.filter(|entry| !entry.dependent && !self.unplaceable.contains(&ClassId::of(&entry.class)));
        ready.take(FIRST_GANGS).filter_map(move |entry| {
            let gang = needs(&entry.class.gang);
            let could_start = entry.not_before <= Some(self.context.now)
                && gang.iter().all(|(resource, needs)| needs <= self.ledger.fleet.of(resource))
                && could_ever_admit(&state.pools, pool, &gang, entry.class.preemptible);
            let waits = !self.placed.contains(&entry.uid) && self.claims.of(entry.uid).is_none();
            Some((state.workload(&entry.key).filter(|_| could_start && waits)?, gang))
        })
    }

    /// Returns which grants begin, change or end, and the pools' credit.
    pub(crate) fn grant_credit(&self) -> (Vec<GrantCredit>, EntitlementCredit) {
        let pools = &self.context.state.pools;
        if pools.is_unconfigured() {
            return (vec![], EntitlementCredit::default());
        }
        if self.review.is_paused() {
            return (vec![], self.memory.credit.clone());
        }
        let divided = self.ledger.divided.clone();
        let entitlements = |unit| without_grants(self.context.state, &self.ledger.fleet, &self.demands, &divided, unit);
        // Parts of a device add up to credit over time. Counted in whole devices, a pool whose
        // entitlement is less than one would earn nothing, or the credit of others.
        let credit = self.credit(&self.memory.credit, &divided, &entitlements(|_| 1));
        let regular = entitlements(allocation_unit);
        let floors = Floors::new(self, &divided, &regular);
        let decision = GrantDecision { pass: self, divided: &divided, regular: &regular, floors, credit: &credit };
        let grants = pools.credit_grants().iter();
        let changes = grants.filter_map(|(pool, grant)| Some((pool.clone(), decision.renewed(pool, grant)?)));
        let mut changes: Vec<(PoolName, Option<CreditGrant>)> = changes.collect();
        if changes.is_empty() {
            changes.extend(decision.next_grant().map(|(pool, grant)| (pool.clone(), Some(grant))));
        }
        let term = self.context.state.term;
        (changes.into_iter().map(|(pool, grant)| GrantCredit { term, pool, grant }).collect(), credit)
    }

    /// Returns the credit that pools have now, with the rates at which they earn it.
    fn credit(
        &self,
        before: &EntitlementCredit,
        divided: &BTreeSet<Resource>,
        entitlements: &Entitlements,
    ) -> EntitlementCredit {
        let state = self.context.state;
        let usage = &state.indices.usage;
        let mut credit = before.at(self.context.now);
        // Otherwise a pool would lose its credit, or shed its debt, whenever it has no workloads.
        credit.retain(|pool| state.pools.is_leaf(pool));
        credit.clear_rates();
        credit.set_granted(state.pools.credit_grants().keys());
        for pool in usage.keys() {
            for resource in divided {
                let share = Share {
                    entitled: entitlements.get(pool).map_or(0, |entitled| entitled.of(resource)),
                    held: self.ledger.held(pool).of(resource),
                    demand: self.demands.get(pool).map_or(0, |demand| demand.of(resource)),
                };
                credit.set_rate(pool, resource, share);
            }
        }
        credit
    }
}

/// The entitlements of pools while others have grants. A pool pays credit for what it holds above
/// this.
struct Floors<'p> {
    /// For pools without a grant.
    beside_all: Entitlements,
    /// For each pool with a grant, beside those of the others.
    beside_others: BTreeMap<&'p PoolName, Entitlements>,
}

impl<'p> Floors<'p> {
    fn new(pass: &SchedulingPass<'p>, divided: &BTreeSet<Resource>, regular: &Entitlements) -> Self {
        let pools = &pass.context.state.pools;
        let grants = pools.credit_grants();
        let beside = |own: Option<&PoolName>| {
            let others = grants.iter().filter(|(pool, _)| Some(*pool) != own).map(|(pool, grant)| (pool, &grant.to));
            with_grants(pass.context.state, &pass.ledger.fleet, &pass.demands, divided, others)
        };
        let beside_all = if grants.is_empty() { regular.clone() } else { beside(None) };
        Self { beside_all, beside_others: grants.keys().map(|pool| (pool, beside(Some(pool)))).collect() }
    }

    fn of(&self, pool: &PoolName, resource: &Resource) -> u64 {
        let entitlements = self.beside_others.get(pool).unwrap_or(&self.beside_all);
        entitlements.get(pool).map_or(0, |entitled| entitled.of(resource))
    }
}

/// The inputs of the decision about a grant.
struct GrantDecision<'p, 'a> {
    pass: &'p SchedulingPass<'a>,
    divided: &'p BTreeSet<Resource>,
    /// The entitlements without any grant.
    regular: &'p Entitlements,
    floors: Floors<'p>,
    credit: &'p EntitlementCredit,
}

/// A pool with enough credit for one of its first gangs.
struct GrantCandidate<'p> {
    pool: &'p PoolName,
    /// For how long it has missed its whole entitlement, in ms.
    missed_ms: u128,
    /// The entitlement that it would need.
    to: Amounts,
    /// The minimum length of the grant, in ms.
    turn_ms: u64,
    /// Its length unless another pool waits for room, in ms.
    lasts_ms: u64,
}

impl<'p, 'a> GrantDecision<'p, 'a> {
    fn held(&self, pool: &PoolName, resource: &Resource) -> u64 {
        self.pass.ledger.held(pool).of(resource)
    }

    /// Returns the first waiting gangs of a pool, each with what the pool would have to be entitled
    /// to for it. That is empty if the gang fits already, or if no grant can help it.
    fn lacking(&self, pool: &'p PoolName) -> impl Iterator<Item = (&'a Workload, Amounts)> {
        let fleet = &self.pass.ledger.fleet;
        self.pass.first_gangs(pool).map(|(gang, needs)| {
            let mut to = Amounts::default();
            let is_preemptible = gang.spec.preemptible == Preemptible::Yes;
            for (resource, more) in needs.iter().filter(|(r, _)| self.divided.contains(r) && is_preemptible) {
                let (wanted, floor) = (self.held(pool, resource).saturating_add(more), self.floors.of(pool, resource));
                if wanted > floor && floor < fleet.of(resource) {
                    to.add(resource.clone(), wanted);
                }
            }
            (gang, to)
        })
    }

    /// Returns the length of a gang's turn, in ms.
    fn turn_ms(&self, gang: &Workload) -> u64 {
        if gang.spec.expected_duration.is_some() {
            return TURN_MS.1;
        }
        let attained = u128::from(gang.attained_service(self.pass.context.now)) * 1000;
        let ms = attained / u128::from(size_of_gang(&gang.spec.gang()).max(1));
        u64::try_from(ms).unwrap_or(u64::MAX).clamp(TURN_MS.0, TURN_MS.1)
    }

    /// Returns for how long a pool's credit must pay for such an entitlement before it gets it, in ms.
    fn prepaid_ms(&self, pool: &PoolName, to: &Amounts) -> u64 {
        let is_behind = |resource| self.held(pool, resource) < self.floors.of(pool, resource).max(1);
        if to.0.keys().any(is_behind) { PREPAID_MS } else { PREPAID_BEYOND_MS }
    }

    /// Returns for how long a pool's credit pays for such an entitlement, in ms, or `None` if it
    /// has as much anyway.
    fn lasts_ms(&self, pool: &PoolName, to: &Amounts) -> Option<u64> {
        let lasts = |(resource, to): (&Resource, u64)| {
            let beyond = to.saturating_sub(self.floors.of(pool, resource));
            (beyond > 0).then(|| self.credit.of(pool, resource) / u128::from(beyond))
        };
        let least = to.iter().filter_map(lasts).min()?;
        Some(u64::try_from(least).unwrap_or(u64::MAX).min(MAX_GRANT_MS))
    }

    fn grant(&self, to: Amounts, lasts_ms: u64) -> CreditGrant {
        CreditGrant { to, until: UnixMs(self.pass.context.now.0.saturating_add(lasts_ms)) }
    }

    /// Decides how a grant goes on. Returns `None` if it stays as it is, `Some(None)` if it ends,
    /// and otherwise the new grant.
    fn renewed(&self, pool: &PoolName, grant: &CreditGrant) -> Option<Option<CreditGrant>> {
        let in_use = |(resource, _): (&Resource, u64)| {
            let held = self.held(pool, resource);
            (held > self.floors.of(pool, resource)).then(|| (resource.clone(), held))
        };
        let in_use = Amounts(grant.to.iter().filter_map(in_use).collect());
        if !self.pass.context.state.pools.is_leaf(pool) {
            return Some(None);
        }
        if grant.until > self.pass.context.now {
            let is_needless = || in_use.is_empty() && self.lacking(pool).next().is_none_or(|(_, to)| to.is_empty());
            return (self.credit.granted_for(pool) >= MIN_GRANT_MS && is_needless()).then_some(None);
        }
        let lasts_ms = self.lasts_ms(pool, &in_use).filter(|ms| *ms >= MIN_GRANT_MS && !self.makes_way(pool, &in_use));
        Some(lasts_ms.map(|ms| self.grant(in_use, ms)))
    }

    /// Returns for how long a pool has missed its whole entitlement to these resources, in ms.
    fn missed_ms(&self, pool: &PoolName, to: &Amounts) -> u128 {
        let entitled = |resource| self.regular.get(pool).map_or(0, |entitled| entitled.of(resource));
        let beyond = to.iter().filter(|(resource, to)| *to > self.floors.of(pool, resource));
        let missed = beyond.map(|(resource, _)| self.credit.of(pool, resource) / u128::from(entitled(resource).max(1)));
        missed.min().unwrap_or(0)
    }

    /// Returns the pools with enough credit for one of their first gangs that have no grant for it,
    /// the one that has missed most first.
    ///
    /// A gang is skipped if no grant could hold it because reservations or limits are in its way.
    /// Otherwise the gangs behind it would get nothing of their pool's credit. But those behind a gang
    /// that needs no grant, or for which the credit does not suffice yet, have to wait for it.
    fn candidates(&self) -> Vec<GrantCandidate<'p>> {
        let state = self.pass.context.state;
        let waiting = state.indices.usage.iter().filter(|(_, usage)| !usage.queue.is_empty());
        let candidates = waiting.filter_map(|(pool, _)| {
            let mut affordable = self.lacking(pool).map_while(|(gang, to)| {
                let paid_ms = self.lasts_ms(pool, &to).filter(|ms| *ms >= self.prepaid_ms(pool, &to))?;
                let turn_ms = self.turn_ms(gang);
                let lasts_ms = paid_ms.max(turn_ms);
                Some(GrantCandidate { pool, missed_ms: self.missed_ms(pool, &to), to, turn_ms, lasts_ms })
            });
            let candidate = affordable.find(|candidate| self.fits(candidate, |_| false))?;
            let grant = state.pools.credit_grants().get(pool);
            let has_grant =
                grant.is_some_and(|grant| candidate.to.iter().all(|(resource, to)| grant.to.of(resource) >= to));
            (!has_grant).then_some(candidate)
        });
        let mut candidates: Vec<GrantCandidate> = candidates.collect();
        candidates.sort_by(|a, b| (b.missed_ms, a.pool).cmp(&(a.missed_ms, b.pool)));
        candidates
    }

    /// Returns the pool that gets the next grant. While the first has to wait for other grants, the rest
    /// are backfilled: without a limit, their grants could overlap for ever.
    fn next_grant(&self) -> Option<(&'p PoolName, CreditGrant)> {
        let PlanContext { state, now } = self.pass.context;
        let mut candidates = self.candidates().into_iter();
        let first = candidates.next()?;
        if self.fits(&first, |_| true) {
            return Some((first.pool, self.grant(first.to, first.lasts_ms)));
        }
        let ends: Vec<UnixMs> = state.pools.credit_grants().values().map(|grant| grant.until).sorted().collect();
        let has_room_at = ends.get(ends.partition_point(|end| !self.fits(&first, |grant| grant.until > *end)))?;
        let left_ms = has_room_at.0.saturating_sub(now.0);
        let next = candidates.find(|next| next.turn_ms <= left_ms && self.fits(next, |_| true))?;
        Some((next.pool, self.grant(next.to, next.lasts_ms.min(left_ms))))
    }

    /// Returns whether an expired grant ends for a pool that has missed more, and for whose gang
    /// there is no room beside the grants that go on.
    fn makes_way(&self, pool: &PoolName, in_use: &Amounts) -> bool {
        let next = self.candidates().into_iter().next().filter(|next| !self.fits(next, |_| true));
        next.is_some_and(|next| next.pool != pool && next.missed_ms > self.missed_ms(pool, in_use))
    }

    /// Returns whether a pool would be entitled to what a grant promises, beside the other grants
    /// that go on. Reservations, limits or those grants may be in its way.
    fn fits(&self, candidate: &GrantCandidate<'_>, goes_on: impl Fn(&CreditGrant) -> bool) -> bool {
        let SchedulingPass { context, ledger, demands, .. } = self.pass;
        let pools = &context.state.pools;
        let others = pools.credit_grants().iter().filter(|(other, grant)| goes_on(grant) && *other != candidate.pool);
        let grants: Vec<_> =
            others.map(|(pool, grant)| (pool, &grant.to)).chain([(candidate.pool, &candidate.to)]).collect();
        let entitled = with_grants(context.state, &ledger.fleet, demands, self.divided, grants.iter().copied());
        let of = |amounts: &Entitlements, pool, resource| amounts.get(pool).map_or(0, |amounts| amounts.of(resource));
        grants.into_iter().all(|(pool, to)| {
            to.iter().all(|(resource, to)| of(&entitled, pool, resource) >= to.min(of(demands, pool, resource)))
        })
    }
}
