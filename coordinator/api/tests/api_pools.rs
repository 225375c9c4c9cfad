//! Pools and ownership rules over HTTP, according to the conventions of Kubernetes, and the usage
//! of pools.

use crate::api_core;
use crate::api_core::http::{JSON, YAML, serve};
use crate::api_core::{Core, batch, info, node};
use api::Settings;
use serde_json::{Value, json};

const POOLS: &str = "/apis/tidewater.dev/v1/resourcepools";
const RULES: &str = "/apis/tidewater.dev/v1/ownershiprules";

fn pool(name: &str, spec: Value) -> String {
    json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

fn gpu(reservation: u32, limit: u32) -> Value {
    json!({"resources": {"gpu": {"reservation": reservation, "limit": limit}}})
}

#[tokio::test]
async fn pool_crud() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let made = api.ask("POST", POOLS, &[JSON], &pool("ads", gpu(4, 6))).await;
    assert_eq!(made.code, 201, "{}", made.body);
    let part = made.json()["status"]["resources"]["gpu"].clone();
    assert_eq!((part["reservation"].as_str(), part["limit"].as_str()), (Some("4"), Some("6")));
    assert_eq!((part["entitlement"].as_str(), part["allocated"].as_str()), (Some("4"), Some("0")), "{part}");

    // Another pool with the same name is rejected.
    assert_eq!(api.ask("POST", POOLS, &[JSON], &pool("ads", gpu(4, 6))).await.code, 201);
    api.ask("POST", POOLS, &[JSON], &pool("ads", gpu(1, 6))).await.failure(409, "AlreadyExists");

    let version = made.json()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let mut changed: Value = serde_json::from_str(&pool("ads", gpu(2, 6))).unwrap();
    changed["metadata"]["resourceVersion"] = json!(version);
    let path = format!("{POOLS}/ads");
    assert_eq!(api.ask("PUT", &path, &[JSON], &changed.to_string()).await.code, 200);
    changed["spec"] = gpu(3, 6);
    let message = api.ask("PUT", &path, &[JSON], &changed.to_string()).await.failure(409, "Conflict");
    assert!(message.contains("changed meanwhile"), "{message}");
    assert_eq!(api.get(&path).await.json()["spec"]["resources"]["gpu"]["reservation"], "2");

    let names = |list: Value| -> Vec<String> {
        list["items"].as_array().unwrap().iter().map(|o| o["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(api.get(POOLS).await.json()), ["ads", "default"]);
    assert_eq!(api.ask("DELETE", &path, &[], "").await.code, 200);
    let message = api.get(&path).await.failure(404, "NotFound");
    assert!(message.contains("there is no pool ads"), "{message}");
    api.ask("DELETE", &format!("{POOLS}/default"), &[], "").await.failure(409, "Conflict");
}

#[tokio::test]
async fn pool_status_reflects_new_placement() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let held = async || {
        let part = api.get(&format!("{POOLS}/default")).await.json()["status"]["resources"]["gpu"].clone();
        (part["allocated"].clone(), part["pending"].clone())
    };
    let is = |held: u32, pending: u32| (json!(held.to_string()), json!(pending.to_string()));
    for (name, before) in [("a", 0), ("b", 2), ("c", 4)] {
        api.post_yaml(&batch(name, 1, 2)).await;
        assert_eq!(held().await, is(before, 2));
        core.place().await;
        assert_eq!(held().await, is(before + 2, 0));
    }
}

#[tokio::test]
async fn validation_errors_name_field_and_fix() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let post = async |spec: Value| api.ask("POST", POOLS, &[JSON], &pool("ads", spec)).await;
    let answer = post(gpu(8, 6)).await;
    answer.failure(422, "Invalid");
    assert_eq!(answer.json()["details"]["causes"][0]["field"], "spec.resources[\"gpu\"].reservation");
    let message = post(json!({"parent": "defualt"})).await.failure(409, "Conflict");
    assert!(message.contains("spec.parent: there is no pool defualt: did you mean default?"), "{message}");
    let message = post(json!({"resources": {"gpu": {"reservation": -3}}})).await.failure(400, "BadRequest");
    assert!(message.contains("spec.resources") && message.contains("\"-3\" is not an amount of gpus"), "{message}");
    let message =
        api.ask("PUT", &format!("{POOLS}/maps"), &[JSON], &pool("ads", json!({}))).await.failure(400, "BadRequest");
    assert!(message.contains("make them the same"), "{message}");
    let to_ads = batch("a", 1, 0).replace("spec:\n", "spec:\n  pool: adz\n");
    let message = api.ask("POST", api_core::http::WORKLOADS, &[YAML], &to_ads).await.failure(422, "Invalid");
    assert!(message.contains("spec.pool: there is no pool adz"), "{message}");
}

/// A workload with nearly all fields.
const LLAMA: &str = r#"
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: llama-ft, namespace: vision}
spec:
  pool: research/vision
  priority: 100
  preemptible: true
  ray:
    entrypoint: python train.py
    image: registry/train:2.60
    head: {cpu: 4, memory: 16Gi}
    workers:
    - {name: train, min: 4, max: 8, gpus: 8, gpu: [H100, A100-80GB], cpu: 64, memory: 512Gi}
    - {name: data, count: 16, cpu: 16, memory: 64Gi}
  placement: {regions: {prefer: [eu-west], require: []}, spread: none, sameClusterAs: prepare, maxCostPerHour: 400, pin: true}
  data: [{uri: "s3://corpus/v7"}]
  dependsOn: [{workload: prepare}]
  expectedDuration: 6h
  retries: {limit: 3, backoff: 30s}
  onClusterLoss: failover
  failoverAfter: 5m
  idleTimeout: 30m
  ttlAfterFinished: 24h
  secrets: [{name: hf-token, mountPath: /var/run/secrets/hf}]
"#;

#[tokio::test]
async fn workload_pool_path_must_match_hierarchy() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let workloads = "/apis/tidewater.dev/v1/namespaces/vision/workloads";
    let ask = async |yaml: &str| api.ask("POST", workloads, &[YAML], yaml).await;
    let message = ask(LLAMA).await.failure(422, "Invalid");
    assert!(message.contains("spec.pool: there is no pool vision"), "{message}");
    for (name, spec) in [("research", json!({})), ("ads", json!({})), ("vision", json!({"parent": "research"}))] {
        assert_eq!(api.ask("POST", POOLS, &[JSON], &pool(name, spec)).await.code, 201);
    }
    let message = ask(&LLAMA.replace("research/vision", "ads/vision")).await.failure(422, "Invalid");
    assert!(message.contains("spec.pool: pool vision is below research, not below ads"), "{message}");
    let message = ask(&LLAMA.replace("research/vision", "all/research/vision")).await.failure(422, "Invalid");
    assert!(message.contains("pool research is at the top of the tree, not below all"), "{message}");
    let taken = ask(LLAMA).await;
    assert_eq!(taken.code, 201, "{}", taken.body);
    let (spec, status) = (&taken.json()["spec"], &taken.json()["status"]);
    assert_eq!((&spec["pool"], &status["pool"]), (&json!("research/vision"), &json!("vision")));
    assert_eq!(spec["data"], json!([{"uri": "s3://corpus/v7"}]));
}

#[tokio::test]
async fn ownership_rule_routes_workloads_to_pool() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    api.ask("POST", POOLS, &[JSON], &pool("ads", json!({}))).await;
    let rule = |spec: Value| {
        json!({"apiVersion": "tidewater.dev/v1", "kind": "OwnershipRule", "metadata": {"name": "default"}, "spec": spec}).to_string()
    };
    let made = api.ask("POST", RULES, &[JSON], &rule(json!({"pool": "ads"}))).await;
    assert_eq!((made.code, made.json()["status"]["pool"].as_str()), (201, Some("ads")), "{}", made.body);
    let submitted = api.post_yaml(&batch("a", 1, 0)).await.json();
    assert_eq!((&submitted["spec"]["pool"], &submitted["status"]["pool"]), (&Value::Null, &json!("ads")));
    let standing = api.get(&format!("{POOLS}/ads")).await.json();
    assert_eq!(standing["status"]["queued"], 1, "{standing}");
    let message = api.ask("DELETE", &format!("{POOLS}/ads"), &[], "").await.failure(409, "Conflict");
    assert!(message.contains("ownership rule of default"), "{message}");
    assert_eq!(api.ask("DELETE", &format!("{RULES}/default"), &[], "").await.code, 200);
    assert_eq!(api.get(RULES).await.json()["items"], json!([]));
}

#[tokio::test]
async fn watch_reports_pool_changes() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let mut watch = api.stream(&format!("{POOLS}?watch=true")).await;
    let mut next = async || {
        let event = watch.event().await.unwrap();
        format!("{} {}", event["type"].as_str().unwrap(), event["object"]["metadata"]["name"].as_str().unwrap_or("-"))
    };
    assert_eq!(next().await, "ADDED default");
    assert_eq!(next().await, "BOOKMARK -");
    api.ask("POST", POOLS, &[JSON], &pool("ads", gpu(4, 6))).await;
    assert_eq!(next().await, "ADDED ads");
    api.ask("PUT", &format!("{POOLS}/ads"), &[JSON], &pool("ads", gpu(2, 6))).await;
    assert_eq!(next().await, "MODIFIED ads");
    api.ask("DELETE", &format!("{POOLS}/ads"), &[], "").await;
    assert_eq!(next().await, "DELETED ads");
    let late = api.get(&format!("{POOLS}?watch=true&resourceVersion=1")).await;
    late.failure(410, "Expired");
}

#[tokio::test]
async fn min_run_time_is_at_most_a_day() {
    let core = Core::start();
    core.handle.propose(engine::Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let api = serve(&core, Settings::default()).await;
    let post = async |time: &str| api.ask("POST", POOLS, &[JSON], &pool("ads", json!({"minRunTime": time}))).await;
    let message = post("24h 1s").await.failure(422, "Invalid");
    assert!(message.contains("spec.minRunTime") && message.contains("at most 1day"), "{message}");
    assert_eq!(post("24h").await.json()["spec"]["minRunTime"], "1day");
}

#[tokio::test]
async fn schema_describes_min_run_time_and_fair_share() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let schema = api.get("/openapi/v3/apis/tidewater.dev/v1").await.body;
    assert!(schema.contains("minRunTime") && schema.contains("fairShare"));
}

#[tokio::test]
async fn delays_half_lives_and_disk_have_limits() {
    let core = Core::start();
    core.handle.propose(engine::Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let api = serve(&core, Settings::default()).await;
    let post = async |spec: Value| api.ask("POST", POOLS, &[JSON], &pool("ads", spec)).await;
    for (spec, remedy) in [
        (json!({"reclaimAfter": "24h 1s"}), "at most 1day"),
        (json!({"balanceHalfLife": "59s"}), "write 1m to"),
        (json!({"balanceHalfLife": "367d"}), "write 1m to 366d"),
        (json!({"resources": {"disk": {"reservation": "1Ti"}}}), "write only its limit"),
    ] {
        let message = post(spec).await.failure(422, "Invalid");
        assert!(message.contains(remedy), "{message}");
    }
    let refused = post(json!({"resources": {"disk": {"limit": "much"}}})).await.body;
    assert!(refused.contains("is not an amount of disk"), "{refused}");
    let made =
        post(json!({"reclaimAfter": "24h", "balanceHalfLife": "366d", "resources": {"disk": {"limit": "1Ti"}}})).await;
    assert_eq!(made.json()["status"]["resources"]["disk"]["limit"], "1024Gi", "{}", made.body);
}

#[tokio::test]
async fn balance_is_shown_and_can_be_reset() {
    let core = Core::start();
    core.handle.propose(engine::Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let api = serve(&core, Settings::default()).await;
    let made = api.ask("POST", POOLS, &[JSON], &pool("ads", gpu(4, 6))).await.json();
    assert_eq!(made["status"]["resources"]["gpu"]["balance"], "0");
    assert_eq!(api.ask("POST", &format!("{POOLS}/ads/reset-balance"), &[], "").await.code, 200);
    let message = api.ask("POST", &format!("{POOLS}/adds/reset-balance"), &[], "").await.failure(404, "NotFound");
    assert!(message.contains("there is no pool adds"), "{message}");
}
