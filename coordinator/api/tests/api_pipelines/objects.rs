//! ConfigMaps, Services and Secrets.

use std::time::Duration;

use engine::state::{CHANGED_OBJECT_MS, MISSING_OBJECT_MS};
use futures_util::StreamExt;
use protocol::control::AttemptState;

use super::*;
use crate::api_core::key;
use crate::api_manifests::warnings;

fn job_with_code(name: &str) -> Value {
    let volumes = json!([{"name": "code", "configMap": {"name": "code"}}]);
    manifest("jobs", name, json!({"spec": {"template": {"spec": {"volumes": volumes}}}}))
}

fn contents(order: &LaunchOrder) -> Vec<Value> {
    order.spec.objects.iter().map(|object| object.object().unwrap_or_default()).collect()
}

#[tokio::test]
async fn job_waits_for_the_config_map_that_follows_it() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job_with_code("a")).await;
    let state = fleet.state().await;
    let workload = state.workload(&key("default/a")).unwrap();
    assert_eq!(workload.not_before, Some(workload.submitted_at.plus(MISSING_OBJECT_MS)));
    assert_eq!(fleet.core.place().await, 0);
    assert!(workload.describe_awaited_objects().contains("up to 5 s for ConfigMap code"));
    fleet.create(CONFIG_MAPS, &config_map("code", json!({"a.py": "1"}))).await;
    assert_eq!(contents(&fleet.launch().await)[0]["data"]["a.py"], "1");
}

#[tokio::test]
async fn job_uses_the_object_of_its_cluster_after_the_wait() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job_with_code("a")).await;
    tokio::time::sleep(Duration::from_millis(MISSING_OBJECT_MS + 100)).await;
    fleet.create(CONFIG_MAPS, &config_map("other", json!({}))).await;
    assert!(fleet.launch().await.spec.objects.is_empty());
}

#[tokio::test]
async fn second_run_of_a_file_gets_its_changed_config_map() {
    let fleet = Fleet::start().await;
    fleet.create(CONFIG_MAPS, &config_map("code", json!({"a.py": "1"}))).await;
    tokio::time::sleep(Duration::from_millis(CHANGED_OBJECT_MS + 100)).await;
    fleet.create(JOBS, &job_with_code("a")).await;
    assert_eq!(fleet.core.place().await, 0);
    let path = format!("{CONFIG_MAPS}/code");
    fleet.patch(&path, json!({"data": {"a.py": "2"}})).await;
    assert_eq!(fleet.core.place().await, 1);
    // A launch that is sent again must be the same.
    fleet.delete(&path).await;
    let Some((_, Order::Launch(order))) = fleet.state().await.outstanding(&"eu-1".parse().unwrap()).pop() else {
        panic!()
    };
    assert_eq!(contents(&order)[0]["data"]["a.py"], "2");
}

#[tokio::test]
async fn attempts_get_the_services_that_select_them() {
    let fleet = Fleet::start().await;
    let mut exposed = service("exposed", json!({"job-name": "a"}));
    exposed["spec"]["type"] = json!("NodePort");
    for one in [service("own", json!({"job-name": "a"})), service("other", json!({"job-name": "b"})), exposed] {
        fleet.create(SERVICES, &one).await;
    }
    fleet.create(JOBS, &manifest("jobs", "a", json!({}))).await;
    assert_eq!(Vec::from_iter(fleet.launch().await.spec.objects.iter().map(|object| &object.name)), ["own"]);
    let late = fleet.send("POST", SERVICES, &service("late", json!({"job-name": "a"}))).await;
    assert!(warnings(&late).contains("a is placed already"), "{:?}", late.headers);

    fleet.create("/apis/apps/v1/namespaces/default/deployments", &manifest("deployments", "web", json!({}))).await;
    assert_eq!(fleet.core.place().await, 0);
    fleet.create(SERVICES, &service("web", json!({"app": "a"}))).await;
    assert_eq!(fleet.launch().await.spec.objects[0].name, "web");
}

#[tokio::test]
async fn oversized_objects_fail_their_job() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job_with_code("a")).await;
    fleet.create(CONFIG_MAPS, &config_map("code", json!({"a": "x".repeat(300 << 10)}))).await;
    assert_eq!(contents(&fleet.launch().await), [Value::Null]);
    let refused = fleet.send("POST", JOBS, &job_with_code("b")).await;
    assert!(refused.failure(422, "Invalid").contains("with ConfigMap code, it uses more than 32 objects or 256 KiB"));
}

#[tokio::test]
async fn train_job_gets_the_config_map_of_its_runtime() {
    let fleet = Fleet::start().await;
    let mut runtime = native("clustertrainingruntimes", "torch");
    let pod = runtime.pointer_mut("/spec/template/spec/replicatedJobs/0/template/spec/template/spec").unwrap();
    pod["volumes"] = json!([{"name": "code", "configMap": {"name": "code"}}]);
    let group = "/apis/trainer.kubeflow.org/v1alpha1";
    fleet.create(&format!("{group}/clustertrainingruntimes"), &runtime).await;
    fleet.create(&format!("{group}/namespaces/default/trainjobs"), &manifest("trainjobs", "a", json!({}))).await;
    fleet.create(CONFIG_MAPS, &config_map("code", json!({"a.py": "1"}))).await;
    assert!(contents(&fleet.launch().await).iter().any(|object| object["data"]["a.py"] == "1"));
}

#[tokio::test]
async fn full_namespace_and_full_fleet_refuse_more_objects() {
    let fleet = Fleet::start().await;
    let large = |index: usize| config_map(&format!("c{index}"), json!({"a": "x".repeat(1_000_000)}));
    for index in 0..67 {
        assert_eq!(fleet.send("POST", CONFIG_MAPS, &large(index)).await.code, 201);
    }
    assert!(
        fleet.send("POST", CONFIG_MAPS, &large(67)).await.failure(422, "Invalid").contains("64 MiB in a namespace")
    );
    fleet.create("/api/v1/namespaces/other/configmaps", &large(67)).await;
    fleet.delete(&format!("{CONFIG_MAPS}/c0")).await;
    fleet.create(CONFIG_MAPS, &large(67)).await;

    let in_namespace = |index: usize| format!("/api/v1/namespaces/n{}/configmaps", index / 50);
    for index in 0..200 {
        assert_eq!(fleet.send("POST", &in_namespace(index), &large(index)).await.code, 201);
    }
    let refused = fleet.send("POST", &in_namespace(200), &large(200)).await;
    assert!(refused.failure(422, "Invalid").contains("256 MiB in all"));
}

#[tokio::test]
async fn lists_show_namespaces_and_ports_of_objects() {
    let fleet = Fleet::start().await;
    let services = "/api/v1/namespaces/team/services";
    fleet.create(services, &service("a", json!({"app": "a"}))).await;
    assert_eq!(fleet.names("/api/v1/namespaces").await, ["default", "team"]);
    let headers = [KUBECTL, ("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    assert_eq!(fleet.api.ask("GET", services, &headers, "").await.json()["rows"][0]["cells"][3], "80/TCP");
}

#[tokio::test]
async fn objects_go_with_their_owner() {
    let fleet = Fleet::start().await;
    let job = fleet.create(JOBS, &manifest("jobs", "a", json!({}))).await;
    fleet.create(CONFIG_MAPS, &owned_by(config_map("owned", json!({})), &job)).await;
    fleet.create(CONFIG_MAPS, &config_map("free", json!({}))).await;
    fleet.launch().await;
    fleet.core.report("default/a", AttemptState::Succeeded).await;
    assert_eq!(fleet.names(CONFIG_MAPS).await, ["free", "owned"]);
    fleet.delete(&format!("{JOBS}/a")).await;
    fleet.create(CONFIG_MAPS, &owned_by(config_map("late", json!({})), &job)).await;
    assert_eq!(fleet.names(CONFIG_MAPS).await, ["free"]);
    fleet.state().await;
}

#[tokio::test]
async fn objects_are_listed_in_pages_and_watched() {
    let fleet = Fleet::start().await;
    for name in ["a", "b", "c"] {
        fleet.create(CONFIG_MAPS, &config_map(name, json!({}))).await;
    }
    let first = fleet.get(&format!("{CONFIG_MAPS}?limit=2")).await;
    let [next, version] = ["continue", "resourceVersion"].map(|field| first["metadata"][field].as_str().unwrap());
    assert_eq!(fleet.names(&format!("{CONFIG_MAPS}?limit=2&continue={next}")).await, ["c"]);

    let label = json!({"metadata": {"labels": {"owner": "helm"}}});
    let watch = format!("{CONFIG_MAPS}?watch=true&labelSelector=owner=helm&resourceVersion={version}");
    let mut events = fleet.api.stream(&watch).await;
    let mut next = async || {
        let event = events.event().await.unwrap();
        format!("{} {}", event["type"].as_str().unwrap(), event["object"]["metadata"]["name"].as_str().unwrap())
    };
    fleet.patch(&format!("{CONFIG_MAPS}/b"), label).await;
    assert_eq!(next().await, "ADDED b");
    // Helm sends no version.
    let mut replacement = config_map("b", json!({"k": "v"}));
    replacement["metadata"]["labels"] = json!({"owner": "helm"});
    assert_eq!(fleet.send("PUT", &format!("{CONFIG_MAPS}/b"), &replacement).await.code, 200);
    assert_eq!(next().await, "MODIFIED b");
    fleet.delete(&format!("{CONFIG_MAPS}/b")).await;
    assert_eq!(next().await, "DELETED b");
    assert_eq!(fleet.get(&watch).await["object"]["code"], 410);
}

#[tokio::test]
async fn watch_over_a_websocket_has_one_event_in_each_message() {
    let fleet = Fleet::start().await;
    for name in ["a", "b"] {
        fleet.create(PODS, &manifest("pods", name, json!({}))).await;
    }
    let url = format!("ws://{}{PODS}?watch=true&allowWatchBookmarks=false", fleet.api.address);
    let (mut socket, _) = tokio_tungstenite::connect_async(url).await.unwrap();
    let mut next =
        async || serde_json::from_slice::<Value>(&socket.next().await.unwrap().unwrap().into_data()).unwrap();
    for name in ["a", "b"] {
        assert_eq!(next().await["object"]["metadata"]["name"], name);
    }
    fleet.delete(&format!("{PODS}/a")).await;
    assert_eq!(next().await["type"], "DELETED");
}

#[tokio::test]
async fn invalid_objects_get_a_remedy() {
    let fleet = Fleet::start().await;
    let with = |mut object: Value, changes: Value| {
        json_patch::merge(&mut object, &changes);
        object
    };
    let plain = || config_map("a", json!({}));
    let web = || service("a", json!({"app": "a"}));
    for (path, object, expected) in [
        (CONFIG_MAPS, config_map("a", json!({"../x": ""})), "write a file name"),
        (CONFIG_MAPS, config_map("a", json!({"k".repeat(254): ""})), "write a file name"),
        (CONFIG_MAPS, config_map("a", json!({"n": 1})), "data"),
        (CONFIG_MAPS, config_map("A", json!({})), "a name of a-z"),
        (CONFIG_MAPS, with(plain(), json!({"dta": {}})), "dta"),
        (CONFIG_MAPS, with(plain(), json!({"binaryData": {"b": "?"}})), "binaryData"),
        (CONFIG_MAPS, with(plain(), json!({"metadata": {"finalizers": ["a/b"]}})), "only jobs"),
        (SERVICES, with(web(), json!({"spec": {"selector": null}})), "select its pods"),
        (SERVICES, with(web(), json!({"spec": {"ports": [{"port": 0}]}})), "from 1 to 65535"),
        (SERVICES, with(web(), json!({"spec": {"ports": [{"port": 1}, {"port": 2}]}})), "needs a name"),
        (SERVICES, with(web(), json!({"spec": {"externalIPs": ["192.0.2.1"]}})), "traffic of others"),
    ] {
        let refusal = fleet.send("POST", path, &object).await.failure(422, "Invalid");
        assert!(refusal.contains(expected), "{refusal}");
    }
    let half = "x".repeat(1 << 19);
    fleet.create(CONFIG_MAPS, &config_map("large", json!({"one": half}))).await;
    let grown = merge(&fleet.api, &format!("{CONFIG_MAPS}/large"), &json!({"data": {"two": half}})).await;
    assert!(grown.failure(422, "Invalid").contains("more than 1 MiB"));
    fleet.create(CONFIG_MAPS, &with(plain(), json!({"immutable": true}))).await;
    let changed = merge(&fleet.api, &format!("{CONFIG_MAPS}/a"), &json!({"data": {"k": "v"}})).await;
    assert!(changed.failure(422, "Invalid").contains("immutable"));

    let secrets = "/api/v1/namespaces/default/secrets";
    let refused = fleet.send("POST", secrets, &json!({"metadata": {"name": "s"}, "stringData": {"k": "v"}})).await;
    assert!(refused.failure(405, "MethodNotAllowed").contains("HELM_DRIVER=configmap"));
    assert!(fleet.list(secrets).await.is_empty());
}

#[tokio::test]
async fn objects_get_the_defaults_of_kubernetes() {
    let fleet = Fleet::start().await;
    let mut sent = config_map("a", json!({"empty": null}));
    sent["binaryData"] = json!({"wrapped": "AAEC\n/w==\n"});
    let stored = fleet.create(CONFIG_MAPS, &sent).await;
    assert_eq!([&stored["data"]["empty"], &stored["binaryData"]["wrapped"]], ["", "AAEC/w=="]);
    let ports = fleet.create(SERVICES, &service("a", json!({"app": "a"}))).await["spec"]["ports"].take();
    assert_eq!(ports, json!([{"name": "web", "port": 80, "protocol": "TCP", "targetPort": 80}]));
}
