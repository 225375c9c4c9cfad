//! Classifies failures of pods, and explains them. Pure.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Event, Pod};
use pod_guard::pod::{FENCED, MESSAGE};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::NodeName;
use protocol::incident::{IncidentKind, NodeIncident};

use super::pods::{
    CODE_CONTAINER, GUARD_CONTAINER, containers, is_terminating, main_container, name_of, node_of, phase,
    true_condition,
};

/// The reason of a pod, Job or RayJob that ran for longer than its `activeDeadlineSeconds`.
pub(crate) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

/// Returns the final state of an attempt that failed without running its program to an exit code.
pub(crate) fn failed(class: FailureClass, message: impl Into<String>) -> AttemptState {
    AttemptState::Failed { class, message: message.into(), exit_code: None }
}

/// Returns the final state of an attempt that failed by no fault of its submitter.
pub(crate) fn infrastructure(message: impl Into<String>) -> AttemptState {
    failed(FailureClass::Infrastructure, message)
}

/// Returns the final state of an attempt whose program failed with this exit code.
pub(crate) fn user(message: String, exit_code: i32) -> AttemptState {
    AttemptState::Failed { class: FailureClass::User, message, exit_code: Some(exit_code) }
}

/// Returns the final state of an attempt that failed because of what happened on a node.
pub(crate) fn on_node(node: Option<&str>, kind: IncidentKind, details: &str) -> AttemptState {
    match node.and_then(|node| NodeName::new(node).ok()) {
        Some(node) => NodeIncident { node, kind }.failure(details),
        None => infrastructure(details),
    }
}

/// Returns the message of a failure. It is empty for other states.
pub(crate) fn message_of(state: &AttemptState) -> &str {
    match state {
        AttemptState::Failed { message, .. } => message,
        _ => "",
    }
}

/// Returns true if a container can't be started because of its node's GPU driver, container runtime or disk.
pub(super) fn is_runtime_fault(message: &str) -> bool {
    const FAULTS: [&str; 6] = [
        "nvidia-container-cli: initialization error",
        "nvidia-container-cli: device error",
        "nvidia-container-cli: detection error",
        "failed to initialize NVML",
        "unresolvable CDI devices",
        "input/output error",
    ];
    FAULTS.iter().any(|fault| message.contains(fault))
}

/// Returns true if a message of Kubernetes is about an object that a pod uses and that does not exist.
/// Kubernetes has no reason or code for that.
pub(crate) fn names_missing_object(message: &str) -> bool {
    const KINDS: [&str; 5] = ["secret", "configmap", "persistentvolumeclaim", "serviceaccount", "RuntimeClass"];
    let is_missing = |kind: &str| {
        let is_not_found = |name: &str| name.split_once('"').is_some_and(|(_, rest)| rest.starts_with(" not found"));
        message.split(&format!("{kind} \"")).skip(1).any(is_not_found)
    };
    KINDS.into_iter().any(is_missing) || message.contains("no PriorityClass with name")
}

/// Returns true if a message with status 403 is from an admission plugin, a webhook or a policy. Those judge
/// the object, while authorization judges its sender.
pub(crate) fn is_denied_admission(message: &str) -> bool {
    let is_authorization = message.contains("User \"") && message.contains("\" cannot ");
    let by_policy =
        ["violates PodSecurity", "denied the request", "denied request"].iter().any(|text| message.contains(text));
    by_policy || (message.contains("is forbidden: ") && !is_authorization && !is_failed_admission(message))
}

/// Returns true if an admission plugin could not judge the object. Plugins report their own failed requests and cold
/// caches with status 403 too.
pub(crate) fn is_failed_admission(message: &str) -> bool {
    const SYMPTOMS: [&str; 13] = [
        "not yet ready to handle request",
        "caches not synchronized",
        "there was an error enforcing limit ranges",
        "the server was unable to",
        "the server is currently unable to",
        "the server has received too many requests",
        "an error on the server",
        "Internal error occurred",
        "Timeout: ",
        "context deadline exceeded",
        "storage is (re)initializing",
        "etcdserver: ",
        "Get \"https://",
    ];
    SYMPTOMS.iter().any(|symptom| message.contains(symptom))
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

/// Names a pod and its node.
fn described(pod: &Pod) -> String {
    let on = node_of(pod).map(|node| format!(" on {node}")).unwrap_or_default();
    format!("pod {}{on}", name_of(pod))
}

/// Returns the reason and the message in a pod's status.
fn status_reason(pod: &Pod) -> (&str, &str) {
    let status = pod.status.as_ref();
    let reason = status.and_then(|s| s.reason.as_deref()).unwrap_or_default();
    (reason, status.and_then(|s| s.message.as_deref()).unwrap_or_default())
}

/// Returns the name and the end of each container that has failed.
fn failed_containers(pod: &Pod) -> impl Iterator<Item = (&str, &ContainerStateTerminated)> {
    let ended = containers(pod).filter_map(|c| Some((c.name.as_str(), c.state.as_ref()?.terminated.as_ref()?)));
    ended.filter(|(_, end)| end.exit_code != 0)
}

/// Explains why a pod failed. Returns `None` if it has not.
pub(crate) fn pod_failure(pod: &Pod) -> Option<AttemptState> {
    if phase(pod) != "Failed" {
        return None;
    }
    if let Some(failure) = own_limit_failure(pod).or_else(|| disruption_failure(pod)) {
        return Some(failure);
    }
    let (reason, said) = status_reason(pod);
    let ended = || format!("{} was ended ({reason}): {said}", described(pod));
    Some(match Rejection::from_pod(pod) {
        Some(Rejection::Mismatch) => {
            failed(FailureClass::Capacity, format!("{} did not fit ({reason}): {said}", described(pod)))
        }
        Some(Rejection::NodeFault) => on_node(node_of(pod), IncidentKind::StartFailure, &ended()),
        None if reason.is_empty() => container_failure(pod)
            .unwrap_or_else(|| infrastructure(format!("{} failed without giving a reason", described(pod)))),
        None => on_node(node_of(pod), IncidentKind::Disruption, &ended()),
    })
}

/// The reason why a kubelet has not admitted a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The node lacks room or a label that this pod needs. Other workloads may well run there.
    Mismatch,
    /// The device plugin could not provide the devices that the node advertises, as after the loss of a GPU.
    NodeFault,
}

impl Rejection {
    pub(crate) fn from_pod(pod: &Pod) -> Option<Self> {
        match status_reason(pod).0 {
            _ if phase(pod) != "Failed" => None,
            "UnexpectedAdmissionError" => Some(Self::NodeFault),
            "NodeAffinity" | "NodePorts" => Some(Self::Mismatch),
            reason => reason.starts_with("OutOf").then_some(Self::Mismatch),
        }
    }
}

/// Explains the failure of a pod that exceeded a limit in its own manifest.
pub(crate) fn own_limit_failure(pod: &Pod) -> Option<AttemptState> {
    let (reason, said) = status_reason(pod);
    if exceeded_own_limit(reason, said) {
        return Some(failed(FailureClass::User, format!("{} was ended ({reason}): {said}", described(pod))));
    }
    let is_undisturbed = phase(pod) == "Failed" && reason.is_empty() && disruption_failure(pod).is_none();
    let (container, end) = first_failed(pod).filter(|_| is_undisturbed)?;
    (end.reason.as_deref() == Some("OOMKilled")).then(|| exit_failure(pod, container, end))
}

/// Explains the end of a pod that Kubernetes evicts or preempts, or that its node took with it. Nothing here can
/// result from a plain deletion, such as the agent's own.
pub(crate) fn disruption_failure(pod: &Pod) -> Option<AttemptState> {
    let (reason, said) = status_reason(pod);
    // The condition alone may be left from a preemption that never happened.
    let is_ending = is_terminating(pod) || phase(pod) == "Failed";
    let (reason, message) = match true_condition(pod, "DisruptionTarget") {
        Some(condition) if is_ending || condition.reason.as_deref() == Some("TerminationByKubelet") => {
            (condition.reason.as_deref().unwrap_or("disrupted"), condition.message.as_deref().unwrap_or(said))
        }
        _ if matches!(reason, "Evicted" | "Preempting" | "Terminated" | "NodeShutdown") => (reason, said),
        _ => {
            // That is how containerd reports the containers that it had before a reboot.
            let is_lost = |end: &ContainerStateTerminated| end.reason.as_deref() == Some("Unknown");
            failed_containers(pod).find(|(_, end)| is_lost(end))?;
            let details = format!("{} did not survive a restart of its node", described(pod));
            return Some(on_node(node_of(pod), IncidentKind::Loss, &details));
        }
    };
    let kind = match reason {
        "DeletionByPodGC" => IncidentKind::Loss,
        _ if reason == "NodeShutdown" || message.contains("imminent node shutdown") => IncidentKind::Notice,
        _ => IncidentKind::Disruption,
    };
    Some(on_node(node_of(pod), kind, &format!("{} was disrupted ({reason}): {message}", described(pod))))
}

/// Explains the end of a pod that somebody else deleted.
pub(crate) fn deletion_failure(pod: &Pod) -> AttemptState {
    infrastructure(format!("{} was deleted by somebody else", described(pod)))
}

/// Explains the failure of a pod's containers, even while others still run.
pub(super) fn container_failure(pod: &Pod) -> Option<AttemptState> {
    first_failed(pod).map(|(container, end)| exit_failure(pod, container, end))
}

/// Explains the failure of a pod, or that of its program while a sidecar keeps the pod running.
pub(crate) fn member_failure(pod: &Pod) -> Option<AttemptState> {
    pod_failure(pod).or_else(|| container_failure(pod))
}

/// Returns true if a guard has ended a pod. Its exit code is not the program's then.
pub(crate) fn was_fenced(pod: &Pod) -> bool {
    failed_containers(pod)
        .any(|(_, end)| end.exit_code == FENCED && end.message.as_deref().is_some_and(|said| said.starts_with(MESSAGE)))
}

/// Explains the last failure of a container that its kubelet has restarted.
pub(crate) fn last_crash_failure(pod: &Pod) -> Option<AttemptState> {
    containers(pod).find_map(|container| {
        let end = container.last_state.as_ref()?.terminated.as_ref().filter(|end| end.exit_code != 0)?;
        Some(exit_failure(pod, &container.name, end))
    })
}

/// Returns the main container if it has failed, else the one that failed first.
pub(crate) fn first_failed(pod: &Pod) -> Option<(&str, &ContainerStateTerminated)> {
    let main = main_container(pod);
    failed_containers(pod).min_by_key(|(name, end)| (Some(*name) != main, end.finished_at.as_ref().map(|t| t.0)))
}

fn exit_failure(pod: &Pod, container: &str, end: &ContainerStateTerminated) -> AttemptState {
    let node = node_of(pod);
    let pod = described(pod);
    let said = end.message.as_deref().unwrap_or_default();
    if container == GUARD_CONTAINER {
        return infrastructure(format!("{pod} could not be prepared for failover: {}", said.trim()));
    }
    if container == CODE_CONTAINER {
        let class =
            if end.exit_code == pod_guard::pod::BAD_CODE { FailureClass::User } else { FailureClass::Infrastructure };
        return failed(class, format!("{pod} has not got its code: {}", said.trim().trim_start_matches(MESSAGE)));
    }
    let code = end.exit_code;
    if code == FENCED
        && let Some(said) = said.strip_prefix(MESSAGE)
    {
        return infrastructure(format!("{pod} stopped itself: {}", said.trim()));
    }
    let more = end.message.as_deref().map(|m| format!(": {}", m.trim())).unwrap_or_default();
    match end.reason.as_deref().unwrap_or_default() {
        // The container exceeded the limit of its own memory cgroup.
        "OOMKilled" => {
            user(format!("container {container} of {pod} exceeded its memory limit and was killed{more}"), code)
        }
        // The kubelet can't find the container any more.
        "ContainerStatusUnknown" => infrastructure(format!("{pod} was lost{more}")),
        "StartError" | "ContainerCannotRun" if is_runtime_fault(said) => {
            on_node(node, IncidentKind::StartFailure, &format!("container {container} of {pod}{more}"))
        }
        "Error" | "" => user(format!("container {container} of {pod} exited with {code}{more}"), code),
        reason => user(format!("container {container} of {pod} exited with {code} ({reason}){more}"), code),
    }
}

/// Returns the failure that caused those of the other pods: a disrupted pod before a failed
/// program, which may have failed because of the disruption; otherwise the earliest. Pods that were
/// merely deleted come last, because a controller does that in response to a failure.
pub(crate) fn root_cause<'a>(pods: impl Iterator<Item = &'a Pod>) -> Option<AttemptState> {
    let failed = pods.filter_map(|pod| Some((pod, pod_failure(pod)?)));
    let ended_at = |pod: &Pod| {
        let ends =
            containers(pod).filter_map(|c| c.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref().map(|t| t.0));
        ends.min()
    };
    let class = |state: &AttemptState| match state {
        AttemptState::Failed { class, .. } => std::cmp::Reverse(*class),
        _ => std::cmp::Reverse(FailureClass::User),
    };
    let was_deleted = |pod: &Pod| is_terminating(pod) && disruption_failure(pod).is_none();
    failed
        .min_by_key(|(pod, state)| {
            (was_deleted(pod), class(state), ended_at(pod).is_none(), ended_at(pod), name_of(pod))
        })
        .map(|(_, state)| state)
}

/// Why pods don't exist or don't start, as a controller or kubelet reports it in events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodObstacle {
    /// The class of the failure if the obstacle persists.
    pub class: FailureClass,
    /// The words of the event.
    pub message: String,
}

/// Returns why a controller can't create pods, by the events of the object whose pods they are. Its
/// last event counts, because the Job controller and KubeRay retry without end.
pub(crate) fn creation_obstacle(events: Vec<Event>) -> Option<PodObstacle> {
    const REASONS: [&str; 4] = ["FailedCreate", "FailedCreatePod", "FailedToCreateHeadPod", "FailedToCreateWorkerPod"];
    let failures = events.into_iter().filter(|event| event.reason.as_deref().is_some_and(|r| REASONS.contains(&r)));
    let message = failures.max_by_key(|event| event.last_timestamp.as_ref().map(|at| at.0))?.message?;
    let class = if message.contains("exceeded quota") { FailureClass::Capacity } else { FailureClass::User };
    Some(PodObstacle { class, message })
}

/// The state of a pod's start according to its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartEvent {
    /// The words of the event.
    pub message: String,
    /// `None` while an image is being pulled.
    pub error: Option<StartError>,
}

/// Why a pod that has a node does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartError {
    /// The workload names something that doesn't exist.
    Workload,
    /// A volume can't be mounted, which may be due to the volume as well as to the node.
    Storage,
    /// The node can't create the pod's sandbox, or prepare its devices.
    Node,
}

/// Returns why a pod does not start, by its events. Only the last one counts: the kubelet pulls images once it has the
/// volumes and the sandbox, so any later event means that a retry succeeded.
pub(crate) fn latest_start_event(events: Vec<Event>) -> Option<StartEvent> {
    let is_of_node = |event: &Event| {
        let component = event.source.as_ref().and_then(|source| source.component.as_deref());
        matches!(component.or(event.reporting_component.as_deref()), Some("kubelet" | "attachdetach-controller"))
    };
    let order = |event: &Event| {
        let is_pull = matches!(event.reason.as_deref(), Some("Pulling" | "Pulled"));
        (event.last_timestamp.as_ref().map(|at| at.0), is_pull, start_error(event).is_some())
    };
    let last = events.into_iter().filter(is_of_node).max_by_key(order)?;
    let error = start_error(&last);
    let message = last.message.filter(|_| error.is_some() || last.reason.as_deref() == Some("Pulling"))?;
    Some(StartEvent { message, error })
}

/// Returns whether the last pull of a pod is yet to fail, or `None` if its events don't tell.
pub(crate) fn is_pulling(events: &[Event]) -> Option<bool> {
    let pulls = events.iter().filter_map(|event| {
        let has_failed = match event.reason.as_deref()? {
            "Pulling" => false,
            "Failed" | "BackOff" => true,
            _ => return None,
        };
        Some((event.last_timestamp.as_ref()?.0, has_failed))
    });
    pulls.max().map(|(_, has_failed)| !has_failed)
}

fn start_error(event: &Event) -> Option<StartError> {
    let says = |text: &str| event.message.as_deref().is_some_and(|message| message.contains(text));
    match event.reason.as_deref()? {
        "FailedMount" if says("not found in the list of registered CSI drivers") => Some(StartError::Storage),
        "FailedMount" if says("not found") || says("non-existent") => Some(StartError::Workload),
        "FailedMount" | "FailedAttachVolume" | "FailedMapVolume" => Some(StartError::Storage),
        // A sysctl, a network attachment or a memory limit in the pod's own manifest.
        "FailedCreatePodSandBox" if says("sysctl") || says("network-attachment-definition") || says("OOM-killed") => {
            Some(StartError::Workload)
        }
        "FailedCreatePodSandBox" | "FailedCreatePodContainer" | "NetworkNotReady" | "FailedPrepareDynamicResources" => {
            Some(StartError::Node)
        }
        _ => None,
    }
}
