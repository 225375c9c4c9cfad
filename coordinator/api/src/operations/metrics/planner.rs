//! The work of this replica's planner.

use std::fmt;

use coordinator::planner::{DURATION_BOUNDS_MS, PlanningTotals};

use super::exposition::{describe, from_milli};

pub(super) struct PlannerMetrics<'t>(pub(super) &'t PlanningTotals);

impl fmt::Display for PlannerMetrics<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PlanningTotals { plans, reviews, accepted_proposals, rejected_proposals, missed_workloads } = self.0;
        let lanes = [("plan", plans), ("review", reviews)];
        describe(
            f,
            "planner_duration_seconds",
            "histogram",
            "Time from the request of a plan or review to its result",
        )?;
        for (lane, totals) in lanes {
            let name = "tidewater_planner_duration_seconds";
            for (bound_ms, count) in DURATION_BOUNDS_MS.into_iter().zip(totals.within_bounds) {
                writeln!(f, "{name}_bucket{{lane=\"{lane}\",le=\"{:?}\"}} {count}", from_milli(bound_ms))?;
            }
            writeln!(f, "{name}_bucket{{lane=\"{lane}\",le=\"+Inf\"}} {}", totals.count)?;
            writeln!(f, "{name}_sum{{lane=\"{lane}\"}} {}", from_milli(totals.duration_ms))?;
            writeln!(f, "{name}_count{{lane=\"{lane}\"}} {}", totals.count)?;
        }
        describe(f, "planner_visits", "counter", "Requests, nodes and attempts that plans and reviews have visited")?;
        for (lane, totals) in lanes {
            let work = totals.work;
            for (kind, count) in [("request", work.requests), ("node", work.nodes), ("attempt", work.attempts)] {
                writeln!(f, "tidewater_planner_visits_total{{lane=\"{lane}\",kind=\"{kind}\"}} {count}")?;
            }
        }
        describe(f, "planner_proposals", "counter", "Handovers that reviews have proposed, by result")?;
        for (result, count) in [("accepted", accepted_proposals), ("rejected", rejected_proposals)] {
            writeln!(f, "tidewater_planner_proposals_total{{result=\"{result}\"}} {count}")?;
        }
        describe(f, "planner_missed_workloads", "counter", "Workloads that fitted, but that only a review found")?;
        writeln!(f, "tidewater_planner_missed_workloads_total {missed_workloads}")
    }
}
