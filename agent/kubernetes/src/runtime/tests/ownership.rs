//! Tests of which pods belong to an attempt.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{batch, made_by, order};
use crate::runtime::attempt::follow::own_pods::retain_own_pods;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::records::launch_context::SparkSubmitter;

fn pod(name: &str, controller: Value) -> (String, Pod) {
    let owner = |(kind, of): (&Value, &Value)| json!([{"apiVersion": "v1", "kind": kind, "name": of, "uid": "u", "controller": true}]);
    let owners = controller.as_array().map(|parts| owner((&parts[0], &parts[1])));
    let pod = json!({"metadata": {"name": name, "ownerReferences": owners}});
    (name.to_owned(), serde_json::from_value(pod).unwrap())
}

fn own(manifests: &Manifests, pods: Vec<(String, Pod)>) -> Vec<String> {
    let mut objects = AttemptObjects { pods: pods.into_iter().collect(), ..AttemptObjects::default() };
    retain_own_pods(manifests, &mut objects);
    objects.pods.into_keys().collect()
}

#[test]
fn matching_labels_do_not_imply_ownership() {
    let manifests = batch(1);
    let job = &manifests.owners().next().unwrap().name;
    let pods = vec![pod("own", json!(["Job", job])), pod("other", json!(["Job", "x"])), pod("alone", Value::Null)];
    assert_eq!(own(&manifests, pods), ["own"]);
}

#[test]
fn job_with_same_name_and_other_uid_owns_no_pod() {
    for (uid, count) in [("u", 1), ("other", 0)] {
        let manifests = Manifests { uid: Some(uid.to_owned()), ..batch(1) };
        let job = &manifests.owners().next().unwrap().name;
        assert_eq!(own(&manifests, vec![pod("p", json!(["Job", job]))]).len(), count);
    }
}

#[test]
fn attempt_owns_executors_of_its_driver() {
    let group = json!({"name": "executors", "count": 1, "cpu": "1", "memory": "1Gi"});
    let spark = json!({"spark": {
        "image": "i", "main": "local:///m.py", "driver": {"cpu": "1", "memory": "1Gi"}, "executors": group,
    }});
    let manifests = made_by(order(spark, &[("driver", 1), ("executors", 1)]), SparkSubmitter::Agent);
    let driver = &manifests.own_pod().unwrap().name;
    let pods =
        vec![pod(driver, Value::Null), pod("executor", json!(["Pod", driver])), pod("other", json!(["Pod", "x"]))];
    assert_eq!(own(&manifests, pods), [driver.as_str(), "executor"]);
}
