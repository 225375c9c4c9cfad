//! The rights to preempt. A pool that exceeds its entitlement has borrowed capacity. That goes back
//! to a gang which fits its own pool's entitlement and finds too little free capacity. Within a
//! pool, if it allows that, workloads of lower rank are preempted for those of higher rank.
//!
//! The planner asks, and a preemption is checked again when it is applied.

use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource, WithinPool};
use protocol::resources::Resources;
use protocol::sku::Sku;

use super::ledger::{Ledger, NOTHING, PoolAmounts, of, reservation_with_models};
use crate::commands::PreemptionBasis;
use crate::level::Level;
use crate::state::attained_service::{size, size_of};
use crate::state::usage::{holds, holds_any, needs, total};
use crate::state::{PreemptionReason, QueueKey, State, Workload};

/// The resources that a gang's other victims give up.
#[derive(Clone, Copy)]
pub struct Released<'a> {
    /// In the pool of the victim in question.
    pub own: &'a Amounts,
    /// In the other pools. An entry of that victim's pool is ignored.
    pub others: &'a PoolAmounts,
}

impl<'a> Released<'a> {
    /// Returns those of a first victim.
    pub fn nothing() -> Self {
        static NO_POOLS: PoolAmounts = PoolAmounts::new();
        Self { own: &NOTHING, others: &NO_POOLS }
    }

    /// Returns them for a victim in this pool.
    pub fn by(all: &'a PoolAmounts, pool: &PoolName) -> Self {
        Self { own: of(all, pool), others: all }
    }
}

/// The rights of one waiting gang.
pub struct Rights<'r> {
    /// The state in which the gang waits.
    pub state: &'r State,
    /// The holdings and entitlements of all pools.
    pub ledger: &'r Ledger<'r>,
    /// The waiting workload.
    pub by: &'r Workload,
    /// The resources that the gang needs.
    pub needs: Amounts,
    /// The same without regard to GPU models.
    pub total: Resources,
    /// Whether victims move to other nodes, so that every pool holds as much as before.
    pub moves: bool,
    /// Its right to the capacity of other pools.
    pub basis: PreemptionBasis,
    /// Whether the gang's GPUs are within its pool's reservation.
    pub is_guaranteed: bool,
    /// The time of the decision.
    pub now: UnixMs,
}

/// Returns true for GPUs in general and for each model.
pub fn is_gpu(resource: &Resource) -> bool {
    matches!(resource, Resource::Gpu | Resource::Model(_))
}

impl<'r> Rights<'r> {
    /// Determines the rights of the workload `by`.
    pub fn new(state: &'r State, ledger: &'r Ledger<'r>, by: &'r Workload, moves: bool, now: UnixMs) -> Self {
        let needs = needs(&by.gang());
        let is_guaranteed = needs.iter().filter(|(resource, _)| is_gpu(resource)).any(|(resource, more)| {
            ledger.will_hold(&by.pool, resource).saturating_add(more) <= reservation(state, &by.pool, resource)
        });
        let total = Resources {
            cpu_milli: needs.of(&Resource::Cpu),
            memory_mib: needs.of(&Resource::Memory),
            gpu_milli: needs.of(&Resource::Gpu),
        };
        Self { state, ledger, by, needs, total, moves, basis: PreemptionBasis::Entitlement, is_guaranteed, now }
    }

    /// Returns why a running workload may be preempted, or `None` if it may not.
    pub fn reason(&self, victim: &Workload, released: Released<'_>) -> Option<PreemptionReason> {
        let Self { state, by, now, .. } = *self;
        let attempt = victim.live_attempt()?;
        if self.moves {
            let is_smaller = size(&attempt.placement) < size_of(&self.total);
            let outranks = || {
                by.pool == victim.pool
                    && QueueKey::when_queued_again(victim, &state.pools, now).outranks(&QueueKey::of(by))
            };
            return (is_smaller && !outranks()).then_some(PreemptionReason::Consolidated);
        }
        if attempt.ends_for(by.uid) {
            return Some(PreemptionReason::Backfilled);
        }
        if by.pool == victim.pool {
            self.within_pool(victim)
        } else {
            self.borrowed(victim, &attempt.placement, released)
        }
    }

    /// Returns why a workload of the gang's pool gives way to it, if it does.
    pub fn within_pool(&self, victim: &Workload) -> Option<PreemptionReason> {
        let Self { state, by, now, .. } = *self;
        let pool = state.pools.spec(&by.pool)?;
        let own = victim.spec.priority;
        let other = by.spec.priority;
        if pool.preemption_within == WithinPool::ByPriority && own < other {
            return Some(PreemptionReason::Priority { own, other });
        }
        let attained = || PreemptionReason::AttainedService { own: victim.length(now), other: by.length(now) };
        victim.gives_way_to(by, pool, now).then(attained)
    }

    /// Returns why members beyond a running workload's minimum may be preempted, or `None` if they may not. Within
    /// a pool they are preempted for any gang, whatever its priority.
    pub fn reason_for_members(
        &self,
        victim: &Workload,
        members: &[GroupPlacement],
        released: Released<'_>,
    ) -> Option<PreemptionReason> {
        // Only whole attempts are consolidated.
        if self.moves {
            return None;
        }
        if self.by.pool == victim.pool {
            return Some(PreemptionReason::ExtraMembers);
        }
        if victim.live_attempt().is_some_and(|attempt| attempt.ends_for(self.by.uid)) {
            return Some(PreemptionReason::Backfilled);
        }
        self.borrowed(victim, members, released)
    }

    /// Returns why another pool's gang could be preempted once that pool's claims are bound, or `None` if it couldn't.
    /// `dropped` is what the other overtaken claims would have held.
    pub fn reason_for_claim(
        &self,
        claimant: &Workload,
        members: &[GroupPlacement],
        dropped: Released<'_>,
    ) -> Option<PreemptionReason> {
        let kept = self.kept(&claimant.pool, dropped, Ledger::will_hold);
        (claimant.pool != self.by.pool).then(|| self.borrowed_beside(claimant, members, &kept))?
    }

    /// Returns false if a reason gives the gang a right only to a victim's cpu and memory, although it needs GPUs.
    pub fn frees_gpus(&self, reason: &PreemptionReason) -> bool {
        match reason {
            _ if self.total.gpu_milli == 0 => true,
            PreemptionReason::StrandsGpus => false,
            PreemptionReason::OverEntitlement { resource, .. } => is_gpu(resource),
            _ => true,
        }
    }

    fn borrowed(
        &self,
        victim: &Workload,
        members: &[GroupPlacement],
        released: Released<'_>,
    ) -> Option<PreemptionReason> {
        let kept = self.kept(&victim.pool, released, Ledger::keeps);
        let reason = match self.basis {
            PreemptionBasis::Entitlement => return self.borrowed_beside(victim, members, &kept),
            PreemptionBasis::Reservation => PreemptionReason::BeyondReservation,
            PreemptionBasis::Turn => PreemptionReason::Turn,
        };
        let held = holds(members);
        let keeps_reservation = |pool: &PoolName| {
            held.iter().all(|(resource, amount)| {
                let reserved = reservation(self.state, pool, resource);
                reserved == 0 || kept(pool, resource) >= reserved.saturating_add(amount)
            })
        };
        let is_rival = (held.of(&Resource::Gpu) > 0) == (self.total.gpu_milli > 0);
        (is_rival && self.state.pools.apart_from(&victim.pool, &self.by.pool).all(keeps_reservation)).then_some(reason)
    }

    /// Returns a function for what a leaf or a pool above it has without the other victims. `has` is what one leaf has.
    fn kept<'k>(
        &'k self,
        leaf: &'k PoolName,
        released: Released<'k>,
        has: fn(&Ledger<'r>, &PoolName, &Resource) -> u64,
    ) -> impl Fn(&PoolName, &Resource) -> u64 + 'k {
        move |pool, resource| {
            let of_leaf = |other: &PoolName| {
                let gone = if other == leaf { released.own } else { of(released.others, other) };
                has(self.ledger, other, resource).saturating_sub(gone.of(resource))
            };
            if pool == leaf { of_leaf(leaf) } else { self.ledger.leaves_below(pool).map(of_leaf).sum() }
        }
    }

    /// Returns true if the gang is within the reservation of its pool, or of one above it that `other` is not part of.
    pub fn is_reserved_against(&self, other: &PoolName) -> bool {
        let kept = self.kept(&self.by.pool, Released::nothing(), Ledger::will_hold);
        let is_accepted = |model: &Sku| {
            self.by.gang().iter().all(|group| group.each.gpu_milli == 0 || self.state.accepts(group, model))
        };
        let is_main =
            |resource: &Resource| if self.total.gpu_milli > 0 { is_gpu(resource) } else { *resource == Resource::Cpu };
        self.state.pools.apart_from(&self.by.pool, other).any(|pool| {
            self.needs.iter().filter(|(resource, _)| is_main(resource)).any(|(resource, more)| {
                let reserved = self.reserved_with_models(pool, resource, is_accepted);
                more <= reserved && kept(pool, resource) <= reserved - more
            })
        })
    }

    /// Returns how many GPUs a pool can lose before it, or a pool above it, is below its reservation. `None` without one.
    pub fn unreserved_gpus(&self, leaf: &PoolName) -> Option<u64> {
        let kept = self.kept(leaf, Released::nothing(), Ledger::keeps);
        let of_pools = self.state.pools.apart_from(leaf, &self.by.pool).flat_map(|pool| {
            let gpus = self.needs.0.keys().filter(|resource| is_gpu(resource));
            gpus.map(move |resource| (pool, resource, self.reserved_with_models(pool, resource, |_| true)))
        });
        let reserving = of_pools.filter(|(.., reserved)| *reserved > 0);
        reserving.map(|(pool, resource, reserved)| kept(pool, resource).saturating_sub(reserved)).min()
    }

    fn reserved_with_models(&self, pool: &PoolName, resource: &Resource, counts: impl Fn(&Sku) -> bool) -> u64 {
        self.state.pools.spec(pool).map_or(0, |spec| reservation_with_models(spec, resource, counts))
    }

    /// Returns why members of another pool hold what the gang is entitled to, if they do. Their pool must exceed its
    /// entitlement, and so must each pool above it that the gang is not part of. `kept_in` is what a pool has.
    fn borrowed_beside(
        &self,
        victim: &Workload,
        members: &[GroupPlacement],
        kept_in: &impl Fn(&PoolName, &Resource) -> u64,
    ) -> Option<PreemptionReason> {
        let kept = |resource: &Resource| kept_in(&victim.pool, resource);
        let borrows_above = |resource: &Resource| {
            let mut above = self.state.pools.apart_from(&victim.pool, &self.by.pool).skip(1);
            above.all(|pool| kept_in(pool, resource) > self.ledger.entitled(pool).of(resource))
        };
        let uses_gpus = self.total.gpu_milli > 0;
        let excess = |of_gpus: bool| {
            self.needs.0.keys().filter(|resource| is_gpu(resource) == of_gpus).find_map(|resource| {
                let held = kept(resource);
                let entitled = self.ledger.bound(&victim.pool, resource).filter(|entitled| held > *entitled)?;
                let reason = || PreemptionReason::OverEntitlement { resource: resource.clone(), held, entitled };
                let is_own =
                    || *resource == Resource::Gpu && self.ledger.reserves_models(&victim.pool, &holds(members), kept);
                (holds_any(members, resource) && !is_own() && borrows_above(resource)).then(reason)
            })
        };
        let scarce = excess(uses_gpus);
        if scarce.is_some() || !uses_gpus || self.state.level < Level(7) {
            return scarce;
        }
        let strands = || self.may_strand(&total(members)) && !self.is_within_reservation(victim, members, kept);
        excess(false).or_else(|| strands().then_some(PreemptionReason::StrandsGpus))
    }

    /// Returns true if members with these requests have a weaker right than the gang to the cpu and memory beside a
    /// GPU: they use no GPU, or the gang is within its reservation and they take more for each GPU.
    pub fn may_strand(&self, members: &Resources) -> bool {
        let gang = &self.total;
        let takes_more = |theirs: u64, own: u64| {
            u128::from(theirs) * u128::from(gang.gpu_milli) > u128::from(own) * u128::from(members.gpu_milli)
        };
        (members.gpu_milli == 0 || self.is_guaranteed)
            && (takes_more(members.cpu_milli, gang.cpu_milli) || takes_more(members.memory_mib, gang.memory_mib))
    }

    /// Returns true if the reservation of a victim's pool covers all its GPUs, or all its cpu for members without any.
    fn is_within_reservation(
        &self,
        victim: &Workload,
        members: &[GroupPlacement],
        kept: impl Fn(&Resource) -> u64,
    ) -> bool {
        let is_covered = |resource: &Resource| kept(resource).max(1) <= reservation(self.state, &victim.pool, resource);
        match holds_any(members, &Resource::Gpu) {
            true => holds(members).0.keys().filter(|resource| is_gpu(resource)).any(is_covered),
            false => is_covered(&Resource::Cpu),
        }
    }

    /// Returns a pool and a resource whose limit the gang would exceed if it held `more`.
    pub fn exceeded_limit<'m>(
        &self,
        more: &'m Amounts,
        released: &PoolAmounts,
    ) -> Option<(&'r PoolName, &'m Resource)> {
        let pools = &self.state.pools;
        pools.with_ancestors(&self.by.pool).find_map(|above| {
            let spec = pools.spec(above)?;
            let (resource, _) = more.iter().find(|(resource, more)| {
                let Some(limit) = spec.quota(resource).limit else { return false };
                let leaving = self.ledger.ending.iter().chain(released);
                let below = leaving.filter(|(leaf, _)| pools.with_ancestors(leaf).any(|pool| pool == above));
                let held = of(&self.ledger.tree, above).of(resource);
                below.fold(held, |held, (_, gone)| held.saturating_sub(gone.of(resource))).saturating_add(*more) > limit
            })?;
            Some((above, resource))
        })
    }

    /// Returns a resource of which the gang's pool would exceed its entitlement. With `may_replace`, a pool that has
    /// borrowed may go on doing so, as long as it gives up as much as the gang takes.
    pub fn exceeded_entitlement<'m>(
        &self,
        more: &'m Amounts,
        released: &PoolAmounts,
        may_replace: bool,
    ) -> Option<&'m Resource> {
        let released = of(released, &self.by.pool);
        let fits = |resource: &Resource| {
            self.basis == PreemptionBasis::Turn
                || (may_replace && released.of(resource) >= more.of(resource))
                || self.ledger.has_room_for(&self.by.pool, resource, more, released)
        };
        more.iter().map(|(resource, _)| resource).find(|resource| !fits(resource))
    }
}

fn reservation(state: &State, pool: &PoolName, resource: &Resource) -> u64 {
    state.pools.spec(pool).map_or(0, |spec| spec.quota(resource).reservation)
}
