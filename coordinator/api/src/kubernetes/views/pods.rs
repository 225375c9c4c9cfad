//! The members of a workload as pods: those of its last attempt, or of its next while it is queued. Those of a task
//! belong to its array or Job.

use engine::state::{Attempt, Workload};
use protocol::api::API_VERSION;
use protocol::control::GroupPlacement;
use protocol::ids::{GroupName, Uid, UnixMs};
use protocol::kinds::Hook;
use protocol::kubernetes::{OWN_NAME, OWN_VALUE, remove_nulls};
use protocol::workload::{Framework, NativeManifest, is_fixed};
use serde_json::{Value, json};

use super::bare_pod::{self, is_bare_pod};
use super::members::{self, Member, index_count};
use super::native::CONTROLLER_LABELS;
use super::templates::Templates;
use super::{pod_status, timestamp};
use crate::objects::WorkloadCopy;

/// The label with the name of a pod's workload.
pub const WORKLOAD_LABEL: &str = "tidewater.dev/workload";
const INDEX_LABEL: &str = "batch.kubernetes.io/job-completion-index";
/// The end of the name of Spark's driver, which is also member 0.
const DRIVER: &str = "driver";

/// Splits a pod's name into that of its workload and the member's number.
pub fn member_of(name: &str) -> Option<(&str, u32)> {
    let (workload, member) = name.rsplit_once('-')?;
    Some((workload, if member == DRIVER { 0 } else { member.parse().ok()? }))
}

/// Returns the worker that a pod stands for. `None` for Ray's head, Spark's driver or the only member.
pub fn worker_of(pod: &str, workload: &Workload, attempt: Option<&Attempt>) -> Option<u32> {
    let is_head = |group: &GroupPlacement| is_fixed(&group.group);
    let (has_head, has_several) = match attempt {
        Some(attempt) => (attempt.placement.iter().any(is_head), crate::logs::workers(attempt) > 1),
        None => {
            let gang = workload.spec.gang();
            (gang.iter().any(|group| is_fixed(&group.name)), gang.iter().map(|group| group.count).sum::<u32>() > 1)
        }
    };
    let has_workers = has_head || has_several || members::index_count(workload) > Some(1);
    let (_, member) = member_of(pod).filter(|_| has_workers && pod != workload.key.name.as_str())?;
    member.checked_sub(u32::from(has_head))
}

/// Returns the cluster of a member or a bare Pod.
pub fn cluster_of_pod(pod: &Value) -> &str {
    let of_bare = pod["status"]["tidewater"]["cluster"].as_str();
    of_bare.or(pod["metadata"]["labels"]["tidewater.dev/cluster"].as_str()).unwrap_or_default()
}

/// Returns a workload's pods, or only the one with this name.
pub(super) fn objects(copy: &WorkloadCopy, name: Option<&str>) -> Vec<Value> {
    let workload = &copy.workload;
    if !is_bare_pod(workload) {
        return of_members(copy, name, 0);
    }
    let own = name.is_none_or(|name| name == workload.key.name.as_str()).then(|| bare_pod::object(copy)).flatten();
    // As in Kubernetes, a driver has no executors until it is placed.
    let has_executors = workload.spec.comes_in_parts() && workload.live_attempt().is_some();
    own.into_iter().chain(has_executors.then(|| of_members(copy, name, 1)).into_iter().flatten()).collect()
}

fn of_members(copy: &WorkloadCopy, name: Option<&str>, first: u32) -> Vec<Value> {
    let workload = &copy.workload;
    // A suspended Job starts no pods.
    let is_queued = workload.is_in_queue() && !workload.spec.hold;
    let attempt = workload.attempts.last().filter(|_| !is_queued);
    // Clients that wait for a pod would never learn that its job has ended in the queue.
    let was_dropped = attempt.is_none() && workload.phase.is_terminal() && !workload.delegates();
    let gang = if is_queued || was_dropped { workload.spec.gang() } else { vec![] };
    let mut members =
        attempt.map_or_else(|| members::queued(workload, &gang), |attempt| members::of(workload, attempt));
    let wanted = name.map(|name| member_of(name).filter(|(own, _)| *own == workload.key.name.as_str()));
    members.retain(|member| {
        member.number >= first && wanted.is_none_or(|wanted| wanted.is_some_and(|(_, number)| number == member.number))
    });
    if members.is_empty() {
        return vec![];
    }
    let templates = Templates::of(&workload.spec);
    let of_groups = members.chunk_by(|one, next| one.group == next.group).flat_map(|members| {
        let pod_spec = templates.pod_spec(members[0].group, members[0].each);
        let mut sample = sample(workload, attempt, members[0].group, pod_spec);
        sample["metadata"]["annotations"] = json!(templates.annotations(members[0].group));
        if is_queued {
            sample["status"] = pod_status::queued(copy, &sample);
        }
        members.iter().map(move |member| (member, sample.clone()))
    });
    let pods = of_groups.map(|(member, mut pod)| {
        identify(&mut pod, workload, attempt, member, name);
        if !is_queued || member.end.is_some() {
            pod["status"] = pod_status::placed(workload, workload.attempts.last(), member.end, &pod);
        }
        remove_nulls(&mut pod);
        pod
    });
    pods.collect()
}

/// Returns what the pods of a group have in common.
fn sample(workload: &Workload, attempt: Option<&Attempt>, group: &GroupName, pod_spec: Value) -> Value {
    let spec = &workload.spec;
    let (name, owner_uid) =
        workload.task.as_ref().map_or((&workload.key.name, workload.uid), |task| (&task.parent, task.parent_uid));
    let mut labels = json!(workload.metadata.as_ref().map(|metadata| metadata.labels.clone()).unwrap_or_default());
    for label in spec.labels_of(group).iter().flat_map(|labels| labels.iter()).filter(|label| label.1 != OWN_VALUE) {
        labels[&label.0] = json!(if label.1 == OWN_NAME { name.as_str() } else { &label.1 });
    }
    labels[WORKLOAD_LABEL] = json!(name);
    labels["tidewater.dev/group"] = json!(group);
    labels["tidewater.dev/cluster"] = json!(attempt.map(|attempt| &attempt.cluster));
    if let Some(kind) = spec.manifest.as_ref().and_then(NativeManifest::kind) {
        kind.name_labels.iter().for_each(|label| labels[label] = json!(name));
        if kind.hook == Some(Hook::Job) {
            CONTROLLER_LABELS.iter().for_each(|label| labels[*label] = json!(owner_uid));
        }
    }
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "namespace": workload.key.namespace,
            "resourceVersion": workload.version.to_string(),
            "creationTimestamp": timestamp(created_at(workload, attempt)),
            "labels": labels,
            "ownerReferences": [{"apiVersion": API_VERSION, "kind": "Workload", "name": name, "uid": owner_uid, "controller": true}],
        },
        "spec": pod_spec,
    })
}

/// Returns the time at which an attempt, or the next one, began to wait.
fn created_at(workload: &Workload, attempt: Option<&Attempt>) -> UnixMs {
    let earlier = workload.attempts.iter().rev().nth(usize::from(attempt.is_some()));
    earlier.and_then(|earlier| earlier.ended_at).unwrap_or(workload.submitted_at)
}

/// Makes a sample the pod of a member. Spark's driver has two names, and gets the one that was asked for.
fn identify(
    pod: &mut Value,
    workload: &Workload,
    attempt: Option<&Attempt>,
    member: &Member<'_>,
    wanted: Option<&str>,
) {
    let by_number = format!("{}-{}", workload.key.name, member.number);
    let is_driver = workload.spec.framework().is_ok_and(Framework::has_driver) && is_fixed(member.group);
    let name = if is_driver && wanted != Some(&by_number) { driver_name(workload) } else { by_number };
    let number = attempt.map_or_else(|| workload.next_attempt(), |attempt| attempt.number);
    let index = index_count(workload).map(|_| member.number).or(workload.task.as_ref().map(|task| task.index));
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["uid"] = json!(Uid(workload.uid.0 ^ (u128::from(number.0) << 32 | u128::from(member.number))));
    pod["metadata"]["labels"][INDEX_LABEL] = json!(index.map(|index| index.to_string()));
    pod["spec"]["nodeName"] = json!(member.node);
}

/// Returns the name of the pod of Spark's driver.
pub(super) fn driver_name(workload: &Workload) -> String {
    format!("{}-{DRIVER}", workload.key.name)
}
