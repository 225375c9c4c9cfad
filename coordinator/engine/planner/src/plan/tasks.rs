//! Explains a parent by its tasks.

use protocol::ids::UnixMs;

use super::explain::{hold, release, time_limit};
use super::{PlannerMemory, explain_workload};
use crate::capacity::Capacity;
use crate::state::reasons::{Explanation, Grouped};
use crate::state::{State, Workload};

/// Returns the counts of a parent's tasks, and the reason why the next one waits. `None` for other workloads.
pub(super) fn explain_parent(
    state: &State,
    capacity: &Capacity,
    memory: &PlannerMemory,
    at: UnixMs,
    parent: &Workload,
) -> Option<Explanation> {
    let tasks = parent.tasks.as_ref()?;
    let counts = [
        (tasks.running.len(), "running"),
        (tasks.queued.len() + tasks.waiting.len(), "waiting"),
        (tasks.failed.len(), "failed"),
        (tasks.cancelled.len(), "cancelled"),
    ];
    let mut summary =
        format!("{} of {} tasks succeeded", Grouped(tasks.succeeded.len().into()), Grouped(tasks.count.into()));
    for (count, word) in counts.into_iter().filter(|(count, _)| *count > 0) {
        summary += &format!(", {} {word}", Grouped(count.into()));
    }
    if let Some(verdict) = parent.job_verdict() {
        summary += &format!("; the Job's result is {verdict:?}");
    }
    let now = state.now.max(at);
    if let Some(limit) = time_limit(parent, now) {
        summary += &format!("; {limit}");
    }
    if parent.spec.hold && !parent.phase.is_terminal() && !parent.cancel_requested {
        summary += &format!("; {}", hold(parent, now));
        return Some(Explanation {
            phase: parent.phase,
            summary,
            cures: vec![release(parent)],
            decision: None,
            waiting: None,
        });
    }
    let Some((index, task)) = tasks.queued.first().zip(state.first_queued_task(parent)) else {
        if !tasks.waiting.is_empty() {
            summary += "; its parallelism allows no more at once";
        }
        let cures = if tasks.failed.is_empty() { vec![] } else { super::explain::after_failure(parent) };
        return Some(Explanation { phase: parent.phase, summary, cures, decision: None, waiting: None });
    };
    let next = explain_workload(state, capacity, memory, at, task);
    // Commands such as `resume` are for the parent.
    let for_parent = |text: &String| text.replace(task.key.name.as_str(), parent.key.name.as_str());
    let verb = if next.summary.starts_with("queued") { " is" } else { ":" };
    Some(Explanation {
        phase: parent.phase,
        summary: format!("{summary}; task {index}{verb} {}", for_parent(&next.summary)),
        cures: next.cures.iter().map(for_parent).collect(),
        ..next
    })
}
