//! Archived workloads, which look like any others to clients.

use crate::api_core::http::{JSON, WORKLOADS, serve};
use crate::api_core::{Core, batch, info, key, node};
use api::Settings;
use engine::commands::Command;
use protocol::control::AttemptState;
use protocol::ids::Uid;
use serde_json::{Value, json};

/// Starts a core with three ended workloads and a queued one.
async fn start_with_objects() -> Core {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    for (uid, name) in (1..).zip(["b", "d", "f", "z"]) {
        let spec = json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi", "gpus": 2}]}});
        let spec: protocol::workload::WorkloadSpec = serde_json::from_value(spec).unwrap();
        core.handle
            .propose(Command::Submit { key: key(&format!("default/{name}")), uid: Uid(uid), spec: spec.into() })
            .await
            .unwrap();
        if name != "z" {
            core.place().await;
            core.report(&format!("default/{name}"), AttemptState::Succeeded).await;
        }
    }
    core
}

async fn archive(core: &Core) {
    let workloads = (1..).zip(["b", "d", "f"]).map(|(uid, name)| (key(&format!("default/{name}")), Uid(uid))).collect();
    core.handle.propose(Command::Archive { workloads }).await.unwrap();
}

#[tokio::test]
async fn archiving_does_not_change_workload_responses() {
    let core = start_with_objects().await;
    let api = serve(&core, Settings::default()).await;
    let shown = [
        format!("{WORKLOADS}/d"),
        WORKLOADS.to_owned(),
        format!("{WORKLOADS}?limit=2"),
        "/explain/default/d".into(),
        "/forecast/default/d".into(),
        "/logs/default/d".into(),
    ];
    let all = async || {
        let mut all = vec![];
        for path in &shown {
            let answer = api.get(path).await;
            let mut value = serde_json::from_str(&answer.body).unwrap_or(Value::String(answer.body.clone()));
            // Archiving is also an entry of the log and changes the version.
            if let Some(metadata) = value.get_mut("metadata").filter(|metadata| metadata.get("name").is_none()) {
                (metadata["resourceVersion"], metadata["continue"]) = (Value::Null, Value::Null);
            }
            all.push((path.clone(), answer.code, value));
        }
        all
    };
    let before = all().await;
    assert_eq!(before[1].2["items"].as_array().unwrap().len(), 4);
    archive(&core).await;
    assert_eq!(all().await, before);
    let page = api.get("/workloads/default/d").await.body;
    assert!(page.contains("Succeeded") && page.contains("eu-1"), "{page}");
}

#[tokio::test]
async fn archived_workload_supports_name_conflicts_dependencies_and_deletion() {
    let core = start_with_objects().await;
    let api = serve(&core, Settings::default()).await;
    archive(&core).await;
    let mut watch = api.stream(&format!("{WORKLOADS}?watch=true")).await;
    for expected in ["ADDED b", "ADDED d", "ADDED f", "ADDED z", "BOOKMARK -"] {
        let event = watch.event().await.unwrap();
        let name = event["object"]["metadata"]["name"].as_str().unwrap_or("-");
        assert_eq!(format!("{} {name}", event["type"].as_str().unwrap()), expected);
    }
    // Repeating the submission returns the same workload, and another one can't use its name.
    let mut again: Value = serde_json::from_str(&api.get(&format!("{WORKLOADS}/d")).await.body).unwrap();
    again["status"] = Value::Null;
    let answer = api.ask("POST", WORKLOADS, &[JSON], &again.to_string()).await;
    assert_eq!((answer.code, answer.json()["status"]["phase"].clone()), (200, "Succeeded".into()));
    let taken = api.ask("POST", WORKLOADS, &[crate::api_core::http::YAML], &batch("d", 1, 0)).await;
    taken.failure(409, "AlreadyExists");

    let after = batch("after", 1, 0) + "  dependsOn: [{workload: b}]\n";
    let after = api.ask("POST", WORKLOADS, &[crate::api_core::http::YAML], &after).await;
    assert_eq!(after.code, 201, "{}", after.body);
    assert_eq!(watch.event().await.unwrap()["object"]["metadata"]["name"], "after");
    core.place().await;
    assert_eq!(api.get(&format!("{WORKLOADS}/after")).await.json()["status"]["phase"], "Bound");

    for dry in ["?dryRun=All", ""] {
        assert_eq!(api.ask("DELETE", &format!("{WORKLOADS}/d{dry}"), &[], "").await.code, 200);
    }
    api.get(&format!("{WORKLOADS}/d")).await.failure(404, "NotFound");
    let gone = loop {
        let event = watch.event().await.unwrap();
        if event["type"] == "DELETED" {
            break event;
        }
    };
    assert_eq!(
        (gone["object"]["metadata"]["name"].as_str(), gone["object"]["spec"]["batch"].is_object()),
        (Some("d"), true)
    );
}

#[tokio::test]
async fn replaced_archived_workload_is_found_by_name_and_label() {
    let core = start_with_objects().await;
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let api = serve(&core, Settings::default()).await;
    let spec = json!({"setup": "true", "batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
    let metadata = json!({"name": "prep", "uid": Uid(9), "labels": {"team": "a"}});
    let prep = json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": metadata, "spec": spec});
    assert_eq!(api.post_yaml(&prep.to_string()).await.code, 201);
    core.handle.propose(Command::Cancel { key: key("default/prep") }).await.unwrap();
    core.handle.propose(Command::Archive { workloads: vec![(key("default/prep"), Uid(9))] }).await.unwrap();

    let request = json!({"replace": true, "uid": Uid(10), "changes": {"env": {"A": "b"}}});
    for code in [201, 200] {
        let answer = api
            .ask(
                "POST",
                &format!("{WORKLOADS}/prep/copy"),
                &[("content-type", "application/json")],
                &request.to_string(),
            )
            .await;
        assert_eq!((answer.code, &answer.json()["spec"]["env"]["A"]), (code, &json!("b")), "{}", answer.body);
    }
    let earlier = api.get(&format!("{WORKLOADS}/prep-run1")).await.json();
    assert_eq!([&earlier["metadata"]["name"], &earlier["status"]["phase"]], ["prep-run1", "Cancelled"]);
    for (filter, text) in
        [("label=team%3Da", "2 workloads"), ("label=team%3Db", "0 workloads"), ("user=eve", "0 workloads")]
    {
        let page = api.get(&format!("/ui/workloads?{filter}")).await.body;
        assert!(page.contains(text), "{filter}: {page}");
    }
}

#[tokio::test]
async fn search_by_label_reads_5000_records_for_a_page() {
    let core = Core::start();
    let spec = json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
    let spec = std::sync::Arc::new(serde_json::from_value::<protocol::workload::WorkloadSpec>(spec).unwrap());
    let api = serve(&core, Settings::default()).await;
    for number in 1..=5_001 {
        let key = key(&format!("default/w{number}"));
        let uid = Uid(number);
        core.handle.propose(Command::Submit { key: key.clone(), uid, spec: spec.clone() }).await.unwrap();
        core.handle.propose(Command::Cancel { key: key.clone() }).await.unwrap();
        core.handle.propose(Command::Archive { workloads: vec![(key, uid)] }).await.unwrap();
        if number >= 5_000 {
            let page = api.get("/ui/workloads?label=team").await.body;
            assert_eq!(page.contains("the next one goes on with the search"), number > 5_000, "{page}");
        }
    }
}
