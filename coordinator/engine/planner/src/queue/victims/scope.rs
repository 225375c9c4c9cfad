//! Which candidates one gang may take, each by itself, and in which order.

use protocol::ids::UnixMs;
use protocol::pool::{Amounts, Resource};

use super::candidates::{Candidate, Candidates, Cost, Kind, PoolCandidates};
use crate::quota::ledger::NOTHING;
use crate::quota::reclaim::{Rights, is_gpu};
use crate::state::usage::holds;

/// Whom a search may preempt, apart from its pool's extra members and the claims of its lower priorities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::queue) struct Scope {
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
}

impl Scope {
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
    /// False for claims and backfills, which knew that they might have to give way.
    pub(super) is_unconditional: bool,
    pub(super) kind: Kind,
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
    pub(super) fn new(candidates: &Candidates<'_>, rights: &Rights<'_>, scope: Scope) -> Self {
        let mut all = vec![None; candidates.all.len()];
        let may_lose =
            |pool: &PoolCandidates<'_>| pool.borrows || pool.has_cpu_only || rights.is_guaranteed || rights.moves;
        for pool in
            candidates.pools.iter().filter(|pool| (scope.other_pools && may_lose(pool)) || *pool.name == rights.by.pool)
        {
            let right = right_in(pool, rights, scope);
            for candidate in
                pool.indices.iter().map(|index| &candidates.all[*index]).filter(|candidate| !candidate.is_taken)
            {
                all[candidate.index] = right(candidate);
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
        Self { in_order: with(true).chain(with(false)).collect(), rights: all }
    }

    pub(super) fn of(&self, candidate: &Candidate<'_>) -> Option<Offer> {
        let right = self.rights[candidate.index]?;
        let is_unconditional = !right.is_conditional();
        let protected_until = candidate.protected_until.filter(|_| is_unconditional);
        Some(Offer {
            tier: Tier { protected_until, is_unconditional, kind: candidate.kind },
            cost: candidate.cost,
            candidate: candidate.index,
            frees_gpus: !matches!(right, Right::CpuAndMemory | Right::Claim { frees_gpus: false }),
        })
    }
}

/// Returns a quick test of the gang's right to a pool's candidates. A selection makes the exact one.
fn right_in<'r>(
    pool: &PoolCandidates<'_>,
    rights: &'r Rights<'r>,
    scope: Scope,
) -> impl Fn(&Candidate<'_>) -> Option<Right> + use<'r> {
    let is_own = *pool.name == rights.by.pool;
    let uses_gpus = rights.needs.of(&Resource::Gpu) > 0;
    let exceeds = |of_gpus: bool| {
        let mut resources = rights.needs.0.keys().filter(|resource| is_gpu(resource) == of_gpus);
        pool.borrows && resources.any(|resource| rights.ledger.excess(pool.name, resource, &NOTHING).is_some())
    };
    let borrows_gpus = exceeds(true);
    let borrows_rest = exceeds(false);
    move |candidate| match candidate.kind {
        Kind::Attempt if rights.moves && candidate.protected_until.is_none() => {
            rights.reason(candidate.workload, &NOTHING).map(|_| Right::Full)
        }
        _ if rights.moves => None,
        Kind::Claim | Kind::Member if scope.only_attempts => None,
        Kind::Claim => {
            (is_own && candidate.workload.spec.priority < rights.by.spec.priority).then_some(Right::Conditional)
        }
        Kind::Member if is_own => Some(Right::Full),
        _ if is_own => (scope.own_pool && rights.within_pool(candidate.workload).is_some()).then_some(Right::Full),
        _ if !uses_gpus => borrows_rest.then_some(Right::Full),
        _ if borrows_gpus && candidate.total.gpu_milli > 0 => Some(Right::Full),
        _ => (borrows_rest || rights.may_strand(&candidate.total)).then_some(Right::CpuAndMemory),
    }
}
