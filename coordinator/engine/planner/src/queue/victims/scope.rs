//! Which candidates one gang may take, each by itself, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};

use super::candidates::{Candidate, Candidates, Cost, Kind, ModelSet, PoolCandidates};
use super::places::{Place, places_among};
use crate::commands::PreemptionBasis;
use crate::quota::ledger::NOTHING;
use crate::quota::reclaim::{Released, Rights, is_gpu};
use crate::state::usage::holds;
use crate::state::{Attempt, TimelineEvent, Workload};

/// Whom a search may preempt, apart from its pool's extra members and the claims of its lower priorities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::queue) struct Scope<'s> {
    /// Workloads that have bypassed the gang.
    pub(in crate::queue) backfills: bool,
    /// True if that excludes those of other pools within their entitlements.
    pub(in crate::queue) spares_entitled: bool,
    /// Workloads of its pool that rank lower.
    pub(in crate::queue) own_pool: bool,
    /// Workloads of other pools that hold what it is entitled to.
    pub(in crate::queue) other_pools: bool,
    /// Slow claims of other pools, whose gangs it could preempt once they are bound.
    pub(in crate::queue) overtakes: bool,
    /// True if claims and extra members are left alone.
    pub(in crate::queue) only_attempts: bool,
    /// True if only capacity counts, and the caller checks the quota.
    pub(in crate::queue) ignores_quota: bool,
    /// The gang's right to the workloads of other pools.
    pub(in crate::queue) basis: PreemptionBasis,
    /// Other pools that lose nothing but backfills.
    pub(in crate::queue) spared: Option<&'s BTreeSet<&'s PoolName>>,
}

impl Scope<'_> {
    /// Returns the most that the gang's pool could give up for it in a cluster, without backfills.
    pub(in crate::queue) fn own_resources(self, candidates: &Candidates<'_>, rights: &Rights<'_>) -> Amounts {
        let Some(pool) = candidates.of_pool(&rights.by.pool) else { return Amounts::default() };
        let right = right_in(pool, rights, self);
        let all = pool.indices.iter().map(|index| &candidates.all[*index]);
        holds(
            all.filter(|candidate| !candidate.is_taken && right(candidate).is_some())
                .flat_map(|candidate| &*candidate.members),
        )
    }
}

/// The classes of victims. A class is used only if the earlier ones don't suffice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tier {
    pub(super) protected_until: Option<UnixMs>,
    pub(super) kind: Kind,
    /// False for claims and backfills, which knew that they might have to give way.
    pub(super) is_unconditional: bool,
}

/// A candidate as one gang sees it. The lowest is preempted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Offer {
    pub(super) tier: Tier,
    pub(super) cost: Cost,
    pub(super) candidate: usize,
    /// False if the gang has a right only to its cpu and memory.
    pub(super) frees_gpus: bool,
}

/// The candidates that one gang may take in a cluster.
#[derive(Default)]
pub(super) struct Offers {
    /// The lowest first.
    pub(super) in_order: Vec<u32>,
    /// By candidate.
    rights: Vec<Option<Right>>,
    /// By pool.
    turns: Vec<Turns>,
    /// By candidate, where this gang's order differs from that of the cluster.
    places: BTreeMap<usize, Place>,
}

/// Which workloads of a pool a gang may preempt only after their turns.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Turns {
    None,
    /// The workloads that got a turn.
    #[default]
    Given,
    /// Also the workloads with more than these GPUs, in thousandths. Their pool would lose more of its reservation than the gang
    /// gains.
    Above(u64),
    All,
}

impl Turns {
    fn of(pool: &PoolName, rights: &Rights<'_>) -> Self {
        match rights.basis {
            _ if *pool == rights.by.pool || rights.moves => Self::Given,
            PreemptionBasis::Turn => Self::All,
            _ if rights.is_reserved_against(pool) => Self::None,
            _ => rights
                .unreserved_gpus(pool)
                .map_or(Self::Given, |gpus| Self::Above(gpus + rights.needs.of(&Resource::Gpu))),
        }
    }

    fn protected_until(self, candidate: &Candidate<'_>) -> Option<UnixMs> {
        match self {
            Self::None => candidate.min_run_until,
            Self::Given => candidate.protected_until(),
            Self::Above(gpus) if candidate.total.gpu_milli <= gpus => candidate.protected_until(),
            Self::Above(_) | Self::All => candidate.min_run_until.max(candidate.turn_until),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Right {
    Conditional,
    Full,
    CpuAndMemory,
    /// The right to another pool's claim.
    Claim {
        frees_gpus: bool,
    },
}

impl Right {
    fn is_conditional(self) -> bool {
        matches!(self, Self::Conditional | Self::Claim { .. })
    }
}

impl Offers {
    /// Returns the offers on nodes with any of these models.
    pub(super) fn new(candidates: &Candidates<'_>, rights: &Rights<'_>, scope: Scope<'_>, models: ModelSet) -> Self {
        let mut all = vec![None; candidates.all.len()];
        let mut turns = vec![Turns::default(); candidates.pools.len()];
        let mut places = BTreeMap::new();
        let may_lose = |pool: &PoolCandidates<'_>| match rights.basis {
            PreemptionBasis::Entitlement => pool.borrows || pool.has_cpu_only || rights.is_guaranteed || rights.moves,
            PreemptionBasis::Reservation => rights.is_reserved_against(pool.name),
            PreemptionBasis::Turn => scope.spared.is_none_or(|spared| !spared.contains(pool.name)),
        };
        for (pool, turns) in candidates.pools.iter().zip(&mut turns) {
            if !pool.models.matters_to(models)
                || (!(scope.other_pools && may_lose(pool)) && *pool.name != rights.by.pool)
            {
                continue;
            }
            *turns = Turns::of(pool.name, rights);
            let right = right_in(pool, rights, scope);
            let of_pool = pool.indices.iter().map(|index| &candidates.all[*index]);
            let in_the_way = of_pool.filter(|candidate| candidate.models.matters_to(models));
            for candidate in in_the_way.clone().filter(|candidate| !candidate.is_taken) {
                all[candidate.index] = right(candidate);
            }
            // A high priority must not hide behind the place of a workload that this gang has no use for.
            if pool.has_ranks && in_the_way.clone().count() < pool.indices.len() {
                let in_the_way = Vec::from_iter(in_the_way);
                places.extend(in_the_way.iter().map(|candidate| candidate.index).zip(places_among(&in_the_way)));
            }
        }
        let backfills = candidates.backfills.get(&rights.by.uid).filter(|_| scope.backfills);
        for index in backfills.into_iter().flatten().filter(|index| !candidates.all[**index].is_taken) {
            if !(scope.spares_entitled && candidates.is_entitled_elsewhere(*index, &rights.by.pool)) {
                all[*index] = Some(Right::Conditional);
            }
        }
        if scope.overtakes {
            candidates
                .overtakable(rights)
                .for_each(|(index, frees_gpus)| all[index] = Some(Right::Claim { frees_gpus }));
        }
        let with = |is_conditional: bool| {
            let is_wanted = move |right: Right| right.is_conditional() == is_conditional;
            (0..).zip(&all).filter(move |(_, right)| right.is_some_and(is_wanted)).map(|(index, _)| index)
        };
        let conditional = with(true);
        let unconditional = with(false);
        let mut in_order: Vec<u32> = conditional.chain(unconditional).collect();
        let offers = Self { in_order: vec![], rights: all, turns, places };
        let offer = |index: &u32| offers.of(&candidates.all[*index as usize]);
        // For most gangs the candidates are in order already.
        if !offers.places.is_empty() || !in_order.is_sorted_by_key(|index| offer(index).map(|offer| offer.tier)) {
            in_order.sort_by_cached_key(offer);
        }
        Self { in_order, ..offers }
    }

    pub(super) fn of(&self, candidate: &Candidate<'_>) -> Option<Offer> {
        let right = self.rights[candidate.index]?;
        let is_unconditional = !right.is_conditional();
        let protected_until = self.turns[candidate.pool].protected_until(candidate).filter(|_| is_unconditional);
        let place = self.places.get(&candidate.index).copied().unwrap_or(candidate.cost.place);
        Some(Offer {
            tier: Tier { protected_until, is_unconditional, kind: candidate.kind },
            cost: Cost { place, ..candidate.cost },
            candidate: candidate.index,
            frees_gpus: !matches!(right, Right::CpuAndMemory | Right::Claim { frees_gpus: false }),
        })
    }
}

/// Returns a quick test of the gang's right to a pool's candidates. A selection makes the exact one.
fn right_in<'r>(
    pool: &PoolCandidates<'_>,
    rights: &'r Rights<'r>,
    scope: Scope<'_>,
) -> impl Fn(&Candidate<'_>) -> Option<Right> + use<'r> {
    let is_own = *pool.name == rights.by.pool;
    let uses_gpus = rights.needs.of(&Resource::Gpu) > 0;
    let exceeds = |of_gpus: bool| {
        let mut resources = rights.needs.0.keys().filter(|resource| is_gpu(resource) == of_gpus);
        pool.borrows && resources.any(|resource| rights.ledger.excess(pool.name, resource, &NOTHING).is_some())
    };
    let borrows_gpus = exceeds(true);
    let borrows_rest = exceeds(false);
    let Scope { only_attempts, own_pool, .. } = scope;
    move |candidate| match candidate.kind {
        Kind::Attempt if rights.moves && candidate.protected_until().is_none() => {
            rights.reason(candidate.workload, Released::nothing()).map(|_| Right::Full)
        }
        _ if rights.moves => None,
        Kind::Claim | Kind::Member if only_attempts => None,
        Kind::Claim => {
            (is_own && candidate.workload.spec.priority < rights.by.spec.priority).then_some(Right::Conditional)
        }
        Kind::Member if is_own => Some(Right::Full),
        // The gang would get the victim's cpu, and lose that again to whoever needs the freed GPUs.
        _ if is_own
            && !uses_gpus
            && candidate.total.gpu_milli > 0
            && was_preempted(rights.by)
            && yielded_in_vain(candidate.workload) =>
        {
            None
        }
        _ if is_own => (own_pool && rights.within_pool(candidate.workload).is_some()).then_some(Right::Full),
        _ if rights.basis != PreemptionBasis::Entitlement => {
            rights.reason_for_members(candidate.workload, &candidate.members, Released::nothing()).map(|_| Right::Full)
        }
        _ if !uses_gpus => borrows_rest.then_some(Right::Full),
        _ if borrows_gpus && candidate.total.gpu_milli > 0 => Some(Right::Full),
        _ => (borrows_rest || rights.may_strand(&candidate.total)).then_some(Right::CpuAndMemory),
    }
}

pub(super) fn was_preempted(workload: &Workload) -> bool {
    workload.attempts.last().is_some_and(Attempt::is_preempted)
}

/// Returns true if a workload's last preemption was for its own pool, and it was back within a minute of its end.
pub(super) fn yielded_in_vain(workload: &Workload) -> bool {
    let last = workload.timeline.iter().rev().find_map(|entry| match &entry.what {
        TimelineEvent::Preempted { pool, .. } | TimelineEvent::Shrunk { pool, .. } => Some((pool, entry.at)),
        _ => None,
    });
    let Some(((pool, at), attempt)) = last.zip(workload.live_attempt()) else { return false };
    let back_at = attempt.resize.as_ref().and(attempt.sized_at()).unwrap_or(attempt.bound_at);
    *pool == workload.pool && back_at.0.saturating_sub(at.0) <= workload.spec.longest_grace_period().0 + 60_000
}
