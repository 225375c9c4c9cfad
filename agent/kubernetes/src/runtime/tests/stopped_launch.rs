//! Tests of attempts that are stopped while a create request is in flight.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use agent_runtime::{Devices, Runtime, RuntimeEvent};
use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use protocol::ids::CommandNumber;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::api_server::ApiServer;
use super::*;
use crate::runtime::KubernetesRuntime;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a client whose requests to create a Job each wait until the test releases them.
fn holding_client(server: ApiServer, held: mpsc::Sender<oneshot::Sender<()>>) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let server = server.clone();
        let held = held.clone();
        async move {
            let is_dry_run = request.uri().query().is_some_and(|query| query.contains("dryRun"));
            if request.method() == Method::POST && request.uri().path().ends_with("/jobs") && !is_dry_run {
                let (release, released) = oneshot::channel();
                held.send(release).await.unwrap();
                released.await.unwrap();
            }
            Ok::<_, Infallible>(server.answer(request).await)
        }
    });
    Client::new(service, "default")
}

/// Launches an attempt with two Jobs, and stops it while the request for the first one is held.
async fn stop_during_create(
    server: &ApiServer,
    late_create: Duration,
) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>, oneshot::Sender<()>) {
    let groups = ["first", "second"].map(|name| json!({"name": name, "count": 1, "cpu": "1", "memory": "1Gi"}));
    let spec = json!({"batch": {"image": "i", "command": ["c"], "groups": groups}});
    let order = order(spec, &[("first", 1), ("second", 1)]);
    server.put("namespaces", json!({"metadata": {"name": "a"}}));
    let (held, mut requests) = mpsc::channel(1);
    let (reports, events) = mpsc::channel(100);
    let settings = KubernetesSettings { late_create, ..KubernetesSettings::new("c".parse().unwrap()) };
    let runtime = KubernetesRuntime::new(holding_client(server.clone(), held), settings, reports);
    runtime.recover_known(1).await.unwrap();
    runtime.start(CommandNumber(1), &order, &Devices::default()).await.unwrap();
    let release = timeout(TIMEOUT, requests.recv()).await.unwrap().unwrap();
    runtime.stop(order.attempt, 0).await.unwrap();
    (runtime, events, release)
}

async fn until_stopped(events: &mut mpsc::Receiver<RuntimeEvent>) {
    while timeout(TIMEOUT, events.recv()).await.unwrap().unwrap().state != AttemptState::Stopped {}
}

#[tokio::test]
async fn answered_create_does_not_delay_stop() {
    let server = ApiServer::default();
    let (_runtime, mut events, release) = stop_during_create(&server, TIMEOUT * 10).await;
    // Lets the attempt see the stop before the response.
    sleep(Duration::from_millis(100)).await;
    release.send(()).expect("the request is still in flight");
    until_stopped(&mut events).await;
    assert!(server.all("jobs").is_empty());
    assert_eq!(server.changes().iter().filter(|change| change.ends_with("/jobs")).count(), 1);
}

#[tokio::test]
async fn unanswered_create_delays_stop() {
    let late_create = Duration::from_secs(2);
    let began = Instant::now();
    let (_runtime, mut events, _release) = stop_during_create(&ApiServer::default(), late_create).await;
    until_stopped(&mut events).await;
    // The stop first waits 10 s for the response.
    assert!(began.elapsed() >= Duration::from_secs(10) + late_create, "{:?}", began.elapsed());
}
