//! Preemption after the pass, for gangs that are blocked by running workloads.
//!
//! A gang within its pool's entitlement takes capacity back from pools that have exceeded theirs
//! for a while. In pools that allow it, a workload also preempts others of its own pool that rank
//! lower. Only workloads whose end lets the gang start are preempted, in the cluster where the
//! least work is lost (`victims`): members of elastic workloads beyond their minimum first, whole
//! attempts if those do not suffice.
//!
//! A plan reclaims capacity for one gang, and the next plan sees what that leaves. Only preemptions
//! of backfilled workloads (`backfill`) can serve several gangs in one plan. The freed nodes are
//! reserved for the gang. Otherwise its victims, which are first in their queues again, would take
//! them back.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{ClusterName, PoolName, UnixMs};
use protocol::pool::{PoolSpec, Resource};
use protocol::workload::{GroupNeed, Preemptible};

use super::SchedulingPass;
use super::fleet_usage::is_usable;
use super::reservations::reservation_for_now;
use super::victims::{Loss, VictimCandidate, VictimQuery, VictimSet, Victims, fits_after_pending_ends};
use crate::commands::{Preemption, Shrink, Victim};
use crate::lifecycle::LifecycleEvent;
use crate::placement::clusters::TargetCluster;
use crate::quota::reclaim::{Preemptor, ReclaimRights};
use crate::state::Workload;
use crate::state::planner_memory::{PlannerMemory, Reservation};
use crate::state::reasons::Borrower;

/// The most gangs of a plan for which workloads may be preempted.
pub(super) const MAX_BLOCKED: usize = 32;

/// A gang that could start if other workloads were preempted.
pub(super) struct BlockedGang<'a> {
    pub(super) workload: &'a Workload,
    /// Its needs, with the models that its pool's quota allows.
    pub(super) gang: Vec<GroupNeed>,
    /// Where it could run.
    pub(super) clusters: Vec<ClusterName>,
    pub(super) scope: VictimScope,
}

/// Whose workloads may be preempted for a gang.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VictimScope {
    /// Workloads of its own pool: the gang lacks quota.
    OwnPool,
    /// Workloads of every pool: the gang lacks capacity.
    AllPools,
}

/// The attempts and members that have to end for a gang.
pub(super) struct Freed {
    pub(super) victims: Vec<Victim>,
    /// Attempts that give up members and go on.
    pub(super) shrinks: Vec<Shrink>,
}

/// Possible victims, by cluster.
pub(super) type VictimsByCluster<'a> = BTreeMap<ClusterName, Victims<'a>>;

impl<'a> SchedulingPass<'a> {
    /// Returns the preemptions of this plan and what the planner remembers. `has_handled_all` tells
    /// whether the pass reached the end of all queues.
    pub(crate) fn preempt(
        &mut self,
        before: &PlannerMemory,
        has_handled_all: bool,
    ) -> (Vec<Preemption>, PlannerMemory) {
        let state = self.context.state;
        let mut blocked: Vec<BlockedGang<'a>> = std::mem::take(&mut self.blocked);
        let mut memory = self.remember(before, &blocked);
        blocked.retain(|gang| !self.reservations.awaits_frame(gang.workload));
        let for_backfills = std::mem::take(&mut self.backfill_preemptions);
        let may_reclaim = !state.pools.is_unconfigured() || !state.indices.elastic.is_empty();
        if !may_reclaim && blocked.is_empty() {
            return (for_backfills, memory);
        }
        let rights = self.rights.take().unwrap_or_else(|| self.new_rights());
        if may_reclaim {
            memory.over_entitlement = self.over_entitlement(before, &rights);
        }
        // The next plan sees the capacity that backfills leave. It may be enough for the others.
        if !for_backfills.is_empty() {
            return (for_backfills, memory);
        }
        let mut victims = VictimsByCluster::new();
        let reclaim = match may_reclaim {
            true => self.reclaim(&blocked, &rights, &mut victims, &mut memory),
            false => None,
        };
        let preemption = match reclaim {
            None if has_handled_all => {
                self.consolidate(&blocked, &rights.for_consolidation(), &mut victims, &mut memory)
            }
            reclaim => reclaim,
        };
        (preemption.into_iter().collect(), memory)
    }

    /// Returns the preemption for the first blocked gang that has a right to capacity of others.
    fn reclaim(
        &mut self,
        blocked: &[BlockedGang<'a>],
        rights: &ReclaimRights,
        victims: &mut VictimsByCluster<'a>,
        memory: &mut PlannerMemory,
    ) -> Option<Preemption> {
        let (state, now, reclaim_after) = (self.context.state, self.context.now, memory.reclaim_after_ms);
        let has_lasted = |since: &UnixMs| since.0.saturating_add(reclaim_after) <= now.0;
        let over = memory.over_entitlement.iter().filter(|(_, since)| has_lasted(since));
        let over: BTreeSet<PoolName> = over.map(|((pool, _), _)| pool.clone()).collect();
        let has_elastic = !state.indices.elastic.is_empty();
        let mut served = BTreeSet::new();
        for gang in blocked {
            let pool = &gang.workload.pool;
            let within_pool = state.pools.spec(pool).is_some_and(PoolSpec::gives_way_within)
                && memory.blocked_since(gang.workload.uid).is_some_and(|since| has_lasted(&since));
            if over.is_empty() && !within_pool && !has_elastic {
                continue;
            }
            if victims.is_empty() {
                *victims = self.victims();
            }
            let is_allowed = |candidate: &VictimCandidate<'_>| {
                let of = &candidate.workload().pool;
                let by_pool = of == pool && (within_pool || !candidate.is_whole());
                by_pool || (gang.scope == VictimScope::AllPools && over.contains(of))
            };
            if let Some((freed, reservation)) = self.free_nodes(gang, rights, &is_allowed, victims, &mut served) {
                memory.reservations.insert(gang.workload.uid, reservation);
                return Some(self.preemption(gang.workload, freed, false));
            }
        }
        None
    }

    /// Returns what may be preempted in clusters whose capacity is fresh.
    fn victims(&self) -> VictimsByCluster<'a> {
        let is_fresh = |target: &TargetCluster<'_>| target.frame.is_some_and(|frame| frame.fresh);
        let targets = self.placer.targets.iter().filter(|(_, target)| is_usable(target) && is_fresh(target));
        targets.map(|(name, target)| (name.clone(), Victims::of(target, self.context))).collect()
    }

    /// Makes the command that preempts workloads for another one. `moves` is true for a
    /// consolidation.
    pub(super) fn preemption(&self, by: &Workload, freed: Freed, moves: bool) -> Preemption {
        let Freed { victims, shrinks } = freed;
        let (term, fleet, clusters) = (self.context.state.term, self.fleet.clone(), self.usable_clusters());
        Preemption { term, by: by.key.clone(), by_uid: by.uid, victims, shrinks, moves, fleet, clusters }
    }

    fn usable_clusters(&self) -> BTreeSet<ClusterName> {
        let usable = self.placer.targets.values().filter(|target| is_usable(target));
        usable.map(|target| target.cluster.info.name.clone()).collect()
    }

    /// Returns which pools may take capacity back from which, before this plan's bindings.
    fn new_rights(&self) -> ReclaimRights {
        ReclaimRights::new(self.context.state, self.fleet.clone(), &self.usable_clusters())
    }

    /// Returns what the next plan should know, apart from pools over their entitlement.
    fn remember(&self, before: &PlannerMemory, blocked: &[BlockedGang<'a>]) -> PlannerMemory {
        let pools = &self.context.state.pools;
        let preempts_within = |w: &Workload| pools.spec(&w.pool).is_some_and(PoolSpec::gives_way_within);
        let may_preempt = |g: &&BlockedGang<'_>| g.scope == VictimScope::AllPools || preempts_within(g.workload);
        let blocked = blocked.iter().filter(may_preempt).map(|gang| {
            let uid = gang.workload.uid;
            (uid, before.blocked_since(uid).unwrap_or(self.context.now))
        });
        PlannerMemory {
            at: self.context.now,
            blocked: blocked.collect(),
            consolidated_at: before.consolidated_at,
            consolidation_from: before.consolidation_from.clone(),
            reservations: self.reservations.to_remember(),
            ..PlannerMemory::new(before.reclaim_after_ms)
        }
    }

    /// Returns since when pools have exceeded their entitlements.
    fn over_entitlement(
        &self,
        before: &PlannerMemory,
        rights: &ReclaimRights,
    ) -> BTreeMap<(PoolName, Resource), UnixMs> {
        let over = rights.all_excesses().map(|(pool, resource)| {
            let key = (pool.clone(), resource.clone());
            let since = before.over_entitlement.get(&key).copied().unwrap_or(self.context.now);
            (key, since)
        });
        over.collect()
    }

    /// Returns what has to end so that a gang can start, and the nodes to reserve for it. Returns
    /// `None` if nothing lets it start, or if attempts that are ending already do. `served` are
    /// clusters in which other gangs get capacity.
    fn free_nodes(
        &mut self,
        gang: &BlockedGang<'a>,
        rights: &ReclaimRights,
        is_allowed: &dyn Fn(&VictimCandidate<'_>) -> bool,
        victims: &VictimsByCluster<'a>,
        served: &mut BTreeSet<ClusterName>,
    ) -> Option<(Freed, Reservation)> {
        let (state, now) = (self.context.state, self.context.now);
        let access = self.reservations.access(gang.workload.uid, None);
        let preemptor = Preemptor::of(gang.workload);
        let has_quota = rights.hold_gang(state, &preemptor);
        let mut candidates: Vec<(&ClusterName, &Victims<'a>, Vec<&VictimCandidate<'a>>)> = vec![];
        for name in gang.clusters.iter().filter(|name| !served.contains(*name)) {
            let Some((target, there)) = self.placer.targets.get_mut(name).zip(victims.get(name)) else { continue };
            if has_quota && fits_after_pending_ends(target, gang, &access, &there.ending) {
                served.insert(name.clone());
                return None;
            }
            let is_rightful = |candidate: &&VictimCandidate<'a>| {
                is_allowed(candidate) && candidate.preemption_reason(rights, state, &preemptor).is_some()
            };
            let found: Vec<&VictimCandidate<'a>> = there.candidates.iter().filter(is_rightful).collect();
            if !found.is_empty() {
                candidates.push((name, there, found));
            }
        }
        let mut best: Option<(Loss, ClusterName, VictimSet<'_, 'a>)> = None;
        for (name, there, found) in &candidates {
            let Some(target) = self.placer.targets.get_mut(name) else { continue };
            let query = VictimQuery { gang, preemptor: &preemptor, access: &access, rights, state };
            let Some(chosen) = query.cheapest_set(target, found, &there.ending) else { continue };
            let loss = chosen.loss();
            if best.as_ref().is_none_or(|(least, ..)| loss < *least) {
                best = Some((loss, (*name).clone(), chosen));
            }
        }
        let (_, cluster, chosen) = best?;
        // Capacity that was freed a moment ago may be what the gang waits for.
        if state.recently_ended_in(&cluster, now).next().is_some() {
            return None;
        }
        let reservation = reservation_for_now(self.placer.targets.get(&cluster)?, &chosen.rows, now);
        Some((chosen.freed(), reservation))
    }
}

/// Returns the pools that exceed their entitlements, each with the first resource in which it does.
pub(super) fn borrowers(pass: &SchedulingPass<'_>) -> Vec<Borrower> {
    let rights = pass.rights.get_or_init(|| pass.new_rights());
    let mut all: Vec<Borrower> = vec![];
    for (pool, resource) in rights.all_excesses() {
        let Some((held, entitled)) = rights.excess(pool, resource) else { continue };
        if all.iter().all(|borrower| borrower.pool != *pool) {
            all.push(Borrower { pool: pool.clone(), resource: resource.clone(), held, entitled });
        }
    }
    all
}

/// Returns whether a workload may be preempted now.
pub(super) fn is_preemptible(workload: &Workload) -> bool {
    workload.spec.preemptible == Preemptible::Yes && workload.phase.after(LifecycleEvent::Preempt).is_some()
}
