//! Data locations over HTTP, according to the conventions of Kubernetes, and their users.

use crate::api_core::http::{JSON, WORKLOADS, YAML, serve};
use crate::api_core::{Core, batch, info, node};
use api::Settings;
use serde_json::{Value, json};

const DATA: &str = "/apis/tidewater.dev/v1/datalocations";

fn data(name: &str, spec: Value) -> String {
    json!({"apiVersion": "tidewater.dev/v1", "kind": "DataLocation", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

fn reads(workload: &str, data: &str) -> String {
    batch(workload, 1, 0).replace("spec:\n", &format!("spec:\n  data: [{data}]\n"))
}

#[tokio::test]
async fn data_location_crud() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let made = api.ask("POST", DATA, &[JSON], &data("imagenet", json!({"size": "2Ti", "clusters": ["eu-1"]}))).await;
    assert_eq!(made.code, 201, "{}", made.body);
    assert_eq!(
        (made.json()["spec"]["size"].as_str(), made.json()["status"]["usedBy"].as_u64()),
        (Some("2Ti"), Some(0))
    );
    api.ask("POST", DATA, &[JSON], &data("imagenet", json!({"size": "1Ti", "clusters": ["eu-1"]})))
        .await
        .failure(409, "AlreadyExists");

    let version = made.json()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let mut moved: Value =
        serde_json::from_str(&data("imagenet", json!({"size": "2Ti", "regions": ["us-east"]}))).unwrap();
    moved["metadata"]["resourceVersion"] = json!(version);
    let path = format!("{DATA}/imagenet");
    assert_eq!(api.ask("PUT", &path, &[JSON], &moved.to_string()).await.code, 200);
    moved["spec"]["size"] = json!("3Ti");
    let message = api.ask("PUT", &path, &[JSON], &moved.to_string()).await.failure(409, "Conflict");
    assert!(message.contains("changed meanwhile"), "{message}");
    assert_eq!(api.get(&path).await.json()["spec"], json!({"size": "2Ti", "regions": ["us-east"]}));
    assert_eq!(api.get(DATA).await.json()["kind"], "DataLocationList");
    assert_eq!(api.ask("DELETE", &path, &[], "").await.code, 200);
    let message = api.get(&path).await.failure(404, "NotFound");
    assert!(message.contains("there is no data location imagenet"), "{message}");
    api.ask("DELETE", &path, &[], "").await.failure(404, "NotFound");
    assert_eq!(api.get(DATA).await.json()["items"], json!([]));
}

#[tokio::test]
async fn validation_errors_name_field_and_fix() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let post = async |spec: Value| api.ask("POST", DATA, &[JSON], &data("imagenet", spec)).await;
    let answer = post(json!({"size": "2Ti"})).await;
    let message = answer.failure(422, "Invalid");
    assert!(
        message.contains("DataLocation \"imagenet\"") && message.contains("set clusters, regions or both"),
        "{message}"
    );
    let message = post(json!({"size": "2tera", "clusters": ["eu-1"]})).await.failure(400, "BadRequest");
    assert!(message.contains("spec.size") && message.contains("800Gi or 2Ti"), "{message}");
    let message = post(json!({"size": "2Ti", "clusters": ["EU"]})).await.failure(400, "BadRequest");
    assert!(message.contains("spec.clusters"), "{message}");
    let twice = reads("a", "{name: imagenet}, {name: imagenet, require: true}");
    let message = api.ask("POST", WORKLOADS, &[YAML], &twice).await.failure(422, "Invalid");
    assert!(message.contains("spec.data[1]: imagenet is listed twice"), "{message}");
    let message = api.ask("POST", WORKLOADS, &[YAML], &reads("a", "{name: Imagenet}")).await.failure(400, "BadRequest");
    assert!(message.contains("invalid data location name \"Imagenet\""), "{message}");
}

#[tokio::test]
async fn data_location_resolves_by_uri() {
    let core = Core::start();
    let api = serve(&core, Settings::default()).await;
    let make = async |name: &str, uri: &str| {
        api.ask("POST", DATA, &[JSON], &data(name, json!({"size": "2Ti", "uri": uri, "clusters": ["eu-1"]}))).await
    };
    make("corpus", "s3://corpus").await;
    make("v7", "s3://corpus/v7/").await;
    for (workload, read) in [("a", "s3://corpus/v7/train"), ("b", "s3://corpus/v70"), ("c", "s3://corpus/v7")] {
        let answer = api.ask("POST", WORKLOADS, &[YAML], &reads(workload, &format!("{{uri: \"{read}\"}}"))).await;
        assert_eq!(answer.code, 201, "{}", answer.body);
        assert!(answer.headers.iter().all(|(name, text)| name != "warning" || !text.contains("no data location")));
    }
    let users = async |name: &str| api.get(&format!("{DATA}/{name}")).await.json()["status"]["users"].clone();
    assert_eq!(users("corpus").await, json!(["default/b"]));
    assert_eq!(users("v7").await, json!(["default/a", "default/c"]));
    let message = make("other", "s3://corpus/v7").await.failure(409, "Conflict");
    assert!(message.contains("spec.uri: data location v7 already has this URI"), "{message}");
    let message = make("other", "corpus").await.failure(400, "BadRequest");
    assert!(message.contains("spec.uri") && message.contains("is not a data URI, such as s3://corpus/v7"), "{message}");
    for neither in ["{require: true}", "{name: a, uri: \"s3://a\"}"] {
        let message = api.ask("POST", WORKLOADS, &[YAML], &reads("d", neither)).await.failure(400, "BadRequest");
        assert!(message.contains("spec.data[0]: set either the `name`"), "{message}");
    }
}

#[tokio::test]
async fn readers_are_listed_and_unknown_data_warns() {
    let core = Core::start();
    core.join(info("eu-1", "eu-west", &["H100"]), vec![node("n-1", Some("H100"), 8)]).await;
    let api = serve(&core, Settings::default()).await;
    let answer = api.ask("POST", WORKLOADS, &[YAML], &reads("a", "{name: imagenet, require: true}")).await;
    assert_eq!(answer.code, 201, "{}", answer.body);
    let warned = answer.headers.iter().find(|(name, _)| name == "warning").map(|(_, text)| text.as_str());
    assert!(
        warned.is_some_and(|text| text.contains("no data location imagenet is known: it waits until one is")),
        "{warned:?}"
    );
    let why = api.get("/explain/default/a").await.json();
    assert_eq!(why["waiting"]["cause"], json!({"kind": "unknownData", "data": ["imagenet"]}), "{why}");
    api.ask("POST", DATA, &[JSON], &data("imagenet", json!({"size": "2Ti", "clusters": ["us-1"]}))).await;
    let shown = api.get(&format!("{DATA}/imagenet")).await.json();
    assert_eq!(shown["status"], json!({"usedBy": 1, "users": ["default/a"]}));
    let why = api.get("/explain/default/a").await.json();
    let text = why["text"].as_str().unwrap();
    assert!(text.contains("eu-1: has no copy of imagenet (2Ti); it is in us-1"), "{text}");
    let mut watch = api.stream(&format!("{DATA}?watch=true")).await;
    assert_eq!(watch.event().await.unwrap()["type"], "ADDED");
    assert_eq!(watch.event().await.unwrap()["type"], "BOOKMARK");
    let listed = |list: Value| list["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
    let before = listed(api.get(DATA).await.json());
    api.ask("DELETE", &format!("{DATA}/imagenet"), &[], "").await;
    let deleted = watch.event().await.unwrap();
    assert_eq!(deleted["type"], "DELETED");
    assert!(listed(deleted["object"].clone()) > before, "a watch from this version repeats older events: {deleted}");
    let late = api.get(&format!("{DATA}?watch=true&resourceVersion=1")).await;
    late.failure(410, "Expired");
}
