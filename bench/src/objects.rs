//! Kubernetes objects of any kind.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn resource(api_version: &str, kind: &str) -> ApiResource {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

/// Returns the objects of a kind in all namespaces.
pub fn api(client: Client, api_version: &str, kind: &str) -> Api<DynamicObject> {
    Api::all_with(client, &resource(api_version, kind))
}

/// Creates an object, in the namespace that it names.
pub async fn create(client: Client, object: &Value) -> Result<()> {
    let [api_version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
    let api = match object["metadata"]["namespace"].as_str() {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource(api_version, kind)),
        None => api(client, api_version, kind),
    };
    api.create(&Default::default(), &serde_json::from_value(object.clone())?).await?;
    Ok(())
}

/// Returns true if a condition of this type is true in an object's status.
pub fn has_condition(object: &DynamicObject, condition: &str) -> bool {
    let mut conditions = object.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|found| found["type"] == condition && found["status"] == "True")
}

/// Polls until `is_done` returns true.
pub async fn until(what: &str, mut is_done: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_done().await? {
        ensure!(began.elapsed() < TIMEOUT, "no {what} within {TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
