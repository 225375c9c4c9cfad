//! The progress of a cycle in each pool's queue, and the quick tests that spare most queued workloads a search.

use std::collections::BTreeSet;

use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::workload::Preemptible;

use super::PlanContext;
use super::candidates::Miss;
use super::cycle::Cycle;
use super::order::{Next, Queued};
use super::request::PlacementRequest;
use super::room::View;
use crate::quota::admission::{AdmissionRequest, ReservedQuota};
use crate::quota::ledger::NOTHING;
use crate::state::planner_memory::PlannerMemory;
use crate::state::usage::needs;
use crate::state::{EquivalenceClass, PoolClasses, QueueEntry, QueueKey, Tenant, Workload};

/// The progress of a cycle in one pool's queue.
pub(super) struct PoolProgress<'a> {
    pub(super) name: &'a PoolName,
    pub(super) classes: &'a PoolClasses,
    /// Whether its gangs may get quota from its running workloads.
    pub(super) gives_way: bool,
    /// Since when it has had blocked gangs, if it has any now.
    pub(super) blocked_since: UnixMs,
    pub(super) is_blocked: bool,
    /// The position of the gang that had its reservation at the start, and whether that has been served.
    pub(super) holder: Option<(QueueKey, bool)>,
    /// The gang that has reserved quota.
    pub(super) first: Option<Uid>,
    gpus: Option<GpuEntitlement>,
    /// Whether it had a reservation of a GPU model left then.
    pub(super) has_unused_models: bool,
    /// True if a queued gang exceeds the pool's entitlement, but might start by borrowing.
    pub(super) wants_more: bool,
    /// The needs of its gangs that have earmarks.
    pub(super) earmarked: Amounts,
    /// The fewest GPUs that its entitlement did not hold beside the gangs ahead.
    pub(super) excessive_gpus: u64,
    /// Whether a gang fits its entitlement, but only as a backfill of the quota that is reserved for its first gang.
    pub(super) has_quota_backfill: bool,
    /// Whether one of its gangs needs no victims, because it can start in a later round.
    pub(super) can_borrow: bool,
    /// The fewest GPUs that it was not allowed to borrow.
    pub(super) denied_gpus: u64,
    /// Whether this plan preempts for it. Then it borrows nothing, or the preemption would be refused.
    pub(super) preempts: bool,
}

/// The GPUs that a pool is entitled to.
#[derive(Clone, Copy)]
struct GpuEntitlement {
    /// The number of the plan's decisions that it includes.
    as_of_decision: usize,
    total: u64,
    unused: u64,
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
            first: None,
            gpus: None,
            has_unused_models: false,
            wants_more: false,
            earmarked: Amounts::default(),
            excessive_gpus: u64::MAX,
            has_quota_backfill: false,
            can_borrow: false,
            denied_gpus: u64::MAX,
            preempts: false,
        });
        all.collect()
    }
}

impl<'a> Cycle<'a> {
    /// Returns the index of a pool that has a queue.
    pub(super) fn pool_index(&self, pool: &PoolName) -> Option<usize> {
        self.pools.binary_search_by(|queue| queue.name.cmp(pool)).ok()
    }

    pub(super) fn queued_of(&self, workload: &Workload) -> Option<Queued<'a>> {
        self.queued_at(self.pool_index(&workload.pool)?, QueueKey::of(workload))
    }

    pub(super) fn queued_at(&self, pool: usize, position: QueueKey) -> Option<Queued<'a>> {
        let entry = self.context.state.queue_entry(self.pools[pool].name, position)?;
        Some(Queued { pool, position, class: &entry.class })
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
    pub(super) fn waits_for_guarantee(&mut self, queued: Queued<'a>) -> bool {
        let Queued { class, position, .. } = queued;
        if class.preemptible == Preemptible::Yes {
            return false;
        }
        let gang = needs(&class.gang);
        let admission =
            AdmissionRequest { preemptible: Preemptible::No, position: Some(position), end: None, borrows: false };
        let is_ready = |entry: &QueueEntry| {
            entry.is_due(self.context.now)
                && !self.decisions.placed.contains(&entry.uid)
                && self.claims.of(entry.uid).is_none()
        };
        let waits = self.ledger.over_reservation(&class.pool, &gang, admission).is_some()
            && self.entry(queued).is_some_and(is_ready);
        if waits && self.is_placeable(queued) {
            self.ledger.keep_reservation(&class.pool, position, gang);
        }
        waits
    }

    /// Returns the GPUs that a pool is entitled to, and how many of them it does not use.
    pub(super) fn entitled_gpus(&mut self, pool: usize) -> (u64, u64) {
        let decisions = self.version();
        let PoolProgress { name, gpus, has_unused_models, .. } = &mut self.pools[pool];
        gpus.take_if(|known| known.as_of_decision != decisions);
        let GpuEntitlement { total, unused, .. } = *gpus.get_or_insert_with(|| {
            *has_unused_models = self.ledger.has_unused_models(name);
            let total = self.ledger.bound(name, &Resource::Gpu).unwrap_or(u64::MAX);
            let unused = total.saturating_sub(self.ledger.will_hold(name, &Resource::Gpu));
            GpuEntitlement { as_of_decision: decisions, total, unused }
        });
        (total, unused)
    }

    /// Returns false if a gang certainly does not fit now. Where most gangs fit, the bound would cost more than their
    /// searches, so it is only made or renewed on request.
    pub(super) fn may_fit_now(&mut self, Queued { class, position, .. }: Queued<'a>, renews: bool) -> bool {
        if !renews {
            return self.rooms.last_free(class).is_none_or(|room| room.may_hold(class));
        }
        let version = self.version();
        self.rooms.of((class, position), &mut self.placer.targets, View::Free, version).may_hold(class)
    }

    /// Returns false if a gang would not fit even once all attempts have ended.
    pub(super) fn is_placeable(&mut self, Queued { class, position, .. }: Queued<'a>) -> bool {
        self.rooms.of((class, position), &mut self.placer.targets, View::Healthy, 0).may_hold(class)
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

    /// Returns the end of a gang's reclaim delay. The delays of a pool's gangs run side by side.
    pub(super) fn reclaims_from(&self, pool: usize, gang: &QueueEntry) -> UnixMs {
        let PlanContext { state, now } = self.context;
        if gang.is_retry && state.workload(&gang.key).is_some_and(|gang| gang.keeps_nodes_until(now).is_some()) {
            return gang.since;
        }
        let delay_ms =
            state.pools.reclaim_after(&gang.class.pool).map_or(self.memory.reclaim_after_ms, |delay| delay.0);
        let of_pool = self.pools[pool].blocked_since;
        let blocked = self.memory.blocked_since(gang.uid).map_or(of_pool, |own| own.min(of_pool));
        blocked.max(gang.since).plus(delay_ms)
    }

    /// Returns true if it would take quota that a gang ahead of it waits for and could not take back.
    pub(super) fn could_strand_gang_ahead(&self, request: &PlacementRequest<'a>) -> bool {
        !request.admission.may_backfill()
            && self.ledger.bypassed(&request.class.pool, &request.needs, request.admission).is_some()
    }

    /// Returns true if the holder of a pool's reservation, at this position, is served before all queues.
    pub(super) fn goes_first(&self, pool: usize, holder: QueueKey) -> bool {
        let PoolProgress { name, classes, .. } = self.pools[pool];
        !self.users.share(name) && classes.heads.get_min().is_none_or(|(first, _)| !first.outranks(&holder))
    }

    /// Returns false if a gang certainly exceeds the unused entitlement of its pool.
    pub(super) fn may_be_within(&mut self, Queued { pool, class, .. }: Queued<'a>) -> bool {
        let (_, unused) = self.entitled_gpus(pool);
        class.total.gpu_milli <= unused || self.pools[pool].has_unused_models
    }

    /// Binds a gang within its pool's entitlement. The pool's backfills for this gang go on as borrowers if the gang
    /// fits without their nodes.
    pub(super) fn place_entitled(&mut self, pool: usize, request: &PlacementRequest<'a>) -> Result<(), Miss> {
        let borrows = self.has_backfills(request) && !self.pools[pool].preempts && self.is_owed(request);
        self.place(request, AdmissionRequest { borrows, ..request.admission })
            .inspect_err(|miss| self.note_miss(pool, request, miss))
    }

    /// Lets a pool take part in the round of quota backfills if a request lacks only reserved quota.
    pub(super) fn note_miss(&mut self, pool: usize, request: &PlacementRequest<'a>, miss: &Miss) {
        if miss.kept_quota().is_some() && self.is_quota_backfill(request) {
            self.pools[pool].has_quota_backfill = true;
        }
    }

    fn is_quota_backfill(&self, request: &PlacementRequest<'a>) -> bool {
        request.admission.may_backfill() && self.ledger.is_entitled_to(&request.class.pool, &request.needs, &NOTHING)
    }

    /// Binds a gang on the quota that is reserved for its pool's first gang. That has to happen before other pools
    /// borrow the capacity, or the gang would preempt their workloads as soon as those had started.
    pub(super) fn backfill_quota(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> Next {
        if self.is_quota_backfill(request) { self.lend(queued, request) } else { Next::OtherClass }
    }

    /// Binds a gang whatever its pool is entitled to.
    pub(super) fn lend(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) -> Next {
        match self.place(request, request.admission.borrowing()) {
            Ok(()) => return Next::SameClass,
            Err(Miss::Quota(short)) if short.resource == Resource::Gpu && request.admission.may_backfill() => {
                self.pools[queued.pool].denied_gpus = short.needs;
            }
            Err(_) => _ = self.may_fit_now(queued, true),
        }
        Next::OtherClass
    }

    /// Returns true if a gang that can't start may be the first of its pool.
    pub(super) fn may_be_first(&mut self, request: &PlacementRequest<'a>) -> bool {
        self.claims.of(request.workload.uid).is_none()
            && self.ledger.fits_empty_pool(&request.class.pool, &request.needs)
            && (request.is_plain() || self.could_ever_fit(request))
    }

    /// Reserves quota for the first gang of a pool.
    pub(super) fn reserve_quota(&mut self, pool: usize, request: &PlacementRequest<'a>) {
        let workload = request.workload;
        let quota = ReservedQuota {
            gang: request.needs.clone(),
            holder: workload.as_holder(),
            position: request.position,
            backfill_until: self.reservations.of(workload).and_then(|active| active.backfill_until),
        };
        self.pools[pool].first = Some(workload.uid);
        self.ledger.reserve(&workload.pool, quota);
    }

    /// Shortens the time for backfills on the reserved nodes of a gang that may soon preempt.
    pub(super) fn limit_backfill(&mut self, pool: usize, gang: &QueueEntry, is_blocked: bool) {
        let name = self.pools[pool].name;
        let Some(active) = self.reservations.in_pool(name).filter(|active| active.holder.uid == gang.uid) else {
            return;
        };
        let earmark = self.earmarks.all.get(&gang.uid).map(|earmark| earmark.until);
        let preempts_at = earmark.unwrap_or_else(|| self.reclaims_from(pool, gang));
        // Until a full pass has seen that time, the gang may still be about to preempt.
        let may_preempt = preempts_at > self.next.local.reviewed.at.unwrap_or(self.context.now)
            && active.backfill_until.is_none_or(|expected| preempts_at < expected)
            && (earmark.is_some() || (is_blocked && (self.pools[pool].gives_way || self.ledger.has_borrowers())));
        if may_preempt {
            self.reservations.limit_backfill(name, preempts_at);
        }
    }
}
