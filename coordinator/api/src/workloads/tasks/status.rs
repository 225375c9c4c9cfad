//! The progress of arrays and Jobs. It is part of every watch event, so its size doesn't grow with the tasks.

use engine::State;
use engine::lifecycle::Phase;
use engine::reasons::Waiting;
use engine::state::Workload;
use protocol::api::TaskOf;
use protocol::api::{CompletionsStatus, TasksStatus};
use protocol::workload::IndexSet;

use crate::format;

/// The most ranges of failed indexes in a status.
const MAX_FAILED_RANGES: usize = 32;

/// Counts the tasks of a workload, if it has any.
pub fn tasks(workload: &Workload) -> Option<TasksStatus> {
    let tasks = workload.tasks.as_ref()?;
    Some(TasksStatus {
        total: tasks.count,
        queued: tasks.waiting.len() + tasks.queued.len(),
        running: tasks.running.len(),
        succeeded: tasks.succeeded.len(),
        failed: tasks.failed.len(),
        cancelled: tasks.cancelled.len(),
        first_failed_indexes: IndexSet::from_ranges(tasks.failed.ranges().take(MAX_FAILED_RANGES)),
    })
}

/// Describes the tasks of a workload, if it has any. `next` is the reason why the next one waits.
pub fn message(workload: &Workload, next: Option<&Waiting>) -> Option<String> {
    let counts = tasks(workload)?;
    let detail = match (workload.timed_out(), workload.job_verdict(), next) {
        (Some(limit), ..) => limit.to_string(),
        (_, Some(verdict), _) => format!("the Job's result is {verdict:?}"),
        _ if workload.spec.hold && !workload.phase.is_terminal() => "on hold until it is released".into(),
        (.., Some(next)) => format!("next task: {}", format::waiting(next)),
        _ => return Some(counts.to_string()),
    };
    Some(format!("{counts}; {detail}"))
}

/// Returns the progress of a Job with a fixed number of completions.
pub fn completions(workload: &Workload) -> Option<CompletionsStatus> {
    let is_whole_job = workload.spec.array.is_none() && workload.task.as_ref().is_none_or(|task| !task.is_job_index);
    let policy = workload.spec.run_policy().filter(|_| is_whole_job)?;
    let total = policy.completions?;
    // Older agents report no progress.
    let unreported = if workload.phase == Phase::Succeeded { total } else { 0 };
    let succeeded = match &workload.tasks {
        Some(tasks) => tasks.succeeded.len(),
        None => workload.job_progress().map_or(unreported, |progress| progress.succeeded),
    };
    Some(CompletionsStatus { total, succeeded, indexed: policy.is_indexed })
}

/// Returns what stands in the queue for a workload: itself, or its next task.
pub fn in_queue<'a>(state: &'a State, workload: &'a Workload) -> Option<&'a Workload> {
    match workload.tasks {
        Some(_) => state.first_queued_task(workload),
        None => (workload.phase == Phase::Queued).then_some(workload),
    }
}

/// Returns the workload whose row shows this one: its array or Job if it is a task, else itself.
pub fn listed_as<'a>(state: &'a State, workload: &'a Workload) -> &'a Workload {
    workload.task.as_ref().and_then(|_| state.parent_of(&workload.key)).unwrap_or(workload)
}

/// Returns the place of a task in its parent, with its parameters.
pub fn task_of(workload: &Workload, parent: Option<&Workload>) -> Option<TaskOf> {
    let task = workload.task.as_ref()?;
    Some(TaskOf {
        workload: task.parent.clone(),
        index: task.index,
        parameters: parent.map(|parent| parent.parameters_of(task.index, workload.variant)).unwrap_or_default(),
        commit: parent.and_then(|parent| parent.commit_of(workload.variant)).cloned(),
    })
}
