//! Operations on clusters over HTTP: cordon, drain, uncordon and remove.

use crate::api_core;
use crate::api_core::http::{Served, serve};
use crate::api_core::{Core, batch, info, node};
use api::Settings;
use engine::commands::{Command, DrainEnd};
use protocol::control::AttemptState;
use protocol::ids::{AttemptNumber, ClusterName, Term};
use protocol::incident::{IncidentKind, NodeIncident};
use serde_json::{Value, json};

const EU: &str = "/apis/tidewater.dev/v1/clusters/eu-1";
const JSON: (&str, &str) = ("content-type", "application/json");

async fn one_cluster() -> (Core, Served) {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    (core, api)
}

async fn post(api: &Served, path: &str, body: Value) -> Value {
    api.ask("POST", path, &[JSON], &body.to_string()).await.json()
}

#[tokio::test]
async fn cordoned_cluster_shows_reason_and_no_capacity() {
    let (core, api) = one_cluster().await;
    let seen = post(&api, &format!("{EU}/cordon"), json!({"reason": " ann: a new switch "})).await;
    assert_eq!((&seen["status"]["phase"], &seen["status"]["gpus"]["H100"]["free"]), (&"Cordoned".into(), &0.into()));
    let cordon = &seen["status"]["cordon"];
    assert_eq!(cordon["reason"], "ann: a new switch");
    let message = cordon["message"].as_str().unwrap();
    assert!(message.starts_with("cluster eu-1 is cordoned (since 20"), "{message}");
    assert!(message.ends_with("ann: a new switch); `tidewater cluster uncordon eu-1` opens it again"), "{message}");
    let capacity = api.get("/capacity?gang=1").await.json();
    assert_eq!((&capacity["cordoned"], &capacity["gang"]["largest"]), (&json!([message]), &0.into()));
    api.post_yaml(&batch("a", 1, 8)).await;
    assert_eq!(core.place().await, 0);
    // Without a body, the reason does not change.
    let again = api.ask("POST", &format!("{EU}/cordon"), &[], "").await.json();
    assert_eq!(again["status"]["cordon"], *cordon);
    let seen = api.ask("POST", &format!("{EU}/uncordon"), &[], "").await.json();
    assert_eq!((&seen["status"]["phase"], &seen["status"]["cordon"]), (&"Ready".into(), &Value::Null));
    assert_eq!(core.place().await, 1);
}

#[tokio::test]
async fn drain_reports_progress() {
    let (core, api) = one_cluster().await;
    api.post_yaml(&batch("a", 1, 8)).await;
    core.place().await;
    core.report("default/a", AttemptState::Running).await;
    let seen = post(&api, &format!("{EU}/drain"), json!({"reason": "bob", "maxAtOnce": 2})).await;
    let drain = |seen: &Value| {
        let drain = seen["status"]["cordon"]["drain"].clone();
        (drain["toEnd"].clone(), drain["ending"].clone(), drain["maxAtOnce"].clone())
    };
    assert_eq!(seen["status"]["phase"], "Draining");
    assert_eq!(drain(&seen), (1.into(), 0.into(), 2.into()));
    let workload = api.get("/apis/tidewater.dev/v1/namespaces/default/workloads/a").await.json();
    let uid = workload["metadata"]["uid"].as_str().unwrap().parse().unwrap();
    let end = DrainEnd {
        node: None,
        term: Term(core.handle.read(coordinator::handle::Consistency::Stale, |v| v.state.term.0).await.unwrap()),
        key: api_core::key("default/a"),
        uid,
        attempt: AttemptNumber(1),
        cluster: ClusterName::new("eu-1").unwrap(),
    };
    core.handle.propose(Command::EndDrained(Box::new(end))).await.unwrap();
    assert_eq!(drain(&api.get(EU).await.json()), (0.into(), 1.into(), 2.into()));
    let workload = api.get("/apis/tidewater.dev/v1/namespaces/default/workloads/a").await.json();
    let state = workload["status"]["attempts"][0]["state"].as_str().unwrap();
    assert!(state.contains("stopping (its cluster is drained)"), "{state}");
    core.report("default/a", AttemptState::Stopped).await;
    let seen = api.get(EU).await.json();
    assert_eq!((drain(&seen), &seen["status"]["running"]), ((0.into(), 0.into(), 2.into()), &0.into()));
    assert_eq!(seen["status"]["phase"], "Drained");
}

#[tokio::test]
async fn empty_cluster_can_be_removed_and_readmitted() {
    let (core, api) = one_cluster().await;
    api.post_yaml(&batch("a", 1, 8)).await;
    core.place().await;
    let message = api.ask("DELETE", EU, &[], "").await.failure(409, "Conflict");
    assert!(message.contains("it still runs default/a: run `tidewater cluster drain eu-1` first"), "{message}");
    let message = api.ask("DELETE", &format!("{EU}?lostForGood=true"), &[], "").await.failure(409, "Conflict");
    assert!(message.contains("there is contact with it"), "{message}");
    core.report("default/a", AttemptState::Succeeded).await;
    let gone = api.ask("DELETE", &format!("{EU}?reason=its%20lease%20ended"), &[], "").await.json();
    assert_eq!(gone["status"], "Success");
    api.get(EU).await.failure(404, "NotFound");
    let message = api.ask("POST", &format!("{EU}/cordon"), &[], "").await.failure(409, "Conflict");
    assert!(message.contains("was removed (its lease ended): `tidewater cluster uncordon eu-1`"), "{message}");
    let open = api.ask("POST", &format!("{EU}/uncordon"), &[], "").await.json();
    assert_eq!(open["message"], "cluster eu-1 may join again");
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    assert_eq!(api.get(EU).await.json()["status"]["phase"], "Ready");
}

#[tokio::test]
async fn invalid_cordon_and_drain_requests_are_rejected() {
    let (_core, api) = one_cluster().await;
    let other = "/apis/tidewater.dev/v1/clusters/eu-2";
    let message = api.ask("POST", &format!("{other}/cordon"), &[], "").await.failure(404, "NotFound");
    assert_eq!(message, "there is no cluster eu-2; known clusters: eu-1");
    api.ask("DELETE", other, &[], "").await.failure(404, "NotFound");
    let ask = async |verb: &str, body: Value| {
        api.ask("POST", &format!("{EU}/{verb}"), &[JSON], &body.to_string()).await.failure(400, "BadRequest")
    };
    assert!(ask("drain", json!({"maxAtOnce": 0})).await.contains("maxAtOnce: 0"));
    assert!(ask("drain", json!({"forced": true})).await.contains("forced"));
    assert!(ask("cordon", json!({"reason": "x".repeat(301)})).await.contains("at most 300"));
    assert!(ask("cordon", json!({"reason": "two\nlines"})).await.contains("one line"));
}

#[tokio::test]
async fn quarantine_shows_reason_and_can_be_lifted() {
    let (core, api) = one_cluster().await;
    core.handle.propose(Command::RaiseLevel { to: engine::Level(7) }).await.unwrap();
    let incident = NodeIncident { node: "n-1".parse().unwrap(), kind: IncidentKind::StartFailure };
    for name in ["a", "b"] {
        api.post_yaml(&batch(name, 1, 1)).await;
    }
    core.place().await;
    for key in ["default/a", "default/b"] {
        core.report(key, incident.failure("no sandbox")).await;
    }
    let quarantine = async || api.get(&format!("{EU}/nodes")).await.json()["items"][0]["quarantine"].clone();
    assert!(api.get("/metrics").await.body.contains(r#"state="quarantined"} 1"#));
    let shown = quarantine().await;
    let message = shown["message"].as_str().unwrap();
    assert!(message.starts_with("2 workloads failed on node n-1, so it is quarantined for their users"), "{message}");
    assert!(message.ends_with("`tidewater cluster unquarantine eu-1 n-1` lifts that"), "{message}");
    assert_eq!(shown["failures"][1]["workload"], "default/b");
    assert_eq!(shown["failures"][1]["message"], "no sandbox");
    assert_eq!(api.get("/nodes?quarantined").await.json()["items"][0]["conditions"][0]["since"], shown["since"]);
    assert_eq!(post(&api, &format!("{EU}/nodes/n-9/unquarantine"), json!({})).await["code"], 404);
    post(&api, &format!("{EU}/nodes/n-1/unquarantine?dryRun=All"), json!({})).await;
    assert_eq!(quarantine().await, shown);
    assert_eq!(post(&api, &format!("{EU}/nodes/n-1/unquarantine"), json!({})).await["status"], "Success");
    assert_eq!(quarantine().await, Value::Null);
}

#[tokio::test]
async fn node_drain_is_checked_and_reports_progress() {
    let (core, api) = one_cluster().await;
    core.handle.propose(Command::RaiseLevel { to: engine::Level(7) }).await.unwrap();
    api.post_yaml(&batch("a", 1, 4)).await;
    core.place().await;
    let node = format!("{EU}/nodes/n-1");
    assert_eq!(post(&api, &format!("{EU}/nodes/n-9/drain"), json!({})).await["code"], 404);
    assert_eq!(post(&api, &format!("{node}/drain"), json!({"maxAtOnce": 0})).await["code"], 400);
    assert_eq!(post(&api, &format!("{node}/drain?dryRun=All"), json!({})).await["conditions"][0]["type"], "Draining");
    assert_eq!(api.get(&node).await.json()["conditions"], json!([]));
    assert_eq!(post(&api, &format!("{node}/drain"), json!({})).await["cordon"]["drain"]["toEnd"], 1);
    assert_eq!(api.get(EU).await.json()["status"]["gpus"]["H100"]["free"], 0);
    core.report("default/a", AttemptState::Succeeded).await;
    assert_eq!(api.get(&node).await.json()["conditions"][0]["type"], "Drained");
}

#[tokio::test]
async fn large_fleet_is_filtered_and_paged() {
    let (core, api) = one_cluster().await;
    core.handle.propose(Command::RaiseLevel { to: engine::Level(7) }).await.unwrap();
    let mut nodes: Vec<_> = (0..6_000).rev().map(|n| node(&format!("g-{n:04}"), Some("H100"), 8)).collect();
    nodes[0].sick = 2;
    core.join(info("eu", "eu-west", &["H100"]), nodes).await;
    post(&api, &format!("{EU}/nodes/n-1/cordon"), json!({})).await;
    let names = async |query: &str| {
        let mut names = vec![];
        let mut token = String::new();
        loop {
            let page = api.get(&format!("/nodes?{query}&continue={token}")).await.json();
            names
                .extend(page["items"].as_array().unwrap().iter().map(|node| node["name"].as_str().unwrap().to_owned()));
            let Some(next) = page["metadata"]["continue"].as_str() else { return names };
            token = next.to_owned();
        }
    };
    let all = names("limit=2000").await;
    assert!(all.len() == 6_001 && all.is_sorted_by(|a, b| a < b));
    assert_eq!(names("unhealthy&cordoned&limit=1").await, ["g-5999", "n-1"]);
    assert_eq!(names("cluster=eu-1").await, ["n-1"]);
    assert!(names("quarantined").await.is_empty());
    assert_eq!(api.get("/nodes?unhealthy").await.json()["items"][0]["conditions"][0]["reason"], "2 sick GPUs");
    assert_eq!(api.get("/nodes?cluster=eu-9").await.json()["code"], 404);
}
