//! What a single pod waits for, for how long it may, and whose failure it is afterwards. Pure.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;

use super::failure;
use super::pods::{
    CODE_CONTAINER, GUARD_CONTAINER, conditions, containers, gates, has_started, is_terminating, is_up, main_exit,
    name_of, node_of, phase, was_gated,
};
use crate::kube::NodeHealth;

/// How long a wait may last, shortest first. The settings have the times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Patience {
    /// A quota has room for only a part of a new gang, and that part has started.
    PartialStart,
    /// The attempt is very unlikely to get on.
    Brief,
    /// Kubernetes reports an error, and keeps trying.
    Error,
    /// A controller, an operator or the scheduler does nothing.
    Controller,
    /// The Job controller does nothing, but may be delaying the replacement of a failed pod.
    BackOff,
    /// A pull has failed, and the next one is in progress. Its time counts from the first error.
    RepeatedPull,
    /// A node is at work, as far as anybody can tell, for example with a large image.
    Pull,
    /// A running pod's node is not ready. Kubernetes evicts the pod after five minutes, unless the pod tolerates more
    /// or so many nodes are silent that the fault is probably not theirs. The program may be unharmed then.
    Outage,
}

/// Whose failure it is if a wait lasts too long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Blame {
    /// No single node's.
    Class(FailureClass),
    /// That of this node.
    Node(String, IncidentKind),
    /// A member has failed with this state, and nobody ends the attempt for it.
    Member(AttemptState),
}

/// The limit of a wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Limit {
    pub patience: Patience,
    pub blame: Blame,
    /// True for a crash loop, whose time keeps running during the moments in which the container is up.
    pub is_loop: bool,
}

impl Limit {
    pub(crate) fn new(patience: Patience, blame: Blame) -> Self {
        Self { patience, blame, is_loop: false }
    }

    pub(crate) fn with_class(patience: Patience, class: FailureClass) -> Self {
        Self::new(patience, Blame::Class(class))
    }
}

/// The reason why a pod does not do its work, or does not end.
pub(crate) struct PodWait {
    /// The wait's object, for people.
    pub waiting_for: String,
    /// `None` if the workload's own programs decide how long it takes.
    pub limit: Option<Limit>,
}

impl PodWait {
    fn new(waiting_for: String, limit: impl Into<Option<Limit>>) -> Self {
        Self { waiting_for, limit: limit.into() }
    }
}

/// Returns what a pod waits for, if anything. `health` is that of its node, unless it is healthy.
pub(crate) fn find_wait(pod: &Pod, health: Option<&NodeHealth>) -> Option<PodWait> {
    let name = name_of(pod);
    if phase(pod) == "Succeeded" {
        return None;
    }
    if let Some(failure) = failure::pod_failure(pod) {
        let waiting_for = format!("its controller to act on a failure: {}", failure::message_of(&failure));
        return Some(PodWait::new(waiting_for, Limit::new(Patience::Brief, Blame::Member(failure))));
    }
    if let Some(wait) = for_scheduler(pod) {
        return Some(wait);
    }
    let node = node_of(pod)?;
    if let Some(NodeHealth::Lost(why)) = health {
        let patience = if is_up(pod) { Patience::Outage } else { Patience::Error };
        let limit = Limit::new(patience, Blame::Node(node.to_owned(), IncidentKind::Loss));
        return Some(PodWait::new(format!("{node}, the node of pod {name}: {why}"), limit));
    }
    if is_terminating(pod) {
        return Some(PodWait::new(format!("the end of pod {name}, which is being deleted"), None));
    }
    if let Some(wait) = for_other_containers(pod).or_else(|| for_error(pod, node)) {
        return Some(wait);
    }
    (!is_up(pod)).then(|| for_start(pod, node))
}

/// Returns whether a pod that is not up may never be: it has no node, or its containers can't start.
pub(crate) fn is_stuck(pod: &Pod) -> bool {
    node_of(pod).is_none_or(|node| for_error(pod, node).is_some())
}

fn for_scheduler(pod: &Pod) -> Option<PodWait> {
    let name = name_of(pod);
    // The condition outlasts the gates until the scheduler looks at the pod.
    let is_outdated = was_gated(pod) && gates(pod).is_empty();
    let Some(condition) = conditions(pod).find(|c| c.type_ == "PodScheduled" && c.status == "False" && !is_outdated)
    else {
        let limit = Limit::with_class(Patience::Controller, FailureClass::Infrastructure);
        return node_of(pod).is_none().then(|| PodWait::new(format!("a node for pod {name}"), limit));
    };
    let message = condition.message.as_deref().or(condition.reason.as_deref()).unwrap_or_default();
    let limit = (!was_gated(pod)).then(|| Limit::with_class(Patience::Error, FailureClass::Capacity));
    let gates: String = gates(pod).iter().map(|gate| format!(" ({})", gate.name)).collect();
    Some(PodWait::new(format!("a node for pod {name}: {message}{gates}"), limit))
}

/// Returns the wait of a pod with containers that have exited and others that run. Kubernetes calls it running.
fn for_other_containers(pod: &Pod) -> Option<PodWait> {
    let name = name_of(pod);
    let regular = || pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let running = &regular().find(|container| is_running(container))?.name;
    match main_exit(pod) {
        Some(0) => {
            let hint = "if it is a sidecar, make it an init container with restartPolicy: Always";
            let waiting_for = format!("container {running} of pod {name} to exit like the main one ({hint})");
            Some(PodWait::new(waiting_for, None))
        }
        Some(_) => {
            let failure = failure::container_failure(pod)?;
            let waiting_for = format!("container {running} to exit, because {}", failure::message_of(&failure));
            Some(PodWait::new(waiting_for, Limit::new(Patience::Brief, Blame::Member(failure))))
        }
        // The main container may still finish days of work.
        None => {
            let (failed, code) = regular().find_map(|c| Some((&c.name, exit_code(c).filter(|code| *code != 0)?)))?;
            Some(PodWait::new(format!("the end of pod {name}, whose container {failed} exited with {code}"), None))
        }
    }
}

/// Returns the wait for a container that the kubelet fails to start.
fn for_error(pod: &Pod, node: &str) -> Option<PodWait> {
    let (container, reason, message) = containers(pod).find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|r| !matches!(*r, "" | "ContainerCreating" | "PodInitializing"));
        Some((&container.name, reason?, waiting.message.as_deref().unwrap_or_default()))
    })?;
    let blame = if failure::is_runtime_fault(message) {
        Blame::Node(node.to_owned(), IncidentKind::StartFailure)
    } else if message.contains("no space left on device") {
        // Another node may have room. The image may also be too large for any, so this is no defect of the node.
        Blame::Node(node.to_owned(), IncidentKind::Disruption)
    } else if [GUARD_CONTAINER, CODE_CONTAINER].contains(&container.as_str()) {
        // The guard's image comes from the agent's settings, not from the workload.
        Blame::Class(FailureClass::Infrastructure)
    } else {
        Blame::Class(FailureClass::User)
    };
    let waiting_for = format!("container {container} of pod {} ({reason}) {message}", name_of(pod));
    let limit = Limit { patience: Patience::Error, blame, is_loop: reason == "CrashLoopBackOff" };
    Some(PodWait::new(waiting_for.trim_end().to_owned(), (!is_at_work(pod)).then_some(limit)))
}

/// Returns whether a pod's status shows a failed pull. It still does during the next one.
pub(crate) fn has_pull_error(pod: &Pod) -> bool {
    let mut reasons = containers(pod).filter_map(|c| c.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    reasons.any(|reason| matches!(reason, "ErrImagePull" | "ImagePullBackOff" | "RegistryUnavailable"))
}

/// Returns whether a pod's program runs, so that only sidecars can be waiting. It may well finish without them.
fn is_at_work(pod: &Pod) -> bool {
    let regular = || pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    regular().any(is_running) && regular().all(has_started)
}

/// Returns the wait of a pod whose status shows no error.
fn for_start(pod: &Pod, node: &str) -> PodWait {
    let name = name_of(pod);
    let is_initialized = conditions(pod).any(|c| c.type_ == "Initialized" && c.status == "True");
    let init_containers = || pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    // In a pod that is never restarted, kubelets 1.34 show a crashing sidecar as exited, without `CrashLoopBackOff`.
    if let Some(last) = init_containers().rev().find(|container| !is_initialized && has_started(container))
        && let Some(code) = exit_code(last).filter(|code| *code != 0 && last.restart_count > 0)
    {
        let limit = Limit { is_loop: true, ..Limit::with_class(Patience::Error, FailureClass::User) };
        return PodWait::new(format!("sidecar {} of pod {name}, which keeps exiting with {code}", last.name), limit);
    }
    // Sidecars that started earlier run too.
    if let Some(running) = init_containers().rev().find(|container| !is_initialized && is_running(container)) {
        return PodWait::new(format!("init container {} of pod {name} to finish", running.name), None);
    }
    let limit = Limit::new(Patience::Pull, Blame::Node(node.to_owned(), IncidentKind::Disruption));
    PodWait::new(format!("{node} to start pod {name}"), limit)
}

fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn exit_code(container: &ContainerStatus) -> Option<i32> {
    Some(container.state.as_ref()?.terminated.as_ref()?.exit_code)
}
