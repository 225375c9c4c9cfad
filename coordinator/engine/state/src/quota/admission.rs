//! Decides whether a gang fits its pool's quota. What it would hold, together with what the pool
//! holds, must not exceed
//!
//! - the pool's entitlement, for every resource that the gang uses, unless it borrows (`lending`). That depends on
//!   the fleet's capacity, so the planner checks it;
//! - the limit of the pool and of every pool above it, even if clusters are lost. The state alone
//!   decides that, so it is checked again when a binding is applied;
//! - for a workload that may not be preempted: the pool's reservation, together with others like
//!   it. This applies to every resource that the pool reserves, and it must reserve GPUs for a gang
//!   with GPUs, or cpu for one without. It is also checked again.

use std::collections::BTreeMap;

use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::workload::Preemptible;

use super::ledger::{Ledger, NOTHING, of};
use crate::state::QueueKey;
use crate::state::pools::Pools;
use crate::state::reasons::{QuotaBound, ReservationHolder, Shortfall};
use crate::state::usage::UsageByPool;

/// Returns what each pool holds, with all pools below it.
pub fn held_in_tree(pools: &Pools, usage: &UsageByPool) -> BTreeMap<PoolName, Amounts> {
    let mut held: BTreeMap<PoolName, Amounts> = BTreeMap::new();
    for (pool, usage) in usage {
        for above in pools.with_ancestors(pool) {
            held.entry(above.clone()).or_default().add_all(&usage.held);
        }
    }
    held
}

/// Returns the first limit of a pool, or of one above it, that would be exceeded.
pub fn over_limit(
    pools: &Pools,
    held: &BTreeMap<PoolName, Amounts>,
    pool: &PoolName,
    more: &Amounts,
) -> Option<Shortfall> {
    for above in pools.with_ancestors(pool) {
        let Some(spec) = pools.spec(above) else { continue };
        for (resource, needs) in more.iter() {
            let Some(limit) = spec.quota(resource).limit else { continue };
            let holds = held.get(above).map_or(0, |held| held.of(resource));
            if holds.saturating_add(needs) > limit {
                return Some(shortfall(above, QuotaBound::Limit, resource, limit, holds, needs));
            }
        }
    }
    None
}

/// Returns how a workload that may not be preempted would exceed its pool's reservation, if it
/// does.
pub fn over_reservation(
    spec: &PoolSpec,
    pool: &PoolName,
    non_preemptible: &Amounts,
    more: &Amounts,
) -> Option<Shortfall> {
    let exceeded = |resource: &Resource, needs| {
        let reserved = spec.quota(resource).reservation;
        shortfall(pool, QuotaBound::Reservation, resource, reserved, non_preemptible.of(resource), needs)
    };
    let is_reserved = |resource: &Resource| spec.quota(resource).reservation > 0;
    for (resource, needs) in more.iter().filter(|(resource, _)| is_reserved(resource)) {
        if non_preemptible.of(resource).saturating_add(needs) > spec.quota(resource).reservation {
            return Some(exceeded(resource, needs));
        }
    }
    let gpus = more.of(&Resource::Gpu);
    let reserves_gpus = || more.iter().any(|(r, _)| matches!(r, Resource::Gpu | Resource::Model(_)) && is_reserved(r));
    match gpus {
        0 if !is_reserved(&Resource::Cpu) => Some(exceeded(&Resource::Cpu, more.of(&Resource::Cpu))),
        0 => None,
        _ if !reserves_gpus() => Some(exceeded(&Resource::Gpu, gpus)),
        _ => None,
    }
}

/// Returns whether limits and reservations would admit a gang if nothing else ran.
pub fn could_ever_admit(pools: &Pools, pool: &PoolName, gang: &Amounts, preemptible: Preemptible) -> bool {
    let is_guaranteed = |spec| over_reservation(spec, pool, &NOTHING, gang).is_none();
    over_limit(pools, &BTreeMap::new(), pool, gang).is_none()
        && (preemptible == Preemptible::Yes || pools.spec(pool).is_some_and(is_guaranteed))
}

fn shortfall(pool: &PoolName, bound: QuotaBound, resource: &Resource, most: u64, held: u64, needs: u64) -> Shortfall {
    Shortfall { pool: pool.clone(), bound, resource: resource.clone(), most, held, kept: 0, needs }
}

/// A part of a pool's entitlement that is reserved for its first waiting gang, so that smaller ones behind it do not
/// use it up for ever.
#[derive(Debug, Clone)]
pub struct ReservedQuota {
    /// The resources that the gang needs.
    pub gang: Amounts,
    /// The gang for which the quota is reserved.
    pub holder: ReservationHolder,
    /// The gang's position in its queue.
    pub position: QueueKey,
    /// Workloads that end by then may use it.
    pub backfill_until: Option<UnixMs>,
}

/// The properties that decide which quota a workload may use.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionRequest {
    /// Whether the workload may be preempted.
    pub preemptible: Preemptible,
    /// `None` for new members of a running workload.
    pub position: Option<QueueKey>,
    /// When it would end, if that is known.
    pub end: Option<UnixMs>,
    /// Whether it may exceed its pool's entitlement.
    pub borrows: bool,
}

impl AdmissionRequest {
    /// Returns the same request with permission to exceed the pool's entitlement.
    pub fn borrowing(self) -> Self {
        Self { borrows: true, ..self }
    }

    /// Returns whether it may use what is reserved for a gang, on condition that it is preempted for that.
    pub fn may_backfill(&self) -> bool {
        self.preemptible == Preemptible::Yes && self.position.is_some()
    }
}

impl Ledger<'_> {
    /// Returns how a gang that would hold `more` exceeds its pool's quota, or `None` if it fits.
    pub fn shortfall(&self, pool: &PoolName, more: &Amounts, request: AdmissionRequest) -> Option<Shortfall> {
        self.over_limit(pool, more)
            .or_else(|| self.over_reservation(pool, more, request))
            .or_else(|| self.over_entitlement(pool, more, request))
    }

    /// Returns the first limit that a gang would exceed.
    pub fn over_limit(&self, pool: &PoolName, more: &Amounts) -> Option<Shortfall> {
        over_limit(self.pools, &self.tree, pool, more)
    }

    /// Returns how a gang would exceed its pool's reservation, if it is not preemptible.
    pub fn over_reservation(&self, pool: &PoolName, more: &Amounts, request: AdmissionRequest) -> Option<Shortfall> {
        let spec = (request.preemptible == Preemptible::No).then(|| self.pools.spec(pool))??;
        let ahead = self.first_firm.get(pool).filter(|(first, _)| Some(*first) < request.position);
        let kept = ahead.map_or(&NOTHING, |(_, gang)| gang);
        let mut taken = of(&self.non_preemptible, pool).clone();
        taken.add_all(kept);
        let short = over_reservation(spec, pool, &taken, more)?;
        let kept = kept.of(&short.resource);
        Some(Shortfall { held: short.held.saturating_sub(kept), kept, ..short })
    }

    /// Returns how a gang exceeds its pool's entitlement, unless it may borrow the difference.
    pub fn over_entitlement(&self, pool: &PoolName, more: &Amounts, request: AdmissionRequest) -> Option<Shortfall> {
        // GPUs before memory before cpu: the scarcest is named.
        more.0.iter().rev().find_map(|(resource, &needs)| {
            let most = self.bound(pool, resource)?;
            let kept = self.reserved_against(pool, request).map_or(0, |reserved| reserved.gang.of(resource));
            let held = self.held(pool).of(resource);
            let wanted = held.saturating_add(needs);
            let total = |model: &Resource| self.held(pool).of(model).saturating_add(more.of(model));
            let borrows = (request.borrows || (*resource == Resource::Gpu && self.reserves_models(pool, more, total)))
                && (kept == 0 || request.may_backfill());
            // Even an entitled gang leaves STATIC reservations free: its part is with the pools that have borrowed it.
            ((wanted.saturating_add(kept) > most && !borrows) || self.static_owner(pool, resource, needs).is_some())
                .then(|| Shortfall { kept, ..shortfall(pool, QuotaBound::Entitlement, resource, most, held, needs) })
        })
    }

    /// Restates a shortfall for the user: claims are reserved rather than used, and only workloads ahead of
    /// `position` are said to have anything reserved.
    pub fn restate(&self, short: &mut Shortfall, position: QueueKey) {
        if short.bound == QuotaBound::Reservation {
            return;
        }
        let is_ahead = self.reserved.get(&short.pool).is_some_and(|reserved| position < reserved.position);
        if is_ahead && short.held.saturating_add(short.needs) > short.most {
            short.kept = 0;
        }
        let below =
            self.claimed.iter().filter(|(leaf, _)| self.pools.with_ancestors(leaf).any(|pool| *pool == short.pool));
        let claimed = below.map(|(_, claimed)| claimed.of(&short.resource)).sum();
        short.held = short.held.saturating_sub(claimed);
        short.kept = short.kept.saturating_add(claimed);
    }

    /// Returns the reserved part of a pool's quota, unless a workload may use it without any condition.
    fn reserved_against(&self, pool: &PoolName, request: AdmissionRequest) -> Option<&ReservedQuota> {
        self.reserved.get(pool).filter(|reserved| {
            let ends_in_time = request.end.zip(reserved.backfill_until).is_some_and(|(end, until)| end <= until);
            let goes_first = |own: QueueKey| own == reserved.position || own.outranks(&reserved.position);
            !ends_in_time && !request.position.is_some_and(goes_first)
        })
    }

    /// Returns the gang whose reserved quota a workload would use.
    pub fn bypassed(&self, pool: &PoolName, more: &Amounts, request: AdmissionRequest) -> Option<&ReservationHolder> {
        let reserved = self.reserved_against(pool, request)?;
        let is_short = |(resource, kept): (&Resource, u64)| {
            let wanted = self.will_hold(pool, resource).saturating_add(more.of(resource)).saturating_add(kept);
            more.of(resource) > 0 && self.bound(pool, resource).is_some_and(|most| wanted > most)
        };
        reserved.gang.iter().any(is_short).then_some(&reserved.holder)
    }

    /// Returns whether a gang fits its pool's entitlement once `released` and all that is ending are gone.
    pub fn is_entitled_to(&self, pool: &PoolName, more: &Amounts, released: &Amounts) -> bool {
        more.iter().all(|(resource, _)| self.has_room_for(pool, resource, more, released))
    }

    pub(super) fn has_room_for(
        &self,
        pool: &PoolName,
        resource: &Resource,
        more: &Amounts,
        released: &Amounts,
    ) -> bool {
        let wanted = |resource: &Resource| {
            self.will_hold(pool, resource).saturating_sub(released.of(resource)).saturating_add(more.of(resource))
        };
        self.bound(pool, resource).is_none_or(|most| wanted(resource) <= most)
            || (*resource == Resource::Gpu && self.reserves_models(pool, more, wanted))
    }

    /// Returns whether a gang would fit its pool's entitlement and limits if nothing else ran.
    pub fn fits_empty_pool(&self, pool: &PoolName, gang: &Amounts) -> bool {
        self.is_entitled_to(pool, gang, self.held(pool))
            && over_limit(self.pools, &BTreeMap::new(), pool, gang).is_none()
    }

    /// Reserves quota for the first waiting gang of a pool.
    pub fn reserve(&mut self, pool: &PoolName, quota: ReservedQuota) {
        self.reserved.insert(pool.clone(), quota);
    }

    /// Returns true if the pool's reserved quota is for this gang.
    pub fn is_reserved_for(&self, pool: &PoolName, gang: Uid) -> bool {
        self.reserved.get(pool).is_some_and(|reserved| reserved.holder.uid == gang)
    }

    /// Releases the quota that is reserved for the gang at this position, if any is.
    pub fn release_reserved(&mut self, pool: &PoolName, position: QueueKey) {
        if self.reserved.get(pool).is_some_and(|reserved| reserved.position == position) {
            self.reserved.remove(pool);
        }
    }

    /// Releases all quota that is kept for any waiting gang of a pool.
    pub fn release_all_reserved(&mut self, pool: &PoolName) {
        self.reserved.remove(pool);
        self.first_firm.remove(pool);
    }

    /// Keeps a pool's reservation for the first non-preemptible gang that waits for it and could ever fit.
    pub fn keep_reservation(&mut self, pool: &PoolName, position: QueueKey, gang: Amounts) {
        if self.pools.spec(pool).is_some_and(|spec| over_reservation(spec, pool, &NOTHING, &gang).is_none()) {
            self.first_firm.entry(pool.clone()).or_insert((position, gang));
        }
    }
}
