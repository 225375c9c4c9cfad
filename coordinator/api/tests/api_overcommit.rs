//! Warnings about reservations that exceed the fleet.

use api::Settings;
use engine::commands::Command;
use serde_json::{Value, json};

use crate::api_core::http::{JSON, Served, serve};
use crate::api_core::{Core, info, node};

const POOLS: &str = "/apis/tidewater.dev/v1/resourcepools";

/// Starts a fleet with 8 H100 and 8 L4.
async fn start() -> (Core, Served) {
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    core.join(info("eu-1", "eu", &["H100", "L4"]), vec![node("a", Some("H100"), 8), node("b", Some("L4"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    (core, api)
}

fn reserving(amounts: &[(&str, u32)]) -> Value {
    let quotas = amounts.iter().map(|(resource, amount)| (*resource, json!({"reservation": amount})));
    json!({"resources": Value::from_iter(quotas)})
}

/// Creates a pool as kubectl does, and returns the warnings in the response's headers, without their advice.
async fn create(api: &Served, name: &str, spec: Value) -> Vec<String> {
    let pool =
        json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": name}, "spec": spec});
    let answer = api.ask("POST", POOLS, &[JSON, ("user-agent", "kubectl/v1.34.3")], &pool.to_string()).await;
    assert_eq!(answer.code, 201, "{}", answer.body);
    let warnings = answer.headers.iter().filter(|(name, _)| name == "warning");
    warnings.map(|(_, text)| text.split(['"', ':']).nth(1).unwrap().to_owned()).collect()
}

#[tokio::test]
async fn children_and_models_are_counted_once() {
    let (_core, api) = start().await;
    let mut spec = reserving(&[("gpu", 16), ("gpu/H100", 8), ("gpu/L4", 8)]);
    assert_eq!(create(&api, "parent", spec.clone()).await, [""; 0]);
    spec["parent"] = json!("parent");
    assert_eq!(create(&api, "child", spec).await, [""; 0]);
}

#[tokio::test]
async fn models_count_towards_all_gpus() {
    let (_core, api) = start().await;
    create(&api, "any", reserving(&[("gpu", 4)])).await;
    let warnings = create(&api, "named", reserving(&[("gpu/H100", 8), ("gpu/L4", 5)])).await;
    assert_eq!(warnings, ["pools reserve 17 gpu over all models, but the fleet has only 16"]);
}

#[tokio::test]
async fn pool_is_warned_only_about_its_resources() {
    let (_core, api) = start().await;
    let warnings = create(&api, "a", reserving(&[("gpu/H200", 1)])).await;
    assert_eq!(warnings, ["pools reserve 1 gpu/H200, but the fleet has none"]);
    let warnings = create(&api, "b", reserving(&[("cpu", 9_000)])).await;
    assert!(matches!(&warnings[..], [only] if only.starts_with("pools reserve 9000 cpu")), "{warnings:?}");
}

#[tokio::test]
async fn status_and_metric_follow_a_shrinking_fleet() {
    let (core, api) = start().await;
    let warned = async || {
        let has_metric = api.get("/metrics").await.body.contains(r#"tidewater_warning{topic="reservations"} 1"#);
        [has_metric, api.get(POOLS).await.body.contains("8 gpu/L4, but the fleet has only 4")]
    };
    create(&api, "a", reserving(&[("gpu/L4", 8)])).await;
    assert_eq!(warned().await, [false; 2]);
    core.join(info("eu-1", "eu", &["L4"]), vec![node("b", Some("L4"), 4)]).await;
    assert_eq!(warned().await, [true; 2]);
}
