//! The budget for searches that look at running attempts: those for victims, for moves, and for nodes to reserve.
//!
//! On a small fleet every plan makes all of them. On a large one that would delay the workloads that simply fit. So a
//! plan reviews a window of clusters, stops when its budget is spent, and the plans right after it search nothing.
//! The windows take turns, and in each the searches go on where they were interrupted. So a search may be postponed,
//! but not for ever.
//!
//! Work is counted, not timed, to keep plans deterministic. A unit is about a microsecond.

use std::collections::BTreeMap;
use std::ops::Range;

use imbl::OrdMap;
use protocol::ids::{Uid, UnixMs};

use super::PlanContext;
use super::earliest_start::ExpectedEnds;
use super::survey::Survey;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::state::planner_memory::{SearchProgress, Sweep};
use crate::state::{QueueEntry, State};

/// The most nodes and attempts in a window of several clusters.
const WINDOW: usize = 3_000;

/// The work of a plan on searches for victims, unless its window alone is larger.
const VICTIM_BUDGET: usize = 8_000;

/// The work of a plan on reservations.
const RESERVATION_BUDGET: usize = 4_000;

/// The work of surveying a node or an attempt.
const SURVEY_COST: usize = 2;

/// A plan with less work is followed by no pause.
const LIGHT_WORK: usize = 5_000;

/// A pause lasts a millisecond for this much work.
const WORK_PER_PAUSED_MS: usize = 50;
/// The most time that a sweep over all clusters spends in pauses, in ms.
const SWEEP_MS: usize = 800;

/// The searches of one plan.
pub(super) struct Review<'a> {
    pub(super) sweep: Sweep,
    pub(super) progress: SearchProgress,
    /// The indices of the clusters under review. Empty during a pause.
    pub(super) window: Range<usize>,
    clusters: usize,
    victim_budget: usize,
    pub(super) surveys: BTreeMap<usize, Survey<'a>>,
    /// Whether `surveys` includes the window.
    pub(super) is_surveyed: bool,
    /// The most GPUs that one gang can get in a surveyed cluster, and whether any cpu or memory is borrowed, as of a
    /// number of decisions.
    pub(super) borrowed: Option<(usize, u64, bool)>,
    pub(super) ends: ExpectedEnds<'a>,
    pub(super) victim_work: usize,
    reservation_work: usize,
    survey_work: usize,
    /// Whether a gang is left that has to have its search before the others get another.
    is_interrupted: bool,
    postpones_search: bool,
    postpones_reservation: bool,
}

fn size(state: &State, target: &TargetCluster<'_>) -> usize {
    target.nodes().len() + state.indices.live.get(&target.cluster.info.name).map_or(0, OrdMap::len)
}

impl<'a> Review<'a> {
    pub(super) fn new(
        PlanContext { state, now }: PlanContext<'_>,
        targets: &TargetClusters<'_>,
        mut sweep: Sweep,
    ) -> Self {
        let sizes: Vec<usize> = targets.values().map(|target| size(state, target)).collect();
        if sweep.window >= sizes.len() || sizes.iter().sum::<usize>() <= WINDOW {
            sweep.window = 0;
        }
        sweep.consolidates &= sweep.window > 0;
        sweep.pauses_until.take_if(|until| *until <= now);
        let mut window = sweep.window..sweep.window;
        let mut covered = 0;
        while sweep.pauses_until.is_none()
            && let Some(more) = sizes.get(window.end).filter(|more| window.is_empty() || covered + **more <= WINDOW)
        {
            covered += more;
            window.end += 1;
        }
        let progress = sweep.unfinished.get(&window.start).cloned().unwrap_or_default();
        // Windows shift as clusters grow, shrink and leave.
        sweep.unfinished =
            sweep.unfinished.into_iter().filter(|(start, _)| !window.contains(start) && *start < sizes.len()).collect();
        Self {
            sweep,
            progress,
            window,
            clusters: sizes.len(),
            victim_budget: VICTIM_BUDGET.max(covered * SURVEY_COST),
            surveys: BTreeMap::new(),
            is_surveyed: false,
            borrowed: None,
            ends: ExpectedEnds::default(),
            victim_work: 0,
            reservation_work: 0,
            survey_work: 0,
            is_interrupted: false,
            postpones_search: false,
            postpones_reservation: false,
        }
    }

    /// Reviews all clusters anew, even during a pause.
    pub(super) fn cover_all(&mut self) {
        self.window = 0..self.clusters;
        self.sweep = Sweep::default();
        self.progress = SearchProgress::default();
    }

    pub(super) fn covers(&self, cluster: usize) -> bool {
        self.window.contains(&cluster)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.sweep.pauses_until.is_some()
    }

    /// Returns true if every blocked gang has had its search in every cluster.
    pub(super) fn is_complete(&self) -> bool {
        self.window.len() == self.clusters && !self.postpones_search
    }

    /// Returns false if no further gang can get a search, or change what the next plan does.
    pub(super) fn is_open(&self) -> bool {
        !self.window.is_empty() && !self.is_interrupted
    }

    pub(super) fn has_budget(&self) -> bool {
        self.victim_work < self.victim_budget
    }

    /// Extends the budget after a search of this cost has succeeded. When a thousand gangs are owed capacity, their
    /// deadline matters more than the length of a plan.
    pub(super) fn reward(&mut self, work: usize) {
        self.victim_budget += work * 7 / 8;
    }

    /// Returns whether a gang has its search for victims in this plan.
    pub(super) fn may_search(&mut self, gang: &QueueEntry) -> bool {
        if self.window.is_empty() || self.progress.searched.contains(&gang.uid) {
            return false;
        }
        if !self.has_budget() {
            self.postpones_search = true;
            // A stream of new gangs must not keep the others from their next search.
            self.is_interrupted |= self.progress.began_at.is_none_or(|began_at| gang.since <= began_at);
        }
        self.has_budget()
    }

    /// Returns whether a gang's nodes are chosen in this plan. `cluster` is that of its present reservation.
    pub(super) fn may_reserve(&mut self, gang: Uid, cluster: Option<usize>) -> bool {
        if !self.covers(cluster.unwrap_or(self.window.start)) {
            return false;
        }
        let done = self.sweep.reserved.entry(self.window.start).or_default();
        if done.contains(&gang) {
            return false;
        }
        self.postpones_reservation |= self.reservation_work >= RESERVATION_BUDGET;
        !self.postpones_reservation && done.insert(gang).is_none()
    }

    pub(super) fn charge_reservation(&mut self, state: &State, target: &TargetCluster<'_>) {
        self.reservation_work += size(state, target) / 4;
    }

    pub(super) fn charge_survey(&mut self, state: &State, target: &TargetCluster<'_>) {
        self.survey_work += size(state, target) * SURVEY_COST;
    }

    /// Advances the sweep. Returns when it goes on, unless it is at its end.
    pub(super) fn finish(&mut self, now: UnixMs, has_blocked: bool) -> Option<UnixMs> {
        let sweep = &mut self.sweep;
        if self.window.is_empty() {
            return sweep.pauses_until;
        }
        if !self.postpones_reservation {
            sweep.reserved.remove(&self.window.start);
        }
        if self.is_interrupted {
            self.progress.began_at.get_or_insert(now);
            sweep.unfinished.insert(self.window.start, std::mem::take(&mut self.progress));
        }
        sweep.window = self.window.end % self.clusters;
        let work = self.survey_work + self.victim_work + self.reservation_work;
        // Unfinished searches go on at once. Otherwise the pauses of all windows add up to at most `SWEEP_MS`.
        let longest_ms = if sweep.unfinished.is_empty() { SWEEP_MS * self.window.len() / self.clusters } else { 0 };
        let next = UnixMs(now.0.saturating_add((work / WORK_PER_PAUSED_MS).min(longest_ms) as u64));
        sweep.pauses_until = (work >= LIGHT_WORK).then_some(next);
        let goes_on =
            sweep.window > 0 || !sweep.unfinished.is_empty() || self.postpones_search || self.postpones_reservation;
        (goes_on && has_blocked).then_some(next)
    }
}
