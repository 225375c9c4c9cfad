//! Tests of attempts whose pods were deleted before their kubelets had ended them.

use std::time::Duration;

use agent_runtime::{Devices, Runtime, RuntimeEvent};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::CommandNumber;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::{exited, order, pod, running};
use crate::runtime::KubernetesRuntime;
use crate::runtime::objects::kind::Kind;
use crate::runtime::observe::store::ObservedObject;
use crate::runtime::settings::KubernetesSettings;

/// A time in which the runtime looks at the node several times.
const WHILE: Duration = Duration::from_millis(300);

fn runtime(server: &ApiServer) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>) {
    let (told, events) = mpsc::channel(100);
    let settings = KubernetesSettings {
        look_every: Duration::from_millis(50),
        late_create: Duration::from_millis(50),
        ..KubernetesSettings::new("c".parse().unwrap())
    };
    (KubernetesRuntime::new(server.client(), settings, told), events)
}

/// Replaces the node of all pods.
fn set_node(server: &ApiServer, taints: Value) {
    server.remove("nodes");
    let conditions = json!([{"type": "Ready", "status": "Unknown"}]);
    server.put(
        "nodes",
        json!({"metadata": {"name": "n"}, "spec": {"taints": taints}, "status": {"conditions": conditions}}),
    );
}

/// Launches an attempt on a silent node.
async fn launched(server: &ApiServer) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>, LaunchOrder) {
    let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
    let order = order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", 1)]);
    server.put("namespaces", json!({"metadata": {"name": "a"}}));
    set_node(server, json!([]));
    let (runtime, mut events) = runtime(server);
    runtime.recover_known(1).await.unwrap();
    runtime.start(CommandNumber(1), &order, &Devices::default()).await.unwrap();
    while server.all("jobs").is_empty() {
        events.recv().await.unwrap();
    }
    (runtime, events, order)
}

/// Launches an attempt whose pod has this status as it is deleted, and stops the attempt.
async fn stopped_after(
    server: &ApiServer,
    status: Value,
) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>, LaunchOrder) {
    let (runtime, events, order) = launched(server).await;
    // As the watch would report it.
    let seen = &runtime.shared.seen;
    seen.put(order.attempt, ObservedObject::Pod(Box::new(pod("b-1", "workers", status))));
    seen.remove(order.attempt, Kind::Pod, "b-1");
    runtime.stop(order.attempt, 0).await.unwrap();
    (runtime, events, order)
}

async fn until(events: &mut mpsc::Receiver<RuntimeEvent>, wanted: impl Fn(&AttemptState) -> bool) -> AttemptState {
    loop {
        let next = tokio::time::timeout(Duration::from_secs(20), events.recv()).await;
        let state = next.expect("it comes").unwrap().state;
        if wanted(&state) {
            return state;
        }
    }
}

fn is_unconfirmed(state: &AttemptState) -> bool {
    state.unconfirmed().is_some()
}

#[tokio::test]
async fn kubelet_exit_report_ends_attempt() {
    let server = ApiServer::default();
    let (_runtime, mut events, _) = stopped_after(&server, exited(143, "Error", "2026-01-01T00:00:00Z")).await;
    let end = until(&mut events, |state| state.is_final() || is_unconfirmed(state)).await;
    assert_eq!(end, AttemptState::Stopped);
}

#[tokio::test]
async fn unconfirmed_attempt_ends_when_node_powers_off() {
    let server = ApiServer::default();
    let (first, mut events, order) = stopped_after(&server, running()).await;
    let state = until(&mut events, is_unconfirmed).await;
    let why = state.unconfirmed().unwrap();
    assert!(why.contains("pod b-1") && why.contains("`tidewater forget b --namespace a --reason TEXT`"), "{why}");
    tokio::time::sleep(WHILE).await;
    assert!(events.try_recv().is_err(), "the node is as silent as before");
    drop(first);

    let (next, mut events) = runtime(&server);
    let found = next.recover_known(2).await.unwrap();
    assert!(found.len() == 1 && !found[0].1.is_final(), "{found:?}");
    set_node(&server, json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]));
    assert_eq!(until(&mut events, AttemptState::is_final).await, AttemptState::Stopped);
    next.forget(order.attempt).await.unwrap();
    assert!(server.all("configmaps").is_empty());
}

#[tokio::test]
async fn forget_ends_unconfirmed_attempt() {
    let server = ApiServer::default();
    let (runtime, mut events, order) = stopped_after(&server, running()).await;
    until(&mut events, is_unconfirmed).await;
    runtime.forget(order.attempt).await.unwrap();
    assert_eq!(until(&mut events, AttemptState::is_final).await, AttemptState::Stopped);
}

#[tokio::test]
async fn pods_removed_during_agent_downtime_are_unconfirmed() {
    let server = ApiServer::default();
    let (first, mut events, order) = launched(&server).await;
    drop(first);

    // Its node was deleted in the meantime, and Kubernetes has removed the pod.
    let (next, mut events_of_next) = runtime(&server);
    next.recover_known(2).await.unwrap();
    next.stop(order.attempt, 0).await.unwrap();
    let state = until(&mut events_of_next, |state| state.is_final() || is_unconfirmed(state)).await;
    assert!(state.unconfirmed().is_some_and(|why| why.contains("pod workers-0")), "{state:?}");
    events.close();
}

/// The API server is a mock, and the NodeClaim follows Karpenter's `awaitInstanceTermination`.
#[tokio::test]
async fn only_a_terminated_machine_needs_no_person() {
    for (status, expected) in [("True", "The cloud is shutting down n"), ("False", "`tidewater forget")] {
        let server = ApiServer::default();
        let condition =
            json!({"type": "InstanceTerminating", "status": status, "lastTransitionTime": "2099-01-01T00:00:00Z"});
        server.put(
            "nodeclaims",
            json!({"metadata": {"name": "c"}, "status": {"nodeName": "n", "conditions": [condition]}}),
        );
        let (runtime, mut events, order) = launched(&server).await;
        server.remove("nodes");
        runtime.shared.seen.put(order.attempt, ObservedObject::Pod(Box::new(pod("b-1", "workers", running()))));
        runtime.shared.seen.remove(order.attempt, Kind::Pod, "b-1");
        runtime.stop(order.attempt, 0).await.unwrap();
        let state = until(&mut events, is_unconfirmed).await;
        assert!(state.unconfirmed().unwrap().contains(expected), "{state:?}");
    }
}
