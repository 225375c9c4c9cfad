//! A workload that was submitted as a Pod. That pod lasts across attempts: it is `Pending` again after a preemption.

use engine::lifecycle::Phase;
use engine::state::Workload;
use protocol::kinds::{KindSpec, built_in_kind};
use protocol::kubernetes::remove_nulls;
use protocol::nesting::shown;
use serde_json::{Value, json};

use super::{defined, metadata, native, pod_status};
use crate::kubernetes::object::{Object, to_json};
use crate::objects::WorkloadCopy;

/// Returns true for a workload that was submitted as a Pod. It is shown as that.
pub fn is_bare_pod(workload: &Workload) -> bool {
    let spec = &workload.spec;
    let is_single = workload.task.is_none() && workload.runs.is_none() && spec.array.is_none();
    let is_application = workload.metadata.as_ref().is_some_and(|client| client.written_kind == "SparkApplication");
    is_single && (spec.defined_kind().is_some_and(KindSpec::is_pod) || (spec.comes_in_parts() && !is_application))
}

pub(super) fn object(copy: &WorkloadCopy) -> Option<Value> {
    let workload = &copy.workload;
    let kind = built_in_kind("Pod")?;
    let mut pod = match workload.spec.manifest.as_ref().filter(|_| workload.spec.comes_in_parts()) {
        Some(application) => {
            let spec = || shown(application.object()).pointer("/spec/driver/template/spec").cloned();
            let status = defined::status(kind, copy, &copy.status().message);
            to_json(&Object::new(("v1", "Pod"), metadata(copy), workload.metadata.as_deref(), spec, Some(status)))
        }
        None => native::object(kind, copy)?,
    };
    if !is_reported(workload, &pod["status"]) {
        let mut status = match workload.phase {
            Phase::Queued => pod_status::queued(copy, &pod),
            _ => pod_status::placed(workload, workload.attempts.last(), None, &pod),
        };
        for field in ["message", "observedGeneration", "tidewater"] {
            status[field] = pod["status"][field].take();
        }
        if workload.phase.is_terminal() {
            status["phase"] = json!(if workload.phase == Phase::Succeeded { "Succeeded" } else { "Failed" });
        }
        pod["status"] = status;
    }
    // Airflow takes a container that no longer runs for finished, and would read its result too early.
    if let Some(earlier) = workload.attempts.iter().rfind(|attempt| attempt.ended_at.and(attempt.running_at).is_some())
        && pod["status"]["phase"] == "Pending"
    {
        pod["status"]["containerStatuses"] = pod_status::interrupted(workload, earlier, &pod);
    }
    remove_nulls(&mut pod["status"]);
    Some(pod)
}

/// Returns true if a status is the kubelet's own. Containers that are stopped for another attempt would look like
/// the end of the pod.
fn is_reported(workload: &Workload, status: &Value) -> bool {
    let is_interrupted = workload.phase == Phase::Draining && !workload.cancel_requested;
    status["phase"].is_string() && status["containerStatuses"].is_array() && !is_interrupted
}
