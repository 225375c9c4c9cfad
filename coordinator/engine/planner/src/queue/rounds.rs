//! The two rounds of a pass: work within its entitlement, then whatever can borrow the rest.

use std::collections::BTreeSet;
use std::rc::Rc;

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::workload::Preemptible;

use super::candidates::Miss;
use super::order::{PoolQueues, PoolRank, Queued};
use super::request::PlacementRequest;
use super::room::View;
use super::{PlanContext, SchedulingPass};
use crate::lifecycle::Phase;
use crate::quota::admission::AdmissionRequest;
use crate::quota::ledger::NOTHING;
use crate::state::balances::Balances;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{Shortfall, WaitCause};
use crate::state::usage::needs;
use crate::state::{EquivalenceClass, PoolClasses, QueueEntry, QueueKey, Tenant};

/// The progress of a pass in one pool's queue.
pub(super) struct PoolProgress<'a> {
    pub(super) name: &'a PoolName,
    pub(super) classes: &'a PoolClasses,
    /// Whether its gangs may get quota from its running workloads.
    pub(super) gives_way: bool,
    /// Since when it has had blocked gangs, if it has any now.
    pub(super) blocked_since: UnixMs,
    is_blocked: bool,
    /// The position of the gang that had its reservation at the start, and whether that has been served.
    holder: Option<(QueueKey, bool)>,
    /// Whether one of its gangs has reserved quota.
    has_first: bool,
    /// The GPUs that it is entitled to, and the unused part of them, as of a number of decisions.
    gpus: Option<(usize, u64, u64)>,
    /// Whether it had a reservation of a GPU model left then.
    has_unused_models: bool,
    /// Whether a gang may fit that its entitlement does not hold.
    pub(super) wants_more: bool,
    /// The needs of its gangs that have earmarks.
    pub(super) earmarked: Amounts,
    /// The fewest GPUs that its entitlement did not hold beside the gangs ahead.
    excessive_gpus: u64,
    /// Whether one of its gangs needs no victims, because it can borrow in the second round.
    pub(super) can_borrow: bool,
    /// The fewest GPUs that it was not allowed to borrow.
    denied_gpus: u64,
    /// Whether this plan preempts for it. Then it borrows nothing, or the preemption would be refused.
    pub(super) preempts: bool,
}

impl<'a> PoolProgress<'a> {
    pub(super) fn of_all(PlanContext { state, now }: PlanContext<'a>, memory: &PlannerMemory) -> Vec<Self> {
        let claimants = memory.claims.iter().filter_map(|claim| state.workload_by_uid(claim.uid));
        let claiming: BTreeSet<&PoolName> = claimants.map(|workload| &workload.pool).collect();
        let elastic: BTreeSet<&PoolName> = state.elastic().map(|(workload, _)| &workload.pool).collect();
        let all = state.indices.equivalence_classes.by_pool().map(|(name, classes)| Self {
            name,
            classes,
            gives_way: claiming.contains(name)
                || elastic.contains(name)
                || state.pools.spec(name).is_some_and(PoolSpec::gives_way_within),
            blocked_since: memory.blocked_pools.get(name).copied().unwrap_or(now),
            is_blocked: claiming.contains(name),
            holder: None,
            has_first: false,
            gpus: None,
            has_unused_models: false,
            wants_more: false,
            earmarked: Amounts::default(),
            excessive_gpus: u64::MAX,
            can_borrow: false,
            denied_gpus: u64::MAX,
            preempts: false,
        });
        all.collect()
    }
}

/// The workload that a round visits next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// The rest of the workload's class may get capacity.
    SameClass,
    /// It has to wait like the workload.
    OtherClass,
}

impl<'a> SchedulingPass<'a> {
    /// Places the gangs that fit their pools' entitlements, and makes room for those that are blocked.
    pub(super) fn serve_entitled(&mut self) {
        let state = self.context.state;
        // Gangs with reservations go first, so that nobody is backfilled on nodes that have just become enough.
        let mut holders = vec![];
        for (index, (name, classes)) in state.indices.equivalence_classes.by_pool().enumerate() {
            let Some(holder) = self.reservations.holder_in(name).map(QueueKey::of) else { continue };
            self.pools[index].holder = Some((holder, false));
            if !self.users.share(name) && classes.heads.get_min().is_none_or(|(first, _)| !first.outranks(&holder)) {
                holders.push((PoolRank::of(state, &self.ledger, None, name), index));
            }
        }
        holders.sort_unstable();
        holders.into_iter().for_each(|(_, pool)| self.serve_holder(pool));
        self.round(
            None,
            |_| true,
            |pass, queued| {
                let Some((holder, is_served)) = pass.pools[queued.pool].holder else { return pass.serve(queued) };
                if !is_served && (queued.position == holder || !pass.leads_pool(queued.class, queued.position)) {
                    pass.serve_holder(queued.pool);
                }
                if queued.position == holder { Next::SameClass } else { pass.serve(queued) }
            },
        );
    }

    /// Places the gangs that fit into the remaining capacity, whatever their pools are entitled to.
    pub(super) fn lend_idle_capacity(&mut self) {
        self.round(
            Some(Rc::clone(&self.balances)),
            |pool| pool.wants_more && !pool.preempts,
            |pass, queued| {
                if queued.class.total.gpu_milli >= pass.pools[queued.pool].denied_gpus
                    || !pass.may_fit_now(queued, false)
                {
                    return Next::OtherClass;
                }
                pass.with_request(queued, |pass, request| {
                    match pass.place(request, request.admission.borrowing()) {
                        Ok(()) => return Next::SameClass,
                        Err(Miss::Quota(short))
                            if short.resource == Resource::Gpu && request.admission.may_backfill() =>
                        {
                            pass.pools[queued.pool].denied_gpus = short.needs;
                        }
                        Err(_) => _ = pass.may_fit_now(queued, true),
                    }
                    Next::OtherClass
                })
            },
        );
    }

    fn round(
        &mut self,
        balances: Option<Rc<Balances>>,
        takes_part: fn(&PoolProgress<'_>) -> bool,
        visit: impl Fn(&mut Self, Queued<'a>) -> Next,
    ) {
        if self.placer.targets.is_empty() {
            return;
        }
        let mut queues = PoolQueues::new(self.context.state, &self.ledger, &self.users, balances, |pool| {
            takes_part(&self.pools[pool])
        });
        while !self.is_cut_short()
            && let Some(queued) = queues.next()
        {
            if visit(self, queued) == Next::SameClass {
                queues.continue_class(queued, &self.ledger, &self.users);
            }
        }
    }

    /// Serves the holder of a pool's reservation. The holder loses the reservation unless it is still first.
    fn serve_holder(&mut self, pool: usize) {
        let PoolProgress { name, holder: Some((position, _)), .. } = self.pools[pool] else { return };
        let Some(entry) = self.context.state.queue_entry(name, position).filter(|_| !self.is_cut_short()) else {
            return;
        };
        self.pools[pool].holder = Some((position, true));
        self.serve(Queued { pool, position, class: &entry.class });
        if !self.pools[pool].has_first {
            self.reservations.release(&mut self.placer.targets, name);
        }
    }

    /// Serves a workload in the first round. In a long queue, most visits end before they look at the workload.
    fn serve(&mut self, queued: Queued<'a>) -> Next {
        let class = queued.class;
        let (entitled, unused) = self.entitled_gpus(queued.pool);
        let is_within = class.total.gpu_milli <= unused
            || (self.pools[queued.pool].has_unused_models
                && self.ledger.is_entitled_to(&class.pool, &needs(&class.gang), &NOTHING));
        let may_fit = self.may_fit_now(queued, !is_within && self.rooms.last_free(class).is_none());
        let pool = &mut self.pools[queued.pool];
        pool.wants_more |= may_fit && !is_within;
        // Whenever a GPU is free, thousands of gangs may fit on it.
        let only_borrows = may_fit
            && pool.has_first
            && class.total.gpu_milli >= pool.excessive_gpus
            && class.preemptible == Preemptible::Yes;
        if only_borrows && (pool.can_borrow || !self.review.is_open()) && self.focus.is_none() {
            return Next::OtherClass;
        }
        let may_be_first = !pool.has_first && class.total.gpu_milli <= entitled;
        let may_reclaim = is_within || pool.gives_way;
        let starts_delay = may_reclaim && !pool.is_blocked;
        if self.waits_for_guarantee(queued) {
            return Next::OtherClass;
        }
        if !(may_fit && is_within) {
            if is_within {
                self.mark_contended(queued);
            }
            let matters = ((may_be_first || starts_delay) && self.is_placeable(queued))
                || (may_reclaim && self.may_get_claim(queued, is_within));
            if !matters {
                return Next::OtherClass;
            }
        }
        self.with_request(queued, |pass, request| {
            if may_fit {
                // The pool's backfills for this gang go on as borrowers, since it does not need their nodes.
                let borrows = pass.has_backfills(request) && !pass.pools[queued.pool].preempts && pass.is_owed(request);
                match pass.place(request, AdmissionRequest { borrows, ..request.admission }) {
                    Ok(()) => return Next::SameClass,
                    Err(Miss::Room { other_models: false }) => pass.mark_contended(queued),
                    Err(miss) => {
                        let pool = &mut pass.pools[queued.pool];
                        pool.wants_more = true;
                        if let Miss::Quota(Shortfall { resource: Resource::Gpu, kept: 1.., needs, .. }) = miss {
                            pool.excessive_gpus = pool.excessive_gpus.min(needs);
                        }
                    }
                }
                pass.may_fit_now(queued, true);
            }
            if pass.is_placeable(queued) { pass.unblock(queued, request) } else { Next::OtherClass }
        })
    }

    /// Gets a claim for a gang that could not start, or else a reservation if it is the first of its pool.
    fn unblock(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> Next {
        let pool = &request.class.pool;
        let is_within = self.ledger.is_entitled_to(pool, &request.needs, &NOTHING);
        let is_blocked = is_within || self.pools[queued.pool].gives_way || self.has_backfills(request);
        self.pools[queued.pool].is_blocked |= is_blocked;
        let next = if is_blocked { self.make_room(queued, request, is_within) } else { Next::OtherClass };
        let is_first = !self.pools[queued.pool].has_first
            && self.claims.of(request.workload.uid).is_none()
            && self.ledger.fits_empty_pool(pool, &request.needs)
            && (request.is_plain() || self.could_ever_fit(request));
        if is_first {
            self.pools[queued.pool].has_first = true;
            self.reserve(queued, request, is_blocked);
        }
        next
    }

    /// Calls `visit` with a workload's request, unless the workload is not ready or has got capacity already.
    pub(super) fn with_request(
        &mut self,
        queued: Queued<'a>,
        visit: impl FnOnce(&mut Self, &PlacementRequest<'a>) -> Next,
    ) -> Next {
        let is_waiting = |entry: &&QueueEntry| !self.placed.contains(&entry.uid) && self.claims.of(entry.uid).is_none();
        let Some(entry) = self.entry(queued).filter(is_waiting) else { return Next::SameClass };
        match self.request(entry) {
            Ok(_) if self.is_cut_short() => Next::OtherClass,
            Ok(request) => {
                let next = self.avoiding(&request, |pass| visit(pass, &request));
                if request.is_typical { next } else { Next::SameClass }
            }
            Err(WaitCause::Backoff { .. }) => Next::SameClass,
            Err(_) => Next::OtherClass,
        }
    }

    pub(super) fn entry(&self, queued: Queued<'a>) -> Option<&'a QueueEntry> {
        self.context.state.queue_entry(&queued.class.pool, queued.position)
    }

    /// Returns true if a gang holds its pool's reservation, or goes before the one that does.
    pub(super) fn leads_pool(&self, class: &EquivalenceClass, position: QueueKey) -> bool {
        let Some(holder) = self.reservations.holder_in(&class.pool) else { return false };
        let other = QueueKey::of(holder);
        let has_less = || {
            let standing = |user: &Tenant| self.users.standing(&class.pool, user);
            standing(&class.tenant) < standing(&Tenant::of(holder))
        };
        position == other
            || position.outranks(&other)
            || (class.priority == holder.spec.priority && self.users.share(&class.pool) && has_less())
    }

    /// Returns true if a non-preemptible gang exceeds its pool's reservation, which is then kept for it.
    fn waits_for_guarantee(&mut self, queued: Queued<'a>) -> bool {
        let Queued { class, position, .. } = queued;
        if class.preemptible == Preemptible::Yes {
            return false;
        }
        let gang = needs(&class.gang);
        let admission =
            AdmissionRequest { preemptible: Preemptible::No, position: Some(position), end: None, borrows: false };
        let is_ready = |entry: &QueueEntry| {
            entry.not_before <= Some(self.context.now)
                && !self.placed.contains(&entry.uid)
                && self.claims.of(entry.uid).is_none()
        };
        let waits = self.ledger.over_reservation(&class.pool, &gang, admission).is_some()
            && self.entry(queued).is_some_and(is_ready);
        if waits && self.is_placeable(queued) {
            self.ledger.keep_reservation(&class.pool, position, gang);
        }
        waits
    }

    /// Returns the number of bindings and claims so far. Capacity and quotas change only with it.
    pub(super) fn decisions(&self) -> usize {
        self.bindings.len() + self.claims.changes
    }

    /// Returns the GPUs that a pool is entitled to, and how many of them it does not use.
    fn entitled_gpus(&mut self, pool: usize) -> (u64, u64) {
        let decisions = self.decisions();
        let PoolProgress { name, gpus, has_unused_models, .. } = &mut self.pools[pool];
        gpus.take_if(|(as_of, ..)| *as_of != decisions);
        let (_, entitled, unused) = *gpus.get_or_insert_with(|| {
            *has_unused_models = self.ledger.has_unused_models(name);
            let entitled = self.ledger.bound(name, &Resource::Gpu).unwrap_or(u64::MAX);
            (decisions, entitled, entitled.saturating_sub(self.ledger.will_hold(name, &Resource::Gpu)))
        });
        (entitled, unused)
    }

    /// Returns false if a gang certainly does not fit now. Where most gangs fit, the bound would cost more than their
    /// searches, so it is only made or renewed on request.
    pub(super) fn may_fit_now(&mut self, Queued { class, position, .. }: Queued<'a>, renews: bool) -> bool {
        if !renews {
            return self.rooms.last_free(class).is_none_or(|room| room.may_hold(class));
        }
        let version = self.decisions();
        self.rooms.of((class, position), &mut self.placer.targets, View::Free, version).may_hold(class)
    }

    /// Returns false if a gang would not fit even once all attempts have ended.
    fn is_placeable(&mut self, Queued { class, position, .. }: Queued<'a>) -> bool {
        self.rooms.of((class, position), &mut self.placer.targets, View::Healthy, 0).may_hold(class)
    }

    fn mark_contended(&mut self, Queued { class, position, .. }: Queued<'a>) {
        let indices = &self.context.state.indices;
        let may_grow = !indices.elastic.is_empty() || !indices.short_of_members.is_empty();
        if may_grow && self.contended.len() < self.placer.targets.len() {
            let room = self.rooms.of((class, position), &mut self.placer.targets, View::Healthy, 0);
            self.contended.extend(room.clusters(class));
        }
    }

    pub(super) fn has_backfills(&self, request: &PlacementRequest<'a>) -> bool {
        self.context.state.indices.backfilled_for.contains_key(&request.workload.uid)
    }

    /// Returns true if a gang fits its pool's entitlement without the workloads that have bypassed it.
    pub(super) fn is_owed(&self, request: &PlacementRequest<'a>) -> bool {
        let pool = &request.class.pool;
        let backfills = self.context.state.backfilled_for(request.workload.uid);
        let mut own = backfills.filter(|(backfill, attempt)| backfill.pool == *pool && attempt.stop.is_none());
        let mut released = Amounts::default();
        while !self.ledger.is_entitled_to(pool, &request.needs, &released) {
            let Some((backfill, attempt)) = own.next() else { return false };
            released.add_all(&backfill.holds(&attempt.placement));
        }
        true
    }

    /// Notes since when pools and their first gangs have been blocked, and drops the earmarks of the other pools.
    pub(super) fn remember_blocked(&mut self) {
        let blocked = self.pools.iter().filter(|pool| pool.is_blocked);
        self.next.blocked_pools = blocked.map(|pool| (pool.name.clone(), pool.blocked_since)).collect();
        // The others may just not have been visited.
        if self.is_cut_short() {
            let state = self.context.state;
            self.next.blocked_pools.extend(self.memory.blocked_pools.clone());
            let is_queued = |uid| state.workload_by_uid(uid).is_some_and(|workload| workload.phase == Phase::Queued);
            self.next.blocked.extend(self.memory.blocked.iter().filter(|(uid, _)| is_queued(**uid)));
        }
        self.next.blocked.retain(|uid, _| !self.placed.contains(uid));
        // A pool without blocked gangs has no searches, which would renew or drop their earmarks.
        let earmarks = self.earmarks.iter(self.context.state);
        let stale =
            earmarks.filter(|(gang, earmark)| !earmark.is_turn && !self.next.blocked_pools.contains_key(&gang.pool));
        for gang in Vec::from_iter(stale.map(|(gang, _)| gang)) {
            self.earmark(gang, None);
        }
    }
}
