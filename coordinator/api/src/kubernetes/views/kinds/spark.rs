//! The status and the pods of a workload as the Spark operator would make them.

use engine::lifecycle::Phase;
use engine::state::{Runs, Workload};
use protocol::ids::GroupName;
use protocol::workload::{is_fixed, spark_container};
use serde_json::{Value, json};

use super::MemberContainer;
use crate::kubernetes::views::job::is_retrying;
use crate::kubernetes::views::{pods, timestamp};

pub(super) fn application_status(workload: &Workload, message: &str) -> Value {
    let state = match workload.phase {
        Phase::Queued if is_retrying(workload) => "PENDING_RERUN",
        Phase::Queued => "SUSPENDED",
        Phase::Bound | Phase::Launching | Phase::Starting => "SUBMITTED",
        Phase::Running => "RUNNING",
        Phase::Draining => "SUSPENDING",
        Phase::Unknown => "UNKNOWN",
        Phase::Succeeded => "COMPLETED",
        Phase::Failed | Phase::Cancelled => "FAILED",
    };
    let last = workload.attempts.last();
    json!({
        "applicationState": {"state": state, "errorMessage": (state == "FAILED").then_some(message)},
        "driverInfo": {"podName": (last.is_some() || workload.is_in_queue()).then(|| pods::driver_name(workload))},
        "executionAttempts": last.map(|attempt| attempt.number),
        "submissionAttempts": last.map(|attempt| attempt.number),
        "lastSubmissionAttemptTime": last.map(|attempt| timestamp(attempt.bound_at)),
        "terminationTime": workload.ended_at.map(timestamp),
    })
}

pub(super) fn schedule_status(workload: &Workload, runs: &Runs) -> Value {
    let past = |has_succeeded: bool| {
        let is_such = |phase: Phase| (phase == Phase::Succeeded) == has_succeeded;
        let ended = runs.by_tick.values().rev().filter(|run| run.outcome.is_some_and(is_such));
        Some(ended.map(|run| &run.name).collect::<Vec<_>>()).filter(|names| !names.is_empty())
    };
    let last_name = runs.last_tick.and_then(|tick| workload.spec.schedule.as_ref()?.run_name(&workload.key.name, tick));
    json!({
        "scheduleState": "Scheduled",
        "lastRun": runs.last_tick.map(timestamp),
        "lastRunName": last_name,
        "nextRun": workload.next_tick().map(timestamp),
        "pastSuccessfulRunNames": past(true),
        "pastFailedRunNames": past(false),
    })
}

pub(super) fn member_container<'a>(
    application: &'a Value,
    group: &GroupName,
    containers: &[Value],
) -> MemberContainer<'a> {
    let (role, name) =
        if is_fixed(group) { ("driver", "spark-kubernetes-driver") } else { ("executor", "spark-kubernetes-executor") };
    let spec = &application["spec"];
    let image = spec[role]["image"].as_str().or(spec["image"].as_str()).unwrap_or_default();
    MemberContainer { index: container_index(containers, role), name, image }
}

pub(super) fn container_index(containers: &[Value], role: &str) -> usize {
    spark_container(role, containers.iter().map(|container| container["name"].as_str()))
}
