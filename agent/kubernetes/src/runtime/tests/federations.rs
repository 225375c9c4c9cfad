//! Tests of federations that use one Kubernetes cluster under the same cluster name.

use std::time::Duration;

use agent_runtime::{Devices, Runtime, RuntimeEvent};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, AttemptNumber, CommandNumber, Uid};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::order;
use crate::runtime::KubernetesRuntime;
use crate::runtime::objects::kind::Kind;
use crate::runtime::observe::store::ObservedObject;
use crate::runtime::settings::KubernetesSettings;

/// A time in which the runtime searches for orphans several times.
const WHILE: Duration = Duration::from_millis(300);

pub(crate) fn runtime(server: &ApiServer, federation: &str) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>) {
    let (told, events) = mpsc::channel(100);
    let settings = KubernetesSettings {
        federation: federation.into(),
        own_namespace: format!("own-{federation}"),
        sweep_every: Duration::from_millis(50),
        look_every: Duration::from_millis(50),
        late_create: Duration::from_millis(50),
        ..KubernetesSettings::new("c".parse().unwrap())
    };
    (KubernetesRuntime::new(server.client(), settings, told), events)
}

fn launch_of(uid: u128) -> LaunchOrder {
    let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
    let mut order = order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", 1)]);
    order.attempt = AttemptId { workload: Uid(uid), number: AttemptNumber(1) };
    order
}

/// Launches an attempt of the first federation, and returns its runtime once the Job exists.
pub(crate) async fn launched(
    server: &ApiServer,
    order: &LaunchOrder,
) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>) {
    server.put("namespaces", json!({"metadata": {"name": "a"}}));
    let (first, mut events) = runtime(server, "one");
    first.recover_known(1).await.unwrap();
    first.start(CommandNumber(1), order, &Devices::default()).await.unwrap();
    while server.all("jobs").is_empty() {
        let state = events.recv().await.unwrap().state;
        assert!(!state.is_final(), "{state:?}");
    }
    (first, events)
}

/// Lets the runtime see the Job of an attempt, as its watch would.
fn see(runtime: &KubernetesRuntime, attempt: AttemptId) {
    runtime.shared.seen.put(attempt, ObservedObject::owner(Kind::Job, "b-1".into(), Value::Null));
}

#[tokio::test]
async fn agent_ignores_attempts_of_other_federations() {
    let (server, order) = (ApiServer::default(), launch_of(1));
    let first = launched(&server, &order).await;
    let (other, _events) = runtime(&server, "two");
    assert_eq!(other.recover_known(1).await.unwrap(), []);
    see(&other, order.attempt);
    tokio::time::sleep(WHILE).await;
    assert_eq!(server.all("jobs").len(), 1);
    // Without its record, the attempt is an orphan of its own federation.
    drop(first);
    server.remove("configmaps");
    let (next, _events) = runtime(&server, "one");
    assert_eq!(next.recover_known(2).await.unwrap().len(), 1);
    // The agent stops what it has no record of.
    next.stop(order.attempt, 0).await.unwrap();
    for _ in 0..200 {
        if server.all("jobs").is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the orphan is still there");
}

/// Release 0.1.0 labelled nothing with its federation.
#[tokio::test]
async fn unlabelled_objects_belong_to_record_owner() {
    let (server, order) = (ApiServer::default(), launch_of(1));
    let first = launched(&server, &order).await;
    drop(first);
    server.remove_label("jobs", "tidewater.dev/federation");

    let (other, _events) = runtime(&server, "two");
    assert_eq!(other.recover_known(1).await.unwrap(), []);
    see(&other, order.attempt);
    tokio::time::sleep(WHILE).await;
    assert_eq!(server.all("jobs").len(), 1, "another federation may have made it");

    let (next, mut events) = runtime(&server, "one");
    let found = next.recover_known(2).await.unwrap();
    let [(known, state)] = &found[..] else { panic!("{found:?}") };
    assert!(known.launch.is_some() && !state.is_final(), "{found:?}");
    next.stop(order.attempt, 0).await.unwrap();
    while events.recv().await.unwrap().state != AttemptState::Stopped {}
    assert!(server.all("jobs").is_empty());
}
