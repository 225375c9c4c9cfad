//! Tests of records that another version wrote, including some that this one can't read.

use std::time::Duration;

use agent_cluster::Outline;
use agent_runtime::{Devices, Runtime, RuntimeEvent};
use k8s_openapi::ByteString;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, CommandNumber, WorkloadKey};
use protocol::resources::Span;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::order;
use crate::runtime::KubernetesRuntime;
use crate::runtime::records::encoding::StoredRecord;
use crate::runtime::records::launch_context::SparkSubmitter;
use crate::runtime::settings::KubernetesSettings;

/// A time in which the runtime would have acted, and in which it searches for orphans several
/// times.
const WHILE: Duration = Duration::from_millis(500);

fn one_worker() -> LaunchOrder {
    let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
    order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", 1)])
}

fn labels(more: &[(&str, String)]) -> Value {
    let mut labels = json!({"app.kubernetes.io/managed-by": "tidewater", "tidewater.dev/cluster": "c"});
    for (name, value) in more {
        labels[name] = json!(value);
    }
    labels
}

/// Returns an API server with a running attempt, and with a config map of records that has these
/// fields.
fn running(attempt: AttemptId, sheet: Value) -> ApiServer {
    let server = ApiServer::default();
    let own = labels(&[("tidewater.dev/attempt", attempt.to_string()), ("tidewater.dev/group", "workers".into())]);
    for plural in ["jobs", "pods"] {
        let metadata = json!({"name": "b-1", "namespace": "a", "labels": own});
        server.put(plural, json!({"metadata": metadata, "spec": {"containers": []}, "status": {"phase": "Running"}}));
    }
    let metadata =
        json!({"name": "s", "namespace": "tidewater", "labels": labels(&[("tidewater.dev/record", "6".into())])});
    let mut map = json!({"metadata": metadata});
    for (field, value) in sheet.as_object().unwrap() {
        map[field] = value.clone();
    }
    server.put("configmaps", map);
    server
}

fn runtime(server: &ApiServer) -> (KubernetesRuntime, mpsc::Receiver<RuntimeEvent>) {
    let (told, events) = mpsc::channel(100);
    let settings = KubernetesSettings {
        sweep_every: Duration::from_millis(50),
        look_every: Duration::from_millis(50),
        late_create: Duration::from_millis(50),
        ..KubernetesSettings::new("c".parse().unwrap())
    };
    (KubernetesRuntime::new(server.client(), settings, told), events)
}

/// Checks that no order changes an attempt whose record can't be read, and that its state contains
/// these words.
async fn is_left_alone(server: ApiServer, order: &LaunchOrder, words: &[&str]) {
    let before = server.all("configmaps");
    let (runtime, mut events) = runtime(&server);
    let found = runtime.recover_known(7).await.unwrap();
    let [(known, AttemptState::Starting { waiting_for })] = &found[..] else { panic!("{found:?}") };
    assert_eq!((known.attempt, known.launch.is_none()), (order.attempt, true));
    assert!(words.iter().all(|word| waiting_for.contains(word)), "{waiting_for}");
    runtime.start(CommandNumber(3), order, &Devices::default()).await.unwrap();
    runtime.resize(CommandNumber(4), order, &[], &[], 0).await.unwrap();
    runtime.stop(order.attempt, 0).await.unwrap();
    runtime.forget(order.attempt).await.unwrap();
    tokio::time::sleep(WHILE).await;
    tokio::time::timeout(Duration::from_secs(10), runtime.shutdown(0))
        .await
        .expect("a shutdown waits for what it doesn't end")
        .unwrap();
    while let Ok(event) = events.try_recv() {
        assert!(matches!(event.state, AttemptState::Starting { .. }), "{event:?}");
    }
    assert_eq!((server.changes(), server.all("configmaps")), (vec![], before));
}

/// The outline of a record as a later version may write it.
#[derive(::record::Record)]
#[n(name = "LaterOutline")]
struct LaterOutline {
    version: String,
    workload: Option<WorkloadKey>,
    number: CommandNumber,
    guard_key: Option<String>,
    fence: Option<Span>,
    record: Vec<u8>,
    #[n(40, default)]
    later: u32,
}

/// The record as a later version may write it.
#[derive(::record::Record)]
#[n(name = "LaterRecord")]
struct LaterRecord {
    attempt: AttemptId,
    order: Option<LaunchOrder>,
    number: CommandNumber,
    devices: Devices,
    spark_by: SparkSubmitter,
    #[n(40, default)]
    note: String,
    #[n(41, critical, default)]
    is_halved: bool,
}

fn bytes(value: &impl ::record::Record) -> Vec<u8> {
    let mut writer = ::record::Writer::default();
    value.write(&mut writer);
    writer.finish().0
}

fn written_later(order: &LaunchOrder, is_halved: bool) -> Vec<u8> {
    let (number, note) = (CommandNumber(12), "why it is so".to_owned());
    let (order, devices) = (order.clone(), Devices::default());
    let (attempt, workload) = (order.attempt, Some(order.key.clone()));
    let record =
        LaterRecord { attempt, order: Some(order), number, devices, spark_by: SparkSubmitter::Agent, note, is_halved };
    let (version, guard_key, fence) = ("7.8.9".to_owned(), Some("ab".repeat(32)), Some(Span(60_000)));
    bytes(&LaterOutline { version, workload, number, guard_key, fence, record: bytes(&record), later: 1 })
}

#[test]
fn unknown_fields_are_ignored_unless_critical() {
    let order = one_worker();
    let stored = |is_halved| StoredRecord::Outlined(ByteString(written_later(&order, is_halved)));
    let record = stored(false).decode().unwrap();
    assert_eq!((record.order.as_ref(), record.number, record.outcome), (Some(&order), CommandNumber(12), None));
    let unread = stored(true).decode().unwrap_err();
    assert!(unread.waits_for.starts_with("an agent of version 7.8.9 or later: this one ("), "{}", unread.waits_for);
    assert_eq!(unread.outline, Outline { number: CommandNumber(12), fence: Some(Span(60_000)) });
    assert_eq!((unread.workload, unread.guard_key), (Some(order.key), Some("ab".repeat(32))));
}

#[test]
fn record_from_0_1_0_round_trips() {
    let record = StoredRecord::Json(include_str!("record-0.1.0.json").to_owned()).decode().unwrap();
    let order = record.order.clone().unwrap();
    assert_eq!(
        (record.attempt, record.number, &record.guard_key),
        (order.attempt, CommandNumber(9), &Some("key".into()))
    );
    assert_eq!(record.devices.of(&"workers".parse().unwrap(), 1), [4, 5]);
    assert_eq!(record.size.as_ref().unwrap().members.len(), 1);
    assert!(record.outcome.as_ref().unwrap().late && !record.gang_devices.is_empty());
    assert_eq!(StoredRecord::from_record(&record).decode().unwrap(), record);
}

#[tokio::test]
async fn attempt_with_newer_record_is_left_alone() {
    let order = one_worker();
    let record = json!(ByteString(written_later(&order, true)));
    let sheet = json!({"binaryData": {order.attempt.to_string(): record}});
    is_left_alone(running(order.attempt, sheet), &order, &["7.8.9", "AttemptRecord has an unknown field 41"]).await;
}

#[tokio::test]
async fn attempt_with_undecodable_record_is_left_alone() {
    let order = one_worker();
    let mut record = json!({"attempt": order.attempt, "order": order, "number": 3, "devices": {"by_group": {}}});
    record["order"]["spec"]["fromLater"] = json!("1h");
    let sheet = json!({"data": {order.attempt.to_string(): record.to_string()}});
    is_left_alone(running(order.attempt, sheet), &order, &["a newer agent", "`fromLater`"]).await;
}

#[tokio::test]
async fn unidentified_record_prevents_orphan_cleanup() {
    let order = one_worker();
    let sheet = json!({"binaryData": {"set-7": json!(ByteString(vec![1, 2, 3]))}});
    is_left_alone(running(order.attempt, sheet), &order, &["a newer agent"]).await;
}

#[tokio::test]
async fn next_agent_recovers_launched_attempt() {
    let (server, order) = (ApiServer::default(), one_worker());
    server.put("namespaces", json!({"metadata": {"name": "a"}}));
    let (first, mut events) = runtime(&server);
    assert!(first.recover_known(1).await.unwrap().is_empty());
    let devices = Devices { by_group: [("workers".parse().unwrap(), vec![vec![3, 4]])].into() };
    first.start(CommandNumber(9), &order, &devices).await.unwrap();
    while server.all("jobs").is_empty() {
        events.recv().await.unwrap();
    }
    drop(first);

    let (next, mut events) = runtime(&server);
    let found = next.recover_known(2).await.unwrap();
    let [(known, state)] = &found[..] else { panic!("{found:?}") };
    let launch = known.launch.as_ref().unwrap();
    assert_eq!((launch.number, &launch.order), (CommandNumber(9), &order));
    assert_eq!(launch.assignment.members[0].devices, [3, 4]);
    assert!(!state.is_final(), "{state:?}");
    next.stop(order.attempt, 0).await.unwrap();
    while events.recv().await.unwrap().state != AttemptState::Stopped {}
    assert!(server.all("jobs").is_empty());
    next.forget(order.attempt).await.unwrap();
    assert!(server.all("configmaps").is_empty());
}
