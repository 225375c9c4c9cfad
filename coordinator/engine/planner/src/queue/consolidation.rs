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

use std::cell::OnceCell;
use std::collections::BTreeSet;

use protocol::ids::{UnixMs, WorkloadKey};

use super::cycle::Cycle;
use super::moves::{Destination, Moves};
use super::request::PlacementRequest;
use super::search::{Search, Surveys};
use super::step::Step;
use crate::quota::ledger::NOTHING;
use crate::state::Workload;
use crate::state::attained_service::{size, size_of_gang};
use crate::state::planner_memory::Claim;

/// The time between two searches, in ms: each search looks at all attempts of a cluster.
const SEARCH_INTERVAL_MS: u64 = 10_000;

/// The work of one such search, in the units of [`Surveys::work`]. Nobody is owed a move, and unlike the search for
/// victims this one has no bound that rules out most gangs.
const BUDGET: usize = 50_000;

pub(super) struct Consolidation<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    pub(super) surveys: &'p mut Surveys<'a>,
    /// The work of the surveys at which the budget is spent.
    max_work: usize,
    /// The workloads that others name in `sameClusterAs`; computed on first use.
    pub(super) followed: OnceCell<BTreeSet<WorkloadKey>>,
}

impl<'p, 'a> Consolidation<'p, 'a> {
    pub(super) fn new(cycle: &'p mut Cycle<'a>, surveys: &'p mut Surveys<'a>) -> Self {
        surveys.catch_up(cycle);
        Self { max_work: surveys.work + BUDGET, cycle, surveys, followed: OnceCell::new() }
    }

    pub(super) fn search(&mut self) -> Search<'_, 'a> {
        Search::new(self.cycle, self.surveys)
    }

    pub(super) fn has_budget(&self) -> bool {
        self.surveys.work < self.max_work
    }

    /// Moves workloads for the gangs for which that pays off. All queues must have been handled: whoever still waits
    /// then can't use the capacity to which the workloads move.
    pub(super) fn consolidate(&mut self) {
        let now = self.cycle.context.now;
        let mut gangs: Vec<&'a Workload> = self.cycle.reservations.holders().collect();
        if gangs.is_empty() {
            return;
        }
        if self.cycle.memory.consolidated_at.is_some_and(|at| now < at.plus(SEARCH_INTERVAL_MS)) {
            // Another search is needed only if the state has changed since the last one.
            let searched_at = self.cycle.memory.consolidated_at.filter(|at| *at <= self.cycle.context.state.now);
            let due = searched_at.map(|at| at.plus(SEARCH_INTERVAL_MS)).filter(|due| *due > now);
            return self.plan_for_consolidations(due);
        }
        self.cycle.next.consolidated_at = Some(now);
        self.cycle.next.consolidation_from.retain(|uid, _| gangs.iter().any(|gang| gang.uid == *uid));
        // The budget may not reach all gangs, so they take turns at being first.
        let first = (now.0 / SEARCH_INTERVAL_MS) as usize % gangs.len();
        gangs.rotate_left(first);
        for (index, gang) in gangs.into_iter().enumerate() {
            if index > 0 && !self.has_budget() {
                break;
            }
            self.cycle.next.consolidation_from.remove(&gang.uid);
            let request = self
                .cycle
                .request_of(gang)
                .filter(|request| self.cycle.ledger.is_entitled_to(&gang.pool, &request.needs, &NOTHING));
            if let Some(request) = request {
                self.consolidate_for(&request);
            }
        }
        let surveys = self.surveys.all.values();
        self.plan_for_consolidations(surveys.filter_map(|survey| survey.candidates.next_end_of_protection()).min());
    }

    /// Asks for a plan when the next consolidation pays off, or at `also` if that is sooner.
    fn plan_for_consolidations(&mut self, also: Option<UnixMs>) {
        let now = self.cycle.context.now;
        let times = self.cycle.next.consolidation_from.values().copied().filter(|from| *from > now);
        if let Some(at) = times.chain(also).min() {
            self.cycle.plan_again_at(at);
        }
    }

    fn consolidate_for(&mut self, request: &PlacementRequest<'a>) {
        let now = self.cycle.context.now;
        let uid = request.workload.uid;
        let Some(moves) = self.cheapest_moves(request) else { return };
        let Some(from) = self.pays_off_from(request, &moves) else { return };
        if from > now {
            // Nothing moves before the next search after that time.
            let from = now.plus((from.0 - now.0).div_ceil(SEARCH_INTERVAL_MS).saturating_mul(SEARCH_INTERVAL_MS));
            self.cycle.next.consolidation_from.insert(uid, from);
            return;
        }
        let Moves { set, destinations, .. } = moves;
        self.search().claim(request, &set, destinations.len(), None);
        let Some(of_gang) = self.cycle.claims.of(uid).map(|claim| claim.stored.clone()) else { return };
        for Destination { workload, cluster, placement } in destinations {
            let claim = Claim {
                uid: workload.uid,
                attempt: workload.next_attempt(),
                cluster: self.cycle.placer.targets.at(cluster).cluster.info.name.clone(),
                placement,
                bypassed: workload.live_attempt().map(|attempt| attempt.decision.bypassed.clone()).unwrap_or_default(),
                victims: vec![],
                unconfirmed: vec![],
                turn: None,
                ..*of_gang
            };
            self.search().propose_claim(workload, cluster, claim);
        }
    }

    /// Returns from when moves cost less than the gang's wait, if they ever do.
    fn pays_off_from(&self, request: &PlacementRequest<'a>, moves: &Moves<'a>) -> Option<UnixMs> {
        let now = self.cycle.context.now;
        let blocked_since = self.cycle.next.blocked_since(request.workload.uid).unwrap_or(now);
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
        // Borrowers get their delay, and then the search for victims that need no moves goes first.
        let pool = self.cycle.pool_index(&request.class.pool)?;
        Some(from.max(self.cycle.reclaims_from(pool, request.entry).plus(SEARCH_INTERVAL_MS)))
    }
}

impl<'a> Step<'a> for Consolidation<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}
