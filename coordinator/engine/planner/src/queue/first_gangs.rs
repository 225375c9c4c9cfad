//! Finds the gangs that a binding bypasses, in a plan that only places. A full pass meets them on its way through the
//! queue. Here they are looked up when a later workload of their pool may start.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::PoolName;
use protocol::pool::Amounts;
use protocol::workload::GroupNeed;

use super::cycle::Cycle;
use super::need_index::NeedIndex;
use super::order::{Next, Queued};
use super::queued_demand::QueuedDemand;
use super::step::Step;
use crate::quota::ledger::NOTHING;
use crate::quota::reclaim::is_gpu;
use crate::state::usage::needs;
use crate::state::{EquivalenceClass, QueueEntry, QueueKey};

/// The progress of the lookups, by the index of the pool.
pub(super) struct FirstGangs<'p> {
    queued: &'p QueuedDemand,
    index: &'p NeedIndex,
    /// The next gangs that may be the pool's first, one of each size.
    next: BTreeMap<usize, BTreeSet<QueueKey>>,
    /// The position up to which no non-preemptible gang waits for the pool's reservation, or `None` if one does.
    guaranteed: BTreeMap<usize, Option<QueueKey>>,
    /// The first gangs for which the next review will reserve nodes.
    unreviewed: BTreeMap<usize, QueueKey>,
}

impl<'p> FirstGangs<'p> {
    pub(super) fn new(queued: &'p QueuedDemand, index: &'p NeedIndex) -> Self {
        Self { queued, index, next: BTreeMap::new(), guaranteed: BTreeMap::new(), unreviewed: BTreeMap::new() }
    }

    /// Returns true if a workload has to wait for the next review. It could otherwise take the nodes that its pool's first
    /// gang is about to get, and would not be a backfill there.
    pub(super) fn holds_back(&self, cycle: &Cycle<'_>, queued: Queued<'_>) -> bool {
        let Some(first) = self.unreviewed.get(&queued.pool).copied() else { return false };
        let is_behind = first < queued.position || (first > queued.position && cycle.users.share(&queued.class.pool));
        let entry = cycle.context.state.queue_entry(&queued.class.pool, first).filter(|_| is_behind);
        entry.is_some_and(|entry| !cycle.decisions.placed.contains(&entry.uid) && compete(&entry.class, queued.class))
    }

    /// Keeps a pool's reservation for the first non-preemptible gang ahead of this one that waits for it.
    pub(super) fn keep_guarantee_before<'a>(&mut self, cycle: &mut Cycle<'a>, queued: Queued<'a>) {
        let Some(firm) = self.queued.of_pool(&queued.class.pool).map(|sums| &sums.firm_heads) else { return };
        let checked = *self.guaranteed.entry(queued.pool).or_insert_with(|| firm.first().copied());
        let Some(from) = checked.filter(|from| *from < queued.position) else { return };
        let waits = firm.range(from..queued.position).any(|head| {
            cycle.work.requests += 1;
            cycle.queued_at(queued.pool, *head).is_some_and(|ahead| cycle.waits_for_guarantee(ahead))
        });
        self.guaranteed.insert(queued.pool, (!waits).then_some(queued.position));
    }

    /// Reserves quota for the first waiting gang of a pool, if a full pass would have visited that gang before this one.
    /// A binding has to record that it bypasses the gang.
    pub(super) fn name_first<'a>(&mut self, cycle: &mut Cycle<'a>, queued: Queued<'a>, is_borrowing: bool) {
        let pool = queued.pool;
        let name = cycle.pools[pool].name;
        if cycle.pools[pool].first.is_some() {
            return;
        }
        let rank = |cycle: &Cycle<'a>, Queued { class, position, .. }: Queued<'a>| {
            let standing = cycle.users.share(name).then(|| cycle.users.standing(name, &class.tenant));
            (Reverse(class.priority), standing, position)
        };
        let goes_before = |cycle: &Cycle<'a>, other| is_borrowing || rank(cycle, other) < rank(cycle, queued);
        let mut holder = cycle.reservations.holder_in(name).and_then(|holder| cycle.queued_of(holder));
        // Among users who share a pool, the first gang need not be the oldest.
        let mut reviewed = reviewed_first(cycle, name).filter(|first| holder.is_none() && goes_before(cycle, *first));
        let (entitled, _) = cycle.entitled_gpus(pool);
        let mut next = self.next.remove(&pool).unwrap_or_else(|| self.index.first_of_each_size(name, entitled));
        while cycle.pools[pool].first.is_none() {
            let ahead = next.first().and_then(|position| cycle.queued_at(pool, *position));
            let ahead = ahead.filter(|ahead| goes_before(cycle, *ahead));
            let leads = |gang: Queued<'a>| cycle.leads_pool(gang.class, gang.position);
            let is_next = |_: &mut Queued<'a>| !ahead.is_some_and(leads) && (is_borrowing || !leads(queued));
            if let Some(holder) = holder.take_if(is_next) {
                self.try_as_first(cycle, holder);
            } else if let Some(first) =
                reviewed.take_if(|first| ahead.is_none_or(|ahead| rank(cycle, *first) < rank(cycle, ahead)))
            {
                self.try_as_first(cycle, first);
            } else if let Some(ahead) = ahead {
                next.pop_first();
                let Some(after) = self.try_as_first(cycle, ahead) else { continue };
                next.extend(self.index.next_of_same_size(ahead.class, ahead.position));
                if after == Next::SameClass {
                    next.extend(cycle.pools[pool].classes.after(ahead.class, ahead.position));
                }
            } else {
                break;
            }
        }
        self.next.insert(pool, next);
    }

    /// Makes a gang the first of its pool if it can be. Returns `None` if no gang of its size has the quota for that.
    fn try_as_first<'a>(&mut self, cycle: &mut Cycle<'a>, queued: Queued<'a>) -> Option<Next> {
        cycle.work.requests += 1;
        let gpus = Amounts(needs(&queued.class.gang).0.into_iter().filter(|(resource, _)| is_gpu(resource)).collect());
        if cycle.waits_for_guarantee(queued) || !cycle.ledger.fits_empty_pool(&queued.class.pool, &gpus) {
            return None;
        }
        let next = cycle.with_request(queued, |cycle, request| {
            if cycle.is_placeable(queued) && cycle.may_be_first(request) {
                cycle.reserve_quota(queued.pool, request);
                let is_unreviewed = !has_been_ranked(cycle, queued, request.entry)
                    && cycle.reservations.of(request.workload).is_none()
                    && cycle.ledger.is_entitled_to(&queued.class.pool, &request.needs, &NOTHING);
                self.unreviewed.extend(is_unreviewed.then_some((queued.pool, queued.position)));
            }
            Next::OtherClass
        });
        Some(next)
    }
}

/// Returns the gang that was a pool's first at the last review, if that gang still waits.
fn reviewed_first<'a>(cycle: &Cycle<'a>, pool: &PoolName) -> Option<Queued<'a>> {
    let uid = *cycle.memory.local.reviewed.firsts.get(pool)?;
    let is_waiting = !cycle.decisions.placed.contains(&uid) && cycle.claims.of(uid).is_none();
    cycle.queued_of(cycle.context.state.workload_by_uid(uid).filter(|_| is_waiting)?)
}

/// Returns true if another review would not reserve nodes for a gang either.
fn has_been_ranked<'a>(cycle: &Cycle<'a>, queued: Queued<'a>, gang: &QueueEntry) -> bool {
    reviewed_first(cycle, &queued.class.pool)
        .is_some_and(|first| first.position == queued.position || Some(gang.since) < cycle.memory.local.reviewed.at)
}

/// Returns false if two gangs want different kinds of nodes.
fn compete(one: &EquivalenceClass, other: &EquivalenceClass) -> bool {
    let overlap = |one: &GroupNeed, other: &GroupNeed| match (one.each.gpu_milli, other.each.gpu_milli) {
        (0, 0) => true,
        (0, _) | (_, 0) => false,
        _ => one.skus.is_empty() || one.skus.iter().any(|sku| other.accepts(sku)),
    };
    one.gang.iter().any(|group| other.gang.iter().any(|other| overlap(group, other)))
}
