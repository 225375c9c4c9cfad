//! Tests of progress and failures that are derived from pods and owners.

mod api_errors;
mod api_server;
mod code_transfers;
mod compute_domains;
mod defined;
mod failure_classes;
mod federations;
pub(super) mod gate;
mod job_logs;
mod late_waits;
pub(super) mod layout;
mod lost_nodes;
mod namespaces;
pub(super) mod ownership;
mod pod_logs;
pub(super) mod records;
pub(super) mod run_policy;
pub(super) mod size;
mod stopped_launch;
mod verdicts;

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::ids::ClusterName;
use serde_json::{Value, json};

use super::attempt::end::scope::ObjectScope;
use super::judge::observation::Observation;
use super::judge::progress::{Progress, judge_progress};
use super::judge::waits;
use super::kinds;
use super::layout::error::ManifestError;
use super::layout::input::{Guard, LayoutInput, NamespaceRules, PodSecurity};
use super::layout::manifests::Manifests;
use super::layout::steps;
use super::objects::failure::{self, StartError};
use super::objects::kind::Kind;
use super::objects::pod_wait::{Blame, Limit, Patience};
use super::observe::node_health::NodeTroubles;
use super::observe::store::{AttemptObjects, ObservedObject, ObservedObjects};
use super::records::launch_context::{LaunchContext, SparkSubmitter};
use super::settings::KubernetesSettings;
use crate::kube::labels::workload_of;

pub(crate) fn order(spec: Value, groups: &[(&str, u32)]) -> LaunchOrder {
    let each = json!({"cpuMilli": 1000, "memoryMib": 1024, "gpuMilli": 0});
    let placement: Vec<Value> = groups
        .iter()
        .map(|(group, members)| json!({"group": group, "each": each, "nodes": [{"node": "n", "members": members}]}))
        .collect();
    let attempt = json!({"workload": "00000000-0000-0000-0000-00000000000a", "number": 1});
    let key = json!({"namespace": "a", "name": "b"});
    let order = json!({"attempt": attempt, "key": key, "spec": spec, "placement": placement});
    serde_json::from_value(order).unwrap()
}

fn lay_out_order(
    order: &LaunchOrder,
    settings: &KubernetesSettings,
    launch: &LaunchContext,
    guard: Option<&Guard>,
    rules: impl Into<NamespaceRules>,
) -> Result<Manifests, ManifestError> {
    steps::lay_out(kinds::hook_for(&order.spec), LayoutInput { order, settings, launch, guard, rules: &rules.into() })
}

/// Returns the observation of an attempt that has just been launched.
fn observe<'a>(manifests: &'a Manifests, objects: &'a AttemptObjects, nodes: &'a NodeTroubles) -> Observation<'a> {
    Observation {
        manifests,
        objects,
        nodes,
        unconfirmed_pods: &[],
        was_up: false,
        was_taken_over: false,
        max_incident_age: Duration::MAX,
    }
}

fn progress_of(manifests: &Manifests, objects: &AttemptObjects) -> Progress {
    judge_progress(kinds::hook_named(manifests.hook_name), &observe(manifests, objects, &NodeTroubles::new()))
}

pub(crate) fn batch(members: u32) -> Manifests {
    made(batch_order(members))
}

fn batch_order(members: u32) -> LaunchOrder {
    let group = json!({"count": members, "cpu": "1", "memory": "1Gi"});
    order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", members)])
}

/// Returns what an attempt on healthy nodes waits for, and its shortest limit.
fn waiting(order: &LaunchOrder, manifests: &Manifests, objects: &AttemptObjects) -> (String, Option<Limit>) {
    let waits = kinds::hook_for(&order.spec).waits(&observe(manifests, objects, &NodeTroubles::new()));
    (waits::summary(&waits), waits.into_iter().filter_map(|wait| wait.limit).min_by_key(|limit| limit.patience))
}

fn made(order: LaunchOrder) -> Manifests {
    made_by(order, SparkSubmitter::Operator)
}

/// Returns the manifests as they are kept while an attempt is followed.
fn made_by(order: LaunchOrder, spark_by: SparkSubmitter) -> Manifests {
    laid_out(&order, spark_by).once_created()
}

fn laid_out(order: &LaunchOrder, spark_by: SparkSubmitter) -> Manifests {
    let settings = KubernetesSettings::new(ClusterName::new("c").unwrap());
    lay_out_order(order, &settings, &LaunchContext { spark_by, ..LaunchContext::default() }, None, PodSecurity::Usual)
        .unwrap()
}

/// Returns a pod of a group with this status.
fn pod(name: &str, group: &str, status: Value) -> Pod {
    let labels = json!({"tidewater.dev/group": group});
    serde_json::from_value(json!({
        "metadata": {"name": name, "labels": labels}, "spec": {"nodeName": "n", "containers": []}, "status": status,
    }))
    .unwrap()
}

fn running() -> Value {
    json!({"phase": "Running", "containerStatuses": [
        {"name": "main", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}}},
    ]})
}

fn exited(code: i32, reason: &str, at: &str) -> Value {
    json!({"phase": if code == 0 { "Succeeded" } else { "Failed" }, "containerStatuses": [
        {"name": "main", "image": "", "imageID": "", "ready": false, "restartCount": 0,
         "state": {"terminated": {"exitCode": code, "reason": reason, "finishedAt": at}}},
    ]})
}

fn objects(manifests: &Manifests, pods: Vec<Pod>, owner_status: Value) -> AttemptObjects {
    let pods = pods.into_iter().map(|pod| (pod.metadata.name.clone().unwrap(), pod)).collect();
    let mut objects = AttemptObjects { pods, ..AttemptObjects::default() };
    for owner in manifests.owners() {
        objects.owners.insert((owner.kind, owner.name.clone()), json!({"status": owner_status}));
    }
    objects
}

fn conditions(kind: &str, reason: &str) -> Value {
    json!({"conditions": [{"type": kind, "status": "True", "reason": reason, "message": "it said so"}]})
}

#[test]
fn gang_runs_once_all_members_are_up() {
    let two = batch(2);
    let one_of_two = objects(&two, vec![pod("p0", "workers", running())], json!({}));
    assert_eq!(progress_of(&two, &one_of_two), Progress::Starting);
    let (waiting_for, _) = waiting(&batch_order(2), &two, &one_of_two);
    assert_eq!(waiting_for, "1 of 2 workers up, waiting for pods that its controller has not created yet");
    let quick = exited(0, "Completed", "2026-01-01T00:00:00Z");
    let both = vec![pod("p0", "workers", running()), pod("p1", "workers", quick)];
    assert_eq!(progress_of(&two, &objects(&two, both, json!({}))), Progress::Running);
}

#[test]
fn wait_reason_quotes_scheduler_or_kubelet() {
    let one = batch(1);
    let said = |status: Value| {
        let (text, limit) =
            waiting(&batch_order(1), &one, &objects(&one, vec![pod("p0", "workers", status)], json!({})));
        (text, limit.unwrap())
    };
    let no_node = json!({"phase": "Pending", "conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes are available"},
    ]});
    let (text, stuck) = said(no_node);
    assert_eq!(text, "0 of 1 workers up, waiting for a node for pod p0: 0/3 nodes are available");
    assert_eq!(stuck, Limit::with_class(Patience::Error, FailureClass::Capacity));
    let waiting = |reason: &str| {
        json!({"phase": "Pending", "containerStatuses": [
            {"name": "main", "image": "", "imageID": "", "ready": false, "restartCount": 0,
             "state": {"waiting": {"reason": reason, "message": "no such image"}}},
        ]})
    };
    let (text, stuck) = said(waiting("ImagePullBackOff"));
    assert_eq!(text, "0 of 1 workers up, waiting for container main of pod p0 (ImagePullBackOff) no such image");
    assert_eq!(stuck, Limit::with_class(Patience::Error, FailureClass::User));
    assert_eq!(said(waiting("CreateContainerConfigError")).1.blame, Blame::Class(FailureClass::User));
    // The kubelet reports in events only why it takes longer.
    assert_eq!(said(waiting("ContainerCreating")).1.patience, Patience::Pull);
}

#[test]
fn batch_ends_on_completion_or_first_failure() {
    let one = batch(1);
    let ended = |pods: Vec<Pod>, status: Value| progress_of(&one, &objects(&one, pods, status));
    let done = vec![pod("p0", "workers", exited(0, "Completed", "2026-01-01T00:00:00Z"))];
    assert_eq!(ended(done, conditions("Complete", "CompletionsReached")), Progress::Ended(AttemptState::Succeeded));
    let failed = vec![pod("p0", "workers", exited(3, "Error", "2026-01-01T00:00:00Z"))];
    let Progress::Ended(AttemptState::Failed { class, message, exit_code }) =
        ended(failed, conditions("FailureTarget", "BackoffLimitExceeded"))
    else {
        panic!()
    };
    assert_eq!((class, exit_code), (FailureClass::User, Some(3)));
    assert_eq!(message, "container main of pod p0 on n exited with 3");
    let gone = ended(vec![], conditions("Failed", "BackoffLimitExceeded"));
    let Progress::Ended(AttemptState::Failed { class: FailureClass::Infrastructure, message, .. }) = gone else {
        panic!()
    };
    assert!(message.contains("its pods no longer exist"), "{message}");
}

#[test]
fn pod_status_determines_failure_class() {
    let class = |status: Value| match failure::pod_failure(&pod("p", "workers", status)) {
        Some(AttemptState::Failed { class, .. }) => Some(class),
        other => panic!("{other:?}"),
    };
    let at = "2026-01-01T00:00:00Z";
    assert_eq!(class(exited(1, "Error", at)), Some(FailureClass::User));
    assert_eq!(class(exited(137, "OOMKilled", at)), Some(FailureClass::User));
    assert_eq!(class(exited(137, "ContainerStatusUnknown", at)), Some(FailureClass::Infrastructure));
    assert_eq!(class(json!({"phase": "Failed", "reason": "Evicted"})), Some(FailureClass::Infrastructure));
    assert_eq!(class(json!({"phase": "Failed", "reason": "OutOfcpu"})), Some(FailureClass::Capacity));
    let mut taken = exited(143, "Error", at);
    taken["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
    assert_eq!(class(taken), Some(FailureClass::Infrastructure));
    assert!(failure::pod_failure(&pod("p", "workers", running())).is_none());
}

#[test]
fn latest_kubelet_event_determines_start_error() {
    let event = |reason: &str, said: &str, at: &str| -> k8s_openapi::api::core::v1::Event {
        serde_json::from_value(json!({
            "metadata": {}, "involvedObject": {}, "source": {"component": "kubelet"}, "reason": reason, "message": said,
            "lastTimestamp": at,
        }))
        .unwrap()
    };
    let missing = || event("FailedMount", "secret \"s\" not found", "2026-01-01T00:00:09Z");
    let storage = event("FailedMount", "timed out", "2026-01-01T00:00:08Z");
    let error = |events| failure::latest_start_event(events).and_then(|event| event.error);
    assert_eq!(error(vec![storage.clone()]), Some(StartError::Storage));
    assert_eq!(error(vec![missing(), storage]), Some(StartError::Workload));
    // The volumes are mounted by now. That a large image takes long is not their fault.
    assert_eq!(error(vec![missing(), event("Pulling", "Pulling image", "2026-01-01T00:00:09Z")]), None);
    let mut scheduler = event("Scheduled", "", "2026-01-01T00:10:00Z");
    scheduler.source = None;
    assert_eq!(error(vec![scheduler, missing()]), Some(StartError::Workload), "of another clock");
    assert_eq!(error(vec![]), None);
    let sandbox = |said| error(vec![event("FailedCreatePodSandBox", said, "2026-01-01T00:00:09Z")]);
    assert_eq!(sandbox("failed to assign an IP address to container"), Some(StartError::Node));
    assert_eq!(sandbox("write sysctl key net.core.x: no such file or directory"), Some(StartError::Workload));
}

#[test]
fn latest_event_classifies_pod_creation_failure() {
    let event = |reason: &str, said: &str, at: &str| -> k8s_openapi::api::core::v1::Event {
        let event =
            json!({"metadata": {}, "involvedObject": {}, "reason": reason, "message": said, "lastTimestamp": at});
        serde_json::from_value(event).unwrap()
    };
    let quota = event("FailedToCreateWorkerPod", "pods is forbidden: exceeded quota: q", "2026-01-01T00:00:09Z");
    let policy = event("FailedToCreateHeadPod", "violates PodSecurity", "2026-01-01T00:00:08Z");
    let class = |events| failure::creation_obstacle(events).map(|obstacle| obstacle.class);
    assert_eq!(class(vec![quota.clone(), policy.clone()]), Some(FailureClass::Capacity));
    assert_eq!(class(vec![policy]), Some(FailureClass::User));
    assert_eq!(class(vec![event("FailedToCreateIngress", "no", "2026-01-01T00:00:09Z")]), None);
    let made = ray();
    assert_eq!(kinds::hook_named(made.hook_name).pod_owners(&made, &objects(&made, vec![], json!({}))), []);
    let named = objects(&made, vec![], json!({"rayClusterName": "w-raycluster-x"}));
    assert_eq!(
        kinds::hook_named(made.hook_name).pod_owners(&made, &named),
        [(Kind::RayCluster, "w-raycluster-x".to_owned())]
    );
}

#[test]
fn eviction_outranks_later_member_failures() {
    let mut taken = exited(143, "Error", "2026-01-01T00:05:00Z");
    taken["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"}]);
    let pods = [
        pod("p0", "workers", exited(1, "Error", "2026-01-01T00:01:00Z")),
        pod("p1", "workers", taken),
        pod("p2", "workers", exited(2, "Error", "2026-01-01T00:00:30Z")),
    ];
    let Some(AttemptState::Failed { class, message, .. }) = failure::root_cause(pods.iter()) else { panic!() };
    assert_eq!(class, FailureClass::Infrastructure);
    assert!(message.contains("pod p1") && message.contains("DeletionByTaintManager"), "{message}");
    let Some(AttemptState::Failed { exit_code, .. }) = failure::root_cause([&pods[0], &pods[2]].into_iter()) else {
        panic!()
    };
    assert_eq!(exit_code, Some(2), "the first that failed");
}

#[test]
fn ray_progress_follows_job_status() {
    let ray = ray();
    let up = || vec![pod("h", "head", running()), pod("w", "workers", running())];
    let progress = |pods: Vec<Pod>, status: Value| progress_of(&ray, &objects(&ray, pods, status));
    let initializing = objects(&ray, up(), json!({"jobDeploymentStatus": "Initializing"}));
    assert_eq!(progress_of(&ray, &initializing), Progress::Starting);
    // The wait has a limit, because Ray's dashboard may never respond.
    let (_, limit) = waiting(&ray_order(), &ray, &initializing);
    assert_eq!(limit, Some(Limit::with_class(Patience::Error, FailureClass::Infrastructure)));
    assert_eq!(progress(up(), json!({"jobDeploymentStatus": "Running"})), Progress::Running);
    let done = json!({"jobDeploymentStatus": "Complete", "jobStatus": "SUCCEEDED"});
    assert_eq!(progress(vec![], done), Progress::Ended(AttemptState::Succeeded));
    let class = |pods, status| match progress(pods, status) {
        Progress::Ended(AttemptState::Failed { class, .. }) => class,
        other => panic!("{other:?}"),
    };
    let app = json!({"jobDeploymentStatus": "Failed", "jobStatus": "FAILED", "reason": "AppFailed"});
    assert_eq!(class(up(), app), FailureClass::User);
    let lost = json!({"jobDeploymentStatus": "Failed", "reason": "SubmissionFailed"});
    assert_eq!(class(up(), lost), FailureClass::Infrastructure);
    let head = pod("h", "head", json!({"phase": "Failed", "reason": "Evicted"}));
    assert_eq!(class(vec![head], json!({"jobDeploymentStatus": "Running"})), FailureClass::Infrastructure);
}

fn ray() -> Manifests {
    made(ray_order())
}

fn ray_order() -> LaunchOrder {
    let spec = json!({"ray": {"image": "i", "entrypoint": "e", "head": {"cpu": "1", "memory": "1Gi"},
        "workers": [{"count": 1, "cpu": "1", "memory": "1Gi"}]}});
    order(spec, &[("head", 1), ("workers", 1)])
}

fn spark() -> LaunchOrder {
    let spec = json!({"spark": {"image": "i", "main": "local:///m.py", "driver": {"cpu": "1", "memory": "1Gi"},
        "executors": {"name": "executors", "count": 1, "cpu": "1", "memory": "1Gi"}}});
    order(spec, &[("driver", 1), ("executors", 1)])
}

#[test]
fn wait_reason_names_unresponsive_operator() {
    let waits = |order: &LaunchOrder, status: Value| {
        let manifests = made(order.clone());
        let (text, limit) = waiting(order, &manifests, &objects(&manifests, vec![], status));
        assert_eq!(limit, Some(Limit::with_class(Patience::Controller, FailureClass::Infrastructure)), "{text}");
        text
    };
    for (order, begins) in
        [(ray_order(), "KubeRay to act on RayJob b-"), (spark(), "the Spark operator to act on SparkApplication b-")]
    {
        let text = waits(&order, Value::Null);
        assert!(text.starts_with(begins) && text.ends_with("watches namespace a)"), "{text}");
        assert!(waits(&order, json!({"observedGeneration": 1})).starts_with("0 of 1 "));
    }
    assert!(waits(&batch_order(1), Value::Null).starts_with("0 of 1 workers up"));
}

#[test]
fn spark_progress_follows_application_state() {
    let spark = made(spark());
    let state = |name: &str| json!({"applicationState": {"state": name, "errorMessage": "it said"}});
    let up = || vec![pod("d", "driver", running()), pod("e", "executors", running())];
    let progress = |pods: Vec<Pod>, status: Value| progress_of(&spark, &objects(&spark, pods, status));
    assert_eq!(progress(up(), state("SUBMITTED")), Progress::Starting);
    assert_eq!(progress(up(), state("RUNNING")), Progress::Running);
    assert_eq!(progress(vec![], state("COMPLETED")), Progress::Ended(AttemptState::Succeeded));
    let driver = pod("d", "driver", exited(7, "Error", "2026-01-01T00:00:00Z"));
    let Progress::Ended(AttemptState::Failed { class, exit_code, .. }) = progress(vec![driver], state("FAILED")) else {
        panic!()
    };
    assert_eq!((class, exit_code), (FailureClass::User, Some(7)));
}

#[test]
fn spark_progress_without_operator_follows_pods() {
    let spark = made_by(spark(), SparkSubmitter::Agent);
    let name = spark.own_pod().unwrap().name.clone();
    let progress = |pods: Vec<Pod>| progress_of(&spark, &objects(&spark, pods, json!({})));
    let driver = |mut status: Value| {
        status["containerStatuses"][0]["name"] = json!("spark-kubernetes-driver");
        pod(&name, "driver", status)
    };
    let (waiting_for, limit) = waiting(&self::spark(), &spark, &objects(&spark, vec![driver(running())], json!({})));
    assert_eq!(limit, None, "a driver may work for hours before it asks for executors");
    assert_eq!(waiting_for, "0 of 1 executors up, waiting for pods that its driver has not created yet");
    assert_eq!(progress(vec![driver(running()), pod("e", "executors", running())]), Progress::Running);
    let at = "2026-01-01T00:00:00Z";
    // Executors end before their driver.
    assert_eq!(progress(vec![driver(exited(0, "Completed", at))]), Progress::Ended(AttemptState::Succeeded));
    let failed = |pod: Pod| match progress(vec![pod]) {
        Progress::Ended(AttemptState::Failed { class, exit_code, message }) => (class, exit_code, message),
        other => panic!("{other:?}"),
    };
    let (class, code, message) = failed(driver(exited(3, "Error", at)));
    assert_eq!((class, code), (FailureClass::User, Some(3)), "{message}");
    // A container beside the driver does not keep the application from ending.
    let beside = |code: i32| {
        let mut status = exited(code, "Error", at);
        status["phase"] = json!("Running");
        status["containerStatuses"].as_array_mut().unwrap().push(running()["containerStatuses"][0].clone());
        driver(status)
    };
    assert_eq!(progress(vec![beside(0)]), Progress::Ended(AttemptState::Succeeded));
    assert_eq!(failed(beside(4)).1, Some(4));
    assert!(failed(beside(4)).2.starts_with("container spark-kubernetes-driver of pod"));
    let mut deleted = driver(exited(143, "Error", at));
    deleted.metadata.deletion_timestamp = serde_json::from_value(json!(at)).unwrap();
    assert_eq!(failed(deleted).0, FailureClass::Infrastructure, "not the program's own failure");
    let evicted = pod(&name, "driver", json!({"phase": "Failed", "reason": "Evicted"}));
    assert_eq!(failed(evicted).0, FailureClass::Infrastructure);
}

#[test]
fn token_secret_names_are_derivable() {
    let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
    let tokens =
        json!([{"audience": "sts", "mountPath": "/run/aws"}, {"audience": "vault", "mountPath": "/run/vault"}]);
    let spec = json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}, "tokens": tokens});
    let order = order(spec, &[("workers", 1)]);
    let made = laid_out(&order, SparkSubmitter::Operator);
    let named: Vec<&String> = made.tokens.iter().map(|secret| &secret.name).collect();
    // The Secrets' names follow from the order, and from the metadata of any other object.
    assert_eq!(ObjectScope::for_order(&order).secrets.iter().collect::<Vec<_>>(), named);
    for manifest in made.objects.iter().chain(&made.samples) {
        let metadata = serde_json::from_value(manifest.object["metadata"].clone()).unwrap();
        assert_eq!(workload_of(&metadata), Some(order.key.clone()), "{}", manifest.name);
    }
    assert_eq!(workload_of(&Default::default()), None);
}

#[test]
fn owners_are_found_by_kind_and_name() {
    let seen = ObservedObjects::default();
    let attempt = "00000000-0000-0000-0000-00000000000a-1".parse().unwrap();
    seen.put(attempt, ObservedObject::Owner(Kind::Job, "j".to_owned(), json!({"status": 1})));
    assert_eq!(seen.objects(attempt).owner(Kind::Job, "j"), Some(&json!({"status": 1})));
    assert!(seen.objects(attempt).owner(Kind::RayJob, "j").is_none());
}

#[test]
fn fenced_exit_is_infrastructure_failure() {
    let of = |container: &str, code: i32, message: &str| {
        let end =
            json!({"exitCode": code, "reason": "Error", "message": message, "finishedAt": "2026-01-01T00:00:00Z"});
        let status = json!({"phase": "Failed", "containerStatuses": [{
            "name": container, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": end},
        }]});
        match failure::pod_failure(&pod("p", "workers", status)) {
            Some(AttemptState::Failed { class, message, .. }) => (class, message),
            other => panic!("{other:?}"),
        }
    };
    let (class, message) =
        of("main", 75, "tidewater-pod-guard: nobody let attempt a-1 go on for 60 s, so that it ended\n");
    assert_eq!(class, FailureClass::Infrastructure);
    assert_eq!(message, "pod p on n stopped itself: nobody let attempt a-1 go on for 60 s, so that it ended");
    assert_eq!(of("main", 75, "the queue is full").0, FailureClass::User, "a program's own code");
    assert_eq!(of("tidewater-guard", 1, "no space").0, FailureClass::Infrastructure);
}
