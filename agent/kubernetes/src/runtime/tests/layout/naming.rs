//! Tests of the names of submitted objects, and of the layout of tasks.

use protocol::control::LaunchOrder;
use protocol::ids::Uid;
use protocol::workload::Task;
use serde_json::{Value, json};

use super::native::{application, job, ray_job};
use super::{first_name, name_rules, order, settings};
use crate::kube::labels::{ATTEMPT, REQUESTED_NAME};
use crate::runtime::layout::input::PodSecurity;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::launch_context::LaunchContext;
use crate::runtime::tests::lay_out_order;

const ONE: &[(&str, u32)] = &[("n1", 1)];

fn named(order: &LaunchOrder, object_name: Option<String>) -> Manifests {
    let context = LaunchContext { object_name, ..LaunchContext::default() };
    lay_out_order(order, &settings(), &context, None, PodSecurity::Usual).unwrap()
}

fn needed(order: &LaunchOrder) -> Vec<String> {
    let names = named(order, first_name(order)).needed_names();
    names.into_iter().map(|(kind, name)| format!("{kind} {name}")).collect()
}

fn as_task(order: LaunchOrder) -> LaunchOrder {
    let task = Task { parent: "all".parse().unwrap(), parent_uid: Uid(1), index: 7, count: 9, is_job_index: false };
    LaunchOrder { task: Some(Box::new(task)), ..order }
}

fn selector(job: &str) -> Value {
    let names = json!({"key": "batch.kubernetes.io/job-name", "operator": "In", "values": [job, "other"]});
    json!({"matchLabels": {"job-name": job, "team": "sweep"}, "matchExpressions": [names]})
}

fn job_with_service() -> LaunchOrder {
    let mut job = job();
    job["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([
        {"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector("sweep")},
    ]);
    let service =
        json!({"kind": "Service", "metadata": {"name": "peers"}, "spec": {"selector": {"job-name": "sweep"}}});
    order("sweep", json!({"manifest": job, "objects": [service]}), &[("workers", ONE)])
}

#[test]
fn selectors_on_own_name_follow_the_object() {
    let order = job_with_service();
    for (name, requested) in [("sweep".to_owned(), None), (name_rules(&order).generated, Some("sweep"))] {
        let manifests = named(&order, Some(name.clone()));
        let job = &manifests.objects[0].object;
        assert_eq!(job["metadata"]["name"], name);
        assert_eq!(job["metadata"]["annotations"][REQUESTED_NAME].as_str(), requested);
        assert_eq!(job["spec"]["template"]["spec"]["topologySpreadConstraints"][0]["labelSelector"], selector(&name));
        assert_eq!(manifests.companions[0].object["spec"]["selector"], json!({"job-name": name}));
    }
}

#[test]
fn manifest_without_policy_keeps_generated_name_and_own_service() {
    let mut order = job_with_service();
    order.spec.manifest.as_mut().unwrap().for_level_6().unwrap();
    let manifests = named(&order, first_name(&order));
    assert_eq!(manifests.objects[0].name, name_rules(&order).generated);
    let selector = json!({"job-name": name_rules(&order).generated, ATTEMPT: order.attempt.to_string()});
    assert_eq!(manifests.companions[0].object["spec"]["selector"], selector);
}

#[test]
fn ray_job_keeps_written_id_and_needs_derived_names() {
    let mut ray = ray_job();
    ray["spec"]["jobId"] = json!("mine");
    ray["spec"]["submitterConfig"] = json!({"backoffLimit": 1});
    ray["spec"]["rayClusterSpec"]["headGroupSpec"]["headService"] = json!({"metadata": {"name": "head"}});
    let mut order = order("train", json!({"manifest": ray}), &[("head", ONE)]);
    assert_eq!(needed(&order), ["RayJob train", "Job train", "Service train-head-svc", "Service head"]);
    let manifests = named(&order, first_name(&order));
    for field in ["jobId", "submitterConfig"] {
        assert_eq!(manifests.objects[0].object["spec"][field], ray["spec"][field]);
    }
    order.key.name = "7b".parse().unwrap();
    assert_eq!(first_name(&order), Some(name_rules(&order).generated));
}

#[test]
fn spark_driver_keeps_written_name_except_in_tasks() {
    let mut spark = application();
    spark["spec"]["sparkConf"] = json!({"spark.kubernetes.driver.pod.name": "main"});
    spark["spec"]["driverIngressOptions"] = json!([{"servicePort": 80}]);
    let order = order("etl", json!({"manifest": spark}), &[("driver", ONE), ("executors", ONE)]);
    assert_eq!(needed(&order), ["SparkApplication etl", "Pod main", "Service etl-ui-svc", "Service etl-driver-80"]);
    assert_eq!(named(&order, first_name(&order)).derived_names[0], (Kind::Pod, "main".to_owned()));
    assert_eq!(needed(&as_task(order))[1], "Pod etl-driver");
}

#[test]
fn every_pod_of_a_task_gets_its_index() {
    let orders = [
        job_with_service(),
        order("t", json!({"manifest": ray_job()}), &[("head", ONE), ("train", ONE)]),
        order("t", json!({"manifest": application()}), &[("driver", ONE), ("executors", ONE)]),
    ];
    for order in orders.map(as_task) {
        let manifests = named(&order, first_name(&order));
        let submitter = manifests.objects[0].object.pointer("/spec/submitterPodTemplate");
        for pod in manifests.samples.iter().map(|sample| &sample.object).chain(submitter) {
            let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
            assert!(env.contains(&json!({"name": "TIDEWATER_ARRAY_INDEX", "value": "7"})), "{pod}");
        }
    }
}

#[test]
fn task_command_expands_only_array_variables() {
    let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
    let command = ["$(TIDEWATER_ARRAY_INDEX)/$(TIDEWATER_ARRAY_SIZE)", "$(date)"];
    let order =
        order("t", json!({"batch": {"image": "i", "command": command, "groups": [group]}}), &[("workers", ONE)]);
    let manifests = named(&as_task(order), None);
    assert_eq!(manifests.samples[0].object["spec"]["containers"][0]["command"], json!(["7/9", "$$(date)"]));
}
