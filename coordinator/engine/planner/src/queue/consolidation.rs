//! Consolidation: small preemptible workloads are moved together to other nodes, so that a gang
//! that needs whole nodes can start. Without it such a gang can wait for weeks on a fleet that is
//! nearly idle, because every node runs something small.
//!
//! The workloads are preempted and start again. Their pools lose nothing by that, so it needs no
//! right to reclaim capacity. It has three conditions instead:
//!
//! - Each moved workload is smaller than the gang, and none of the gang's pool ranks higher. All of
//!   them fit on other nodes at once (`moves`), where each gets a claim.
//! - They lose less work than the gang has lost by waiting: its size times the time for which it
//!   has been blocked. So the waiting and the lost work cost at most about twice as much as with
//!   knowledge of the future (the ski rental problem).
//! - The gang has a reservation, and fits its pool's quota.

use protocol::ids::UnixMs;

use super::SchedulingPass;
use super::moves::{Destination, Moves};
use super::request::PlacementRequest;
use crate::quota::ledger::NOTHING;
use crate::state::Workload;
use crate::state::attained_service::{size, size_of_gang};
use crate::state::planner_memory::Claim;

/// The time between two sweeps with searches, in ms: each search looks at all attempts of a cluster.
const SEARCH_INTERVAL_MS: u64 = 10_000;

impl<'a> SchedulingPass<'a> {
    /// Moves workloads for the gangs for which that pays off. All queues must have been handled: whoever still waits
    /// then can't use the capacity to which the workloads move.
    pub(super) fn consolidate(&mut self) {
        let now = self.context.now;
        let mut gangs: Vec<&'a Workload> = self.reservations.holders().collect();
        if gangs.is_empty() || self.review.is_paused() || self.focus.is_some() {
            return;
        }
        if self.review.covers(0) && self.memory.consolidated_at.is_none_or(|at| at.plus(SEARCH_INTERVAL_MS) <= now) {
            self.review.sweep.consolidates = true;
            self.next.consolidated_at = Some(now);
        }
        if !self.review.sweep.consolidates {
            // Another search is needed only if the state has changed since the last one.
            let searched_at = self.memory.consolidated_at.filter(|at| *at <= self.context.state.now);
            let due = searched_at.map(|at| at.plus(SEARCH_INTERVAL_MS)).filter(|due| *due > now);
            return self.plan_for_consolidations(due);
        }
        self.next.consolidation_from.retain(|uid, _| gangs.iter().any(|gang| gang.uid == *uid));
        // The budget may not reach all gangs, so they take turns at being first.
        let first = (now.0 / SEARCH_INTERVAL_MS) as usize % gangs.len();
        gangs.rotate_left(first);
        for (index, gang) in gangs.into_iter().enumerate() {
            if index > 0 && !self.review.has_budget() {
                break;
            }
            if self.review.covers(0) || self.next.consolidation_from(gang.uid) <= Some(now) {
                self.next.consolidation_from.remove(&gang.uid);
            }
            let request = self
                .request_of(gang)
                .filter(|request| self.ledger.is_entitled_to(&gang.pool, &request.needs, &NOTHING));
            if let Some(request) = request {
                self.consolidate_for(&request);
            }
        }
        let surveys = self.review.surveys.values();
        self.plan_for_consolidations(surveys.filter_map(|survey| survey.candidates.next_end_of_protection()).min());
    }

    /// Asks for a plan when the next consolidation pays off, or at `also` if that is sooner.
    fn plan_for_consolidations(&mut self, also: Option<UnixMs>) {
        let now = self.context.now;
        let times = self.next.consolidation_from.values().copied().filter(|from| *from > now);
        if let Some(at) = times.chain(also).min() {
            self.plan_again_at(at);
        }
    }

    fn consolidate_for(&mut self, request: &PlacementRequest<'a>) {
        let now = self.context.now;
        let uid = request.workload.uid;
        let Some(moves) = self.cheapest_moves(request) else { return };
        let Some(from) = self.pays_off_from(request, &moves) else { return };
        if from > now {
            // Nothing moves before the next search after that time.
            let from = now.plus((from.0 - now.0).div_ceil(SEARCH_INTERVAL_MS).saturating_mul(SEARCH_INTERVAL_MS));
            let in_earlier_window = self.next.consolidation_from(uid).unwrap_or(from);
            self.next.consolidation_from.insert(uid, from.min(in_earlier_window));
            return;
        }
        self.next.consolidation_from.remove(&uid);
        let Moves { set, destinations, .. } = moves;
        self.claim(request, &set, destinations.len(), None);
        let Some(of_gang) = self.claims.of(uid).map(|claim| claim.stored.clone()) else { return };
        for Destination { workload, cluster, placement } in destinations {
            let claim = Claim {
                uid: workload.uid,
                attempt: workload.next_attempt(),
                cluster: self.placer.targets.at(cluster).cluster.info.name.clone(),
                placement,
                bypassed: workload.live_attempt().map(|attempt| attempt.decision.bypassed.clone()).unwrap_or_default(),
                victims: vec![],
                unconfirmed: vec![],
                turn: None,
                ..*of_gang
            };
            self.add_claim(workload, cluster, claim);
        }
    }

    /// Returns from when moves cost less than the gang's wait, if they ever do.
    fn pays_off_from(&self, request: &PlacementRequest<'a>, moves: &Moves<'a>) -> Option<UnixMs> {
        let now = self.context.now;
        let blocked_since = self.next.blocked_since(request.workload.uid).unwrap_or(now);
        let own_size = size_of_gang(&request.gang);
        let lost_by_waiting = u128::from(own_size) * u128::from(now.0.saturating_sub(blocked_since.0));
        let moved = moves.moved().iter().map(|pick| size(&pick.members)).fold(0, u64::saturating_add);
        // They may also have to wait for the slowest borrower.
        let downtime_ms = moves.borrowers().iter().map(|pick| pick.workload.spec.longest_grace_period().0).max();
        let lost_work: u128 = moves.moved().iter().map(|pick| u128::from(pick.lost_work())).sum();
        let lost_by_moving = lost_work + u128::from(moved) * u128::from(downtime_ms.unwrap_or(0));
        // The moved workloads lose more with each ms too, at least until their next checkpoints.
        let ms = match lost_by_moving.checked_sub(lost_by_waiting) {
            Some(deficit) => deficit.checked_div(own_size.saturating_sub(moved).into())? + 1,
            None => 0,
        };
        let from = now.plus(u64::try_from(ms).unwrap_or(u64::MAX));
        if !moves.reclaims() {
            return Some(from);
        }
        // Borrowers get their delay, and then the search for victims that need no moves has its turn in all clusters.
        let pool = self.pool_index(&request.class.pool)?;
        Some(from.max(self.reclaims_from(pool, request.entry).plus(SEARCH_INTERVAL_MS)))
    }
}
