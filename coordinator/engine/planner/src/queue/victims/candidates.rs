//! Possible victims in a cluster, and the cost of their loss.
//!
//! The cheapest are those without a turn; then those whose GPUs are measured to be idle; then those of the pool that is
//! furthest ahead; then those with little unsaved work and time to save it, and a late submission.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::placement::add;
use protocol::pool::QueueOrder;
use protocol::resources::Resources;
use protocol::workload::Preemptible;
use smallvec::SmallVec;

use super::Pick;
use super::places::{Place, places_among};
use crate::activity::is_idle_on;
use crate::capacity::IDLE_AFTER_MS;
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::placement::clusters::TargetCluster;
use crate::placement::free_capacity::FreeCapacity;
use crate::placement::plan_cache::NodeRows;
use crate::queue::PlanContext;
use crate::queue::balances::behind_ms;
use crate::queue::claims::slow_from;
use crate::queue::survey::{is_share, on_rows};
use crate::quota::ledger::Ledger;
use crate::quota::reclaim::{Released, Rights};
use crate::state::attained_service::{size, step};
use crate::state::balances::Balances;
use crate::state::planner_memory::Claim;
use crate::state::turns::TURN_MS;
use crate::state::usage::total;
use crate::state::{Attempt, State, Workload};

/// What a victim gives up, the least harmful first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::queue) enum Kind {
    /// The claim of a queued gang.
    Claim,
    /// One member beyond the minimum of an elastic attempt.
    Member,
    Attempt,
}

/// The cost of a preemption. The least is preempted first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost {
    pub(super) has_turn: bool,
    pub(super) is_busy: bool,
    /// How far its pool is ahead, in coarse steps: a small lead does not justify the loss of more work.
    pub(super) ahead: Reverse<u32>,
    pub(super) place: Place,
    /// Work that may not be saved, and the time that saving takes: thousandths of a GPU times ms, or of a core for
    /// workloads without GPUs.
    pub(super) work: u64,
}

/// Some of a cluster's GPU models. Those beyond the 64th share the last bit.
#[derive(Clone, Copy, Default)]
pub(super) struct ModelSet(u64);

impl ModelSet {
    pub(super) const ALL: Self = Self(u64::MAX);

    pub(super) fn of(models: impl Iterator<Item = u16>) -> Self {
        Self(models.fold(0, |bits, model| bits | 1 << model.min(63)))
    }

    /// Returns true if members on these models may be in the way of a gang that accepts `wanted`.
    pub(super) fn matters_to(self, wanted: Self) -> bool {
        wanted.0 == u64::MAX || self.0 & wanted.0 != 0
    }
}

/// Equal members on one node.
#[derive(Clone, Copy)]
pub(in crate::queue) struct Share {
    pub(super) row: u32,
    pub(in crate::queue) each: Resources,
    pub(in crate::queue) members: u64,
}

/// Something that may be preempted.
#[derive(Clone)]
pub(in crate::queue) struct Candidate<'a> {
    pub(super) index: usize,
    pub(super) workload: &'a Workload,
    pub(in crate::queue) kind: Kind,
    /// The index of its pool.
    pub(in crate::queue) pool: usize,
    pub(super) members: Cow<'a, [GroupPlacement]>,
    pub(super) shares: SmallVec<[Share; 1]>,
    pub(super) total: Resources,
    /// The models of its nodes.
    pub(super) models: ModelSet,
    pub(super) cost: Cost,
    /// The step of its attained service, in pools that serve the least served first.
    pub(super) attained: u64,
    /// The ends of its minimum run time and of its turn, if they are still to come.
    pub(super) min_run_until: Option<UnixMs>,
    pub(super) turn_until: Option<UnixMs>,
    /// Whether it is a claim that takes so long that an owed gang of another pool may take it over.
    pub(in crate::queue) is_slow_claim: bool,
    /// Whether it is a victim of another gang of this plan.
    pub(super) is_taken: bool,
}

impl Candidate<'_> {
    /// Returns until when it is protected from most gangs.
    pub(super) fn protected_until(&self) -> Option<UnixMs> {
        self.min_run_until.max(self.turn_until.filter(|_| self.cost.has_turn))
    }
}

/// A summary of one pool's candidates.
#[derive(Clone)]
pub(in crate::queue) struct PoolCandidates<'a> {
    pub(in crate::queue) name: &'a PoolName,
    pub(super) indices: Vec<usize>,
    pub(super) models: ModelSet,
    is_least_served: bool,
    has_min_run_time: bool,
    /// Whether they differ in priority or attained service.
    pub(super) has_ranks: bool,
    /// The GPUs of all of them, and of the largest, in thousandths.
    pub(in crate::queue) gpus: u64,
    pub(in crate::queue) largest: u64,
    pub(in crate::queue) has_members: bool,
    /// Whether any has no GPU.
    pub(super) has_cpu_only: bool,
    /// Whether it exceeded an entitlement when the cluster was surveyed.
    pub(in crate::queue) borrows: bool,
    /// Whether it has slow claims, and exceeds an entitlement once all its claims are bound.
    pub(in crate::queue) will_borrow: bool,
    /// The GPUs of its slow claims, in thousandths.
    pub(in crate::queue) slowly_claimed_gpus: u64,
    /// Whether any has a share of a GPU.
    pub(in crate::queue) has_shares: bool,
    /// The lowest priority of its claims, and of its attempts.
    pub(in crate::queue) lowest_claim: i32,
    pub(in crate::queue) lowest_attempt: i32,
    /// The highest step of attained service, if the pool goes by that.
    pub(in crate::queue) longest: u64,
    /// When the next of its attempts may give way for its attained service, if the pool goes by that.
    pub(in crate::queue) next_step_at: Option<UnixMs>,
}

/// The candidates in one cluster.
#[derive(Clone, Default)]
pub(in crate::queue) struct Candidates<'a> {
    /// The cheapest first.
    pub(super) all: Vec<Candidate<'a>>,
    pub(in crate::queue) pools: Vec<PoolCandidates<'a>>,
    pool_indices: BTreeMap<&'a PoolName, usize>,
    /// By row: the indices of a candidate and of its share.
    by_node: Vec<SmallVec<[(u32, u32); 4]>>,
    /// The indices of the slow claims.
    pub(in crate::queue) slow_claims: Vec<usize>,
    /// The backfills, by the gang that they have bypassed.
    pub(super) backfills: BTreeMap<Uid, BTreeSet<usize>>,
    /// The members that other gangs of this plan have taken from elastic attempts, or all if the attempt ends.
    pub(super) removed: BTreeMap<Uid, Vec<GroupPlacement>>,
}

impl<'a> Candidates<'a> {
    /// Adds an attempt if it is preemptible, and each member that it could give up. Together these may be more than
    /// its extra members: a selection keeps the minimum.
    pub(in crate::queue) fn add_attempt(
        &mut self,
        target: &TargetCluster<'_>,
        rows: &NodeRows,
        workload: &'a Workload,
        attempt: &'a Attempt,
        context: PlanContext<'_>,
    ) {
        let PlanContext { state, now } = context;
        if attempt.stop.is_some() {
            return;
        }
        let mut add = |kind, members, since: Option<UnixMs>| {
            let mut candidate = self.candidate(state, rows, workload, kind, members);
            let pool = &mut self.pools[candidate.pool];
            let ran = since.map_or(0, |since| now.0.saturating_sub(since.0));
            let is_idle = ran >= IDLE_AFTER_MS && is_idle(target, &candidate, attempt);
            let unsaved = workload.spec.checkpoint_interval.map_or(ran, |interval| interval.0.min(ran));
            let lost_ms =
                workload.time_to_save(attempt, &candidate.members).0.saturating_add(if is_idle { 0 } else { unsaved });
            candidate.cost.is_busy = !is_idle;
            candidate.cost.work = size(&candidate.members).saturating_mul(lost_ms);
            if pool.is_least_served {
                candidate.attained = step(workload.length(now));
                pool.next_step_at = pool.next_step_at.into_iter().chain(workload.next_step_at(attempt, now)).min();
            }
            if pool.has_min_run_time && kind == Kind::Attempt {
                candidate.min_run_until = state.protected_until(workload, attempt).filter(|until| *until > now);
            }
            if kind == Kind::Attempt && !state.pools.is_unconfigured() {
                candidate.turn_until = workload.turn_end(attempt, now);
                candidate.cost.has_turn = attempt.decision.turn.is_some() && candidate.turn_until.is_some();
            }
            self.all.push(candidate);
        };
        for group in workload.elastic_groups(attempt).filter(|_| workload.phase == Phase::Running) {
            let GroupPlacement { group: name, each, sku, nodes } = group.placement;
            for share in nodes {
                let nodes = vec![NodeShare { members: 1, ..share.clone() }];
                let one = GroupPlacement { group: name.clone(), each: *each, sku: sku.clone(), nodes };
                (0..share.members.min(group.extra))
                    .for_each(|_| add(Kind::Member, vec![one.clone()].into(), attempt.sized_at()));
            }
        }
        if workload.spec.preemptible == Preemptible::Yes && workload.phase.after(LifecycleEvent::Preempt).is_some() {
            add(Kind::Attempt, Cow::Borrowed(&attempt.placement[..]), attempt.running_at);
        }
    }

    pub(in crate::queue) fn add_claim(
        &mut self,
        PlanContext { state, now }: PlanContext<'_>,
        rows: &NodeRows,
        gang: &'a Workload,
        claim: &Claim,
    ) {
        let mut candidate = self.candidate(state, rows, gang, Kind::Claim, claim.placement.clone().into());
        candidate.is_slow_claim = slow_from(gang, claim, now).is_some_and(|from| from <= now);
        self.all.push(candidate);
    }

    /// Returns a candidate that loses no work.
    fn candidate(
        &mut self,
        state: &State,
        rows: &NodeRows,
        workload: &'a Workload,
        kind: Kind,
        members: Cow<'a, [GroupPlacement]>,
    ) -> Candidate<'a> {
        let name = &workload.pool;
        let pool = *self.pool_indices.entry(name).or_insert_with(|| {
            self.pools.push(PoolCandidates {
                name,
                indices: vec![],
                models: ModelSet::default(),
                is_least_served: state.pools.spec(name).is_some_and(|spec| spec.order == QueueOrder::LeastServed),
                has_min_run_time: state.pools.min_run_time(name).0 > 0,
                has_ranks: false,
                gpus: 0,
                largest: 0,
                has_members: false,
                has_cpu_only: false,
                borrows: false,
                will_borrow: false,
                slowly_claimed_gpus: 0,
                has_shares: false,
                lowest_claim: i32::MAX,
                lowest_attempt: i32::MAX,
                longest: 0,
                next_step_at: None,
            });
            self.pools.len() - 1
        });
        let shares = members
            .iter()
            .flat_map(|group| on_rows(rows, group).map(|(row, members)| Share { row, each: group.each, members }));
        Candidate {
            index: 0,
            workload,
            kind,
            pool,
            shares: shares.collect(),
            total: total(&*members),
            members,
            models: ModelSet::default(),
            cost: Cost::default(),
            attained: 0,
            min_run_until: None,
            turn_until: None,
            is_slow_claim: false,
            is_taken: false,
        }
    }

    /// Sorts and indexes the candidates once all are added.
    pub(in crate::queue) fn index(
        &mut self,
        capacity: &FreeCapacity,
        nodes: usize,
        ledger: &Ledger<'_>,
        balances: &Balances,
    ) {
        self.pools.iter_mut().for_each(|pool| pool.borrows = ledger.borrows(pool.name));
        let leads = Vec::from_iter(self.pools.iter().map(|pool| lead(balances, ledger, pool.name)));
        self.all.iter_mut().for_each(|candidate| candidate.cost.ahead = Reverse(leads[candidate.pool]));
        self.assign_places();
        self.all.sort_by_cached_key(|candidate| (candidate.protected_until(), candidate.kind, candidate.cost));
        self.by_node = vec![SmallVec::new(); nodes];
        for (index, candidate) in self.all.iter_mut().enumerate() {
            candidate.index = index;
            for (share, Share { row, .. }) in (0..).zip(&candidate.shares) {
                self.by_node[*row as usize].push((index as u32, share));
            }
            for holder in candidate.workload.live_attempt().into_iter().flat_map(|attempt| &attempt.decision.bypassed) {
                self.backfills.entry(holder.uid).or_default().insert(index);
            }
            let pool = &mut self.pools[candidate.pool];
            pool.indices.push(index);
            candidate.models = ModelSet::of(candidate.shares.iter().filter_map(|share| capacity.sku(share.row)));
            pool.models.0 |= candidate.models.0;
            pool.has_shares |= candidate.members.iter().any(|group| is_share(&group.each));
            pool.has_cpu_only |= candidate.total.gpu_milli == 0;
            pool.gpus += candidate.total.gpu_milli;
            pool.largest = pool.largest.max(candidate.total.gpu_milli);
            pool.longest = pool.longest.max(candidate.attained);
            if candidate.is_slow_claim {
                self.slow_claims.push(index);
                pool.will_borrow = ledger.will_borrow(pool.name);
                pool.slowly_claimed_gpus += candidate.total.gpu_milli;
            }
            match candidate.kind {
                Kind::Claim => pool.lowest_claim = pool.lowest_claim.min(candidate.workload.spec.priority),
                Kind::Member => pool.has_members = true,
                Kind::Attempt => pool.lowest_attempt = pool.lowest_attempt.min(candidate.workload.spec.priority),
            }
        }
    }

    /// Assigns the places for a gang that may use any node of this cluster.
    fn assign_places(&mut self) {
        let mut members = vec![vec![]; self.pools.len()];
        for (index, candidate) in self.all.iter_mut().enumerate() {
            candidate.cost.place = candidate.own_place();
            members[candidate.pool].push(index);
        }
        for (pool, indices) in self.pools.iter_mut().zip(members) {
            let candidates = indices.iter().map(|index| &self.all[*index]);
            pool.has_ranks = !candidates.clone().map(Candidate::rank).all_equal();
            if pool.has_ranks {
                let places = places_among(&candidates.collect_vec());
                indices.iter().zip(places).for_each(|(index, place)| self.all[*index].cost.place = place);
            }
        }
    }

    /// Returns when the first attempt ceases to be protected.
    pub(in crate::queue) fn next_end_of_protection(&self) -> Option<UnixMs> {
        self.all.iter().find_map(Candidate::protected_until)
    }

    /// Keeps a gang's claim from the other gangs of this plan.
    pub(in crate::queue) fn skip_claim(&mut self, gang: Uid) {
        let claims = self.all.iter_mut().take_while(|candidate| candidate.kind == Kind::Claim);
        claims.filter(|claim| claim.workload.uid == gang).for_each(|claim| claim.is_taken = true);
    }

    /// Returns the candidates on a node, once for each of their groups there.
    pub(in crate::queue) fn on_node(&self, row: u32) -> impl Iterator<Item = (&Candidate<'a>, &Share)> {
        self.by_node[row as usize].iter().map(|(index, share)| {
            let candidate = &self.all[*index as usize];
            (candidate, &candidate.shares[*share as usize])
        })
    }

    pub(in crate::queue) fn of_pool(&self, pool: &PoolName) -> Option<&PoolCandidates<'a>> {
        self.pool_indices.get(pool).map(|index| &self.pools[*index])
    }

    /// Returns true if a candidate belongs to another pool than this one, and that borrows nothing.
    pub(super) fn is_entitled_elsewhere(&self, index: usize, pool: &PoolName) -> bool {
        let own = &self.pools[self.all[index].pool];
        own.name != pool && !own.borrows
    }

    /// Returns the indices of the slow claims that a gang may take over, and whether it has a right to their GPUs.
    pub(in crate::queue) fn overtakable(&self, rights: &Rights<'_>) -> impl Iterator<Item = (usize, bool)> {
        let may_yield = |claim: &&Candidate<'_>| {
            !claim.is_taken && (self.pools[claim.pool].will_borrow || rights.may_strand(&claim.total))
        };
        self.slow_claims.iter().map(|index| &self.all[*index]).filter(may_yield).filter_map(|claim| {
            let reason = rights.reason_for_claim(claim.workload, &claim.members, Released::nothing())?;
            Some((claim.index, rights.frees_gpus(&reason)))
        })
    }

    pub(in crate::queue) fn have_bypassed(&self, gang: Uid) -> bool {
        self.backfills.contains_key(&gang)
    }

    /// Keeps a victim from the other gangs of this plan.
    pub(in crate::queue) fn skip(&mut self, pick: &Pick<'_>) {
        self.all[pick.candidate].is_taken = true;
    }

    /// Does the same during its minimum run time. Its turn does not protect it from all gangs.
    pub(in crate::queue) fn skip_if_young(&mut self, pick: &Pick<'_>) {
        let candidate = &mut self.all[pick.candidate];
        candidate.is_taken |= candidate.min_run_until.is_some();
    }

    /// Undoes [`Self::skip`].
    pub(in crate::queue) fn offer_again(&mut self, pick: &Pick<'_>) {
        self.all[pick.candidate].is_taken = false;
    }

    /// Notes that a victim is preempted.
    pub(in crate::queue) fn take(&mut self, pick: &Pick<'_>) {
        self.skip(pick);
        if pick.workload.spec.elastic().next().is_some() {
            add(self.removed.entry(pick.workload.uid).or_default(), &pick.members);
        }
    }
}

/// Returns how far a pool is ahead: 0 below one turn of its whole entitlement, and one more for each fourfold of that.
fn lead(balances: &Balances, ledger: &Ledger<'_>, pool: &PoolName) -> u32 {
    let behind = ledger.divided.iter().map(|resource| behind_ms(balances, ledger, pool, resource)).min().unwrap_or(0);
    (-behind / i128::from(TURN_MS)).checked_ilog(4).map_or(0, |steps| steps + 1)
}

/// Returns whether a candidate has GPUs, and all of them are measured to be idle.
fn is_idle(target: &TargetCluster<'_>, candidate: &Candidate<'_>, attempt: &Attempt) -> bool {
    let Some(frame) = target.frame else { return false };
    let is_quiet = |share: &&Share| {
        target.node(share.row).is_some_and(|node| is_idle_on(frame, node, candidate.workload, attempt))
    };
    let on_gpus = candidate.shares.iter().filter(|share| share.each.gpu_milli > 0);
    let idle: u64 = on_gpus.take_while(is_quiet).map(|share| share.each.gpu_milli * share.members).sum();
    idle > 0 && idle == candidate.total.gpu_milli
}
