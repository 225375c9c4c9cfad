//! Holds, and the fields of manifests that the coordinator carries out: `suspend`, times to live and Kueue's labels.

use api::Settings;
use engine::commands::Command;
use engine::level::Level;
use serde_json::{Value, json};

use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, YAML};
use crate::api_core::{Core, batch};
use crate::api_kubernetes::{KUBECTL, get, merge, start};
use crate::api_manifests::warnings;
use crate::api_sign_in::native;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const RAY_JOBS: &str = "/apis/ray.io/v1/namespaces/default/rayjobs";
const SPARK_APPLICATIONS: &str = "/apis/sparkoperator.k8s.io/v1beta2/namespaces/default/sparkapplications";
const TIME_LIMIT: &str = "kueue.x-k8s.io/max-exec-time-seconds";
const CLASS: &str = "kueue.x-k8s.io/priority-class";

pub async fn latest() -> (Core, Served) {
    let (core, api) = start(Settings::default()).await;
    core.handle.propose(Command::RaiseLevel { to: Level::LATEST }).await.unwrap();
    (core, api)
}

/// Returns an object named `a` of the kind at a path.
fn object(path: &str, labels: Value, fields: &Value) -> Value {
    let mut object = native(path.rsplit('/').next().unwrap(), "a");
    object["metadata"]["labels"] = labels;
    object["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

async fn apply(api: &Served, path: &str, object: &Value) -> Answer {
    let headers = [KUBECTL, ("content-type", "application/apply-patch+yaml")];
    let answer =
        api.ask("PATCH", &format!("{path}/a?fieldManager=test&force=true"), &headers, &object.to_string()).await;
    assert!(answer.code < 300, "{}", answer.body);
    answer
}

async fn post(api: &Served, verb: &str) -> Answer {
    api.ask("POST", &format!("{WORKLOADS}/a/{verb}"), &[], "").await
}

async fn workload(api: &Served) -> Value {
    api.get(&format!("{WORKLOADS}/a")).await.json()
}

#[tokio::test]
async fn suspend_and_hold_are_one_switch() {
    for path in [JOBS, RAY_JOBS, SPARK_APPLICATIONS] {
        let (core, api) = latest().await;
        let one = format!("{path}/a");
        apply(&api, path, &object(path, json!({}), &json!({"suspend": true}))).await;
        assert_eq!(core.place().await, 0, "{path}");
        for (verb, suspend) in [("release", false), ("hold", true)] {
            assert_eq!(post(&api, verb).await.code, 200);
            assert_eq!(get(&api, &one).await["spec"]["suspend"], suspend, "{path}");
        }
        assert_eq!(merge(&api, &one, &json!({"spec": {"suspend": false}})).await.code, 200);
        assert_eq!(core.place().await, 1, "{path}");
        merge(&api, &one, &json!({"spec": {"suspend": "yes"}})).await.failure(422, "Invalid");
        merge(&api, &one, &json!({"spec": {"suspend": true}})).await;
        assert_eq!(workload(&api).await["status"]["phase"], "Draining", "{path}");
    }
}

#[tokio::test]
async fn applying_a_file_without_suspend_keeps_a_hold() {
    let (core, api) = latest().await;
    let job = object(JOBS, json!({}), &json!({}));
    apply(&api, JOBS, &job).await;
    post(&api, "hold").await;
    apply(&api, JOBS, &job).await;
    assert_eq!(core.place().await, 0);
}

#[tokio::test]
async fn job_suspended_for_kueue_runs_when_applied_again() {
    let (core, api) = latest().await;
    let job = object(JOBS, json!({"kueue.x-k8s.io/queue-name": "default"}), &json!({"suspend": true}));
    assert!(!warnings(&apply(&api, JOBS, &job).await).contains("no pool"));
    assert_eq!(workload(&api).await["spec"]["hold"], Value::Null);
    post(&api, "hold").await;
    post(&api, "release").await;
    assert_eq!(core.place().await, 1);
    let patched = merge(&api, &format!("{JOBS}/a"), &json!({"spec": {"suspend": false}})).await;
    assert!(warnings(&patched).contains("tidewater release"));
    apply(&api, JOBS, &job).await;
    assert_eq!(workload(&api).await["status"]["phase"], "Bound");
}

#[tokio::test]
async fn job_from_before_level_7_is_warned_and_stays_unchanged() {
    let (core, api) = start(Settings::default()).await;
    let job =
        object(JOBS, json!({TIME_LIMIT: "5", CLASS: "high"}), &json!({"suspend": true, "ttlSecondsAfterFinished": 0}));
    let told = warnings(&apply(&api, JOBS, &job).await);
    for field in [TIME_LIMIT, CLASS, "spec.suspend", "spec.ttlSecondsAfterFinished"] {
        assert!(told.contains(field), "{told}");
    }
    assert_eq!(core.place().await, 1);
    let before = workload(&api).await;
    core.handle.propose(Command::RaiseLevel { to: Level::LATEST }).await.unwrap();
    apply(&api, JOBS, &job).await;
    let again = json!({"apiVersion": before["apiVersion"], "kind": "Workload", "spec": before["spec"],
        "metadata": {"name": "a", "uid": before["metadata"]["uid"]}});
    assert_eq!(api.ask("POST", WORKLOADS, &[JSON], &again.to_string()).await.code, 200);
    assert_eq!(workload(&api).await, before);
    assert_eq!(before["spec"]["ttlAfterFinished"], Value::Null);
}

#[tokio::test]
async fn time_to_live_has_the_meaning_of_each_kind() {
    for (path, fields, expected) in [
        (JOBS, json!({"ttlSecondsAfterFinished": 2}), json!("2s")),
        (SPARK_APPLICATIONS, json!({"timeToLiveSeconds": 2}), json!("2s")),
        (RAY_JOBS, json!({"ttlSecondsAfterFinished": 2, "shutdownAfterJobFinishes": true}), Value::Null),
    ] {
        let (_core, api) = latest().await;
        apply(&api, path, &object(path, json!({}), &fields)).await;
        assert_eq!(workload(&api).await["spec"]["ttlAfterFinished"], expected, "{path}");
    }
}

#[tokio::test]
async fn kueue_labels_set_and_change_time_limit_and_priority() {
    let (_core, api) = latest().await;
    for (name, spec) in [
        ("org", json!({"priorityClasses": {"high": 100, "low": -5}})),
        ("team", json!({"parent": "org", "priorityClasses": {"high": 7}})),
    ] {
        let pool =
            json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": name}, "spec": spec});
        let path = format!("/apis/tidewater.dev/v1/resourcepools/{name}");
        assert_eq!(api.ask("PUT", &path, &[JSON], &pool.to_string()).await.code, 200);
    }
    for (class, limit, priority) in [("high", "5", 7), ("low", "9", -5), ("typo", "9", -5)] {
        let labels = json!({"kueue.x-k8s.io/queue-name": "team", CLASS: class, TIME_LIMIT: limit});
        let answer = apply(&api, JOBS, &object(JOBS, labels, &json!({}))).await;
        assert_eq!(warnings(&answer).contains("has no priority class"), class == "typo");
        let spec = workload(&api).await["spec"].take();
        assert_eq!(spec["priority"], priority);
        assert_eq!(spec["timeLimit"], format!("{limit}s"));
    }
    let invalid = api.post_yaml(&object(JOBS, json!({TIME_LIMIT: "1h"}), &json!({})).to_string()).await;
    assert!(invalid.failure(422, "Invalid").contains("whole seconds"));
}

#[tokio::test]
async fn priority_class_in_the_same_file_sets_the_priority() {
    let job = object(JOBS, json!({CLASS: "own"}), &json!({}));
    let file = |value: Value| {
        let class = json!({"apiVersion": "kueue.x-k8s.io/v1beta1", "kind": "WorkloadPriorityClass", "metadata": {"name": "own"}, "value": value});
        format!("---\n{job}\n---\n{class}\n")
    };
    for value in [0, 50] {
        let (_core, api) = latest().await;
        assert!(api.post_yaml(&file(json!("high"))).await.failure(422, "Invalid").contains("whole number"));
        let answer = api.post_yaml(&file(json!(value))).await;
        assert_eq!(answer.code, 201, "{}", answer.body);
        assert_eq!(answer.json()["spec"]["priority"].as_i64().unwrap_or(0), value);
        assert!(!warnings(&answer).to_lowercase().contains("class"), "{}", warnings(&answer));
    }
}

#[tokio::test]
async fn hold_is_shown_to_kubectl_and_hidden_from_released_clis() {
    let (core, api) = latest().await;
    post(&api, "hold").await.failure(404, "NotFound");
    assert_eq!(api.ask("POST", WORKLOADS, &[YAML, KUBECTL], &batch("a", 1, 1)).await.code, 201);
    post(&api, "hold").await;
    let one = format!("{WORKLOADS}/a");
    for (agent, has_field) in
        [("kubectl", true), ("tidewater/0.3.0 (labels)", true), ("tidewater/0.2.0 (labels)", false)]
    {
        for path in [&one, WORKLOADS, &format!("{WORKLOADS}?watch=true&timeoutSeconds=0")] {
            let body = api.ask("GET", path, &[("user-agent", agent)], "").await.body;
            assert_eq!(body.contains(r#""hold":true"#), has_field, "{agent} {path}: {body}");
            assert!(body.contains("on hold until"), "{body}");
        }
    }
    merge(&api, &one, &json!({"spec": {"hold": null}})).await;
    assert_eq!(core.place().await, 1);
}

#[tokio::test]
async fn replacing_a_suspended_workload_keeps_its_hold() {
    let (core, api) = latest().await;
    let manifest = object(JOBS, json!({}), &json!({"suspend": true}));
    let mut wrapped = json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "a"}, "spec": {"manifest": manifest},
    });
    apply(&api, WORKLOADS, &wrapped).await;
    let one = format!("{WORKLOADS}/a");
    wrapped["metadata"]["resourceVersion"] = get(&api, &one).await["metadata"]["resourceVersion"].take();
    let replaced = api.ask("PUT", &one, &[KUBECTL, ("content-type", "application/json")], &wrapped.to_string()).await;
    assert_eq!((replaced.code, core.place().await), (200, 0), "{}", replaced.body);
    merge(&api, &one, &json!({"spec": {"hold": false}})).await;
    assert_eq!(core.place().await, 1);
}

#[tokio::test]
async fn deletion_of_an_expiring_record_has_its_outcome() {
    let (core, api) = latest().await;
    apply(&api, JOBS, &object(JOBS, json!({}), &json!({"ttlSecondsAfterFinished": 60}))).await;
    let mut watch = api.stream(&format!("{WORKLOADS}?watch=true")).await;
    assert_eq!(watch.event().await.unwrap()["type"], "ADDED");
    core.place().await;
    core.report("default/a", protocol::control::AttemptState::Succeeded).await;
    assert_eq!(api.ask("DELETE", &format!("{WORKLOADS}/a"), &[], "").await.code, 200);
    loop {
        let event = watch.event().await.unwrap();
        if event["type"] == "DELETED" {
            break assert_eq!(event["object"]["status"]["phase"], "Succeeded");
        }
    }
}

#[tokio::test]
async fn cancelled_cron_job_cannot_be_resumed() {
    let path = "/apis/batch/v1/namespaces/default/cronjobs";
    let (_core, api) = latest().await;
    apply(&api, path, &object(path, json!({}), &json!({}))).await;
    post(&api, "cancel").await;
    let resumed = merge(&api, &format!("{path}/a"), &json!({"spec": {"suspend": false}})).await;
    assert!(resumed.failure(422, "Invalid").contains("was cancelled"));
}
