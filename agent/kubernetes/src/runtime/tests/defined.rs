use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use protocol::kinds::built_in_kind;
use protocol::object_report::{MAX_ADDRESSES, MAX_STATUS};
use serde_json::{from_value, json};

use crate::kube::labels::TEMPLATES;
use crate::runtime::attempt::follow::serving::summary;
use crate::runtime::judge::lineage::{MAX_DEPTH, trace};
use crate::runtime::layout::definition::Defined;
use crate::runtime::layout::revision::revised;
use crate::runtime::observe::ancestry::Ancestry;

#[test]
fn large_status_keeps_its_conditions() {
    let conditions = json!([{"type": "Ready", "status": "True", "lastUpdateTime": "now"}]);
    let status = summary::status(json!({"state": "up", "conditions": conditions, "details": ["x".repeat(MAX_STATUS)]}));
    assert_eq!(status.unwrap().value(), json!({"state": "up", "conditions": [{"type": "Ready", "status": "True"}]}));
    assert_eq!(summary::status(json!({"message": "x".repeat(MAX_STATUS)})), None);
}

#[test]
fn addresses_are_those_of_selecting_services() {
    let service = |name: &str, selector, status| -> Service {
        let spec = json!({"selector": selector, "ports": [{"port": 80}]});
        from_value(json!({"metadata": {"name": name, "namespace": "ns"}, "spec": spec, "status": status})).unwrap()
    };
    let balanced = json!({"loadBalancer": {"ingress": [{"ip": "2001:db8::1"}]}});
    let services = [
        service("own", json!({"app": "a"}), balanced),
        service("other", json!({"app": "b"}), json!({})),
        service("manual", json!({}), json!({})),
    ];
    let pod: Pod = from_value(json!({"metadata": {"labels": {"app": "a"}}})).unwrap();
    assert_eq!(summary::addresses(&services, &[&pod]), ["[2001:db8::1]:80", "own.ns.svc:80"]);
}

#[test]
fn external_addresses_survive_the_limit() {
    let ports = Vec::from_iter((1..=MAX_ADDRESSES).map(|port| json!({"port": port})));
    let service = json!({
        "metadata": {"name": "a", "namespace": "ns"}, "spec": {"selector": {"app": "a"}, "ports": ports},
        "status": {"loadBalancer": {"ingress": [{"hostname": "z.example"}]}},
    });
    let pod: Pod = from_value(json!({"metadata": {"labels": {"app": "a"}}})).unwrap();
    let found = summary::addresses(&[from_value(service).unwrap()], &[&pod]);
    assert_eq!(found.len(), MAX_ADDRESSES);
    assert!(found.iter().all(|address| address.starts_with("z.example:")), "{found:?}");
}

#[tokio::test]
async fn chain_of_owners_is_limited() {
    let defined = Defined { kind: (**built_in_kind("Deployment").unwrap()).clone(), later_groups: [].into() };
    // The owner of each is the next lower number.
    let owner = |number: usize| OwnerReference {
        api_version: "apps/v1".into(),
        kind: "ReplicaSet".into(),
        name: number.to_string(),
        uid: number.to_string(),
        ..Default::default()
    };
    let get = |_, name: String| {
        let owner_references = Some(vec![owner(name.parse::<usize>().unwrap() - 1)]);
        std::future::ready(Ok::<_, ()>(Some(ObjectMeta { uid: Some(name), owner_references, ..Default::default() })))
    };
    assert!(matches!(trace(&defined, &owner(MAX_DEPTH), "0", get).await, Ok(Ancestry::Own(_))));
    assert_eq!(trace(&defined, &owner(MAX_DEPTH + 1), "0", get).await, Ok(Ancestry::Foreign(None)));
}

#[test]
fn revision_keeps_unchanged_templates() {
    let object = |hash: &str, replicas: u32, layout: &str| {
        let templates = json!({"w": {"at": "/spec/template", "hash": hash}}).to_string();
        json!({"metadata": {"annotations": {TEMPLATES: templates}}, "spec": {"replicas": replicas, "template": layout}})
    };
    let spec = |hash| revised(object("a", 1, "old"), object(hash, 2, "new"))["spec"].take();
    assert_eq!(spec("a"), json!({"replicas": 2, "template": "old"}));
    assert_eq!(spec("b"), json!({"replicas": 2, "template": "new"}));
}
