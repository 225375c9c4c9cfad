//! Consolidation: small preemptible workloads are moved together to other nodes, so that a gang
//! that needs whole nodes can start. Without it such a gang can wait for weeks on a fleet that is
//! nearly idle, because every node runs something small.
//!
//! The workloads are preempted and start again. Their pools lose nothing by that, so it needs no
//! right to reclaim capacity. It has three conditions instead:
//!
//! - Each moved workload is smaller than the gang, and none of the gang's pool ranks higher. All of
//!   them fit on other nodes of their cluster at once, within the quota of their pools, and no
//!   queued workload gets either first (`restarts`).
//! - They lose less work than the gang has lost by waiting: its size times the time for which it
//!   has been blocked. So the waiting and the lost work cost at most about twice as much as with
//!   knowledge of the future (the ski rental problem).
//! - The gang has a reservation, and fits its pool's quota.

use protocol::ids::{ClusterName, UnixMs};
use protocol::pool::Resource;
use protocol::workload::Preemptible;

use super::preemption::{BlockedGang, Freed, VictimScope, VictimsByCluster};
use super::reservations::reservation_for_now;
use super::restarts::Rehearsal;
use super::victims::{VictimCandidate, VictimQuery, Victims, fits_after_pending_ends};
use super::{LiveWorkload, SchedulingPass};
use crate::commands::Preemption;
use crate::quota::admission::AdmissionRequest;
use crate::quota::reclaim::{Preemptor, ReclaimRights};
use crate::state::attained_service::{size, size_of_gang};
use crate::state::planner_memory::{PlannerMemory, Reservation};
use crate::state::usage::holds;
use crate::state::{PreemptionReason, Workload};

/// The time between two searches, in ms: each looks at all attempts of a cluster.
const SEARCH_INTERVAL_MS: u64 = 10_000;

/// The workloads to move for a gang.
struct Consolidation {
    /// The work that is lost at worst, in thousandths of a GPU times ms.
    lost_work: u128,
    /// By how much `lost_work` grows in a ms at most, until the workloads' next checkpoints.
    growth: u64,
    moved: Freed,
    /// Where the gang starts.
    reservation: Reservation,
}

impl<'a> SchedulingPass<'a> {
    /// Returns the preemption for the first gang for which a consolidation pays off. All queues
    /// must have been handled: whoever still waits then can't use the capacity to which the
    /// workloads move.
    pub(super) fn consolidate(
        &mut self,
        blocked: &[BlockedGang<'a>],
        rights: &ReclaimRights,
        victims: &mut VictimsByCluster<'a>,
        memory: &mut PlannerMemory,
    ) -> Option<Preemption> {
        let (state, now) = (self.context.state, self.context.now);
        let lacks_capacity =
            |gang: &&BlockedGang<'_>| gang.scope == VictimScope::AllPools && self.reservations.has(gang.workload.uid);
        let gangs: Vec<&BlockedGang<'a>> = blocked.iter().filter(lacks_capacity).collect();
        let is_due = memory.consolidated_at.is_none_or(|at| at.0.saturating_add(SEARCH_INTERVAL_MS) <= now.0);
        if gangs.is_empty() || !is_due {
            return None;
        }
        memory.consolidated_at = Some(now);
        memory.consolidation_from.clear();
        for gang in gangs {
            let uid = gang.workload.uid;
            let preemptor = Preemptor::of(gang.workload);
            let waited_ms = memory.blocked_since(uid).map_or(0, |since| now.0.saturating_sub(since.0));
            let size = size_of_gang(&gang.gang);
            let lost_by_waiting = u128::from(size) * u128::from(waited_ms);
            if !rights.hold_gang(state, &preemptor) {
                continue;
            }
            let found =
                gang.clusters.iter().filter_map(|name| self.consolidation_in(name, gang, &preemptor, rights, victims));
            let Some(best) = found.min_by_key(|consolidation| consolidation.lost_work) else { continue };
            if best.lost_work >= lost_by_waiting {
                // With each ms of waiting the difference shrinks by this much.
                let shrinks_by = u128::from(size.saturating_sub(best.growth));
                if let Some(ms) = (best.lost_work - lost_by_waiting).checked_div(shrinks_by) {
                    let ms = u64::try_from(ms).unwrap_or(u64::MAX).saturating_add(1).max(SEARCH_INTERVAL_MS);
                    memory.consolidation_from.insert(uid, UnixMs(now.0.saturating_add(ms)));
                }
                continue;
            }
            memory.reservations.insert(uid, best.reservation);
            return Some(self.preemption(gang.workload, best.moved, true));
        }
        None
    }

    /// Returns the workloads of a cluster that lose least if they move for a gang.
    fn consolidation_in(
        &mut self,
        name: &ClusterName,
        gang: &BlockedGang<'a>,
        preemptor: &Preemptor<'a>,
        rights: &ReclaimRights,
        victims: &mut VictimsByCluster<'a>,
    ) -> Option<Consolidation> {
        let (context, state, now) = (self.context, self.context.state, self.context.now);
        let access = self.reservations.access(gang.workload.uid, None);
        let target = self.placer.targets.get_mut(name)?;
        // Moved workloads take as much as they free: there must be enough capacity for the gang,
        // only not on whole nodes.
        let uses_gpus = gang.gang.iter().any(|group| group.each.gpu_milli > 0);
        let scarce = if uses_gpus { Resource::Gpu } else { Resource::Cpu };
        let is_full = target.initially_free().of(&scarce) < size_of_gang(&gang.gang);
        let is_current =
            target.frame.is_some_and(|frame| frame.fresh) && state.recently_ended_in(name, now).next().is_none();
        if is_full || !is_current {
            return None;
        }
        let there = victims.entry(name.clone()).or_insert_with(|| Victims::of(target, context));
        if fits_after_pending_ends(target, gang, &access, &there.ending) {
            return None;
        }
        let may_move = |candidate: &&VictimCandidate<'a>| {
            candidate.is_whole() && candidate.preemption_reason(rights, state, preemptor).is_some()
        };
        let movable: Vec<&VictimCandidate<'a>> = there.candidates.iter().filter(may_move).collect();
        let query = VictimQuery { gang, preemptor, access: &access, rights, state };
        let set = query.cheapest_set(target, &movable, &[])?;
        let moved: Vec<LiveWorkload<'a>> = set.victims.iter().map(|c| (c.workload(), c.attempt())).collect();
        if !self.fit_quota_again(&moved) {
            return None;
        }
        let target = self.placer.targets.get_mut(name)?;
        let (ledger, scorer) = (&self.ledger, &target.scorer(&self.placer.waste_model));
        let rehearsal = Rehearsal { context, ledger, scorer, gang, rows: &set.rows, access: &access, moved: &moved };
        if !rehearsal.all_start(target) {
            return None;
        }
        let reservation = reservation_for_now(self.placer.targets.get(name)?, &set.rows, now);
        let growth = moved.iter().map(|(_, attempt)| size(&attempt.placement)).fold(0, u64::saturating_add);
        Some(Consolidation { lost_work: set.loss().work, growth, moved: set.freed(), reservation })
    }

    /// Returns whether a workload is moving for a gang that is about to start.
    pub(super) fn was_moved_for_due_gang(&self, workload: &Workload) -> bool {
        let Some((gang, PreemptionReason::Consolidated)) =
            workload.attempts.last().and_then(|attempt| workload.preempted_for(attempt.number))
        else {
            return false;
        };
        self.reservations.is_due(gang)
    }

    /// Returns whether all of these workloads fit their pools' quotas again, parts of which may be
    /// reserved for others.
    fn fit_quota_again(&self, moved: &[LiveWorkload<'a>]) -> bool {
        let pools = &self.context.state.pools;
        let mut ledger = self.ledger.without(pools, moved.iter().copied());
        moved.iter().all(|(workload, attempt)| {
            let held = holds(attempt.held());
            let admission =
                AdmissionRequest { preemptible: Preemptible::Yes, end: None, may_use_reserved_quota: false };
            let fits = ledger.shortfall(pools, &workload.pool, &held, admission).is_none();
            ledger.allocate(pools, &workload.pool, &held, Preemptible::Yes);
            fits
        })
    }
}
