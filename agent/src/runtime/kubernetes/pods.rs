//! Reads the status of single pods. Pure.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use protocol::errors::FailureClass;

use super::labels::GROUP;

/// The init container that copies the guard into a pod.
pub(super) const GUARD_CONTAINER: &str = "tidewater-guard";

/// Returns the pod's name.
pub(super) fn name_of(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the group to which the pod belongs.
pub(super) fn group_of(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(GROUP).map(String::as_str)
}

/// Returns the node to which the pod is bound.
pub(super) fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns the pod's phase.
pub(super) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Returns all conditions.
pub(super) fn conditions(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
    pod.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// Returns the condition of this type if it is true.
pub(super) fn true_condition<'a>(pod: &'a Pod, condition: &str) -> Option<&'a PodCondition> {
    conditions(pod).find(|c| c.type_ == condition && c.status == "True")
}

/// Returns the states of all containers, init containers first.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.iter();
    status.flat_map(|s| s.init_container_statuses.iter().flatten().chain(s.container_statuses.iter().flatten()))
}

/// Returns whether the pod is being deleted.
pub(super) fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Returns whether a container of a deleted pod ended by SIGKILL, and not for lack of memory, or outlasted its grace
/// period. Then the kubelet signals its first process, such as Spark's JVM, whose orderly exit kills the others.
/// `before` is the pod as it was last seen.
pub(super) fn was_killed(pod: &Pod, before: Option<&Pod>) -> bool {
    // Later deletions move the timestamp: the kubelet's, which has no grace period, and the agent's cleanup.
    let has_ended = |pod: &Pod| matches!(phase(pod), "Succeeded" | "Failed");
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
pub(super) fn is_up(pod: &Pod) -> bool {
    match phase(pod) {
        "Succeeded" => true,
        "Running" => !is_terminating(pod) && containers(pod).all(has_started),
        _ => false,
    }
}

fn has_started(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some() || state.terminated.is_some())
}

/// Returns whether the pod has a scheduling gate, or had one when the scheduler last looked at it.
pub(super) fn was_gated(pod: &Pod) -> bool {
    conditions(pod).any(|c| c.type_ == "PodScheduled" && c.reason.as_deref() == Some("SchedulingGated"))
}

/// The reason why a pod is not up.
pub(super) struct PodWait {
    /// The wait's object, for people.
    pub waiting_for: String,
    /// The class of the failure if the wait may never end by itself.
    pub stuck: Option<FailureClass>,
}

/// Returns what a pod that is not up waits for.
pub(super) fn wait_of(pod: &Pod) -> PodWait {
    let name = name_of(pod);
    let unschedulable = conditions(pod).find(|c| c.type_ == "PodScheduled" && c.status == "False");
    if let Some(condition) = unschedulable {
        let message = condition.message.as_deref().or(condition.reason.as_deref()).unwrap_or_default();
        let waiting_for = format!("a node for pod {name}: {message}");
        return PodWait { waiting_for, stuck: (!was_gated(pod)).then_some(FailureClass::Capacity) };
    }
    let waiting = containers(pod).find_map(|c| Some((c, c.state.as_ref()?.waiting.as_ref()?)));
    if let Some((container, waiting)) = waiting {
        let reason = waiting.reason.as_deref().unwrap_or_default();
        let message = waiting.message.as_deref().unwrap_or_default();
        let stuck = match reason {
            "" | "ContainerCreating" | "PodInitializing" => None,
            // The guard's image comes from the agent's settings, not from the workload.
            _ if container.name == GUARD_CONTAINER => Some(FailureClass::Infrastructure),
            _ => Some(FailureClass::User),
        };
        let waiting_for = format!("container {} of pod {name} ({reason}) {message}", container.name);
        return PodWait { waiting_for: waiting_for.trim_end().to_owned(), stuck };
    }
    let waiting_for = match node_of(pod) {
        Some(node) => format!("{node} to start pod {name}"),
        None => format!("a node for pod {name}"),
    };
    PodWait { waiting_for, stuck: None }
}

/// Returns whether a pod that is not up may never be: it has no node, or its containers can't
/// start.
pub(super) fn is_stuck(pod: &Pod) -> bool {
    node_of(pod).is_none() || wait_of(pod).stuck.is_some()
}
