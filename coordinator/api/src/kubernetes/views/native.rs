//! Workloads as the object that was submitted, with the status of its kind.

use engine::lifecycle::Phase;
use engine::state::Workload;
use protocol::control::AttemptState;
use protocol::kinds::{Hook, KindSpec};
use protocol::nesting::shown;
use protocol::progress::JobVerdict;
use protocol::workload::{Framework, without_server};
use serde_json::{Map, Value, json};

use super::super::controls::show_hold;
use super::super::object::{Object, to_json};
use super::super::patch::remove_nulls;
use super::{WORKLOAD_LABEL, defined, is_bare_pod, job, metadata, pods, timestamp};
use crate::objects::WorkloadCopy;

/// The labels of a Job's template and pods with its UID.
pub(super) const CONTROLLER_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

pub(super) fn object(kind: &'static KindSpec, copy: &WorkloadCopy) -> Option<Value> {
    // A task has its parent's manifest, but only the parent is that object. A schedule has that of its runs.
    let workload = Some(&copy.workload).filter(|workload| workload.task.is_none() && workload.runs.is_none())?;
    // The application of `spark-submit` is shown as the Pod that it has sent.
    let manifest = workload.spec.manifest.as_ref().filter(|_| kind.is_pod() || !is_bare_pod(workload))?;
    let own = manifest.kind().filter(|own| own.kind == kind.kind && own.api_version == kind.api_version)?;
    let message = copy.status().message;
    let framework = own.hook.and_then(Hook::framework);
    let mut status = match framework {
        Some(Framework::Batch) => job::status(workload, &message),
        Some(Framework::Ray) => ray_status(workload, &message),
        Some(Framework::Spark) => spark_status(workload, &message),
        None => defined::status(own, copy, &message),
    };
    remove_nulls(&mut status);
    let (client, spec) = (workload.metadata.as_deref(), || Some(shown(manifest.object())["spec"].take()));
    let mut object = to_json(&Object::new((&kind.api_version, &kind.kind), metadata(copy), client, spec, Some(status)));
    if let (None, Value::Object(metadata)) = (client, &mut object["metadata"]) {
        metadata.extend(without_server(&shown(manifest.object())["metadata"]));
    }
    if let (Some(Framework::Batch), Value::Object(spec)) = (framework, &mut object["spec"]) {
        spec.entry("selector").or_insert_with(|| job_selector(workload.key.name.as_str()));
        let names = kind.name_labels.iter().map(|label| (label.clone(), json!(workload.key.name)));
        let labels =
            Map::from_iter(names.chain(CONTROLLER_LABELS.map(|label| (label.to_owned(), json!(workload.uid)))));
        if let Some(template) = spec.get_mut("template") {
            json_patch::merge(template, &json!({"metadata": {"labels": labels}}));
        }
    }
    own.add_defaults(&mut object);
    Some(show_hold(object, own, workload))
}

/// Returns the selector by which `kubectl logs job/NAME` finds a Job's pods.
pub fn job_selector(name: &str) -> Value {
    json!({"matchLabels": {WORKLOAD_LABEL: name}})
}

/// Removes the labels that a Job's template is shown with from its specification.
pub fn without_job_labels(spec: &mut Value) {
    let Some(Value::Object(template)) = spec.get_mut("template") else { return };
    let Some(Value::Object(metadata)) = template.get_mut("metadata") else { return };
    let Some(Value::Object(labels)) = metadata.get_mut("labels") else { return };
    let names = &Framework::Batch.kind().name_labels;
    labels.retain(|label, _| !CONTROLLER_LABELS.contains(&label.as_str()) && !names.contains(label));
    if labels.is_empty() {
        metadata.remove("labels");
    }
    if metadata.is_empty() {
        template.remove("metadata");
    }
}

/// Returns true if it waits for another attempt after a failure.
fn is_retrying(workload: &Workload) -> bool {
    let last = workload.attempts.last().filter(|last| last.stop.is_none()).and_then(|last| last.reported.as_ref());
    workload.spec.run_policy().is_some() && !workload.spec.hold && matches!(last, Some(AttemptState::Failed { .. }))
}

fn ray_status(workload: &Workload, message: &str) -> Value {
    let (job, deployment) = match workload.phase {
        Phase::Queued if is_retrying(workload) => (None, "Retrying"),
        Phase::Queued => (None, "Suspended"),
        Phase::Bound | Phase::Launching | Phase::Starting => (Some("PENDING"), "Initializing"),
        Phase::Running | Phase::Unknown => (Some("RUNNING"), "Running"),
        Phase::Draining => (Some("RUNNING"), "Suspending"),
        Phase::Succeeded => (Some("SUCCEEDED"), "Complete"),
        Phase::Failed => (Some("FAILED"), "Failed"),
        // KubeRay has `Complete` for this, which pipelines take for a success.
        Phase::Cancelled => (Some("STOPPED"), "Failed"),
    };
    let is_late = workload.exceeded_limit().is_some() || workload.job_verdict() == Some(JobVerdict::DeadlineExceeded);
    let has_failed = workload.phase == Phase::Failed;
    let reason = match workload.phase {
        Phase::Cancelled => Some("Cancelled"),
        _ => has_failed.then_some(if is_late { "DeadlineExceeded" } else { "AppFailed" }),
    };
    json!({
        "jobStatus": job,
        "jobDeploymentStatus": deployment,
        "reason": reason,
        "message": message,
        "startTime": workload.active_since().map(timestamp),
        "endTime": workload.ended_at.map(timestamp),
        "succeeded": u32::from(workload.phase == Phase::Succeeded),
        "failed": job::failures(workload, workload.job_progress().as_ref()).max(u32::from(has_failed)),
    })
}

fn spark_status(workload: &Workload, message: &str) -> Value {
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
