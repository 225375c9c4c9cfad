//! Kubernetes clients beside other programs, and states that only a fake core reaches quickly. `tests/conformance`
//! has the comparison with a real API server.

use std::time::Duration;

use api::Settings;
use engine::commands::Command;
use protocol::control::{AttemptState, ClusterInfo};
use protocol::workload::Framework;
use serde_json::{Value, json};

use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, serve};
use crate::api_core::{Core, batch, info, key, node};
use crate::api_sign_in::native;

pub const KUBECTL: (&str, &str) = ("user-agent", "kubectl/v1.34.3");

pub async fn start(settings: Settings) -> (Core, Served) {
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level(4) }).await.unwrap();
    let frameworks = vec![Framework::Batch, Framework::Ray, Framework::Spark];
    let info = ClusterInfo { manifests: frameworks.clone(), frameworks, ..info("eu-1", "eu-west", &["H100"]) };
    core.join(info, vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, settings).await;
    (core, api)
}

pub async fn get(api: &Served, path: &str) -> Value {
    api.ask("GET", path, &[KUBECTL], "").await.json()
}

pub async fn merge(api: &Served, path: &str, patch: &Value) -> Answer {
    api.ask("PATCH", path, &[KUBECTL, ("content-type", "application/merge-patch+json")], &patch.to_string()).await
}

async fn label(api: &Served, path: &str) -> Answer {
    merge(api, path, &json!({"metadata": {"labels": {"team": "x"}}})).await
}

#[tokio::test]
async fn metadata_fields_depend_on_client() {
    let (_core, api) = start(Settings::default()).await;
    api.post_yaml(&batch("a", 1, 1)).await;
    for path in [&*format!("{WORKLOADS}/a"), "/apis/tidewater.dev/v1/resourcepools/default"] {
        assert_eq!(label(&api, path).await.code, 200);
        let watch = format!("{}?watch=true&timeoutSeconds=0", path.rsplit_once('/').unwrap().0);
        for (agent, expected) in
            [("kubectl", [true, true]), ("curl/8", [true, false]), ("tidewater/0.1.0", [false, false])]
        {
            for path in [path, &watch] {
                let body = api.ask("GET", path, &[("user-agent", agent)], "").await.body;
                assert_eq!(["labels", "managedFields"].map(|field| body.contains(field)), expected, "{agent}: {body}");
            }
        }
    }
}

#[tokio::test]
async fn label_unaware_put_keeps_labels() {
    let (_core, api) = start(Settings::default()).await;
    let path = "/apis/tidewater.dev/v1/resourcepools/p";
    let pool = |spec| {
        json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "p"}, "spec": spec})
            .to_string()
    };
    api.ask("PUT", path, &[JSON, KUBECTL], &pool(json!({}))).await.failure(404, "NotFound");
    assert_eq!(api.ask("PUT", path, &[JSON], &pool(json!({}))).await.code, 200);
    label(&api, path).await;
    api.ask("PUT", path, &[JSON], &pool(json!({"order": "leastServed"}))).await;
    let object = get(&api, path).await;
    assert_eq!((&object["spec"]["order"], &object["metadata"]["generation"]), (&json!("leastServed"), &json!(2)));
    assert_eq!(object["metadata"]["labels"]["team"], "x");
}

#[tokio::test]
async fn label_selector_covers_bulk_and_archived_workloads() {
    let (core, api) = start(Settings::default()).await;
    let spec = json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
    let item = |name, team| json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name, "labels": {"team": team}}, "spec": spec});
    let list = json!({"kind": "List", "items": [item("a", "y"), item("b", "x"), item("c", "y")]});
    let uid = api.ask("POST", WORKLOADS, &[JSON], &list.to_string()).await.json()["items"][0]["uid"].take();
    core.handle.propose(Command::Cancel { key: key("default/a") }).await.unwrap();
    let workloads = vec![(key("default/a"), serde_json::from_value(uid).unwrap())];
    core.handle.propose(Command::Archive { workloads }).await.unwrap();
    let selected = async |team| {
        let list = api.get(&format!("{WORKLOADS}?labelSelector=team={team}")).await.json();
        list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| item["metadata"]["name"].as_str().unwrap())
            .collect::<String>()
    };
    assert_eq!(selected("y").await, "ac");
    let changed = label(&api, &format!("{WORKLOADS}/a")).await.json();
    assert_eq!([selected("x").await, selected("y").await], ["ab", "c"]);
    assert_eq!(label(&api, &format!("{WORKLOADS}/a")).await.json(), changed);
}

#[tokio::test]
async fn native_objects_return_native_status() {
    let (core, api) = start(Settings::default()).await;
    for (root, plural, field, states) in [
        ("/apis/batch/v1", "jobs", "/conditions/0/type", [Value::Null, json!("Complete")]),
        ("/apis/ray.io/v1", "rayjobs", "/jobStatus", [json!("RUNNING"), json!("SUCCEEDED")]),
        (
            "/apis/sparkoperator.k8s.io/v1beta2",
            "sparkapplications",
            "/applicationState/state",
            [json!("RUNNING"), json!("COMPLETED")],
        ),
    ] {
        let (path, mut sent) = (format!("{root}/namespaces/default/{plural}"), native(plural, plural));
        sent["metadata"]["labels"].take();
        assert_eq!(api.ask("POST", &path, &[JSON], &sent.to_string()).await.code, 201);
        assert_eq!(core.place().await, 1);
        for (report, expected) in [AttemptState::Running, AttemptState::Succeeded].into_iter().zip(states) {
            core.report(&format!("default/{plural}"), report).await;
            let mut object = get(&api, &path).await["items"][0].take();
            assert_eq!(object["status"].pointer(field).unwrap_or(&Value::Null), &expected, "{object}");
            if plural == "jobs" {
                object["spec"].as_object_mut().unwrap().remove("selector");
                let added = object["spec"]["template"].as_object_mut().unwrap().remove("metadata").unwrap();
                assert_eq!(added["labels"]["job-name"], "jobs");
            }
            assert_eq!([&object["kind"], &object["spec"]], [&sent["kind"], &sent["spec"]]);
        }
    }
}

#[tokio::test]
async fn watch_sends_bookmarks_and_expiry_events() {
    let (_core, api) = start(Settings { heartbeat: Duration::from_millis(20), ..Settings::default() }).await;
    for path in [WORKLOADS, "/api/v1/pods", "/apis/tidewater.dev/v1/clusters"] {
        let watch =
            async |query| api.ask("GET", &format!("{path}?watch=true&timeoutSeconds=1&{query}"), &[KUBECTL], "").await;
        let (without, with) = tokio::join!(watch(""), watch("allowWatchBookmarks=true"));
        assert_eq!([without, with].map(|answer| answer.body.contains("BOOKMARK")), [false, true], "{path}");
        let expired = watch("resourceVersion=999999").await;
        assert_eq!(
            (expired.code, &expired.json()["type"], &expired.json()["object"]["code"]),
            (200, &json!("ERROR"), &json!(410))
        );
    }
}

#[tokio::test]
async fn dry_run_only_warns_of_missing_pool() {
    let (_core, api) = start(Settings::default()).await;
    let batch = json!({"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]});
    for (path, kind, spec) in [
        (WORKLOADS, "Workload", json!({"pool": "ml/new", "batch": batch})),
        ("/apis/tidewater.dev/v1/resourcepools", "ResourcePool", json!({"parent": "new"})),
        ("/apis/tidewater.dev/v1/ownershiprules", "OwnershipRule", json!({"pool": "new"})),
    ] {
        let object = json!({"apiVersion": "tidewater.dev/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec});
        let tried = api.ask("POST", &format!("{path}?dryRun=All"), &[JSON, KUBECTL], &object.to_string()).await;
        assert_eq!(tried.code, 201, "{}", tried.body);
        assert!(tried.headers.iter().any(|(name, text)| name == "warning" && text.contains("no pool new")), "{kind}");
        api.ask("POST", path, &[JSON, KUBECTL], &object.to_string()).await.failure(422, "Invalid");
    }
}

#[tokio::test]
async fn chunked_list_returns_each_match_once() {
    let (_core, api) = start(Settings::default()).await;
    let spec = json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
    let item = |number: usize| {
        let metadata = json!({"name": format!("w{number:04}"), "labels": {"hundred": (number / 100).to_string()}});
        json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": metadata, "spec": spec})
    };
    let list = json!({"kind": "List", "items": Vec::from_iter((0..1_300).map(item))});
    assert!((200..300).contains(&api.ask("POST", WORKLOADS, &[JSON], &list.to_string()).await.code));
    // With the second selector, parts at the start, in the middle and at the end are empty.
    for (selector, hundreds) in [("hundred", (0..13).collect()), ("hundred+in+(3,8)", vec![3, 8]), ("none", vec![])] {
        let list = get(&api, &format!("{WORKLOADS}?labelSelector={selector}")).await;
        let names = list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap());
        let expected = (0..1_300).filter(|number| hundreds.contains(&(number / 100))).map(|n| format!("w{n:04}"));
        assert!(expected.eq(names), "{selector}");
    }
    // Other programs get a long list, and the first events of a watch, from another thread.
    let expected = Vec::from_iter((0..1_300).map(|number| json!(format!("w{number:04}"))));
    let list = api.get(WORKLOADS).await.json();
    assert!(list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).eq(&expected));
    let mut watch = api.stream(&format!("{WORKLOADS}?watch=true")).await;
    for name in expected {
        assert_eq!(watch.event().await.unwrap()["object"]["metadata"]["name"], name);
    }
}

#[tokio::test]
async fn clients_cannot_change_status() {
    let (_core, api) = start(Settings::default()).await;
    api.post_yaml(&batch("a", 1, 1)).await;
    for (path, change) in [
        (&*format!("{WORKLOADS}/a"), json!({"phase": "Succeeded"})),
        ("/apis/tidewater.dev/v1/resourcepools/default", json!({"queued": 7})),
        ("/apis/tidewater.dev/v1/clusters/eu-1", json!({"phase": null})),
    ] {
        let (status, before) = (format!("{path}/status"), get(&api, path).await["metadata"].take());
        let refusal = merge(&api, &status, &json!({"status": change})).await.failure(422, "Invalid");
        assert!(refusal.contains("status: Forbidden: only the coordinators"), "{refusal}");
        assert_eq!(label(&api, &status).await.json()["metadata"], before);
        assert_eq!(get(&api, path).await["metadata"], before);
    }
}

#[tokio::test]
async fn ended_attempt_log_is_split_by_pod() {
    const WORKERS: &str = "    - {name: workers, count: 2, cpu: 1, memory: 1Gi}\n";
    let (core, api) = start(Settings::default()).await;
    api.post_yaml(&(batch("a", 1, 1).replace("{count", "{name: first, count") + WORKERS)).await;
    core.place().await;
    let log = async |pod: &str| api.get(&format!("/api/v1/namespaces/default/pods/{pod}/log")).await;
    core.set(|switches| switches.pods_are_gone = true);
    log("a-1").await.failure(503, "ServiceUnavailable");

    core.report("default/a", AttemptState::Succeeded).await;
    let long = "x".repeat(300);
    let whole =
        format!("workers-1 | first-0 | {long}\nfirst-0 | {long}\n\nworkers-2 | a\nworkers-0 | b\nworkers-1 | c");
    for size in [1, 7, whole.len()] {
        core.set(|switches| switches.log = whole.as_bytes().chunks(size).map(|chunk| Ok(chunk.to_vec())).collect());
        assert_eq!(log("a-0").await.body, format!("{long}\n\nworkers-2 | a\n"));
        assert_eq!(log("a-1").await.body, "b\n");
        assert_eq!(log("a-2").await.body, format!("first-0 | {long}\nc"));
        assert_eq!(api.get("/logs/default/a").await.body, whole);
    }
}

#[tokio::test]
async fn method_not_allowed_suggests_fix() {
    let (_core, api) = start(Settings::default()).await;
    for (path, remedy) in [
        ("/api/v1/namespaces/default/events/a.0", "change or delete that"),
        ("/api/v1/namespaces/default", "kubectl delete wl --all"),
        ("/upgrade", "use GET or POST"),
    ] {
        let refusal = api.ask("DELETE", path, &[KUBECTL], "").await.failure(405, "MethodNotAllowed");
        assert!(refusal.contains(remedy), "{refusal}");
    }
}

#[tokio::test]
async fn only_builtin_kinds_are_inferred_from_path() {
    let (_core, api) = start(Settings::default()).await;
    for (root, plural, code) in [("/apis/batch/v1", "jobs", 201), ("/apis/ray.io/v1", "rayjobs", 400)] {
        let sent = json!({"metadata": {"name": plural}, "spec": native(plural, plural)["spec"]});
        let answer = api.ask("POST", &format!("{root}/namespaces/default/{plural}"), &[JSON], &sent.to_string()).await;
        assert_eq!(answer.code, code, "{}", answer.body);
    }
}

#[tokio::test]
async fn deeply_nested_jobs_of_earlier_releases_stay_readable() {
    let (core, api) = start(Settings::default()).await;
    let nested = |levels, key: &str| (0..levels).fold(json!({}), |inner, _| json!({key: inner}));
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    for levels in [90, 97, 118, 122, 123, 124] {
        let mut job = native("jobs", "deep");
        job["metadata"] = json!({"name": "deep"});
        job["spec"]["extra"] = nested(levels, "a");
        let metadata = protocol::api::ClientMetadata {
            managed_fields: json!([{"fieldsV1": nested(levels + 2, "f:a")}]).to_string(),
            written_spec: job["spec"].to_string(),
            written_kind: "Job".into(),
            ..Default::default()
        };
        let spec = protocol::workload::workload_of(&job).unwrap().spec.into();
        let submit = Command::Submit { key: key("default/deep"), uid: protocol::ids::Uid(levels), spec };
        core.handle.propose(submit.with_metadata(Some(metadata))).await.unwrap();
        for client in [KUBECTL, ("user-agent", "curl"), ("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")] {
            for list in [jobs, WORKLOADS] {
                for rest in ["?", "/deep?", "?limit=1&", "?watch=true&timeoutSeconds=0&"] {
                    let answer = api.ask("GET", &format!("{list}{rest}includeObject=Object"), &[client], "").await;
                    let first: Value = serde_json::from_str(answer.body.lines().next().unwrap()).unwrap();
                    assert!(answer.code == 200 && first.to_string().contains(r#""name":"deep""#), "{first}");
                }
            }
        }
        assert_eq!(api.get("/workloads/default/deep").await.code, 200);
        let path = if levels % 2 == 0 { format!("{jobs}/deep") } else { WORKLOADS.to_owned() };
        assert_eq!(api.ask("DELETE", &path, &[KUBECTL], "").await.code, 200);
    }
}

#[tokio::test]
async fn watches_follow_the_labels_of_ended_workloads() {
    let (_core, api) = start(Settings::default()).await;
    for name in ["a", "other"] {
        api.post_yaml(&batch(name, 1, 1)).await;
        api.ask("POST", &format!("{WORKLOADS}/{name}/cancel"), &[], "").await;
    }
    let path = format!("{WORKLOADS}/a");
    label(&api, &path).await;
    let mut watch = api.stream(&format!("{WORKLOADS}?watch=true&labelSelector=team")).await;
    assert_eq!(watch.event().await.unwrap()["type"], "ADDED");
    api.ask("DELETE", &format!("{WORKLOADS}/other"), &[], "").await;
    for (team, expected) in [(Some("y"), "MODIFIED"), (None, "DELETED"), (Some("z"), "ADDED")] {
        merge(&api, &path, &json!({"metadata": {"labels": {"team": team}}})).await;
        assert_eq!(watch.event().await.unwrap()["type"], expected);
    }
    api.ask("DELETE", &path, &[], "").await;
    assert_eq!(watch.event().await.unwrap()["type"], "DELETED");
}
