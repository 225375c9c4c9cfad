//! The status of a pod, as a kubelet would write it. Agents report on whole attempts, so all containers share a state.

use engine::lifecycle::Phase;
use engine::state::{Attempt, Workload};
use protocol::control::AttemptState;
use protocol::ids::{AttemptNumber, UnixMs};
use serde_json::{Value, json};

use super::kinds::main_container;
use super::members::End;
use super::timestamp;
use crate::objects::WorkloadCopy;

/// As a kubelet reports a container whose end it has not seen.
const UNKNOWN_END: (&str, i32) = ("ContainerStatusUnknown", 137);
const SUCCESS: (&str, i32) = ("Completed", 0);

/// Returns the status of a pod that waits in the queue. A new one has no containers, like one that is not scheduled.
pub(super) fn queued(copy: &WorkloadCopy, pod: &Value) -> Value {
    let workload = &copy.workload;
    let reason = if workload.spec.hold { "SchedulingGated" } else { "Unschedulable" };
    let since = timestamp(workload.queued_since());
    let message = copy.status().message;
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": reason, "message": message, "lastTransitionTime": since});
    // Dagster fails if the containers that it has seen disappear.
    let mut status = match workload.attempts.last() {
        Some(last) => Run { started_at: None, outcome: None, ..Run::of(workload, Some(last), None) }.status(pod),
        None => json!({"phase": "Pending"}),
    };
    status["conditions"] = json!([condition]);
    status
}

/// Returns the status of an attempt's pod. `end` is set if that has its own outcome.
pub(super) fn placed(workload: &Workload, attempt: Option<&Attempt>, end: Option<End>, pod: &Value) -> Value {
    Run::of(workload, attempt, end).status(pod)
}

/// Returns the containers of a pod that waits for its next attempt, as they were during an earlier one.
pub(super) fn interrupted(workload: &Workload, earlier: &Attempt, pod: &Value) -> Value {
    Run { outcome: None, is_interrupted: true, ..Run::of(workload, Some(earlier), None) }.containers(pod)
}

/// The state that all containers of a pod share.
struct Run {
    attempt: Option<AttemptNumber>,
    bound_at: UnixMs,
    started_at: Option<UnixMs>,
    ended_at: Option<UnixMs>,
    /// The reason and exit code of the main container.
    outcome: Option<(&'static str, i32)>,
    is_interrupted: bool,
}

impl Run {
    fn of(workload: &Workload, attempt: Option<&Attempt>, end: Option<End>) -> Self {
        Self {
            attempt: attempt.map(|attempt| attempt.number),
            bound_at: attempt.map_or(workload.submitted_at, |attempt| attempt.bound_at),
            started_at: attempt.and_then(|attempt| attempt.running_at),
            ended_at: attempt.map_or(workload.ended_at, |attempt| attempt.ended_at),
            outcome: outcome(workload, attempt, end),
            is_interrupted: false,
        }
    }

    fn phase(&self) -> &'static str {
        match (self.outcome, self.started_at) {
            (Some((_, 0)), _) => "Succeeded",
            (Some(_), _) => "Failed",
            (None, Some(_)) => "Running",
            (None, None) => "Pending",
        }
    }

    fn status(&self, pod: &Value) -> Value {
        let phase = self.phase();
        // Scripts for earlier releases look at the first one.
        let conditions = [
            ("Ready", phase == "Running"),
            ("ContainersReady", phase == "Running"),
            ("Initialized", phase != "Pending"),
            ("PodScheduled", self.attempt.is_some()),
        ];
        let init_containers = list(pod, "initContainers").iter().map(|container| {
            let is_done = self.started_at.is_some() && container["restartPolicy"] != "Always";
            self.container(pod, container, if is_done { Some(SUCCESS) } else { self.outcome_of_sidecars() })
        });
        json!({
            "phase": phase,
            "startTime": timestamp(self.bound_at),
            "conditions": conditions.map(|(name, holds)| json!({"type": name, "status": if holds { "True" } else { "False" }})),
            "containerStatuses": self.containers(pod),
            "initContainerStatuses": Some(Vec::from_iter(init_containers)).filter(|all| !all.is_empty()),
        })
    }

    fn outcome_of_sidecars(&self) -> Option<(&'static str, i32)> {
        self.outcome.map(|main| if main == SUCCESS { main } else { UNKNOWN_END })
    }

    fn containers(&self, pod: &Value) -> Value {
        let all = list(pod, "containers");
        let main = main_container(pod);
        let outcome = |index| if index == main { self.outcome } else { self.outcome_of_sidecars() };
        all.iter().enumerate().map(|(index, container)| self.container(pod, container, outcome(index))).collect()
    }

    fn container(&self, pod: &Value, container: &Value, outcome: Option<(&str, i32)>) -> Value {
        let name = container["name"].as_str().unwrap_or_default();
        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default();
        let number = self.attempt.filter(|_| self.phase() != "Pending");
        let id = number.map(|number| format!("tidewater://{uid}-{}-{name}", number.0));
        let started = timestamp(self.started_at.unwrap_or(self.bound_at));
        let state = match outcome {
            // stern skips a container without an ID in its state.
            Some((reason, code)) => json!({"terminated": {
                "exitCode": code, "reason": reason, "containerID": id,
                "startedAt": started, "finishedAt": self.ended_at.map(timestamp),
            }}),
            None if self.started_at.is_some() => json!({"running": {"startedAt": started}}),
            None => json!({"waiting": {"reason": "ContainerCreating"}}),
        };
        json!({
            "name": name, "image": container["image"].as_str().unwrap_or_default(), "imageID": "", "containerID": id,
            "ready": self.phase() == "Running" && !self.is_interrupted,
            "started": state.get("running").is_some(), "state": state,
            "restartCount": self.attempt.map_or(0, |number| number.0.saturating_sub(1)),
        })
    }
}

fn list<'a>(pod: &'a Value, field: &str) -> &'a [Value] {
    pod["spec"][field].as_array().map_or(&[], Vec::as_slice)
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
