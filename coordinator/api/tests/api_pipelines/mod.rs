//! What the clients of pipelines rely on. `pipelines::` in `tests/end-to-end` runs the clients themselves.

mod objects;
mod pods;
mod spark_submit;
mod statuses;

use api::Settings;
use coordinator::handle::Consistency;
use engine::State;
use engine::commands::Command;
use protocol::codec::{decode_record, encode_record};
use protocol::control::{ClusterInfo, LaunchOrder, Order};
use protocol::workload::{Features, Framework};
use serde_json::{Value, json};

use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, serve};
use crate::api_core::{Core, info, node};
use crate::api_kubernetes::{KUBECTL, get, merge};
use crate::api_sign_in::native;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SERVICES: &str = "/api/v1/namespaces/default/services";

/// One cluster with 8 GPUs. It has KubeRay, but no Spark operator.
struct Fleet {
    core: Core,
    api: Served,
}

impl Fleet {
    async fn start() -> Self {
        let core = Core::start();
        core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
        let manifests = vec![Framework::Batch, Framework::Ray];
        let kinds = protocol::kinds::built_in().iter().map(|kind| kind.resource()).collect();
        let plain = info("eu-1", "eu-west", &["H100"]);
        let cluster = ClusterInfo { manifests, kinds, features: Features::OF_KUBERNETES, ..plain };
        core.join(cluster, vec![node("n-1", Some("H100"), 8)]).await;
        Self { api: serve(&core, Settings::default()).await, core }
    }

    async fn send(&self, method: &str, path: &str, object: &Value) -> Answer {
        let body = if object.is_null() { String::new() } else { object.to_string() };
        self.api.ask(method, path, &[KUBECTL, JSON], &body).await
    }

    async fn create(&self, path: &str, object: &Value) -> Value {
        let created = self.send("POST", path, object).await;
        assert_eq!(created.code, 201, "{}", created.body);
        created.json()
    }

    async fn get(&self, path: &str) -> Value {
        get(&self.api, path).await
    }

    async fn list(&self, path: &str) -> Vec<Value> {
        let list = self.get(path).await;
        list["items"].as_array().unwrap_or_else(|| panic!("{list}")).clone()
    }

    async fn names(&self, path: &str) -> Vec<String> {
        self.list(path).await.iter().map(|object| object["metadata"]["name"].as_str().unwrap().to_owned()).collect()
    }

    async fn patch(&self, path: &str, patch: Value) -> Value {
        let patched = merge(&self.api, path, &patch).await;
        assert_eq!(patched.code, 200, "{}", patched.body);
        patched.json()
    }

    async fn delete(&self, path: &str) {
        let deleted = self.send("DELETE", path, &Value::Null).await;
        assert_eq!(deleted.code, 200, "{}", deleted.body);
    }

    async fn act(&self, name: &str, action: &str) {
        assert_eq!(self.api.ask("POST", &format!("{WORKLOADS}/{name}/{action}"), &[JSON], "{}").await.code, 200);
    }

    /// Returns the state, after checking that a snapshot restores it with all its indices.
    async fn state(&self) -> State {
        let state = self.core.handle.read(Consistency::Stale, |view| view.state.clone()).await.unwrap();
        assert!(decode_record::<State>(&encode_record(&state).unwrap()).unwrap() == state, "a snapshot differs");
        state
    }

    /// Places the queued workloads, and returns the last order that the agent would get.
    async fn launch(&self) -> LaunchOrder {
        assert_eq!(self.core.place().await, 1);
        match self.state().await.outstanding(&"eu-1".parse().unwrap()).pop() {
            Some((_, Order::Launch(order))) => *order,
            other => panic!("{other:?}"),
        }
    }
}

/// Returns an object of a kind without a pool, with these changes.
fn manifest(plural: &str, name: &str, changes: Value) -> Value {
    let mut object = native(plural, name);
    json_patch::merge(&mut object, &json!({"metadata": {"labels": null}}));
    json_patch::merge(&mut object, &changes);
    object
}

fn config_map(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data})
}

fn service(name: &str, selector: Value) -> Value {
    let spec = json!({"selector": selector, "ports": [{"name": "web", "port": 80}]});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

fn owned_by(mut object: Value, owner: &Value) -> Value {
    let [name, uid] = ["name", "uid"].map(|field| &owner["metadata"][field]);
    let reference = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": uid});
    object["metadata"]["ownerReferences"] = json!([reference]);
    object
}

fn failure(exit_code: i32) -> protocol::control::AttemptState {
    let class = protocol::errors::FailureClass::User;
    protocol::control::AttemptState::Failed { class, message: "it failed".into(), exit_code: Some(exit_code) }
}
