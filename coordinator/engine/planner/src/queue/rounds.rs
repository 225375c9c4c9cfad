//! The rounds of a full pass: work within its entitlement, backfills of reserved quota, then whatever can borrow the rest.
//! They visit every class.

use std::rc::Rc;

use protocol::pool::Resource;
use protocol::workload::Preemptible;

use super::candidates::Miss;
use super::cycle::Cycle;
use super::order::{Next, PoolQueues, PoolRank, Queued, all_heads};
use super::pool_progress::PoolProgress;
use super::request::PlacementRequest;
use super::reserve::Reserver;
use super::room::View;
use super::search::{Search, Surveys};
use super::step::Step;
use crate::lifecycle::Phase;
use crate::quota::ledger::NOTHING;
use crate::state::QueueKey;
use crate::state::balances::Balances;
use crate::state::reasons::{QuotaBound, Shortfall};
use crate::state::usage::needs;

pub(super) struct Rounds<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    pub(super) surveys: &'p mut Surveys<'a>,
}

impl<'a> Rounds<'_, 'a> {
    fn search(&mut self) -> Search<'_, 'a> {
        Search::new(self.cycle, self.surveys)
    }

    /// Places the gangs that fit their pools' entitlements, and makes room for those that are blocked.
    pub(super) fn serve_entitled(&mut self) {
        let state = self.cycle.context.state;
        // Gangs with reservations go first, so that nobody is backfilled on nodes that have just become enough.
        let mut holders = vec![];
        for (index, (name, _)) in state.indices.equivalence_classes.by_pool().enumerate() {
            let Some(holder) = self.cycle.reservations.holder_in(name).map(QueueKey::of) else { continue };
            self.cycle.pools[index].holder = Some((holder, false));
            if self.cycle.goes_first(index, holder) {
                holders.push((PoolRank::of(state, &self.cycle.ledger, None, name), index));
            }
        }
        holders.sort_unstable();
        holders.into_iter().for_each(|(_, pool)| self.serve_holder(pool));
        self.round(
            None,
            |_| true,
            |step, queued| {
                let Some((holder, is_served)) = step.cycle.pools[queued.pool].holder else { return step.serve(queued) };
                if !is_served && (queued.position == holder || !step.cycle.leads_pool(queued.class, queued.position)) {
                    step.serve_holder(queued.pool);
                }
                if queued.position == holder { Next::SameClass } else { step.serve(queued) }
            },
        );
    }

    /// Places the gangs that fit their pools' entitlements until the first gangs of those pools can start.
    pub(super) fn backfill_quotas(&mut self) {
        self.round(
            None,
            |pool| pool.has_quota_backfill && !pool.preempts,
            |step, queued| {
                if !step.cycle.may_be_within(queued) || !step.cycle.may_fit_now(queued, false) {
                    return Next::OtherClass;
                }
                step.with_request(queued, |step, request| step.cycle.backfill_quota(queued, request))
            },
        );
    }

    /// Places the gangs that fit into the remaining capacity, whatever their pools are entitled to.
    pub(super) fn lend_idle_capacity(&mut self) {
        self.round(
            Some(Rc::clone(&self.cycle.balances)),
            |pool| pool.wants_more && !pool.preempts,
            |step, queued| {
                if queued.class.total.gpu_milli >= step.cycle.pools[queued.pool].denied_gpus
                    || !step.cycle.may_fit_now(queued, false)
                {
                    return Next::OtherClass;
                }
                step.with_request(queued, |step, request| step.cycle.lend(queued, request))
            },
        );
    }

    fn round(
        &mut self,
        balances: Option<Rc<Balances>>,
        takes_part: fn(&PoolProgress<'_>) -> bool,
        visit: impl Fn(&mut Self, Queued<'a>) -> Next,
    ) {
        if self.cycle.placer.targets.is_empty() || !self.cycle.pools.iter().any(takes_part) {
            return;
        }
        let mut queues = PoolQueues::new(
            self.cycle.context.state,
            &self.cycle.ledger,
            &self.cycle.users,
            balances,
            |pool, classes| {
                if takes_part(&self.cycle.pools[pool]) { all_heads(classes) } else { vec![] }
            },
        );
        while !self.cycle.is_cut_short()
            && let Some(queued) = queues.next()
        {
            self.cycle.work.requests += 1;
            if visit(self, queued) == Next::SameClass {
                queues.continue_class(queued, &self.cycle.ledger, &self.cycle.users);
            }
        }
    }

    /// Serves the holder of a pool's reservation. The holder loses the reservation unless it is still first.
    fn serve_holder(&mut self, pool: usize) {
        let PoolProgress { name, holder: Some((position, _)), .. } = self.cycle.pools[pool] else { return };
        let Some(entry) = self.cycle.context.state.queue_entry(name, position).filter(|_| !self.cycle.is_cut_short())
        else {
            return;
        };
        self.cycle.pools[pool].holder = Some((position, true));
        self.serve(Queued { pool, position, class: &entry.class });
        if self.cycle.pools[pool].first.is_none() {
            self.cycle.reservations.release(&mut self.cycle.placer.targets, name);
        }
    }

    /// Serves a workload in the first round. In a long queue, most visits end before they look at the workload.
    fn serve(&mut self, queued: Queued<'a>) -> Next {
        let class = queued.class;
        let is_searched = self.surveys.covers(class);
        let (entitled, unused) = self.cycle.entitled_gpus(queued.pool);
        let is_within = class.total.gpu_milli <= unused
            || (self.cycle.pools[queued.pool].has_unused_models
                && self.cycle.ledger.is_entitled_to(&class.pool, &needs(&class.gang), &NOTHING));
        let may_fit = self.cycle.may_fit_now(queued, !is_within && self.cycle.rooms.last_free(class).is_none());
        let pool = &mut self.cycle.pools[queued.pool];
        pool.wants_more |= may_fit && !is_within;
        // Whenever a GPU is free, thousands of gangs may fit on it.
        let only_borrows = may_fit
            && pool.first.is_some()
            && class.total.gpu_milli >= pool.excessive_gpus
            && class.preemptible == Preemptible::Yes;
        if only_borrows && (pool.can_borrow || !is_searched) && self.cycle.focus.is_none() {
            return Next::OtherClass;
        }
        let may_be_first = pool.first.is_none() && class.total.gpu_milli <= entitled;
        let may_reclaim = is_within || pool.gives_way;
        let starts_delay = may_reclaim && !pool.is_blocked;
        if self.cycle.waits_for_guarantee(queued) {
            return Next::OtherClass;
        }
        if !(may_fit && is_within) {
            if is_within {
                self.mark_contended(queued);
            }
            let matters = ((may_be_first || starts_delay) && self.cycle.is_placeable(queued))
                || (may_reclaim && is_searched && self.search().may_get_claim(queued, is_within));
            if !matters {
                return Next::OtherClass;
            }
        }
        self.with_request(queued, |step, request| {
            if may_fit {
                match step.cycle.place_entitled(queued.pool, request) {
                    Ok(()) => return Next::SameClass,
                    Err(Miss::Room { other_models: false }) => step.mark_contended(queued),
                    Err(miss) => {
                        let pool = &mut step.cycle.pools[queued.pool];
                        pool.wants_more = true;
                        if let Some(&Shortfall { resource: Resource::Gpu, needs, bound, .. }) = miss.kept_quota()
                            && bound != QuotaBound::Reservation
                        {
                            pool.excessive_gpus = pool.excessive_gpus.min(needs);
                        }
                    }
                }
                step.cycle.may_fit_now(queued, true);
            }
            if step.cycle.is_placeable(queued) { step.unblock(queued, request) } else { Next::OtherClass }
        })
    }

    /// Gets a claim for a gang that could not start, or else a reservation if it is the first of its pool.
    fn unblock(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> Next {
        let pool = &request.class.pool;
        let is_within = self.cycle.ledger.is_entitled_to(pool, &request.needs, &NOTHING);
        let is_blocked = is_within || self.cycle.pools[queued.pool].gives_way || self.cycle.has_backfills(request);
        self.cycle.pools[queued.pool].is_blocked |= is_blocked;
        let is_searched = is_blocked && self.surveys.covers(queued.class);
        let next = if is_searched { self.search().make_room(queued, request, is_within) } else { Next::OtherClass };
        if self.cycle.pools[queued.pool].first.is_none() && self.cycle.may_be_first(request) {
            Reserver { cycle: self.cycle, surveys: self.surveys }.reserve(queued, request, is_blocked);
        }
        next
    }

    fn mark_contended(&mut self, Queued { class, position, .. }: Queued<'a>) {
        let indices = &self.cycle.context.state.indices;
        let may_grow = !indices.elastic.is_empty() || !indices.short_of_members.is_empty();
        if may_grow && self.cycle.contended.len() < self.cycle.placer.targets.len() {
            let room = self.cycle.rooms.of((class, position), &mut self.cycle.placer.targets, View::Healthy, 0);
            self.cycle.contended.extend(room.clusters(class));
        }
    }

    /// Notes since when pools and their first gangs have been blocked, and drops the earmarks of the other pools.
    pub(super) fn remember_blocked(&mut self) {
        let blocked = self.cycle.pools.iter().filter(|pool| pool.is_blocked);
        self.cycle.next.blocked_pools = blocked.map(|pool| (pool.name.clone(), pool.blocked_since)).collect();
        // The others may just not have been visited.
        if self.cycle.is_cut_short() {
            let state = self.cycle.context.state;
            self.cycle.next.blocked_pools.extend(self.cycle.memory.blocked_pools.clone());
            let is_queued = |uid| state.workload_by_uid(uid).is_some_and(|workload| workload.phase == Phase::Queued);
            self.cycle.next.blocked.extend(self.cycle.memory.blocked.iter().filter(|(uid, _)| is_queued(**uid)));
        }
        let clusters =
            self.cycle.contended.iter().map(|cluster| &self.cycle.placer.targets.at(*cluster).cluster.info.name);
        self.cycle.next.local.reviewed.contended = clusters.cloned().collect();
        let firsts = self.cycle.pools.iter().filter_map(|pool| Some((pool.name.clone(), pool.first?)));
        self.cycle.next.local.reviewed.firsts = firsts.collect();
        // A pool without blocked gangs has no searches, which would renew or drop their earmarks.
        let earmarks = self.cycle.earmarks.iter(self.cycle.context.state);
        let stale = earmarks
            .filter(|(gang, earmark)| !earmark.is_turn && !self.cycle.next.blocked_pools.contains_key(&gang.pool));
        for gang in Vec::from_iter(stale.map(|(gang, _)| gang)) {
            self.search().earmark(gang, None);
        }
    }
}

impl<'a> Step<'a> for Rounds<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}
