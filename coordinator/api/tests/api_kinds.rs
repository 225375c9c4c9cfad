//! Kinds that definitions describe, for Kubernetes clients.

use api::Settings;
use serde_json::{Value, json};

use crate::api_core::Core;
use crate::api_core::http::{Answer, JSON, Served, WORKLOADS, YAML};
use crate::api_kubernetes::{KUBECTL, get, merge, start};
use crate::api_sign_in::native;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEFINITIONS: &str = "/apis/tidewater.dev/v1/workloadkinds";
const VOLCANO_JOBS: &str = "/apis/batch.volcano.sh/v1alpha1/namespaces/default/jobs";
const VOLCANO: &str = include_str!("../../../examples/kinds/volcano.yaml");
const VOLCANO_JOB: &str = include_str!("../../../examples/kinds/volcano-job.yaml");

async fn latest() -> (Core, Served) {
    let (core, api) = crate::api_controls::latest().await;
    let pool =
        json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "research"}, "spec": {}});
    assert_eq!(create(&api, "/apis/tidewater.dev/v1/resourcepools", &pool).await.code, 201);
    (core, api)
}

async fn create(api: &Served, path: &str, object: &Value) -> Answer {
    api.ask("POST", path, &[KUBECTL, JSON], &object.to_string()).await
}

#[tokio::test]
async fn added_kind_is_served_until_it_is_deleted() {
    let (_core, api) = latest().await;
    let one = format!("{VOLCANO_JOBS}/parameters");
    api.ask("POST", VOLCANO_JOBS, &[KUBECTL, YAML], VOLCANO_JOB).await.failure(404, "NotFound");
    assert_eq!(api.ask("POST", DEFINITIONS, &[KUBECTL, YAML], VOLCANO).await.code, 201);
    assert_eq!(
        get(&api, "/apis/batch.volcano.sh/v1alpha1").await["resources"][0]["shortNames"],
        json!(["vcjob", "vj"])
    );
    assert!(get(&api, "/openapi/v3/apis/batch.volcano.sh/v1alpha1").await["paths"].to_string().contains("/jobs"));
    let submissions = "/apis/tidewater.dev/v1/namespaces/default/submissions";
    assert_eq!(api.ask("POST", submissions, &[YAML], VOLCANO_JOB).await.code, 201);
    assert_eq!(get(&api, &one).await["status"]["state"]["phase"], "Pending");
    assert_eq!(get(&api, "/apis/batch/v1/jobs").await["items"], json!([]));
    merge(&api, &one, &json!({"spec": {"maxRetry": 9}})).await.failure(422, "Invalid");
    api.ask("GET", &format!("{one}/scale"), &[KUBECTL], "").await.failure(404, "NotFound");

    api.ask("POST", &format!("{WORKLOADS}/parameters/cancel"), &[], "").await;
    assert_eq!(get(&api, &one).await["status"]["state"]["phase"], "Failed");
    assert_eq!(api.ask("DELETE", &format!("{DEFINITIONS}/jobs.batch.volcano.sh"), &[KUBECTL], "").await.code, 200);
    api.ask("GET", &one, &[KUBECTL], "").await.failure(404, "NotFound");
    let labelled = merge(&api, &format!("{WORKLOADS}/parameters"), &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(labelled.json()["status"]["kind"], "Job", "{}", labelled.body);
}

#[tokio::test]
async fn group_lists_all_its_versions() {
    let (_core, api) = latest().await;
    let versions = get(&api, "/apis/kubeflow.org").await["versions"].take();
    assert_eq!([&versions[0]["version"], &versions[1]["version"]], ["v1", "v2beta1"]);
}

#[tokio::test]
async fn deployment_changes_except_for_its_selector() {
    let (_core, api) = latest().await;
    let one = format!("{DEPLOYMENTS}/a");
    assert_eq!(create(&api, DEPLOYMENTS, &native("deployments", "a")).await.code, 201);
    assert_eq!(get(&api, &one).await["spec"]["replicas"], 1);
    assert_eq!(
        merge(&api, &format!("{one}/scale"), &json!({"spec": {"replicas": 3}})).await.json()["spec"]["replicas"],
        3
    );
    merge(&api, &format!("{one}/scale"), &json!({"spec": {"replicas": -1}})).await.failure(422, "Invalid");
    let refused = merge(&api, &one, &json!({"spec": {"selector": {"matchLabels": {"app": "b"}}}})).await;
    assert!(refused.code == 422 && refused.body.contains("spec.selector"), "{}", refused.body);
    let relabelled = json!({"spec": {"template": {"metadata": {"labels": {"app": "b"}}}}});
    assert!(merge(&api, &one, &relabelled).await.failure(422, "Invalid").contains("selector does not match"));
    let containers = json!([{"name": "main", "image": "new", "resources": {"limits": {"nvidia.com/gpu": 2}}}]);
    let changed = merge(&api, &one, &json!({"spec": {"template": {"spec": {"containers": containers}}}})).await;
    assert_eq!(changed.json()["metadata"]["generation"], 3, "{}", changed.body);
    assert_eq!(api.get(&format!("{WORKLOADS}/a")).await.json()["status"]["resources"]["gpuMilli"], 6000);
}

#[tokio::test]
async fn bare_pod_has_its_own_name() {
    let (core, api) = latest().await;
    let mut job = native("jobs", "job");
    job["metadata"]["labels"] = json!({});
    create(&api, "/apis/batch/v1/namespaces/default/jobs", &job).await;
    core.place().await;
    create(&api, PODS, &native("pods", "job-0")).await.failure(409, "AlreadyExists");
    api.ask("DELETE", &format!("{PODS}/job-0"), &[KUBECTL], "").await.failure(405, "MethodNotAllowed");
    assert_eq!(create(&api, PODS, &native("pods", "bare-0")).await.code, 201);
    let selected = get(&api, &format!("{PODS}?fieldSelector=metadata.name=bare-0")).await;
    assert_eq!(selected["items"][0]["status"]["phase"], "Pending");
    assert_eq!(api.ask("DELETE", &format!("{PODS}/bare-0"), &[KUBECTL], "").await.code, 200);
}

#[tokio::test]
async fn train_job_outlives_its_runtime() {
    let (_core, api) = latest().await;
    let jobs = "/apis/trainer.kubeflow.org/v1alpha1/namespaces/default/trainjobs";
    let runtimes = "/apis/trainer.kubeflow.org/v1alpha1/clustertrainingruntimes";
    let refused = create(&api, jobs, &native("trainjobs", "a")).await;
    assert!(refused.code == 422 && refused.body.contains("no training runtime"), "{}", refused.body);
    assert_eq!(create(&api, runtimes, &native("clustertrainingruntimes", "torch")).await.code, 201);
    assert_eq!(create(&api, jobs, &native("trainjobs", "a")).await.code, 201);
    api.ask("DELETE", &format!("{runtimes}/torch"), &[KUBECTL], "").await;
    assert_eq!(merge(&api, &format!("{jobs}/a"), &json!({"spec": {"suspend": true}})).await.code, 200);
    assert_eq!(api.get(&format!("{WORKLOADS}/a")).await.json()["spec"]["hold"], true);
}

#[tokio::test]
async fn new_kinds_need_the_latest_level() {
    let (_core, api) = start(Settings::default()).await;
    let refused = create(&api, DEPLOYMENTS, &native("deployments", "a")).await;
    assert!(refused.code == 422 && refused.body.contains("upgrade finish"), "{}", refused.body);
}

#[tokio::test]
async fn wrapped_manifest_is_not_suspended_silently() {
    let (_core, api) = latest().await;
    create(&api, "/apis/ray.io/v1/namespaces/default/rayclusters", &native("rayclusters", "a")).await;
    let refused =
        merge(&api, &format!("{WORKLOADS}/a"), &json!({"spec": {"manifest": {"spec": {"suspend": true}}}})).await;
    assert!(refused.code == 422 && refused.body.contains("set spec.hold"), "{}", refused.body);
}

#[tokio::test]
async fn changed_requests_are_no_defaults_any_more() {
    let (_core, api) = latest().await;
    let submissions = "/apis/tidewater.dev/v1/namespaces/default/submissions";
    api.ask("POST", submissions, &[JSON], &native("deployments", "a").to_string()).await;
    let has_defaults =
        async || api.get(&format!("{WORKLOADS}/a")).await.body.contains("tidewater.dev/default-requests");
    assert!(has_defaults().await);
    let containers = json!([{"name": "main", "image": "i", "resources": {"requests": {"cpu": 8, "memory": "1Gi"}}}]);
    merge(&api, &format!("{DEPLOYMENTS}/a"), &json!({"spec": {"template": {"spec": {"containers": containers}}}}))
        .await;
    assert!(!has_defaults().await);
}
