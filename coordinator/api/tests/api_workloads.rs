//! Workloads over HTTP: which requests are accepted, how others are rejected, and that retries are
//! safe.

use std::time::Duration;

use crate::api_core::http::{JSON, WORKLOADS, YAML, serve};
use crate::api_core::{Core, batch, info, node};
use api::Settings;
use engine::commands::Command;
use protocol::control::AttemptState;
use protocol::ids::{CommandNumber, Incarnation};

fn quick() -> Settings {
    Settings { timeout: Duration::from_secs(3), ..Settings::default() }
}

#[tokio::test]
async fn submit_is_idempotent_by_uid() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let first = api.post_yaml(&batch("a", 1, 0)).await;
    assert_eq!(first.code, 201, "{}", first.body);
    let object = first.json();
    assert_eq!(object["status"]["phase"], "Queued");
    assert_eq!(object["metadata"]["namespace"], "default");
    let uid = object["metadata"]["uid"].as_str().unwrap();
    assert!(object["metadata"]["creationTimestamp"].as_str().unwrap().ends_with('Z'));

    let again = batch("a", 1, 0).replace("  name: a\n", &format!("  name: a\n  uid: {uid}\n"));
    let second = api.post_yaml(&again).await;
    assert_eq!(second.code, 200, "{}", second.body);
    assert_eq!(second.json()["metadata"]["uid"], uid);

    let message = api.post_yaml(&batch("a", 1, 0)).await.failure(409, "AlreadyExists");
    assert!(message.contains("default/a"), "{message}");
}

#[tokio::test]
async fn fetched_json_can_be_resubmitted() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 2, 0)).await;
    let got = api.get(&format!("{WORKLOADS}/a")).await.body;
    let posted = api.ask("POST", WORKLOADS, &[JSON], &got).await;
    assert_eq!(posted.code, 200, "{}", posted.body);
}

#[tokio::test]
async fn bad_bodies_get_specific_status_codes() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let bad = |from: &str, to: &str| {
        let text = batch("a", 1, 0);
        assert!(text.contains(from));
        text.replace(from, to)
    };
    let message = api.post_yaml(&bad("cpu: 1", "cpuu: 1")).await.failure(400, "BadRequest");
    assert!(message.contains("cpuu") && message.contains("line 9") && message.contains("groups[0]"), "{message}");
    let message = api.post_yaml(&bad("tidewater.dev/v1", "v1")).await.failure(400, "BadRequest");
    assert!(message.contains("write tidewater.dev/v1"), "{message}");
    api.post_yaml(&bad("kind: Workload", "kind: Job")).await.failure(400, "BadRequest");
    let message = api.post_yaml(&bad("  name: a\n", "  name: a\n  namespace: b\n")).await.failure(400, "BadRequest");
    assert!(message.contains("metadata.namespace is b"), "{message}");
    let message = api.post_yaml(&batch("a", 1, 1).replace("H100", "H10O")).await.failure(400, "BadRequest");
    assert!(message.contains("did you mean H100"), "{message}");

    let form = [("content-type", "application/x-www-form-urlencoded")];
    api.ask("POST", WORKLOADS, &form, "a=b").await.failure(415, "UnsupportedMediaType");
    let long = "#".repeat(1024 * 1024 + 1);
    api.ask("POST", WORKLOADS, &[YAML], &long).await.failure(413, "RequestEntityTooLarge");
}

#[tokio::test]
async fn invalid_spec_reports_every_field_error() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let text = batch("a", 1, 0).replace("count: 1, cpu: 1", "count: 0, cpu: 0");
    let answer = api.post_yaml(&text).await;
    let message = answer.failure(422, "Invalid");
    assert!(message.contains("default/a"), "{message}");
    let causes = answer.json()["details"]["causes"].as_array().unwrap().clone();
    let fields: Vec<_> = causes.iter().map(|c| c["field"].as_str().unwrap()).collect();
    assert_eq!(fields, ["spec.batch.groups[0].cpu", "spec.batch.groups[0].count"]);
    assert!(fields.iter().all(|f| message.contains(f)), "{message}");
}

#[tokio::test]
async fn control_plane_namespaces_reject_workloads() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    for (namespace, code) in [("tidewater", 422), ("tidewater-nodes", 422), ("kube-system", 422), ("tidewater-ml", 201)]
    {
        let path = format!("/apis/tidewater.dev/v1/namespaces/{namespace}/workloads");
        let answer = api.ask("POST", &path, &[YAML], &batch("a", 1, 0)).await;
        assert_eq!(answer.code, code, "{namespace}: {}", answer.body);
        assert!(code == 201 || answer.body.contains("belongs to the control plane"), "{}", answer.body);
    }
}

#[tokio::test]
async fn unschedulable_workload_is_accepted_with_warning() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let answer = api.post_yaml(&batch("big", 4, 8)).await;
    assert_eq!(answer.code, 201);
    let warnings: Vec<_> = answer.headers.iter().filter(|(name, _)| name == "warning").collect();
    assert_eq!(warnings.len(), 1, "{:?}", answer.headers);
    assert!(warnings[0].1.starts_with("299 - \""), "{warnings:?}");
    let fitting = api.post_yaml(&batch("small", 1, 8)).await;
    assert!(fitting.headers.iter().all(|(name, _)| name != "warning"), "{:?}", fitting.headers);
}

#[tokio::test]
async fn missing_resources_return_not_found() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let none = format!("{WORKLOADS}/none");
    let message = api.get(&none).await.failure(404, "NotFound");
    assert!(message.contains("default/none"), "{message}");
    api.ask("DELETE", &none, &[], "").await.failure(404, "NotFound");
    api.ask("POST", &format!("{none}/cancel"), &[], "").await.failure(404, "NotFound");
    api.get("/explain/default/none").await.failure(404, "NotFound");
    api.get("/logs/default/none").await.failure(404, "NotFound");
    api.get("/apis/tidewater.dev/v1/clusters/none").await.failure(404, "NotFound");
    api.get("/apis/tidewater.dev/v1/clusters/none/nodes").await.failure(404, "NotFound");
    api.get("/nothing").await.failure(404, "NotFound");
    api.ask("PUT", WORKLOADS, &[], "").await.failure(405, "MethodNotAllowed");
    let message = api.get(&format!("{WORKLOADS}/No_Name")).await.failure(400, "BadRequest");
    assert!(message.contains("No_Name"), "{message}");
}

#[tokio::test]
async fn list_covers_one_or_all_namespaces() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 1, 0)).await;
    let other = WORKLOADS.replace("default", "other");
    api.ask("POST", &other, &[YAML], &batch("b", 1, 0)).await;
    let names = |list: serde_json::Value| {
        let items = list["items"].as_array().unwrap().clone();
        items.iter().map(|i| i["metadata"]["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(api.get(WORKLOADS).await.json()), ["a"]);
    assert_eq!(names(api.get(&other).await.json()), ["b"]);
    let all = api.get("/apis/tidewater.dev/v1/workloads").await.json();
    assert_eq!(all["metadata"]["resourceVersion"], "2");
    assert_eq!(names(all), ["a", "b"]);
    let one = api.get("/apis/tidewater.dev/v1/workloads?fieldSelector=metadata.name%3Db").await.json();
    assert_eq!(names(one), ["b"]);
    api.get(&format!("{WORKLOADS}?fieldSelector=spec.x%3Db")).await.failure(400, "BadRequest");
    api.get(&format!("{WORKLOADS}?consistency=maybe")).await.failure(400, "BadRequest");
}

#[tokio::test]
async fn a_workload_shows_attempt_timeline_and_end() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 1, 8)).await;
    assert_eq!(core.place().await, 1);
    core.report("default/a", AttemptState::Accepted).await;
    core.report("default/a", AttemptState::Running).await;
    let status = api.get(&format!("{WORKLOADS}/a")).await.json()["status"].clone();
    assert_eq!(status["phase"], "Running");
    assert_eq!((&status["cluster"], &status["region"]), (&"eu-1".into(), &"eu-west".into()));
    assert_eq!(status["attempts"][0]["placement"][0], "workers: 1 x 8 H100 on n-1");
    core.report("default/a", AttemptState::Succeeded).await;
    let status = api.get(&format!("{WORKLOADS}/a")).await.json()["status"].clone();
    assert_eq!(status["phase"], "Succeeded");
    assert_eq!(status["attempts"][0]["exitCode"], 0);
    assert!(status["timeline"].as_array().unwrap().len() >= 4, "{status}");
}

#[tokio::test]
async fn leader_and_follower_explain_queued_workload() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("first", 1, 8)).await;
    core.place().await;
    api.post_yaml(&batch("second", 1, 8)).await;
    for leaderless in [false, true] {
        core.set(|s| s.leaderless = leaderless);
        let status = api.get(&format!("{WORKLOADS}/second")).await.json()["status"].clone();
        assert_eq!(status["placeInQueue"], 1, "{status}");
        assert!(status["message"].as_str().unwrap().contains("eu-1"), "{status}");
    }
    let explained = api.get("/explain/default/second").await.json();
    assert_eq!(explained["phase"], "Queued");
    assert_eq!(explained["waiting"]["place"], 1);
    assert!(explained["text"].as_str().unwrap().contains("Position 1 of 1"), "{explained}");
}

#[tokio::test]
async fn forecast_and_whatif_predict_without_side_effects() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let lasts = |name: &str| batch(name, 1, 8) + "  expectedDuration: 1h\n";
    api.post_yaml(&lasts("first")).await;
    core.place().await;
    api.post_yaml(&lasts("second")).await;
    let told = api.get("/forecast/default/second").await.json();
    assert_eq!((&told["cluster"], &told["ends"], &told["endless"]), (&"eu-1".into(), &1.into(), &0.into()), "{told}");
    assert_eq!(told["after"][0]["basis"]["kind"], "declared", "{told}");
    api.get("/forecast/default/none").await.failure(404, "NotFound");

    let json = [("content-type", "application/json")];
    let ask = async |edits: &str| api.ask("POST", "/whatif", &json, &format!("{{\"edits\":[{edits}]}}")).await;
    let told = ask(r#"{"kind":"addNodes","cluster":"eu-1","count":1,"sku":"H100","gpus":8}"#).await.json();
    let change = &told["changes"][0];
    assert_eq!(
        (&told["changed"], &told["same"], &change["workload"]),
        (&1.into(), &1.into(), &"default/second".into())
    );
    assert_eq!((&change["after"]["kind"], &change["after"]["at"]), (&"starts".into(), &told["now"]), "{told}");
    let refused = ask(r#"{"kind":"drainNode","cluster":"eu-1","node":"n-9"}"#).await;
    assert!(refused.failure(400, "BadRequest").contains("edits[0]: cluster eu-1 has no node n-9"));
    ask("").await.failure(400, "BadRequest");
    assert_eq!(api.get(&format!("{WORKLOADS}/second")).await.json()["status"]["phase"], "Queued");
}

#[tokio::test]
async fn dependencies_are_shown_and_cycles_rejected() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let after = |name: &str, other: &str| {
        batch(name, 1, 0).replace("spec:\n", &format!("spec:\n  dependsOn: [{{workload: {other}}}]\n"))
    };
    let created = api.post_yaml(&after("train", "prepare")).await;
    assert_eq!(created.code, 201, "{}", created.body);
    core.place().await;
    let status = api.get(&format!("{WORKLOADS}/train")).await.json()["status"].clone();
    assert!(status["message"].as_str().unwrap().contains("prepare does not exist"), "{status}");
    let explained = api.get("/explain/default/train").await.json();
    assert_eq!(explained["waiting"]["cause"]["kind"], "dependencies");
    assert_eq!(explained["waiting"]["cause"]["awaited"][0]["workload"], "prepare");
    let message = api.post_yaml(&after("prepare", "train")).await.failure(422, "Invalid");
    assert!(message.contains("spec.dependsOn: dependency cycle prepare -> train -> prepare"), "{message}");
    api.post_yaml(&batch("prepare", 1, 0)).await;
    core.place().await;
    core.report("default/prepare", AttemptState::Succeeded).await;
    assert_eq!(core.place().await, 1, "train is placed once prepare has succeeded");
}

#[tokio::test]
async fn cancel_ends_and_delete_removes() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 1, 0)).await;
    let cancelled = api.ask("POST", &format!("{WORKLOADS}/a/cancel"), &[], "").await;
    assert_eq!(cancelled.code, 200);
    assert_eq!(cancelled.json()["status"]["phase"], "Cancelled");
    let deleted = api.ask("DELETE", &format!("{WORKLOADS}/a"), &[], "").await;
    assert_eq!(deleted.code, 200);
    assert_eq!(deleted.json()["status"], "Success", "{}", deleted.body);
    api.get(&format!("{WORKLOADS}/a")).await.failure(404, "NotFound");
}

#[tokio::test]
async fn name_conflict_reports_pending_deletion() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 1, 0)).await;
    assert_eq!(core.place().await, 1);
    let taken = api.post_yaml(&batch("a", 1, 0)).await.failure(409, "AlreadyExists");
    assert!(taken.contains("delete it first"), "{taken}");
    assert_eq!(api.ask("DELETE", &format!("{WORKLOADS}/a"), &[], "").await.code, 200);
    let taken = api.post_yaml(&batch("a", 1, 0)).await.failure(409, "AlreadyExists");
    assert!(taken.contains("default/a is being deleted"), "{taken}");
    core.report("default/a", AttemptState::Stopped).await;
    assert_eq!(api.post_yaml(&batch("a", 1, 0)).await.code, 201);
}

#[tokio::test]
async fn unconfirmed_submit_is_retried_without_duplicate() {
    let core = Core::start();
    let api = serve(&core, quick()).await;
    core.set(|s| (s.unconfirmed, s.applied_all_the_same) = (2, true));
    let answer = api.post_yaml(&batch("a", 1, 0)).await;
    // The first attempt had already created it.
    assert_eq!(answer.code, 200, "{}", answer.body);
    let all = api.get(WORKLOADS).await.json();
    assert_eq!(all["items"].as_array().unwrap().len(), 1);
}

/// A second deletion could hit another workload that got the name in the meantime.
#[tokio::test]
async fn delete_is_retried_only_if_not_applied() {
    let core = Core::start();
    let api = serve(&core, quick()).await;
    api.post_yaml(&batch("a", 1, 0)).await;
    core.set(|s| s.unconfirmed = 1);
    let answer = api.ask("DELETE", &format!("{WORKLOADS}/a"), &[], "").await;
    assert_eq!(answer.code, 200, "{}", answer.body);
    api.post_yaml(&batch("a", 1, 0)).await;
    core.set(|s| (s.unconfirmed, s.applied_all_the_same) = (1, true));
    let unknown = api.ask("DELETE", &format!("{WORKLOADS}/a"), &[], "").await.failure(503, "ServiceUnavailable");
    assert!(unknown.contains("it may still take effect"), "{unknown}");
}

// Covers: invariant 23.
#[tokio::test]
async fn missing_leader_or_quorum_returns_unavailable() {
    let core = Core::start();
    let api = serve(&core, quick()).await;
    core.set(|s| s.unconfirmed = u32::MAX);
    let answer = api.post_yaml(&batch("a", 1, 0)).await;
    let message = answer.failure(503, "ServiceUnavailable");
    assert!(message.contains("it had no effect"), "{message}");
    assert!(answer.headers.iter().any(|(name, _)| name == "retry-after"));
    core.set(|s| (s.unconfirmed, s.no_quorum) = (0, true));
    api.get(WORKLOADS).await.failure(503, "ServiceUnavailable");
    assert_eq!(api.get(&format!("{WORKLOADS}?consistency=stale")).await.code, 200);
    core.set(|s| s.overloaded = true);
    api.post_yaml(&batch("a", 1, 0)).await.failure(429, "TooManyRequests");
    core.set(|s| s.silent = true);
    api.get(WORKLOADS).await.failure(503, "ServiceUnavailable");
    api.post_yaml(&batch("a", 1, 0)).await.failure(503, "ServiceUnavailable");
    assert_eq!(api.get("/healthz").await.code, 200);
    assert_eq!(api.get("/readyz").await.code, 503);
}

#[tokio::test]
async fn forget_requires_unobservable_attempt_and_records_reason() {
    let core = Core::start();
    let api = serve(&core, quick()).await;
    let forget = |body: &'static str| {
        api.ask("POST", "/apis/tidewater.dev/v1/namespaces/default/workloads/a/forget", &[JSON], body)
    };
    const SAID: &str = r#"{"reason": "its node was taken away"}"#;
    forget(SAID).await.failure(404, "NotFound");
    api.post_yaml(&batch("a", 1, 0)).await;
    let message = forget(SAID).await.failure(409, "Conflict");
    assert!(message.contains("never placed"), "{message}");
    let message = forget(r#"{"reason": " "}"#).await.failure(400, "BadRequest");
    assert!(message.contains("how you know"), "{message}");
    forget("{}").await.failure(400, "BadRequest");
    forget(r#"{"reason": "x", "atempt": 1}"#).await.failure(400, "BadRequest");

    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n0", None, 0)]).await;
    assert_eq!(core.place().await, 1);
    let message = forget(SAID).await.failure(409, "Conflict");
    assert!(message.contains("the agent of eu-1 still observes attempt 1"), "{message}");
    // The agent restarted without its records.
    let wiped = Command::Join {
        info: info("eu-1", "eu-west", &["H100"]),
        incarnation: Incarnation(2),
        last_command: CommandNumber(0),
        attempts: vec![],
    };
    core.handle.propose(wiped).await.unwrap();
    forget(r#"{"reason": "x", "attempt": 2}"#).await.failure(409, "Conflict");
    // The first try is lost with its leader.
    core.set(|s| s.unconfirmed = 1);
    let answer = forget(SAID).await;
    assert_eq!(answer.code, 200, "{}", answer.body);
    let warned = answer.headers.iter().any(|(name, text)| name == "warning" && text.contains("because you said so"));
    assert!(warned, "{:?}", answer.headers);
    let object = answer.json();
    assert_eq!(object["status"]["phase"], "Queued");
    let timeline = object["status"]["timeline"].to_string();
    assert!(timeline.contains("its node was taken away"), "{timeline}");
}

#[tokio::test]
async fn state_rejection_names_workload() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let elsewhere = batch("a", 1, 0).replace("spec:\n", "spec:\n  pool: research\n");
    let message = api.post_yaml(&elsewhere).await.failure(422, "Invalid");
    assert_eq!(message, "Workload \"default/a\" is invalid: spec.pool: there is no pool research");
}

#[tokio::test]
async fn subresources_match_their_unversioned_aliases() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    api.post_yaml(&batch("a", 1, 0)).await;
    api.ask("POST", &format!("{WORKLOADS}/a/cancel"), &[], "").await;
    for (method, part, code) in [("GET", "explain", 200), ("GET", "forecast", 200), ("POST", "dashboard", 400)] {
        let versioned = api.ask(method, &format!("{WORKLOADS}/a/{part}"), &[], "").await;
        let alias = api.ask(method, &format!("/{part}/default/a"), &[], "").await;
        assert_eq!((versioned.code, versioned.body), (code, alias.body));
    }
}
