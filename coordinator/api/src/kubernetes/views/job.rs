//! The status of a Job, as Kubernetes' Job controller would write it.

use engine::lifecycle::Phase;
use engine::state::{Limit, Runs, Workload};
use protocol::control::{AttemptState, GroupPlacement};
use protocol::ids::UnixMs;
use protocol::progress::{JobProgress, JobVerdict};
use protocol::workload::{IndexSet, RunPolicy};
use serde_json::{Value, json};

use super::timestamp;

/// Returns the word for a Job's state in tables.
pub fn job_phase(job: &Value) -> &'static str {
    let status = &job["status"];
    let is_true = |name: &&str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == *name && condition["status"] == "True")
    };
    let has_pods = status["active"].is_number() || status["terminating"].as_u64() > Some(0);
    let condition = ["Complete", "Failed", "Suspended"].into_iter().find(is_true);
    condition.unwrap_or(if has_pods { "Running" } else { "Queued" })
}

pub(super) fn status(workload: &Workload, message: &str) -> Value {
    let policy = own_policy(workload);
    let progress = progress(workload);
    let pods = live_pods(workload, &progress);
    let is_stopping = workload.phase == Phase::Draining || workload.spec.hold;
    let active = if is_stopping && workload.spec.run_policy().is_some() { 0 } else { pods };
    let unless_zero = |count: u32| (count > 0).then_some(count);
    // Kubernetes has no indexes for a Job that omits the mode.
    let has_completed_indexes = policy.is_some()
        && !progress.completed_indexes.is_empty()
        && workload.spec.manifest.as_ref().is_some_and(|job| job.object()["spec"]["completionMode"] == "Indexed");
    json!({
        "startTime": workload.active_since().map(timestamp),
        "completionTime": workload.ended_at.filter(|_| workload.phase == Phase::Succeeded).map(timestamp),
        "active": unless_zero(active),
        "ready": if workload.phase == Phase::Running { active } else { 0 },
        "terminating": pods - active,
        "succeeded": unless_zero(progress.succeeded),
        "failed": unless_zero(progress.failed),
        "completedIndexes": has_completed_indexes.then_some(&progress.completed_indexes),
        "failedIndexes": policy.and_then(|policy| policy.backoff_limit_per_index).map(|_| &progress.failed_indexes),
        "conditions": Some(conditions(workload, message)).filter(|conditions| !conditions.is_empty()),
    })
}

/// Returns its policy, unless that is about each task of an array.
fn own_policy(workload: &Workload) -> Option<&RunPolicy> {
    workload.spec.run_policy().filter(|_| workload.spec.array.is_none())
}

pub(super) fn members(placement: &[GroupPlacement]) -> u32 {
    placement.iter().map(GroupPlacement::members).sum()
}

/// Returns the number of its own failures.
pub(super) fn failures(workload: &Workload, progress: Option<&JobProgress>) -> u32 {
    let has_failed = u32::from(workload.phase == Phase::Failed);
    match progress {
        // Each use of `spec.retries` resets the progress' count, and stands for at least one failure.
        Some(progress) => progress.failed.saturating_add(workload.user_failures.saturating_sub(has_failed)),
        None if workload.exceeded_limit().is_some() => workload.user_failures,
        None => workload.user_failures.max(has_failed),
    }
}

/// Returns the reported progress. Agents before 0.3.0 report none, so a success stands for all completions.
fn progress(workload: &Workload) -> JobProgress {
    if let Some(tasks) = workload.tasks.as_ref().filter(|_| workload.spec.array.is_some()) {
        return JobProgress { succeeded: tasks.succeeded.len(), failed: tasks.failed.len(), ..JobProgress::default() };
    }
    let reported = workload.job_progress();
    let mut progress = JobProgress { failed: failures(workload, reported.as_ref()), ..reported.unwrap_or_default() };
    // Dagster ignores conditions, and waits until a pod has succeeded or failed.
    if workload.phase.is_terminal() && workload.phase != Phase::Succeeded {
        progress.failed = progress.failed.max(1);
    }
    if workload.phase == Phase::Succeeded && progress.succeeded == 0 {
        let gang = workload.attempts.last().map_or(0, |last| members(last.full_placement()));
        progress.succeeded = own_policy(workload).and_then(|policy| policy.completions).unwrap_or(gang);
        progress.completed_indexes = IndexSet::below(progress.succeeded);
    }
    progress
}

/// Returns the number of placed members that still have work.
fn live_pods(workload: &Workload, progress: &JobProgress) -> u32 {
    let Some(attempt) = workload.live_attempt() else {
        return workload.tasks.as_ref().map_or(0, |tasks| tasks.running.len());
    };
    let remaining = match own_policy(workload).and_then(|policy| policy.completions) {
        Some(all) => all.saturating_sub(progress.succeeded).saturating_sub(progress.failed_indexes.len()),
        None => {
            members(attempt.full_placement()).saturating_sub(attempt.progress.as_ref().map_or(0, |own| own.succeeded))
        }
    };
    remaining.min(members(&attempt.placement))
}

/// The final condition comes first, where scripts for earlier releases look for it.
fn conditions(workload: &Workload, message: &str) -> Vec<Value> {
    let has_policy = workload.spec.run_policy().is_some();
    let names: &[&str] = match workload.phase {
        Phase::Succeeded if has_policy => &["Complete", "SuccessCriteriaMet"],
        Phase::Succeeded => &["Complete"],
        Phase::Failed | Phase::Cancelled if has_policy => &["Failed", "FailureTarget"],
        Phase::Failed | Phase::Cancelled => &["Failed"],
        _ => &[],
    };
    let ends =
        names.iter().filter_map(|name| Some(condition(name, "True", reason(workload), message, workload.ended_at?)));
    let suspension = workload.hold_changed_at().map(|at| match workload.spec.hold {
        true => condition("Suspended", "True", "JobSuspended", "the job is held", at),
        false => condition("Suspended", "False", "JobResumed", "the job was released", at),
    });
    ends.chain(suspension).collect()
}

fn condition(name: &str, status: &str, reason: &str, message: &str, at: UnixMs) -> Value {
    let at = timestamp(at);
    json!({"type": name, "status": status, "reason": reason, "message": message, "lastProbeTime": at, "lastTransitionTime": at})
}

/// Returns why it has ended. Where Kubernetes has no word for that, it is the phase.
fn reason(workload: &Workload) -> &'static str {
    let has_policy = workload.spec.run_policy().is_some();
    match (workload.phase, workload.exceeded_limit(), workload.job_verdict()) {
        (Phase::Succeeded, _, Some(JobVerdict::SuccessPolicy)) => "SuccessPolicy",
        (Phase::Succeeded, ..) if has_policy => "CompletionsReached",
        (Phase::Succeeded, ..) => "Succeeded",
        (Phase::Cancelled, ..) => "Cancelled",
        (_, Some(Limit::TimeLimit), _) => "MaximumExecutionTimeExceeded",
        (_, Some(Limit::Deadline), _) | (.., Some(JobVerdict::DeadlineExceeded)) => "DeadlineExceeded",
        (.., Some(JobVerdict::BackoffLimitExceeded)) => "BackoffLimitExceeded",
        (.., Some(JobVerdict::MaxFailedIndexesExceeded)) => "MaxFailedIndexesExceeded",
        (.., Some(JobVerdict::FailedIndexes | JobVerdict::FailIndex)) => "FailedIndexes",
        (.., Some(JobVerdict::PodFailurePolicy)) => "PodFailurePolicy",
        (.., Some(JobVerdict::SuccessPolicy | JobVerdict::Ignored) | None) => "Failed",
    }
}

/// Returns true if it waits for another attempt after a failure.
pub(super) fn is_retrying(workload: &Workload) -> bool {
    let last = workload.attempts.last().filter(|last| last.stop.is_none()).and_then(|last| last.reported.as_ref());
    workload.spec.run_policy().is_some() && !workload.spec.hold && matches!(last, Some(AttemptState::Failed { .. }))
}

pub(super) fn cron_job_status(workload: &Workload, runs: &Runs) -> Value {
    let live = runs.by_tick.iter().filter(|(_, run)| run.outcome.is_none());
    let active = live.map(|(tick, run)| {
        json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "name": run.name,
            "namespace": workload.key.namespace,
            "uid": workload.uid_of_run(*tick),
        })
    });
    json!({
        "active": Some(active.collect::<Vec<_>>()).filter(|active| !active.is_empty()),
        "lastScheduleTime": runs.last_tick.map(timestamp),
        "lastSuccessfulTime": runs.last_success.map(timestamp),
    })
}
