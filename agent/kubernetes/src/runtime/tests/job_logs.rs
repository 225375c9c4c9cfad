//! Tests of the logs of Jobs whose pods are retried or start later.

use std::convert::Infallible;
use std::time::Duration;

use agent_runtime::Devices;
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use protocol::ids::{AttemptId, CommandNumber};
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::*;
use crate::kube::labels::{ATTEMPT, CLUSTER, MANAGED_BY, MANAGER};
use crate::runtime::KubernetesRuntime;
use crate::runtime::context::shared::AttemptHandle;
use crate::runtime::log_store::output::{KubernetesLog, LogError};
use crate::runtime::records::{AttemptRecord, Launch};

/// A Job that runs one pod at a time. Each pod prints its name.
struct RunningJob {
    server: ApiServer,
    runtime: KubernetesRuntime,
    attempt: AttemptId,
}

impl RunningJob {
    async fn new(mode: &str, completions: u32) -> Self {
        let server = ApiServer::default();
        let objects = server.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let objects = objects.clone();
            async move {
                let Some(pod) = request.uri().path().strip_suffix("/log") else {
                    return Ok::<_, Infallible>(objects.answer(request).await);
                };
                let run = if request.uri().query().unwrap().contains("previous=true") { " before" } else { "" };
                let line = format!("{}{run}\n", pod.rsplit('/').next().unwrap());
                let status = if pod.ends_with("lost") { 500 } else { 200 };
                Ok(Response::builder().status(status).body(Body::from(line.into_bytes())).unwrap())
            }
        });
        let template = json!({"spec": {"containers": [{"name": "main", "image": "i"}]}});
        let spec = json!({"completionMode": mode, "completions": completions, "template": template});
        let order =
            order(json!({"manifest": {"apiVersion": "batch/v1", "kind": "Job", "spec": spec}}), &[("workers", 1)]);
        let attempt = order.attempt;
        let settings = KubernetesSettings::new("c".parse().unwrap());
        let runtime = KubernetesRuntime::new(Client::new(service, "default"), settings, mpsc::channel(1).0);
        let launch = Launch { number: CommandNumber(1), order, devices: Devices::default() };
        runtime.shared.records.create(&AttemptRecord::for_launch(&launch, &LaunchContext::default())).await.unwrap();
        runtime.shared.reserve(attempt, || AttemptHandle::new(AttemptState::Running));
        Self { server, runtime, attempt }
    }

    fn add_pod(&self, name: &str, index: Option<u32>, phase: &str, restarts: u32) {
        let exited = json!({"terminated": {"exitCode": 1}});
        let state = if phase == "Pending" { json!({"waiting": {}}) } else { exited.clone() };
        let main = json!({"name": "main", "state": state, "restartCount": restarts, "lastState": (restarts > 0).then_some(exited)});
        let mut labels = json!({ATTEMPT: self.attempt.to_string(), CLUSTER: "c", MANAGED_BY: MANAGER});
        if let Some(index) = index {
            labels["batch.kubernetes.io/job-completion-index"] = json!(index.to_string());
        }
        let created = format!("2026-01-01T00:00:0{}Z", self.server.all("pods").len());
        let pod = json!({
            "metadata": {"name": name, "namespace": "a", "labels": labels, "creationTimestamp": created},
            "status": {"phase": phase, "containerStatuses": [main]},
        });
        self.server.put("pods", pod.clone());
        self.runtime.shared.seen.put(self.attempt, ObservedObject::Pod(serde_json::from_value(pod).unwrap()));
    }

    async fn log(&self, worker: Option<u32>) -> String {
        rest_of(self.runtime.logs(self.attempt, worker, false).await.unwrap()).await
    }
}

pub(super) async fn rest_of(mut log: KubernetesLog) -> String {
    let mut text = vec![];
    while let Some(chunk) = tokio::time::timeout(Duration::from_secs(60), log.next()).await.unwrap() {
        text.extend(chunk.unwrap());
    }
    String::from_utf8(text).unwrap()
}

#[tokio::test]
async fn index_beyond_parallelism_has_all_its_tries() {
    let job = RunningJob::new("Indexed", 8).await;
    job.add_pod("z", Some(5), "Failed", 0);
    job.add_pod("y", Some(5), "Succeeded", 0);
    job.add_pod("x", Some(6), "Pending", 0);
    assert_eq!(job.log(Some(5)).await, "z\ny\n");
    assert_eq!(job.log(None).await, "workers-5 | z\nworkers-5 | y\n");
    assert!(matches!(job.runtime.logs(job.attempt, Some(7), false).await, Err(LogError::NoWorker(7))));
}

#[tokio::test]
async fn pods_without_index_are_numbered_by_age() {
    let job = RunningJob::new("NonIndexed", 2).await;
    for (name, phase) in [("c", "Succeeded"), ("b", "Failed"), ("a", "Running")] {
        job.add_pod(name, None, phase, 0);
    }
    assert_eq!([job.log(Some(0)).await, job.log(Some(1)).await], ["c\n", "b\na\n"]);
}

#[tokio::test]
async fn unreadable_try_does_not_hide_later_ones() {
    let job = RunningJob::new("NonIndexed", 1).await;
    job.add_pod("lost", None, "Failed", 0);
    job.add_pod("next", None, "Running", 2);
    let log = job.log(None).await;
    assert!(
        log.starts_with("[the log of pod lost could not be read") && log.ends_with("]\nnext before\nnext\n"),
        "{log}"
    );
}

#[tokio::test]
async fn follow_continues_with_replacement_until_it_succeeds() {
    let job = RunningJob::new("Indexed", 2).await;
    job.add_pod("first", Some(1), "Failed", 0);
    let mut log = job.runtime.logs(job.attempt, Some(1), true).await.unwrap();
    assert_eq!(log.next().await.unwrap().unwrap(), "first\n");
    job.add_pod("second", Some(1), "Succeeded", 0);
    assert_eq!(rest_of(log).await, "second\n");
}
