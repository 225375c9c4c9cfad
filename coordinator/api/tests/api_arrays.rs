//! Arrays: their status, the list of their tasks, reruns, and that tasks stay out of other lists.

use api::Settings;
use coordinator::handle::Consistency;
use engine::commands::Command;
use protocol::control::{AttemptState, ClusterInfo};
use protocol::errors::FailureClass;
use protocol::workload::Features;
use serde_json::{Value, json};

use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, serve};
use crate::api_core::{Core, batch, info, node};

/// The array `sweep` with 100,000 tasks, of which three may run and two fit.
struct Sweep {
    core: Core,
    api: Served,
}

impl Sweep {
    async fn start() -> Self {
        let core = Core::start();
        core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
        let cluster = ClusterInfo { features: Features::OF_PROCESSES, ..info("eu-1", "eu-west", &["H100"]) };
        core.join(cluster, vec![node("n-1", Some("H100"), 8)]).await;
        let api = serve(&core, Settings::default()).await;
        let created = api.post_yaml(&(batch("sweep", 1, 4) + "  array: {indexes: 0-99999, parallelism: 3}\n")).await;
        assert_eq!(created.code, 201, "{}", created.body);
        assert_eq!(core.place().await, 2);
        Self { core, api }
    }

    async fn get(&self, rest: &str) -> Answer {
        self.api.get(&format!("{WORKLOADS}/sweep{rest}")).await
    }

    async fn post(&self, rest: &str, body: &Value) -> Answer {
        self.api.ask("POST", &format!("{WORKLOADS}/sweep{rest}"), &[JSON], &body.to_string()).await
    }

    async fn indexes(&self, query: &str) -> Value {
        let page = self.get(&format!("/tasks?{query}")).await.json();
        page["items"].as_array().unwrap().iter().map(|task| task["index"].clone()).collect()
    }

    async fn name(&self, index: u32) -> String {
        self.get(&format!("/tasks?indexes={index}")).await.json()["items"][0]["name"].as_str().unwrap().to_owned()
    }

    async fn fail(&self, index: u32) {
        let state = AttemptState::Failed { class: FailureClass::User, message: "diverged".into(), exit_code: Some(3) };
        self.core.report(&format!("default/{}", self.name(index).await), state).await;
    }
}

#[tokio::test]
async fn status_and_forecast_describe_the_next_task() {
    let sweep = Sweep::start().await;
    let message = sweep.get("").await.json()["status"]["message"].to_string();
    assert!(message.contains("0 of 100,000 tasks succeeded, 2 running, 99,998 queued; next task: "), "{message}");
    let forecast = sweep.get("/forecast").await.json();
    assert!(forecast["at"].is_null() && forecast["text"].to_string().contains("next task"), "{forecast}");
    sweep.fail(1).await;
    let expected = json!({"total": 100_000, "queued": 99_998, "running": 1, "succeeded": 0, "failed": 1, "cancelled": 0,
        "firstFailedIndexes": "1"});
    assert_eq!(sweep.get("").await.json()["status"]["tasks"], expected);
    let old = sweep.api.ask("GET", WORKLOADS, &[("user-agent", "tidewater/0.2.0 (labels)")], "").await;
    assert!(!old.body.contains("\"array\"") && old.body.contains("1 failed"), "{}", old.body);
    assert!(sweep.api.get("/metrics").await.body.contains("tidewater_tasks{state=\"Queued\"} 99998"));
}

#[tokio::test]
async fn lists_watches_and_dashboard_show_tasks_only_by_name() {
    let sweep = Sweep::start().await;
    let mut watch = sweep.api.stream(&format!("{WORKLOADS}?watch=true")).await;
    sweep.fail(0).await;
    sweep.api.post_yaml(&batch("zeta", 1, 0)).await;
    loop {
        let event = watch.event().await.unwrap();
        match event["object"]["metadata"]["name"].as_str() {
            Some("zeta") => break,
            name => assert!(name == Some("sweep") || event["type"] == "BOOKMARK", "{event}"),
        }
    }
    assert_eq!(sweep.api.get(WORKLOADS).await.json()["items"].as_array().unwrap().len(), 2);
    assert_eq!(sweep.api.get(&format!("{WORKLOADS}?limit=1")).await.json()["metadata"]["remainingItemCount"], 1);
    let name = sweep.name(0).await;
    let named = sweep.api.get(&format!("{WORKLOADS}?fieldSelector=metadata.name={name}")).await.json();
    assert_eq!(named["items"][0]["status"]["taskOf"], json!({"workload": "sweep", "index": 0}));
    let dashboard = sweep.api.get("/").await.body;
    assert_eq!(dashboard.matches("/workloads/default/sweep").count(), 2, "one row is queued, and one running");
    assert!(!dashboard.contains("/workloads/default/sweep-"));
    assert!(sweep.api.get("/workloads/default/sweep").await.body.contains(&format!("/workloads/default/{name}")));
}

#[tokio::test]
async fn task_list_is_filtered_and_paged() {
    let sweep = Sweep::start().await;
    sweep.fail(1).await;
    assert_eq!(sweep.indexes("state=running").await, json!([0]));
    assert_eq!(sweep.indexes("state=Queued&indexes=0-2,99999-4294967295").await, json!([2, 99_999]));
    let first = sweep.get("/tasks").await.json()["metadata"].take();
    assert_eq!(first["remainingItemCount"], 99_000);
    let next = format!("limit=2&continue={}", first["continue"].as_str().unwrap());
    assert_eq!(sweep.indexes(&next).await, json!([1000, 1001]));
    for query in ["state=done", "indexes=9-1", "continue=x"] {
        sweep.get(&format!("/tasks?{query}")).await.failure(400, "BadRequest");
    }
    sweep.api.post_yaml(&batch("plain", 1, 0)).await;
    sweep.api.get(&format!("{WORKLOADS}/plain/tasks")).await.failure(409, "Conflict");
}

#[tokio::test]
async fn archived_task_keeps_its_details_and_log() {
    let sweep = Sweep::start().await;
    sweep.fail(1).await;
    let ended = sweep
        .core
        .handle
        .read(Consistency::Stale, |view| view.state.ended().map(|task| (task.key.clone(), task.uid)).collect());
    sweep.core.handle.propose(Command::Archive { workloads: ended.await.unwrap() }).await.unwrap();
    let task = sweep.get("/tasks?state=failed").await.json()["items"][0].take();
    assert_eq!(json!([task["index"], task["exitCode"], task["cluster"]]), json!([1, 3, "eu-1"]));
    sweep.core.set(|switches| switches.log = vec![Ok(b"loss: NaN".to_vec())]);
    assert_eq!(sweep.api.get(&format!("/logs/default/{}", sweep.name(1).await)).await.body, "loss: NaN");
    assert!(sweep.api.get("/logs/default/sweep?follow=true").await.failure(404, "NotFound").contains("--index"));
}

#[tokio::test]
async fn rerun_takes_failed_tasks_and_is_safe_to_repeat() {
    let sweep = Sweep::start().await;
    sweep.fail(0).await;
    assert_eq!(
        sweep.post("/tasks/cancel", &json!({"indexes": "2,500"})).await.json()["status"]["tasks"]["cancelled"],
        2
    );
    let request = json!({"requestId": "0195c0de-0000-7000-8000-000000000001"});
    assert_eq!(sweep.post("/rerun?dryRun=All", &request).await.json(), json!({"tasks": 1}));
    assert_eq!(sweep.indexes("state=failed").await, json!([0]));
    assert_eq!(sweep.post("/rerun", &request).await.json(), json!({"tasks": 1}));
    sweep.fail(1).await;
    assert_eq!(sweep.post("/rerun", &request).await.json(), json!({"tasks": 1}));
    assert_eq!(sweep.indexes("state=failed").await, json!([1]));
    assert_eq!(sweep.indexes("state=cancelled").await, json!([2, 500]));
    sweep.post("/rerun", &json!({"indexes": ""})).await.failure(409, "Conflict");
    sweep.post("/rerun", &json!({"index": "1"})).await.failure(400, "BadRequest");
}

fn even_indexes(count: u32) -> String {
    (0..count).map(|number| (2 * number).to_string()).collect::<Vec<_>>().join(",")
}

#[tokio::test]
async fn status_lists_only_the_first_failed_ranges() {
    let sweep = Sweep::start().await;
    for index in (0..66).step_by(2) {
        sweep.fail(index).await;
        sweep.core.report(&format!("default/{}", sweep.name(index + 1).await), AttemptState::Succeeded).await;
        assert_eq!(sweep.core.place().await, 2);
    }
    let tasks = sweep.get("").await.json()["status"]["tasks"].take();
    assert_eq!(tasks["failed"], 33);
    assert_eq!(tasks["firstFailedIndexes"], even_indexes(32));
}

#[tokio::test]
async fn array_with_too_many_ranges_is_rejected() {
    let api = &Sweep::start().await.api;
    let file =
        |ranges| format!("{}  array: {{indexes: '{}', parallelism: 1}}\n", batch("sparse", 1, 4), even_indexes(ranges));
    assert!(api.post_yaml(&file(10_001)).await.failure(422, "Invalid").contains("separate ranges"));
    assert_eq!(api.post_yaml(&file(10_000)).await.code, 201);
}

#[tokio::test]
async fn watch_sends_parameters_only_once() {
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let api = serve(&core, Settings::default()).await;
    let sweep = batch("sweep", 1, 0) + "  array: {indexes: '0', parameters: [{MODEL: small}]}\n";
    assert_eq!(api.post_yaml(&sweep).await.code, 201);
    let mut watch = api.stream(&format!("{WORKLOADS}?watch=true")).await;
    assert_eq!(watch.event().await.unwrap()["object"]["spec"]["array"]["parameters"], json!([{"MODEL": "small"}]));
    assert_eq!(watch.event().await.unwrap()["type"], "BOOKMARK");
    core.handle.propose(Command::Cancel { key: crate::api_core::key("default/sweep") }).await.unwrap();
    let event = watch.event().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["spec"]["array"]["parameters"]), (&json!("MODIFIED"), &Value::Null));
}
