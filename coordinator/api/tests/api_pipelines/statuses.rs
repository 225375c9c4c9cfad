//! Cancellations, finalizers and `parallelism: 0`.

use engine::lifecycle::Phase;
use protocol::control::AttemptState;

use super::*;
use crate::api_core::key;

#[tokio::test]
async fn cancelled_ray_job_has_failed() {
    let fleet = Fleet::start().await;
    let path = "/apis/ray.io/v1/namespaces/default/rayjobs";
    fleet.create(path, &manifest("rayjobs", "a", json!({}))).await;
    fleet.act("a", "cancel").await;
    let status = fleet.get(&format!("{path}/a")).await["status"].take();
    assert_eq!(
        ["jobStatus", "jobDeploymentStatus", "reason"].map(|field| &status[field]),
        ["STOPPED", "Failed", "Cancelled"]
    );
}

#[tokio::test]
async fn finalizer_keeps_the_record_but_no_resources() {
    let fleet = Fleet::start().await;
    let path = format!("{JOBS}/a");
    let finalizers = |all: &[&str]| json!({"metadata": {"finalizers": all}});
    fleet.create(JOBS, &manifest("jobs", "a", finalizers(&["a.example/one", "a.example/two"]))).await;
    fleet.launch().await;
    fleet.delete(&path).await;
    fleet.core.report("default/a", AttemptState::Stopped).await;
    let state = fleet.state().await;
    let workload = state.workload(&key("default/a")).unwrap();
    assert!(workload.phase == Phase::Cancelled && workload.live_attempt().is_none());
    assert!(state.to_archive(state.now.plus(3_600_000), 0).is_empty() && workload.expires_at().is_none());
    assert!(fleet.get(&path).await["metadata"]["deletionTimestamp"].is_string());
    let message = fleet.get(&format!("{WORKLOADS}/a")).await["status"]["message"].to_string();
    assert!(message.contains("its deletion waits for the removal of finalizers: a.example/one"), "{message}");

    let added = merge(&fleet.api, &path, &finalizers(&["a.example/one", "a.example/new"])).await;
    assert!(added.failure(422, "Invalid").contains("no new finalizers"));
    let strategic = [KUBECTL, ("content-type", "application/strategic-merge-patch+json")];
    let removal = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["a.example/one"]}}).to_string();
    let rest = fleet.api.ask("PATCH", &path, &strategic, &removal).await.json();
    assert_eq!(rest["metadata"]["finalizers"], json!(["a.example/two"]));
    fleet.patch(&path, finalizers(&[])).await;
    assert_eq!(fleet.get(&path).await["code"], 404);
    assert_eq!(fleet.state().await.stored_bytes(None), 0);
}

#[tokio::test]
async fn array_with_a_finalizer_goes_once_that_is_removed() {
    let fleet = Fleet::start().await;
    let spec =
        json!({"array": {"indexes": "0-2"}, "batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
    let metadata = json!({"name": "a", "finalizers": ["a.example/one"]});
    fleet
        .create(
            WORKLOADS,
            &json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": metadata, "spec": spec}),
        )
        .await;
    let path = format!("{WORKLOADS}/a");
    fleet.delete(&path).await;
    assert_eq!(fleet.get(&path).await["status"]["phase"], "Cancelled");
    fleet.patch(&path, json!({"metadata": {"finalizers": null}})).await;
    assert_eq!(fleet.state().await.workloads().count(), 0);
}

#[tokio::test]
async fn parallelism_of_zero_stops_a_job_until_it_is_raised() {
    let fleet = Fleet::start().await;
    let path = format!("{JOBS}/a");
    let parallelism = |count: u32| json!({"spec": {"parallelism": count}});
    fleet.create(JOBS, &manifest("jobs", "a", parallelism(2))).await;
    fleet.launch().await;
    let paused = fleet.patch(&path, parallelism(0)).await;
    assert!(paused["spec"]["parallelism"] == 0 && paused["spec"]["suspend"] != true, "{paused}");
    fleet.core.report("default/a", AttemptState::Stopped).await;
    assert_eq!(fleet.core.place().await, 0);
    assert!(merge(&fleet.api, &path, &parallelism(3)).await.failure(422, "Invalid").contains("immutable"));
    fleet.patch(&path, parallelism(2)).await;
    assert_eq!(fleet.launch().await.placement[0].members(), 2);

    fleet.patch(&path, parallelism(0)).await;
    fleet.act("a", "release").await;
    assert_eq!(fleet.get(&path).await["spec"]["parallelism"], 2);
}

#[tokio::test]
async fn job_without_parallelism_can_be_stopped_and_resumed() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &manifest("jobs", "a", json!({}))).await;
    for count in [0, 1] {
        fleet.patch(&format!("{JOBS}/a"), json!({"spec": {"parallelism": count}})).await;
        assert_eq!(fleet.core.place().await, count);
    }
}
