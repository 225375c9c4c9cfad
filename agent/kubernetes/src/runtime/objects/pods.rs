//! Reads the status of single pods. Pure.

use agent_runtime::guard::plan::MEMBER;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodCondition, PodSchedulingGate};
use protocol::kubernetes::is_extended;

use crate::kube::labels::{CAPACITY_GATE, GROUP, PINNED_NODE};

/// The init container that copies the guard into a pod.
pub(crate) const GUARD_CONTAINER: &str = "tidewater-guard";
/// The init container that fetches uploaded code.
pub(crate) const CODE_CONTAINER: &str = "tidewater-code";
/// The annotation that names a pod's main container.
pub(crate) const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Returns the pod's name.
pub(crate) fn name_of(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the group to which the pod belongs.
pub(crate) fn group_of(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(GROUP).map(String::as_str)
}

/// Returns the node to which the pod is bound.
pub(crate) fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns the value of an annotation.
pub(crate) fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns the only node that the pod may use.
pub(crate) fn pinned_node(pod: &Pod) -> Option<&str> {
    annotation(pod, PINNED_NODE)
}

/// Returns the node to which the pod is bound, or else pinned.
pub(crate) fn destination(pod: &Pod) -> Option<&str> {
    node_of(pod).or_else(|| pinned_node(pod))
}

/// Returns the pod's index in an Indexed Job.
pub(crate) fn completion_index(pod: &Pod) -> Option<usize> {
    pod.metadata.labels.as_ref()?.get("batch.kubernetes.io/job-completion-index")?.parse().ok()
}

/// Returns the rank of a pod in a group of this size, if its controller numbers its pods.
pub(crate) fn rank(pod: &Pod, members: usize) -> Option<usize> {
    let number = |label: &str| pod.metadata.labels.as_ref()?.get(label)?.parse::<usize>().ok();
    let of_job = number("jobset.sigs.k8s.io/job-index").zip(number("jobset.sigs.k8s.io/replicatedjob-replicas"));
    // Each Job of a JobSet counts from 0, and its pods belong together.
    let first = of_job.map_or(0, |(job, jobs)| job.saturating_mul(members / jobs.max(1)));
    Some(completion_index(pod).or_else(|| number("training.kubeflow.org/replica-index"))?.saturating_add(first))
}

/// Returns the pod's scheduling gates.
pub(crate) fn gates(pod: &Pod) -> &[PodSchedulingGate] {
    pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_deref()).unwrap_or_default()
}

/// Returns whether the pod waits at Tidewater's scheduling gate.
pub(crate) fn has_gate(pod: &Pod) -> bool {
    gates(pod).iter().any(|gate| gate.name == CAPACITY_GATE)
}

/// Returns the pod's phase.
pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Returns all conditions.
pub(crate) fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// Returns the condition of this type if it is true.
pub(crate) fn true_condition<'a>(pod: &'a Pod, condition: &str) -> Option<&'a PodCondition> {
    conditions(pod).find(|c| c.type_ == condition && c.status == "True")
}

/// Returns the states of all containers, init containers first.
pub(crate) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.iter();
    status.flat_map(|s| s.init_container_statuses.iter().flatten().chain(s.container_statuses.iter().flatten()))
}

/// Returns whether the pod is being deleted.
pub(crate) fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Returns true for a deleted pod that may still run on its node.
pub(crate) fn is_ending(pod: &Pod) -> bool {
    is_terminating(pod) && !has_ended(pod) && node_of(pod).is_some()
}

/// Returns whether a container of a deleted pod ended by SIGKILL, and not for lack of memory, or outlasted its grace
/// period. Then the kubelet signals its first process, such as Spark's JVM, whose orderly exit kills the others.
/// `before` is the pod as it was last seen.
pub(crate) fn was_killed(pod: &Pod, before: Option<&Pod>) -> bool {
    // Later deletions move the timestamp: the kubelet's, which has no grace period, and the agent's cleanup.
    let is_own_deadline = pod.metadata.deletion_grace_period_seconds > Some(0) && !before.is_some_and(has_ended);
    let deadline = pod.metadata.deletion_timestamp.as_ref().filter(|_| is_own_deadline);
    let mut ends = containers(pod).filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    is_terminating(pod)
        && ends.any(|end| {
            (end.exit_code == 128 + libc::SIGKILL && end.reason.as_deref() == Some("Error"))
                || deadline.is_some_and(|deadline| end.finished_at.as_ref() >= Some(deadline))
        })
}

/// Returns whether all containers run or have succeeded: a member that finishes quickly is not
/// missing.
pub(crate) fn is_up(pod: &Pod) -> bool {
    match phase(pod) {
        "Succeeded" => true,
        "Running" => !is_terminating(pod) && containers(pod).all(has_started),
        _ => false,
    }
}

/// Returns whether a container runs or has exited.
pub(crate) fn has_started(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some() || state.terminated.is_some())
}

/// Returns whether the pod has a scheduling gate, or had one when the scheduler last looked at it.
pub(super) fn was_gated(pod: &Pod) -> bool {
    conditions(pod).any(|c| c.type_ == "PodScheduled" && c.reason.as_deref() == Some("SchedulingGated"))
}

/// Returns whether the pod's phase is final.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns whether a pod has failed, or its main container has while a sidecar keeps running.
pub(crate) fn has_failed(pod: &Pod) -> bool {
    phase(pod) == "Failed" || main_exit(pod).is_some_and(|code| code != 0)
}

/// Returns the container that runs the workload's program, if the pod has several: the one that its annotation names,
/// else the first with accelerators, else the first with Tidewater's variables, else the first. A service mesh may put its
/// proxy first without setting the annotation, but that proxy has no such variables.
pub(crate) fn main_container(pod: &Pod) -> Option<&str> {
    let annotated = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(DEFAULT_CONTAINER));
    let all = pod.spec.as_ref().map_or(&[][..], |spec| &spec.containers);
    let has_devices = |container: &&Container| {
        container.resources.as_ref().is_some_and(|resources| {
            resources.claims.is_some() || resources.limits.iter().flatten().any(|(name, _)| is_extended(name))
        })
    };
    let mut init_containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let has_several = all.len() > 1 || init_containers.any(|init| init.restart_policy.as_deref() == Some("Always"));
    let is_own = |container: &&Container| container.env.iter().flatten().any(|one| one.name.starts_with("TIDEWATER_"));
    let own = || all.iter().find(is_own);
    let by_spec = || Some(&all.iter().find(has_devices).or_else(own).or(all.first()).filter(|_| has_several)?.name);
    annotated.or_else(by_spec).map(String::as_str)
}

/// Returns the name that the agent has given the pod's member. A trimmed pod has it as an annotation.
pub(crate) fn member_name(pod: &Pod) -> Option<&str> {
    let mut variables = pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|one| one.env.iter().flatten());
    variables
        .find(|variable| variable.name == MEMBER)
        .map_or_else(|| annotation(pod, MEMBER), |own| own.value.as_deref())
}

/// Returns the exit code of the main container of a pod with several, once it has exited.
pub(crate) fn main_exit(pod: &Pod) -> Option<i32> {
    let main = main_container(pod)?;
    Some(containers(pod).find(|container| container.name == main)?.state.as_ref()?.terminated.as_ref()?.exit_code)
}

/// Returns true for a pod that runs, or is still to.
pub(crate) fn is_live(pod: &Pod) -> bool {
    !is_terminating(pod) && !has_ended(pod)
}

pub(crate) fn label(pod: &Pod, name: &str) -> Option<String> {
    pod.metadata.labels.as_ref()?.get(name).cloned()
}
