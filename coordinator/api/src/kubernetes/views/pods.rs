//! The members of a workload's last attempt as pods. Those of a task belong to its array or Job.

use engine::state::{Attempt, Workload};
use protocol::api::API_VERSION;
use protocol::control::AttemptState;
use protocol::ids::Uid;
use protocol::kinds::KindSpec;
use protocol::workload::NativeManifest;
use serde_json::{Value, json};

use super::super::patch::remove_nulls;
use super::members::{self, End, Member, index_count};
use super::timestamp;
use crate::objects::WorkloadCopy;

/// The label with the name of a pod's workload.
pub const WORKLOAD_LABEL: &str = "tidewater.dev/workload";
const INDEX_LABEL: &str = "batch.kubernetes.io/job-completion-index";
const CONTAINER: &str = "main";

/// Splits a pod's name into that of its workload and the member's number.
pub fn member_of(name: &str) -> Option<(&str, u32)> {
    let (workload, number) = name.rsplit_once('-')?;
    Some((workload, number.parse().ok()?))
}

/// Returns the worker that a pod stands for. `None` for Ray's head, Spark's driver or the only member.
pub fn worker_of(pod: &str, workload: &Workload, attempt: Option<&engine::state::Attempt>) -> Option<u32> {
    let is_head = |group: &protocol::control::GroupPlacement| protocol::workload::is_fixed(&group.group);
    let has_head = attempt.is_some_and(|attempt| attempt.placement.iter().any(is_head));
    let has_several = attempt.is_some_and(|attempt| crate::logs::workers(attempt) > 1);
    let has_workers = has_head || has_several || members::index_count(workload) > Some(1);
    let (_, member) = member_of(pod).filter(|_| has_workers && !is_bare_pod(workload))?;
    member.checked_sub(u32::from(has_head))
}

/// Returns true for a workload that was submitted as a Pod. It is shown as that.
pub fn is_bare_pod(workload: &Workload) -> bool {
    let is_single = workload.task.is_none() && workload.runs.is_none() && workload.spec.array.is_none();
    is_single && workload.spec.defined_kind().is_some_and(KindSpec::is_pod)
}

/// Returns the cluster of a member or a bare Pod.
pub fn cluster_of_pod(pod: &Value) -> &str {
    let of_bare = pod["status"]["tidewater"]["cluster"].as_str();
    of_bare.or(pod["metadata"]["labels"]["tidewater.dev/cluster"].as_str()).unwrap_or_default()
}

pub(super) fn objects(copy: &WorkloadCopy) -> Vec<Value> {
    let workload = &copy.workload;
    let Some(attempt) = workload.attempts.last() else { return vec![] };
    members::of(workload, attempt).iter().map(|member| pod(workload, attempt, member)).collect()
}

fn pod(workload: &Workload, attempt: &Attempt, member: &Member<'_>) -> Value {
    let spec = &workload.spec;
    let group = member.group;
    let (name, owner_uid) =
        workload.task.as_ref().map_or((&workload.key.name, workload.uid), |task| (&task.parent, task.parent_uid));
    let mut labels = json!(workload.metadata.as_ref().map(|metadata| metadata.labels.clone()).unwrap_or_default());
    // `kubectl logs deployment/NAME` finds pods by the object's own selector.
    if let Some(of_template) = spec.defined_kind().and_then(|_| spec.labels_of(&group.group)) {
        of_template.iter().for_each(|label| labels[&label.0] = json!(label.1));
    }
    labels[WORKLOAD_LABEL] = json!(name);
    labels["tidewater.dev/group"] = json!(group.group);
    labels["tidewater.dev/cluster"] = json!(attempt.cluster);
    for label in spec.manifest.as_ref().and_then(NativeManifest::kind).iter().flat_map(|kind| &kind.name_labels) {
        labels[label] = json!(name);
    }
    if let Some(index) = index_count(workload).map(|_| member.number).or(workload.task.as_ref().map(|task| task.index))
    {
        labels[INDEX_LABEL] = json!(index.to_string());
    }
    let images = [
        spec.ray.as_ref().map(|ray| &ray.image),
        spec.spark.as_ref().map(|spark| &spark.image),
        spec.batch.as_ref().map(|batch| &batch.image),
    ];
    let image = images.into_iter().flatten().flatten().next().map_or("", String::as_str);
    let requests = json!({
        "cpu": format!("{}m", group.each.cpu_milli),
        "memory": format!("{}Mi", group.each.memory_mib),
        "nvidia.com/gpu": (group.each.gpu_milli > 0).then(|| format!("{}m", group.each.gpu_milli)),
    });
    let (phase, state) = member.end.map_or_else(|| state(attempt), |end| ended_early(attempt, end));
    let ready = if phase == "Running" { "True" } else { "False" };
    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("{}-{}", workload.key.name, member.number),
            "uid": Uid(workload.uid.0 ^ (u128::from(attempt.number.0) << 32 | u128::from(member.number))),
            "namespace": workload.key.namespace,
            "resourceVersion": workload.version.to_string(),
            "creationTimestamp": timestamp(attempt.bound_at),
            "labels": labels,
            "ownerReferences": [{"apiVersion": API_VERSION, "kind": "Workload", "name": name, "uid": owner_uid, "controller": true}],
        },
        "spec": {
            "nodeName": member.node,
            "restartPolicy": "Never",
            "containers": [{"name": CONTAINER, "image": image, "resources": {"requests": requests}}],
        },
        "status": {
            "phase": phase,
            "startTime": timestamp(attempt.bound_at),
            "conditions": [{"type": "Ready", "status": ready}],
            "containerStatuses": [{
                "name": CONTAINER, "image": image, "imageID": "", "ready": phase == "Running", "state": state,
                "restartCount": attempt.number.0.saturating_sub(1),
            }],
        },
    });
    remove_nulls(&mut pod);
    pod
}

/// Returns the phase of an attempt's pods, and the state of their containers.
fn state(attempt: &Attempt) -> (&'static str, Value) {
    if attempt.ended_at.is_none() {
        return match attempt.running_at {
            Some(at) => ("Running", json!({"running": {"startedAt": timestamp(at)}})),
            None => ("Pending", json!({"waiting": {"reason": "ContainerCreating"}})),
        };
    }
    let (phase, reason, code) = match &attempt.reported {
        Some(AttemptState::Succeeded) => ("Succeeded", "Completed", 0),
        Some(AttemptState::Failed { exit_code: Some(code), .. }) => ("Failed", "Error", *code),
        // As a kubelet reports a container whose end it has not seen.
        _ => ("Failed", "ContainerStatusUnknown", 137),
    };
    (phase, terminated(attempt, reason, code))
}

/// Returns the same for a pod that has its own outcome. Its exit code and the time of its end are not reported.
fn ended_early(attempt: &Attempt, end: End) -> (&'static str, Value) {
    let (phase, reason, code) = match end {
        End::Succeeded => ("Succeeded", "Completed", 0),
        End::Failed => ("Failed", "ContainerStatusUnknown", 137),
    };
    (phase, terminated(attempt, reason, code))
}

fn terminated(attempt: &Attempt, reason: &str, code: i32) -> Value {
    let started = attempt.running_at.map(timestamp);
    let finished = attempt.ended_at.map(timestamp);
    json!({"terminated": {"exitCode": code, "reason": reason, "startedAt": started, "finishedAt": finished}})
}
