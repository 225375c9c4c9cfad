//! The status of a pod, as a kubelet would write it. Agents report on whole attempts, so all containers share a state.

use engine::lifecycle::Phase;
use engine::state::{Attempt, Workload};
use protocol::control::AttemptState;
use serde_json::{Value, json};

use super::members::End;
use super::templates::main_container;
use super::timestamp;
use crate::objects::WorkloadCopy;

/// As a kubelet reports a container whose end it has not seen.
const UNKNOWN_END: (&str, i32) = ("ContainerStatusUnknown", 137);
const SUCCESS: (&str, i32) = ("Completed", 0);

/// Returns the status of a pod that waits in the queue. A new one has no containers, as one that is not scheduled.
pub(super) fn queued(copy: &WorkloadCopy, pod: &Value) -> Value {
    let reason = if copy.workload.spec.hold { "SchedulingGated" } else { "Unschedulable" };
    let since = timestamp(copy.workload.queued_since());
    let message = copy.status().message;
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": reason, "message": message, "lastTransitionTime": since});
    // Dagster fails if the containers that it has seen disappear.
    let mut status = match copy.workload.attempts.last() {
        Some(last) => {
            let restarting = Attempt { running_at: None, ended_at: None, ..last.clone() };
            placed(&copy.workload, Some(&restarting), None, pod)
        }
        None => json!({"phase": "Pending"}),
    };
    status["conditions"] = json!([condition]);
    status
}

/// Returns the status of an attempt's pod. `end` is set if that has its own outcome.
pub(super) fn placed(workload: &Workload, attempt: Option<&Attempt>, end: Option<End>, pod: &Value) -> Value {
    let started_at = attempt.and_then(|attempt| attempt.running_at);
    let outcome = outcome(workload, attempt, end);
    let phase = match (outcome, started_at) {
        (Some((_, 0)), _) => "Succeeded",
        (Some(_), _) => "Failed",
        (None, Some(_)) => "Running",
        (None, None) => "Pending",
    };
    let bound_at = attempt.map_or(workload.submitted_at, |attempt| attempt.bound_at);
    let ended_at = attempt.map_or(workload.ended_at, |attempt| attempt.ended_at).map(timestamp);
    let started = timestamp(started_at.unwrap_or(bound_at));
    let state = |outcome: Option<(&str, i32)>| match outcome {
        Some((reason, code)) => {
            json!({"terminated": {"exitCode": code, "reason": reason, "startedAt": started, "finishedAt": ended_at}})
        }
        None if started_at.is_some() => json!({"running": {"startedAt": started}}),
        None => json!({"waiting": {"reason": "ContainerCreating"}}),
    };
    let number = attempt.map_or(0, |attempt| attempt.number.0);
    let status = |container: &Value, mut state: Value| {
        let name = container["name"].as_str().unwrap_or_default();
        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
        let id = (attempt.is_some() && phase != "Pending").then(|| format!("tidewater://{uid}-{number}-{name}"));
        // stern reads it there, and skips a container without one.
        if let (Some(ended), Some(id)) = (state.get_mut("terminated"), &id) {
            ended["containerID"] = json!(id);
        }
        json!({
            "name": name, "image": container["image"].as_str().unwrap_or_default(), "imageID": "", "containerID": id,
            "ready": phase == "Running", "started": state.get("running").is_some(), "state": state,
            "restartCount": number.saturating_sub(1),
        })
    };
    let list = |name: &str| pod["spec"][name].as_array().map_or(&[][..], Vec::as_slice);
    let main = main_container(list("containers"), pod["metadata"]["labels"]["spark-role"].as_str());
    let of_others = outcome.map(|own| if own == SUCCESS { own } else { UNKNOWN_END });
    let containers = list("containers").iter().enumerate();
    let containers = containers.map(|(index, one)| status(one, state(if index == main { outcome } else { of_others })));
    let first = list("initContainers").iter().map(|one| {
        let is_done = started_at.is_some() && one["restartPolicy"] != "Always";
        status(one, state(if is_done { Some(SUCCESS) } else { of_others }))
    });
    let conditions = [
        ("PodScheduled", attempt.is_some()),
        ("Initialized", phase != "Pending"),
        ("ContainersReady", phase == "Running"),
        ("Ready", phase == "Running"),
    ];
    // Scripts for earlier releases look at the first one.
    let conditions = conditions
        .iter()
        .rev()
        .map(|(name, holds)| json!({"type": name, "status": if *holds { "True" } else { "False" }}));
    json!({
        "phase": phase,
        "startTime": timestamp(bound_at),
        "conditions": Value::from_iter(conditions),
        "containerStatuses": Value::from_iter(containers),
        "initContainerStatuses": Some(Vec::from_iter(first)).filter(|all| !all.is_empty()),
    })
}

/// Returns the containers of a pod that waits for its next attempt, as they were during an earlier one.
pub(super) fn interrupted(workload: &Workload, earlier: &Attempt, pod: &Value) -> Value {
    let running = Attempt { ended_at: None, ..earlier.clone() };
    let mut containers = placed(workload, Some(&running), None, pod)["containerStatuses"].take();
    containers.as_array_mut().into_iter().flatten().for_each(|container| container["ready"] = json!(false));
    containers
}

/// Returns the reason and exit code of a pod that has ended.
fn outcome(workload: &Workload, attempt: Option<&Attempt>, end: Option<End>) -> Option<(&'static str, i32)> {
    match (end, attempt) {
        (Some(End::Succeeded), _) => Some(SUCCESS),
        // The exit codes of single indexes are not reported.
        (Some(End::Failed), _) | (None, None) => Some(UNKNOWN_END),
        (None, Some(attempt)) => attempt.ended_at.map(|_| match &attempt.reported {
            // A program that exits with 0 when it is stopped has not done its work.
            Some(AttemptState::Succeeded) if workload.phase != Phase::Cancelled => SUCCESS,
            Some(AttemptState::Failed { exit_code: Some(code), .. }) if *code != 0 => ("Error", *code),
            _ => UNKNOWN_END,
        }),
    }
}
