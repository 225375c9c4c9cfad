//! Classifies failures of pods, and explains them. Pure.

use k8s_openapi::api::core::v1::{Event, Pod};
use pod_guard::pod::{FENCED, MESSAGE};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;

use super::pods::{GUARD_CONTAINER, containers, name_of, node_of, phase, true_condition};

/// The start of the reasons with which a kubelet rejects a pod because the node lacks capacity,
/// such as `OutOfcpu`.
const OUT_OF: &str = "OutOf";
/// The reason of a pod, Job or RayJob that ran for longer than its `activeDeadlineSeconds`.
pub(super) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

/// Returns the final state of an attempt that failed without running its program to an exit code.
pub(super) fn failed(class: FailureClass, message: impl Into<String>) -> AttemptState {
    AttemptState::Failed { class, message: message.into(), exit_code: None }
}

/// Returns the final state of an attempt that failed by no fault of its submitter.
pub(super) fn infrastructure(message: impl Into<String>) -> AttemptState {
    failed(FailureClass::Infrastructure, message)
}

/// Returns the final state of an attempt whose program failed with this exit code.
pub(super) fn user(message: String, exit_code: i32) -> AttemptState {
    AttemptState::Failed { class: FailureClass::User, message, exit_code: Some(exit_code) }
}

/// Returns true if a message of Kubernetes is about an object that a pod uses and that does not exist.
/// Kubernetes has no reason or code for that.
pub(super) fn names_missing_object(message: &str) -> bool {
    const KINDS: [&str; 5] = ["secret", "configmap", "persistentvolumeclaim", "serviceaccount", "RuntimeClass"];
    let is_missing = |kind: &str| {
        let is_not_found = |name: &str| name.split_once('"').is_some_and(|(_, rest)| rest.starts_with(" not found"));
        message.split(&format!("{kind} \"")).skip(1).any(is_not_found)
    };
    KINDS.into_iter().any(is_missing) || message.contains("no PriorityClass with name")
}

/// Returns true if a message with status 403 is from an admission plugin, a webhook or a policy. Those judge
/// the object, while authorization judges its sender.
pub(super) fn is_denied_admission(message: &str) -> bool {
    let is_authorization = message.contains("User \"") && message.contains("\" cannot ");
    let by_policy =
        ["violates PodSecurity", "denied the request", "denied request"].iter().any(|text| message.contains(text));
    by_policy || (message.contains("is forbidden: ") && !is_authorization)
}

/// Returns true if a kubelet ended a pod because of a limit in the pod's own manifest.
fn exceeded_own_limit(reason: &str, message: &str) -> bool {
    const STORAGE: [&str; 3] = [
        "exceeded its local ephemeral storage limit",
        "ephemeral local storage usage exceeds",
        "Usage of EmptyDir volume",
    ];
    reason == DEADLINE_EXCEEDED || (reason == "Evicted" && STORAGE.iter().any(|text| message.contains(text)))
}

/// Explains why a pod failed. Returns `None` if it has not.
pub(super) fn of_pod(pod: &Pod) -> Option<AttemptState> {
    if phase(pod) != "Failed" {
        return None;
    }
    let name = name_of(pod);
    let on = node_of(pod).map(|node| format!(" on {node}")).unwrap_or_default();
    let status = pod.status.as_ref();
    let reason = status.and_then(|s| s.reason.as_deref()).unwrap_or_default();
    let said = status.and_then(|s| s.message.as_deref()).unwrap_or_default();
    if exceeded_own_limit(reason, said) {
        return Some(failed(FailureClass::User, format!("pod {name}{on} was ended ({reason}): {said}")));
    }
    if let Some(disrupted) = true_condition(pod, "DisruptionTarget") {
        let reason = disrupted.reason.as_deref().unwrap_or("disrupted");
        let message = disrupted.message.as_deref().unwrap_or_default();
        return Some(infrastructure(format!("pod {name}{on} was disrupted ({reason}): {message}")));
    }
    if reason.starts_with(OUT_OF) {
        let message = format!("pod {name} did not fit{on} ({reason}): {said}");
        return Some(failed(FailureClass::Capacity, message));
    }
    if !reason.is_empty() {
        return Some(infrastructure(format!("pod {name}{on} was ended ({reason}): {said}")));
    }
    let ended = containers(pod).filter_map(|c| Some((c, c.state.as_ref()?.terminated.as_ref()?)));
    let failed =
        ended.filter(|(_, end)| end.exit_code != 0).min_by_key(|(_, end)| end.finished_at.as_ref().map(|t| t.0));
    let Some((container, end)) = failed else {
        return Some(infrastructure(format!("pod {name}{on} failed without giving a reason")));
    };
    let container = &container.name;
    if container == GUARD_CONTAINER {
        let said = end.message.as_deref().unwrap_or_default();
        return Some(infrastructure(format!("the guard could not be copied into pod {name}{on}: {}", said.trim())));
    }
    let code = end.exit_code;
    let reason = end.reason.as_deref().unwrap_or_default();
    if code == FENCED
        && let Some(said) = end.message.as_deref().and_then(|message| message.strip_prefix(MESSAGE))
    {
        return Some(infrastructure(format!("the guard of pod {name}{on} ended it: {}", said.trim())));
    }
    let more = end.message.as_deref().map(|m| format!(": {}", m.trim())).unwrap_or_default();
    Some(match reason {
        // The container exceeded the limit of its own memory cgroup.
        "OOMKilled" => user(
            format!("container {container} of pod {name}{on} exceeded its memory limit and was killed{more}"),
            code,
        ),
        // The kubelet can't find the container any more.
        "ContainerStatusUnknown" => infrastructure(format!("pod {name}{on} was lost{more}")),
        "Error" | "" => user(format!("container {container} of pod {name}{on} exited with {code}{more}"), code),
        _ => user(format!("container {container} of pod {name}{on} exited with {code} ({reason}){more}"), code),
    })
}

/// Returns the failure that caused those of the other pods: a disrupted pod before a failed
/// program, which may have failed because of the disruption; otherwise the earliest.
pub(super) fn root_cause<'a>(pods: impl Iterator<Item = &'a Pod>) -> Option<AttemptState> {
    let failed = pods.filter_map(|pod| Some((pod, of_pod(pod)?)));
    let ended_at = |pod: &Pod| {
        let ends =
            containers(pod).filter_map(|c| c.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref().map(|t| t.0));
        ends.min()
    };
    let class = |state: &AttemptState| match state {
        AttemptState::Failed { class, .. } => std::cmp::Reverse(*class),
        _ => std::cmp::Reverse(FailureClass::User),
    };
    failed
        .min_by_key(|(pod, state)| (class(state), ended_at(pod).is_none(), ended_at(pod), name_of(pod).to_owned()))
        .map(|(_, state)| state)
}

/// Why pods don't exist or don't start, as a controller or kubelet reports it in events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PodObstacle {
    /// The class of the failure if the obstacle persists.
    pub class: FailureClass,
    /// The words of the event.
    pub message: String,
}

/// Returns why a controller can't create pods, by the events of the object whose pods they are. Its
/// last event counts, because the Job controller and KubeRay retry without end.
pub(super) fn of_pod_creation(events: Vec<Event>) -> Option<PodObstacle> {
    const REASONS: [&str; 3] = ["FailedCreate", "FailedToCreateHeadPod", "FailedToCreateWorkerPod"];
    let failures = events.into_iter().filter(|event| event.reason.as_deref().is_some_and(|r| REASONS.contains(&r)));
    let message = failures.max_by_key(|event| event.last_timestamp.as_ref().map(|at| at.0))?.message?;
    let class = if message.contains("exceeded quota") { FailureClass::Capacity } else { FailureClass::User };
    Some(PodObstacle { class, message })
}

/// Returns why a pod's volumes can't be mounted, by the events of that pod. Only the kubelet's last
/// event counts: it pulls images once the volumes are mounted, so any later event means that a
/// retry succeeded.
pub(super) fn of_volumes(events: Vec<Event>) -> Option<PodObstacle> {
    const FAILED_MOUNT: &str = "FailedMount";
    let is_kubelets = |event: &Event| {
        let component = event.source.as_ref().and_then(|source| source.component.as_deref());
        component.or(event.reporting_component.as_deref()) == Some("kubelet")
    };
    let has_failed = |event: &Event| event.reason.as_deref() == Some(FAILED_MOUNT);
    let events = events.into_iter().filter(is_kubelets);
    let last = events.max_by_key(|event| (event.last_timestamp.as_ref().map(|at| at.0), !has_failed(event)))?;
    let message = last.message.clone().filter(|_| has_failed(&last))?;
    // The workload names an object that doesn't exist. Other errors are between the node and its
    // storage.
    let is_missing = message.contains("not found") || message.contains("non-existent");
    let class = if is_missing { FailureClass::User } else { FailureClass::Infrastructure };
    Some(PodObstacle { class, message })
}
