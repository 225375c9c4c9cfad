//! Pods, their events and their logs.

use protocol::control::AttemptState;

use super::*;

fn job() -> Value {
    let containers = json!([{"name": "base", "image": "train:1"}, {"name": "beside", "image": "proxy:1"}]);
    let pod = json!({"containers": containers, "initContainers": [{"name": "fetch", "image": "fetch:1"}]});
    manifest("jobs", "a", json!({"spec": {"template": {"metadata": {"labels": {"dag": "d"}}, "spec": pod}}}))
}

#[tokio::test]
async fn pod_of_a_job_resembles_its_template_in_each_phase() {
    let fleet = Fleet::start().await;
    let created = fleet.create(JOBS, &job()).await;
    let uid = created["spec"]["template"]["metadata"]["labels"]["controller-uid"].as_str().unwrap();
    assert_eq!(created["metadata"]["uid"], uid);
    let selected = format!("{PODS}?labelSelector=dag=d,job-name=a,controller-uid={uid}");
    let queued = fleet.list(&selected).await.remove(0);
    assert_eq!(queued["status"]["phase"], "Pending");
    assert_eq!(queued["spec"]["containers"][0]["name"], "base");
    assert_eq!(queued["spec"]["containers"][1]["image"], "proxy:1");

    fleet.launch().await;
    fleet.core.report("default/a", AttemptState::Running).await;
    let running = fleet.list(&selected).await.remove(0);
    assert_eq!(running["metadata"]["uid"], queued["metadata"]["uid"]);
    assert!(running["status"]["containerStatuses"][1]["containerID"].is_string());
    assert_eq!(running["status"]["initContainerStatuses"][0]["state"]["terminated"]["exitCode"], 0);

    fleet.core.report("default/a", failure(3)).await;
    let failed = fleet.get(&format!("{PODS}/a-0")).await;
    assert_eq!(failed["status"]["phase"], "Failed");
    assert_eq!(failed["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
    let id = &running["status"]["containerStatuses"][0]["containerID"];
    assert_eq!(&failed["status"]["containerStatuses"][0]["state"]["terminated"]["containerID"], id);
}

#[tokio::test]
async fn pods_have_the_small_annotations_of_their_template() {
    let fleet = Fleet::start().await;
    let mut job = job();
    job["spec"]["template"]["metadata"]["annotations"] = json!({"large": "x".repeat(4090), "metaflow/run_id": "7"});
    fleet.create(JOBS, &job).await;
    let annotations = fleet.list(PODS).await[0]["metadata"]["annotations"].take();
    assert!(annotations["metaflow/run_id"] == "7" && annotations["large"].is_null(), "{annotations}");
}

#[tokio::test]
async fn job_with_its_shown_labels_can_be_written_back() {
    let fleet = Fleet::start().await;
    let mut shown = fleet.create(JOBS, &job()).await;
    shown["metadata"]["labels"] = json!({"team": "x"});
    assert_eq!(fleet.send("PUT", &format!("{JOBS}/a"), &shown).await.code, 200);
    let headers = [KUBECTL, ("content-type", "application/apply-patch+yaml")];
    let applied = fleet.api.ask("PATCH", &format!("{JOBS}/a?fieldManager=m"), &headers, &job().to_string()).await;
    assert_eq!(applied.code, 200, "{}", applied.body);
}

#[tokio::test]
async fn events_of_a_queued_pod_say_why_it_waits() {
    let fleet = Fleet::start().await;
    let container = json!({"name": "c", "image": "i", "resources": {"limits": {"nvidia.com/gpu": 16}}});
    fleet
        .create(JOBS, &manifest("jobs", "a", json!({"spec": {"template": {"spec": {"containers": [container]}}}})))
        .await;
    fleet.create(PODS, &manifest("pods", "b-0", json!({"spec": {"containers": [container]}}))).await;
    for name in ["a-0", "b-0"] {
        let pod = fleet.get(&format!("{PODS}/{name}")).await;
        let selector =
            format!("involvedObject.name={name},involvedObject.uid={}", pod["metadata"]["uid"].as_str().unwrap());
        let last =
            fleet.list(&format!("/api/v1/namespaces/default/events?fieldSelector={selector}")).await.pop().unwrap();
        assert_eq!(last["involvedObject"]["kind"], "Pod");
        assert!(last["message"].as_str().unwrap().contains("no cluster"), "{last}");
        assert_eq!(pod["status"]["conditions"][0]["message"], last["message"]);
        let log = fleet.send("GET", &format!("{PODS}/{name}/log"), &Value::Null).await;
        assert_eq!((log.code, &*log.body), (200, ""));
    }
}

#[tokio::test]
async fn queued_gang_shows_a_thousand_pods() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &manifest("jobs", "a", json!({"spec": {"parallelism": 1_500}}))).await;
    assert_eq!(fleet.list(PODS).await.len(), 1_000);
    fleet.act("a", "hold").await;
    assert_eq!(fleet.list(PODS).await.len(), 0);
}

#[tokio::test]
async fn logs_are_those_of_the_named_container() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job()).await;
    fleet.launch().await;
    fleet.core.set(|switches| switches.log = vec![Ok(b"own\n".to_vec())]);
    for (container, expected) in
        [("base", "own\n"), ("main", "own\n"), ("beside", "log of beside"), ("fetch", "log of fetch")]
    {
        assert_eq!(fleet.api.get(&format!("{PODS}/a-0/log?container={container}")).await.body, expected);
    }
    let refused = fleet.api.get(&format!("{PODS}/a-0/log?container=other")).await;
    assert!(refused.failure(400, "BadRequest").contains("it has base, beside, fetch"));
}

#[tokio::test]
async fn spark_driver_has_its_own_name_and_its_earlier_one() {
    let fleet = Fleet::start().await;
    let application = manifest("sparkapplications", "a", json!({"spec": {"driver": {"labels": {"task": "t"}}}}));
    let created =
        fleet.create("/apis/sparkoperator.k8s.io/v1beta2/namespaces/default/sparkapplications", &application).await;
    assert_eq!(created["status"]["driverInfo"]["podName"], "a-driver");
    assert_eq!(fleet.names(PODS).await, ["a-driver", "a-1"]);
    assert_eq!(fleet.names(&format!("{PODS}?labelSelector=spark-role=driver,task=t")).await, ["a-driver"]);
    for name in ["a-driver", "a-0"] {
        let pod = fleet.get(&format!("{PODS}/{name}")).await;
        assert_eq!(pod["metadata"]["name"], name);
        assert_eq!(pod["spec"]["containers"][0]["name"], "spark-kubernetes-driver");
        assert_eq!(pod["spec"]["containers"][0]["image"], "train-command");
    }
}

#[tokio::test]
async fn bare_pod_is_pending_between_attempts() {
    let fleet = Fleet::start().await;
    let path = format!("{PODS}/a");
    let state = async || {
        let status = fleet.get(&path).await["status"].take();
        let state = status["containerStatuses"][0]["state"].as_object().and_then(|state| state.keys().next().cloned());
        format!("{} {}", status["phase"].as_str().unwrap(), state.unwrap_or_default())
    };
    fleet.create(PODS, &manifest("pods", "a", json!({}))).await;
    assert_eq!(state().await, "Pending ");
    fleet.launch().await;
    assert_eq!(state().await, "Pending waiting");
    fleet.core.report("default/a", AttemptState::Running).await;
    fleet.act("a", "hold").await;
    assert_eq!(state().await, "Running running");
    fleet.core.report("default/a", AttemptState::Stopped).await;
    assert_eq!(state().await, "Pending running");
    assert_eq!(
        fleet.patch(&path, json!({"metadata": {"labels": {"seen": "yes"}}})).await["metadata"]["labels"]["seen"],
        "yes"
    );
    fleet.act("a", "cancel").await;
    assert_eq!(state().await, "Failed terminated");
    fleet.delete(&path).await;
    assert_eq!(fleet.get(&path).await["code"], 404);
}

#[tokio::test]
async fn followed_log_continues_with_the_next_attempt() {
    let fleet = Fleet::start().await;
    fleet.create(PODS, &manifest("pods", "a", json!({}))).await;
    let run = async |line: &str| {
        fleet.core.set(|switches| switches.log = vec![Ok(format!("{line}\n").into_bytes())]);
        fleet.launch().await;
        fleet.core.report("default/a", AttemptState::Running).await;
    };
    run("first").await;
    fleet.act("a", "hold").await;
    fleet.core.report("default/a", AttemptState::Stopped).await;
    fleet.act("a", "release").await;
    let mut log = fleet.api.stream(&format!("{PODS}/a/log?follow=true")).await;
    assert_eq!(log.line().await.unwrap().trim(), "first");
    run("second").await;
    assert_eq!(log.line().await.unwrap().trim(), "second");
    // The container has ended, although its attempt has not.
    assert_eq!(log.line().await, None);
}

#[tokio::test]
async fn cancelling_a_queued_job_fails_its_pod() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job()).await;
    fleet.act("a", "cancel").await;
    assert_eq!(fleet.get(&format!("{JOBS}/a")).await["status"]["failed"], 1);
    let pod = fleet.get(&format!("{PODS}/a-0")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
}

#[tokio::test]
async fn member_can_be_deleted_only_after_its_job() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job()).await;
    fleet.launch().await;
    assert_eq!(fleet.send("DELETE", &format!("{PODS}/a-0"), &Value::Null).await.code, 405);
    fleet.delete(&format!("{JOBS}/a")).await;
    fleet.delete(&format!("{PODS}/a-0")).await;
}

#[tokio::test]
async fn requeued_pod_keeps_its_containers() {
    let fleet = Fleet::start().await;
    fleet.create(JOBS, &job()).await;
    fleet.launch().await;
    fleet.core.report("default/a", AttemptState::Running).await;
    fleet.act("a", "hold").await;
    fleet.core.report("default/a", AttemptState::Stopped).await;
    fleet.act("a", "release").await;
    let status = fleet.get(&format!("{PODS}/a-0")).await["status"].take();
    assert_eq!(status["phase"], "Pending");
    assert_eq!(status["containerStatuses"][0]["state"], json!({"waiting": {"reason": "ContainerCreating"}}));
}
