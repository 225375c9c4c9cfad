//! How long a workload runs, and when an attempt ends: as the submitter declared, else as workloads
//! of the same kind took (`state::durations`), else unknown. Its time limit and deadline cap the estimate.
//!
//! No workload is ended because it takes longer than estimated. If a backfill relied on a wrong
//! estimate, it delays the gang once (`reservations`).

use protocol::ids::UnixMs;

use super::PlanContext;
use crate::lifecycle::Phase;
use crate::state::reasons::Basis;
use crate::state::{Attempt, PROGRESS_MS, State, Workload, WorkloadKind};

/// How many runs of a kind are needed for an estimate.
const MIN_RUNS: usize = 3;

/// An estimate, and what it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Estimate<T> {
    pub(crate) value: T,
    pub(crate) basis: Basis,
}

/// Estimates for how long a workload runs at most, in ms: as declared, else as long as the longest
/// of its kind.
pub(crate) fn longest_duration(state: &State, workload: &Workload) -> Option<Estimate<u64>> {
    capped(unlimited_duration(state, workload), workload.longest_run().map(|span| span.0))
}

/// Returns for how long a workload must run so that it has finished or saved, in ms. Without checkpoints or an estimate,
/// it is given a first try of [`PROGRESS_MS`]. After losing that much, it has no such time.
pub(super) fn time_to_progress(state: &State, workload: &Workload) -> Option<u64> {
    let saves = workload.spec.checkpoint_interval.map(|interval| interval.0);
    let finishes = longest_duration(state, workload).map(|estimate| estimate.value);
    saves.into_iter().chain(finishes).min().or_else(|| (workload.lost_ms() < PROGRESS_MS).then_some(PROGRESS_MS))
}

fn capped<T: Ord + Copy>(estimate: Option<Estimate<T>>, limit: Option<T>) -> Option<Estimate<T>> {
    let limit = limit.map(|value| Estimate { value, basis: Basis::Declared });
    limit.into_iter().chain(estimate).min_by_key(|estimate| estimate.value)
}

fn unlimited_duration(state: &State, workload: &Workload) -> Option<Estimate<u64>> {
    if let Some(declared) = workload.declared_ms() {
        return Some(Estimate { value: declared, basis: Basis::Declared });
    }
    let runs = runs_of_kind(state, workload)?;
    runs.iter().max().map(|ms| Estimate { value: *ms, basis: learnt_from(runs) })
}

/// Estimates when an attempt ends. Returns `None` if there is no basis for that, or if its cluster is not heard from.
pub(crate) fn expected_end(
    context: PlanContext<'_>,
    workload: &Workload,
    attempt: &Attempt,
) -> Option<Estimate<UnixMs>> {
    let now = context.now;
    if attempt.stop.is_some() {
        return Some(Estimate { value: workload.stopped_by(attempt, now), basis: Basis::Ending });
    }
    if workload.phase == Phase::Unknown {
        return None;
    }
    // The indexes of a Job share its limits.
    let limit = workload.times_out_at().or_else(|| context.state.workload(&workload.parent_key()?)?.times_out_at());
    capped(unlimited_end(context, workload, attempt), limit.map(|(at, _)| at.max(now)))
}

/// Returns `None` if nothing is known of its kind, or if it has run for longer than declared or than any of its kind.
fn unlimited_end(context: PlanContext<'_>, workload: &Workload, attempt: &Attempt) -> Option<Estimate<UnixMs>> {
    let PlanContext { state, now } = context;
    let since = attempt.running_at.unwrap_or(attempt.bound_at);
    let ran = now.0.saturating_sub(since.0);
    let (ms, basis) = match workload.declared_ms() {
        Some(declared) => (declared, Basis::Declared),
        None => {
            let runs = runs_of_kind(state, workload)?;
            // The median of those that ran longer than this one has.
            let mut longer: Vec<u64> = runs.iter().copied().filter(|ms| *ms > ran).collect();
            longer.sort_unstable();
            (*longer.get(longer.len() / 2)?, learnt_from(runs))
        }
    };
    (ms > ran).then(|| Estimate { value: UnixMs(since.0.saturating_add(ms)), basis })
}

fn runs_of_kind<'a>(state: &'a State, workload: &Workload) -> Option<&'a [u64]> {
    let runs = state.durations.runs(&WorkloadKind::of(workload)?);
    (runs.len() >= MIN_RUNS).then_some(runs)
}

fn learnt_from(runs: &[u64]) -> Basis {
    Basis::Learnt { runs: runs.len() as u32 }
}
