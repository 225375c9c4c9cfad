//! Pods whose objects are gone, although no kubelet has reported the end of their containers. They
//! may still run. Pure.
//!
//! Kubelets delete a pod's object only once its containers have ended and its status says so. But
//! others delete it earlier: `kubectl delete --force`, and Kubernetes' pod garbage collector, if the
//! pod's node was deleted. The latter also sets the phase to `Failed`, so the phase proves nothing.

use k8s_openapi::api::core::v1::{Event, Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use protocol::ids::{MonotonicMs, UnixMs};

use super::pods::{containers, is_terminating, name_of, node_of, phase, true_condition};

/// Kubernetes' taint for a node that is off, as a person or a controller has checked.
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The reason in the pod garbage collector's condition.
const COLLECTED: &str = "DeletionByPodGC";
/// The reason of the event with which Kubernetes' cloud controller deletes a node whose machine does
/// not exist any more.
const MACHINE_GONE: &str = "DeletingNode";
/// The reasons of Karpenter's events about a machine that the cloud is going to stop, whatever anybody does.
pub(crate) const INTERRUPTIONS: [&str; 4] =
    ["SpotInterrupted", "CapacityReservationInstanceInterrupted", "InstanceStopping", "InstanceTerminating"];
/// The reason of Karpenter's event about a machine that fails its health checks or is due for maintenance. Karpenter
/// drains it, but it may stay on.
pub(crate) const UNHEALTHY: &str = "InstanceUnhealthy";
/// The time after which an interrupted or terminated machine is certainly off, in ms. The longest notice is two minutes.
const RECLAIM_MS: u64 = 300_000;
/// The grace period of pods that don't name one, in seconds.
pub(crate) const DEFAULT_GRACE_S: u32 = 30;

/// A pod that may still run on its node.
#[derive(Debug, Clone, PartialEq, Eq, ::record::Record)]
pub(crate) struct DepartedPod {
    /// The pod's name.
    pub name: String,
    /// The node to which it was bound.
    pub node: String,
    /// Its creation, by the API server's clock.
    pub created_at: UnixMs,
    /// The time in seconds that its kubelet gives it to end.
    pub grace_s: u32,
}

impl DepartedPod {
    /// Returns the pod if it may still run, by the last state of its object.
    pub(crate) fn from_pod(pod: &Pod) -> Option<Self> {
        let node = node_of(pod).filter(|_| !is_known_to_have_stopped(pod))?;
        let grace = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
        Some(Self {
            name: name_of(pod).to_owned(),
            node: node.to_owned(),
            created_at: created_at(&pod.metadata).unwrap_or_default(),
            grace_s: u32::try_from(grace.unwrap_or(i64::from(DEFAULT_GRACE_S))).unwrap_or(0),
        })
    }
}

/// Returns when an object was created.
pub(crate) fn created_at(metadata: &ObjectMeta) -> Option<UnixMs> {
    u64::try_from(metadata.creation_timestamp.as_ref()?.0.as_millisecond()).ok().map(UnixMs)
}

/// Returns whether the kubelet has reported that no container of the pod runs or will be started.
fn is_known_to_have_stopped(pod: &Pod) -> bool {
    let states = || containers(pod).map(|container| container.state.as_ref());
    if states().any(|state| state.is_some_and(|state| state.running.is_some())) {
        return false;
    }
    // A pod without containers in its status may just be starting them.
    let all_ended =
        states().next().is_some() && states().all(|state| state.is_some_and(|state| state.terminated.is_some()));
    if all_ended && is_terminating(pod) {
        return true;
    }
    let is_collected = true_condition(pod, "DisruptionTarget").is_some_and(|c| c.reason.as_deref() == Some(COLLECTED));
    matches!(phase(pod), "Succeeded" | "Failed") && (all_ended || !is_collected)
}

/// The state of a node with a departed pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// Its kubelet works.
    Ready,
    /// Its kubelet is silent or broken.
    NotReady,
    /// Its object does not exist.
    Deleted,
    /// Its object was deleted after the cloud had announced or accepted the end of its machine. Karpenter may do that
    /// before the cloud controller.
    Reclaimed,
    /// Its machine is off or does not exist, so nothing runs there.
    Off,
}

impl NodeState {
    /// Returns the state by the node's object.
    pub(crate) fn from_node(node: Option<&Node>) -> Self {
        let Some(node) = node else { return NodeState::Deleted };
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.filter(|c| c.type_ == "Ready").any(|c| c.status == "True");
        match is_ready {
            true => NodeState::Ready,
            false if taints.any(|taint| taint.key == OUT_OF_SERVICE) => NodeState::Off,
            false => NodeState::NotReady,
        }
    }

    /// Returns the state of a deleted node by its events, and by when Karpenter had its machine terminated. `since` is
    /// the creation of a pod there: earlier news is about an earlier machine. The deletion alone proves nothing, even
    /// with Karpenter's finalizer, because people remove finalizers by hand.
    pub(crate) fn from_deleted_node(events: &[Event], terminated_at: Option<UnixMs>, since: UnixMs) -> Self {
        let is_later = |event: &Event| {
            let time = event.last_timestamp.as_ref().map(|time| time.0.as_millisecond());
            time.and_then(|ms| u64::try_from(ms).ok()).is_some_and(|ms| ms >= since.0)
        };
        let has = |reason: &str| events.iter().any(|event| event.reason.as_deref() == Some(reason) && is_later(event));
        if has(MACHINE_GONE) {
            NodeState::Off
        } else if INTERRUPTIONS.into_iter().any(has) || terminated_at >= Some(since) {
            NodeState::Reclaimed
        } else {
            NodeState::Deleted
        }
    }
}

/// Collects the proof that the departed pods of one node have ended.
#[derive(Debug, Default)]
pub(crate) struct NodeProof {
    ready_since: Option<MonotonicMs>,
    reclaimed_since: Option<MonotonicMs>,
}

impl NodeProof {
    /// Returns whether the pods have certainly ended, now that the node has this state.
    ///
    /// A kubelet ends all pods that the API server does not know. A node that stays ready for
    /// `margin_ms` had a working kubelet within that time: otherwise the node controller would have
    /// marked it. The kubelet then gives a pod `grace_s` to end.
    pub(crate) fn is_complete(&mut self, state: NodeState, grace_s: u32, margin_ms: u64, now: MonotonicMs) -> bool {
        match state {
            NodeState::Off => true,
            NodeState::Ready => {
                let since = *self.ready_since.get_or_insert(now);
                now.since(since) >= margin_ms + 1000 * u64::from(grace_s)
            }
            NodeState::Reclaimed => {
                self.ready_since = None;
                now.since(*self.reclaimed_since.get_or_insert(now)) >= RECLAIM_MS
            }
            NodeState::NotReady | NodeState::Deleted => {
                self.ready_since = None;
                false
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(is_deleted: bool, node: Option<&str>, status: Value) -> Pod {
        let deleted = is_deleted.then_some("2026-01-01T00:01:00Z");
        let metadata = json!({"name": "p", "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": deleted});
        serde_json::from_value(json!({
            "metadata": metadata, "spec": {"nodeName": node, "containers": []}, "status": status,
        }))
        .unwrap()
    }

    fn status(phase: &str, states: &[&str]) -> Value {
        let state = |state: &&str| match *state {
            "terminated" => json!({"terminated": {"exitCode": 143}}),
            state => json!({state: {}}),
        };
        let container =
            |s| json!({"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": state(s)});
        json!({"phase": phase, "containerStatuses": states.iter().map(container).collect::<Vec<_>>()})
    }

    #[test]
    fn only_kubelet_status_confirms_pod_exit() {
        let departs = |is_deleted, status| DepartedPod::from_pod(&pod(is_deleted, Some("n"), status)).is_some();
        // Deleted by force, or by the API server while the kubelet was silent.
        assert!(departs(false, status("Running", &["running"])));
        assert!(departs(true, status("Running", &["terminated", "running"])));
        assert!(departs(true, status("Pending", &["waiting"])));
        assert!(departs(false, status("Pending", &[])), "it may be starting");
        assert!(departs(false, status("Running", &["terminated"])), "it may be started again");
        // Ended, and then deleted.
        assert!(!departs(true, status("Running", &["terminated"])));
        assert!(!departs(false, status("Succeeded", &["terminated"])));
        assert!(!departs(true, status("Failed", &["terminated", "waiting"])), "the second never started");
        assert!(!departs(false, status("Failed", &[])), "the kubelet rejected it");
        assert_eq!(DepartedPod::from_pod(&pod(true, None, status("Pending", &[]))), None, "it never was on a node");
    }

    #[test]
    fn garbage_collector_phase_does_not_confirm_exit() {
        let collected = |states| {
            let mut status = status("Failed", states);
            status["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC"}]);
            DepartedPod::from_pod(&pod(false, Some("n"), status))
        };
        let departed = collected(&["running"]).unwrap();
        assert_eq!((&*departed.name, &*departed.node, departed.grace_s), ("p", "n", 30));
        assert_eq!(departed.created_at, UnixMs(1_767_225_600_000));
        assert!(collected(&["waiting"]).is_some() && collected(&[]).is_some());
        assert_eq!(collected(&["terminated"]), None);
    }

    fn node(ready: &str, taint: Option<&str>) -> NodeState {
        let taints: Vec<Value> = taint.iter().map(|key| json!({"key": key, "effect": "NoExecute"})).collect();
        let conditions = json!([{"type": "DiskPressure", "status": "True"}, {"type": "Ready", "status": ready}]);
        let node = json!({"metadata": {}, "spec": {"taints": taints}, "status": {"conditions": conditions}});
        NodeState::from_node(Some(&serde_json::from_value(node).unwrap()))
    }

    #[test]
    fn ready_node_confirms_exit_after_delay() {
        assert_eq!(NodeState::from_node(None), NodeState::Deleted);
        let ready = node("True", None);
        let silent = node("Unknown", Some("node.kubernetes.io/unreachable"));
        assert_eq!((ready, silent), (NodeState::Ready, NodeState::NotReady));
        let mut proof = NodeProof::default();
        let mut at = |state, seconds: u64| proof.is_complete(state, 30, 60_000, MonotonicMs(seconds * 1000));
        // It was marked as silent only later.
        assert!(!at(ready, 0) && !at(ready, 45) && !at(silent, 50) && !at(silent, 500));
        assert!(!at(ready, 501) && !at(ready, 590) && at(ready, 591));
    }

    #[test]
    fn powered_off_node_confirms_exit() {
        assert_eq!(node("Unknown", Some(OUT_OF_SERVICE)), NodeState::Off);
        assert_eq!(node("True", Some(OUT_OF_SERVICE)), NodeState::Ready, "the taint was forgotten there");
        let event = |reason: &str, at: &str| -> Event {
            serde_json::from_value(json!({"metadata": {}, "involvedObject": {}, "reason": reason, "lastTimestamp": at}))
                .unwrap()
        };
        let since = UnixMs(1_767_225_600_000);
        let state = |reason, at| NodeState::from_deleted_node(&[event(reason, at)], None, since);
        assert_eq!(state("DeletingNode", "2026-01-01T00:00:00Z"), NodeState::Off);
        assert_eq!(state("DeletingNode", "2025-12-31T23:59:59Z"), NodeState::Deleted, "an earlier machine");
        assert_eq!(state("RemovingNode", "2026-01-01T00:00:00Z"), NodeState::Deleted, "whoever deleted it");
        assert!(NodeProof::default().is_complete(NodeState::Off, 30, 60_000, MonotonicMs(0)));
        assert_eq!(state("SpotInterrupted", "2025-12-31T23:59:59Z"), NodeState::Deleted, "an earlier machine");
        assert_eq!(state(UNHEALTHY, "2026-01-01T00:00:00Z"), NodeState::Deleted, "it may still be on");
        let reclaimed = state("SpotInterrupted", "2026-01-01T00:00:00Z");
        assert_eq!(state("InstanceTerminating", "2026-01-01T00:00:00Z"), NodeState::Reclaimed);
        assert_eq!(state("Finalized", "2026-01-01T00:00:00Z"), NodeState::Deleted, "perhaps by hand");
        assert_eq!(NodeState::from_deleted_node(&[], Some(since), since), NodeState::Reclaimed);
        assert_eq!(NodeState::from_deleted_node(&[], Some(UnixMs(1)), since), NodeState::Deleted, "an earlier machine");
        let mut proof = NodeProof::default();
        let mut at = |seconds: u64| proof.is_complete(reclaimed, 30, 60_000, MonotonicMs(seconds * 1000));
        assert!(!at(10) && !at(309) && at(310));
    }
}
