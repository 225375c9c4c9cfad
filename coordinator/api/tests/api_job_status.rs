//! What Kubernetes clients read about Jobs, their pods, and retried RayJobs and SparkApplications. `parity::` in
//! `tests/end-to-end` compares the final status of Jobs with that of the real Job controller.

use api::Settings;
use engine::commands::Command;
use protocol::control::{AttemptState, ClusterInfo};
use protocol::errors::FailureClass;
use protocol::progress::JobProgress;
use protocol::workload::{Features, IndexSet};
use serde_json::{Value, json};

use crate::api_core::http::{JSON, Served, WORKLOADS, serve};
use crate::api_core::{Core, info, node};
use crate::api_sign_in::native;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";

struct Fleet {
    core: Core,
    api: Served,
}

impl Fleet {
    /// Submits an object with further fields in its specification, and places it.
    async fn with(path: &str, name: &str, fields: Value) -> Self {
        let core = Core::start();
        core.handle.propose(Command::RaiseLevel { to: engine::Level(7) }).await.unwrap();
        let plain = info("eu-1", "eu-west", &[]);
        let cluster = ClusterInfo { manifests: plain.frameworks.clone(), features: Features::OF_KUBERNETES, ..plain };
        core.join(cluster, vec![node("n-1", None, 0)]).await;
        let api = serve(&core, Settings::default()).await;
        let mut object = native(path.rsplit_once('/').unwrap().1, name);
        object["metadata"]["labels"].take();
        object["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let created = api.ask("POST", path, &[JSON], &object.to_string()).await;
        assert_eq!(created.code, 201, "{}", created.body);
        assert_eq!(core.place().await, 1);
        Self { core, api }
    }

    async fn with_indexed_job(name: &str) -> Self {
        Self::with(JOBS, name, json!({"completionMode": "Indexed", "completions": 5, "parallelism": 2})).await
    }

    async fn report(&self, name: &str, state: AttemptState, completed: &str) {
        let completed_indexes: IndexSet = completed.parse().unwrap();
        let progress = JobProgress { succeeded: completed_indexes.len(), completed_indexes, ..JobProgress::default() };
        self.core.report_progress(&format!("default/{name}"), state, Some(progress)).await;
    }

    async fn act(&self, name: &str, action: &str) {
        assert_eq!(self.api.ask("POST", &format!("{WORKLOADS}/{name}/{action}"), &[JSON], "{}").await.code, 200);
    }

    /// Lists objects in the smallest pages.
    async fn list(&self, path: &str, selector: &str) -> Vec<Value> {
        let mut all = vec![];
        let mut next = String::new();
        loop {
            let page = self.api.get(&format!("{path}?labelSelector={selector}&limit=1{next}")).await.json();
            all.extend(page["items"].as_array().unwrap().clone());
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return all,
                Some(token) => next = format!("&continue={token}"),
            }
        }
    }

    /// Returns fields of the status of the only object.
    async fn status(&self, path: &str, pointers: &[&str]) -> Value {
        let [object] = &self.list(path, "").await[..] else { panic!("expected one object in {path}") };
        pointers.iter().map(|pointer| object["status"].pointer(pointer).cloned().unwrap_or_default()).collect()
    }

    /// Returns the index and phase of pods.
    async fn pods(&self, selector: &str) -> Vec<String> {
        let describe = |pod: &Value| {
            let index = &pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"];
            format!("{} {}", index.as_str().unwrap(), pod["status"]["phase"].as_str().unwrap())
        };
        let mut pods: Vec<_> = self.list(PODS, selector).await.iter().map(describe).collect();
        pods.sort();
        pods
    }
}

#[tokio::test]
async fn running_job_shows_its_indexes() {
    let fleet = Fleet::with_indexed_job("a").await;
    let counts = ["/active", "/succeeded", "/completedIndexes"];
    fleet.report("a", AttemptState::Running, "0,2").await;
    assert_eq!(fleet.status(JOBS, &counts).await, json!([2, 2, "0,2"]));
    assert_eq!(fleet.pods("").await, ["0 Succeeded", "1 Running", "2 Succeeded", "3 Running"]);
    fleet.report("a", AttemptState::Running, "0-3").await;
    assert_eq!(fleet.status(JOBS, &counts).await, json!([1, 4, "0-3"]));
    let group = fleet.list(PODS, "").await[0]["metadata"]["labels"]["tidewater.dev/group"].take();
    let lines = format!("{0}-0 | zero\n{0}-4 | four\n", group.as_str().unwrap());
    fleet.core.set(|switches| {
        switches.pods_are_gone = true;
        switches.log = vec![Ok(lines.into_bytes())];
    });
    let log = fleet.api.get(&format!("{PODS}/a-4/log")).await.body;
    assert!(log.contains("four") && !log.contains("zero"), "{log}");
}

#[tokio::test]
async fn success_without_progress_counts_all_completions() {
    let fleet = Fleet::with_indexed_job("a").await;
    fleet.core.report("default/a", AttemptState::Succeeded).await;
    let status = fleet.status(JOBS, &["/succeeded", "/completedIndexes", "/conditions/0/type"]).await;
    assert_eq!(status, json!([5, "0-4", "Complete"]));
}

#[tokio::test]
async fn tasks_appear_as_pods_of_their_job() {
    // The names of the second one's tasks are shortened, so they sort before its own.
    for name in ["a", &"z".repeat(40)] {
        let fleet = Fleet::with_indexed_job(name).await;
        let selector = format!("tidewater.dev/workload={name}");
        let state = ["/active", "/terminating", "/conditions/0/reason"];
        fleet.act(name, "hold").await;
        assert_eq!(fleet.status(JOBS, &state).await, json!([null, 2, "JobSuspended"]));
        fleet.report(name, AttemptState::Stopped, "1").await;
        fleet.act(name, "release").await;
        let mut watch = fleet.api.stream(&format!("{PODS}?watch=true&labelSelector={selector}")).await;
        let mut phases = vec![];
        for _ in 0..3 {
            phases.push(watch.event().await.unwrap()["object"]["status"]["phase"].as_str().unwrap().to_owned());
        }
        phases.sort();
        assert_eq!(phases, ["Pending", "Pending", "Succeeded"]);
        assert_eq!(fleet.core.place().await, 2);
        assert_eq!(fleet.status(JOBS, &state).await, json!([2, 0, "JobResumed"]));
        for selector in ["", &selector, &format!("job-name={name}")] {
            assert_eq!(fleet.pods(selector).await, ["0 Pending", "1 Succeeded", "2 Pending"], "{selector}");
        }

        let placed = watch.event().await.unwrap();
        assert!(placed["object"]["spec"]["nodeName"].is_string(), "{placed}");
        let pod = placed["object"]["metadata"]["name"].as_str().unwrap();
        let task = pod.strip_suffix("-0").unwrap();
        assert_eq!(fleet.api.get(&format!("{JOBS}/{task}")).await.code, 404);
        fleet.report(task, AttemptState::Running, "").await;
        fleet.core.set(|switches| switches.log = vec![Ok(b"resumed\n".to_vec())]);
        assert_eq!(fleet.api.get(&format!("{PODS}/{pod}/log")).await.body, "resumed\n");
    }
}

#[tokio::test]
async fn operator_kinds_tell_retries_from_suspension() {
    let ray = "/apis/ray.io/v1/namespaces/default/rayjobs";
    let spark = "/apis/sparkoperator.k8s.io/v1beta2/namespaces/default/sparkapplications";
    let restarts = json!({"restartPolicy": {"type": "OnFailure", "onFailureRetries": 1}});
    for (path, retries, fields, [retrying, suspended]) in [
        (ray, json!({"backoffLimit": 1}), ["/jobDeploymentStatus", "/failed"], ["Retrying", "Suspended"]),
        (spark, restarts, ["/applicationState/state", "/executionAttempts"], ["PENDING_RERUN", "SUSPENDED"]),
    ] {
        let fleet = Fleet::with(path, "a", retries).await;
        let failed = AttemptState::Failed { class: FailureClass::User, message: "crashed".into(), exit_code: Some(1) };
        fleet.core.report("default/a", failed).await;
        assert_eq!(fleet.status(path, &fields).await, json!([retrying, 1]));
        fleet.act("a", "hold").await;
        assert_eq!(fleet.status(path, &fields).await, json!([suspended, 1]));
    }
}
