//! The work of the planner since the process started, for metrics.

use engine::plan::{Plan, Work};

/// The upper bounds of the histograms of durations, in ms.
pub const DURATION_BOUNDS_MS: [u64; 11] = [1, 2, 5, 10, 25, 50, 100, 250, 1_000, 2_500, 10_000];

/// The work of all plans and reviews.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PlanningTotals {
    /// The plans, whose decisions become commands.
    pub plans: LaneTotals,
    /// The reviews of a large fleet.
    pub reviews: LaneTotals,
    /// The claims that reviews have proposed and plans have made.
    pub accepted_proposals: u64,
    /// The proposed claims that no longer held.
    pub rejected_proposals: u64,
    /// The workloads that fitted, but that only a review found.
    pub missed_workloads: u64,
}

/// The work of one lane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LaneTotals {
    /// The number of its runs.
    pub count: u64,
    /// The time from their requests to their results, in ms.
    pub duration_ms: u64,
    /// The number of runs that took at most each of [`DURATION_BOUNDS_MS`].
    pub within_bounds: [u64; DURATION_BOUNDS_MS.len()],
    /// Their steps.
    pub work: Work,
}

impl LaneTotals {
    pub(super) fn add(&mut self, work: Work, took_ms: u64) {
        self.count += 1;
        self.duration_ms += took_ms;
        for (count, bound_ms) in self.within_bounds.iter_mut().zip(DURATION_BOUNDS_MS) {
            *count += u64::from(took_ms <= bound_ms);
        }
        self.work.requests += work.requests;
        self.work.nodes += work.nodes;
        self.work.attempts += work.attempts;
    }
}

impl PlanningTotals {
    pub(super) fn add_plan(&mut self, plan: &Plan, took_ms: u64) {
        self.plans.add(plan.work, took_ms);
        self.accepted_proposals += plan.verdicts.accepted;
        self.rejected_proposals += plan.verdicts.rejected;
        self.missed_workloads += plan.verdicts.missed;
    }
}
