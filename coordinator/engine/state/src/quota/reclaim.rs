//! The rights to preempt. A pool that exceeds its entitlement has borrowed capacity. That goes back
//! to a gang which fits its own pool's entitlement and finds too little free capacity. Within a
//! pool, if it allows that, workloads of lower rank are preempted for those of higher rank.
//!
//! The planner asks, and a preemption is checked again when it is applied.

use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource, WithinPool};
use protocol::resources::Resources;

use super::ledger::{Ledger, PoolAmounts, of};
use crate::level::Level;
use crate::state::attained_service::{size, size_of};
use crate::state::usage::{holds, holds_any, needs, total};
use crate::state::{PreemptionReason, QueueKey, State, Workload};

/// The rights of one waiting gang. Their `released` parameters are the resources that its other victims give up.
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
    total: Resources,
    /// Whether victims move to other nodes, so that every pool holds as much as before.
    pub moves: bool,
    /// Whether the gang's GPUs are within its pool's reservation.
    pub is_guaranteed: bool,
    pub(crate) now: UnixMs,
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
        Self { state, ledger, by, needs, total, moves, is_guaranteed, now }
    }

    /// Returns why a running workload may be preempted, or `None` if it may not.
    pub fn reason(&self, victim: &Workload, released: &Amounts) -> Option<PreemptionReason> {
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
        released: &Amounts,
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
    /// `dropped` is what that pool's other overtaken claims would have held.
    pub fn reason_for_claim(
        &self,
        claimant: &Workload,
        members: &[GroupPlacement],
        dropped: &Amounts,
    ) -> Option<PreemptionReason> {
        let pool = Some(&claimant.pool).filter(|pool| **pool != self.by.pool)?;
        self.borrowed_beside(claimant, members, |resource| {
            self.ledger.will_hold(pool, resource).saturating_sub(dropped.of(resource))
        })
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

    fn borrowed(&self, victim: &Workload, members: &[GroupPlacement], released: &Amounts) -> Option<PreemptionReason> {
        self.borrowed_beside(victim, members, |resource| {
            self.ledger.keeps(&victim.pool, resource).saturating_sub(released.of(resource))
        })
    }

    /// Returns why members of another pool hold what the gang is entitled to, if they do. `kept` is what their pool has.
    fn borrowed_beside(
        &self,
        victim: &Workload,
        members: &[GroupPlacement],
        kept: impl Fn(&Resource) -> u64 + Copy,
    ) -> Option<PreemptionReason> {
        let uses_gpus = self.total.gpu_milli > 0;
        let excess = |of_gpus: bool| {
            self.needs.0.keys().filter(|resource| is_gpu(resource) == of_gpus).find_map(|resource| {
                let held = kept(resource);
                let entitled = self.ledger.bound(&victim.pool, resource).filter(|entitled| held > *entitled)?;
                let reason = || PreemptionReason::OverEntitlement { resource: resource.clone(), held, entitled };
                let is_own =
                    || *resource == Resource::Gpu && self.ledger.reserves_models(&victim.pool, &holds(members), kept);
                (holds_any(members, resource) && !is_own()).then(reason)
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
            (may_replace && released.of(resource) >= more.of(resource))
                || self.ledger.has_room_for(&self.by.pool, resource, more, released)
        };
        more.iter().map(|(resource, _)| resource).find(|resource| !fits(resource))
    }
}

fn reservation(state: &State, pool: &PoolName, resource: &Resource) -> u64 {
    state.pools.spec(pool).map_or(0, |spec| spec.quota(resource).reservation)
}
