//! Tests of copying a pod's log. The kubelet is a mock that follows `ReadLogs` of kubernetes/cri-client: it serves only
//! its current file, from `sinceTime` on. Each response ends at once, as after a restart of the API server.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent_runtime::Devices;
use http::{Request, Response};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use protocol::ids::{AttemptId, CommandNumber};
use protocol::log_lines::format_time_ns;
use tokio::sync::mpsc;

use super::api_server::ApiServer;
use super::job_logs::rest_of;
use super::*;
use crate::kube::labels::{ATTEMPT, CLUSTER, MANAGED_BY, MANAGER};
use crate::runtime::KubernetesRuntime;
use crate::runtime::context::shared::AttemptHandle;
use crate::runtime::logs::copier::Copier;
use crate::runtime::records::{AttemptRecord, Launch};

const SECOND_NS: u64 = 1_000_000_000;
/// A kubelet writes its errors into the body, without a time or a newline.
const ERROR: &str = "failed to create fsnotify watcher: too many open files";

/// A pod with an injected proxy as its first container.
struct MeshedPod {
    server: ApiServer,
    runtime: KubernetesRuntime,
    attempt: AttemptId,
    started: Timestamp,
    /// The kubelet's current file, with the seconds since the start.
    file: Arc<Mutex<Vec<(u64, &'static str)>>>,
    _folder: tempfile::TempDir,
}

impl MeshedPod {
    async fn started(ago_s: i64) -> Self {
        let started = Timestamp::from_second(Timestamp::now().as_second() - ago_s).unwrap();
        let server = ApiServer::default();
        let file = Arc::<Mutex<Vec<(u64, &str)>>>::default();
        let objects = server.clone();
        let lines = file.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let objects = objects.clone();
            let lines = lines.lock().unwrap().clone();
            async move {
                if !request.uri().path().ends_with("/log") {
                    return Ok::<_, Infallible>(objects.answer(request).await);
                }
                let query = request.uri().query().unwrap().replace("%3A", ":");
                let since =
                    query.split('&').find_map(|pair| pair.strip_prefix("sinceTime=")?.parse::<Timestamp>().ok());
                let since_s = since.map_or(0, |since| since.as_second() as u64);
                let lines = if query.contains("container=main") { lines } else { vec![(0, "of the proxy")] };
                let lines = lines.iter().map(|(second, text)| (started.as_second() as u64 + second, text));
                let line = |(second, text): (u64, &&str)| match *text {
                    ERROR => ERROR.to_owned(),
                    text => format!("{}{text}\n", format_time_ns(second * SECOND_NS + 1)),
                };
                let text: String = lines.filter(|(second, _)| *second >= since_s).map(line).collect();
                Ok(Response::new(Body::from(text.into_bytes())))
            }
        });
        let folder = tempfile::tempdir().unwrap();
        let settings = KubernetesSettings {
            log_folder: Some(folder.path().into()),
            ..KubernetesSettings::new("c".parse().unwrap())
        };
        let runtime = KubernetesRuntime::new(Client::new(service, "default"), settings, mpsc::channel(1).0);
        let order = order(
            json!({"batch": {"image": "i", "command": ["c"], "groups": [{"cpu": 1, "memory": "1Gi"}]}}),
            &[("workers", 1)],
        );
        let attempt = order.attempt;
        let launch = Launch { number: CommandNumber(1), order, devices: Devices::default() };
        runtime.shared.records.create(&AttemptRecord::for_launch(&launch, &LaunchContext::default())).await.unwrap();
        runtime.shared.reserve(attempt, || AttemptHandle::new(AttemptState::Running));
        let pod = Self { server, runtime, attempt, started, file, _folder: folder };
        pod.set_state("Running", json!({"running": {"startedAt": started.to_string()}}));
        pod
    }

    fn set_state(&self, phase: &str, state: Value) {
        let labels = json!({ATTEMPT: self.attempt.to_string(), CLUSTER: "c", MANAGED_BY: MANAGER});
        let main = json!({"name": "main", "env": [{"name": "TIDEWATER_MEMBER", "value": "workers-0"}]});
        let statuses = ["linkerd-proxy", "main"].map(|name| json!({"name": name, "state": state}));
        let pod = json!({
            "metadata": {"name": "p", "namespace": "a", "labels": labels},
            "spec": {"containers": [{"name": "linkerd-proxy"}, main]},
            "status": {"phase": phase, "containerStatuses": statuses},
        });
        self.server.remove("pods");
        self.server.put("pods", pod.clone());
        self.runtime.shared.seen.put(self.attempt, ObservedObject::Pod(serde_json::from_value(pod).unwrap()));
    }

    fn rotate_to(&self, lines: &[(u64, &'static str)]) {
        *self.file.lock().unwrap() = lines.to_vec();
    }

    async fn log(&self) -> String {
        rest_of(self.runtime.logs(self.attempt, None, false).await.unwrap()).await
    }

    /// Runs a copier through these states of the kubelet's file, and returns the log once the kubelet has lost it.
    async fn copied(&self, files: &[&[(u64, &'static str)]]) -> String {
        self.copied_until(files, files[files.len() - 1]).await
    }

    /// Does the same, but the kubelet has the file `last` as the container ends.
    async fn copied_until(&self, files: &[&[(u64, &'static str)]], last: &[(u64, &'static str)]) -> String {
        self.rotate_to(files[0]);
        let mut copier = Copier::new(&self.runtime.shared, self.attempt);
        let steps = async {
            // The copier comes first, so the follower reads what that writes.
            while self.runtime.attempt_logs().unwrap().is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let mut follower = self.runtime.logs(self.attempt, None, true).await.unwrap();
            for file in files {
                self.rotate_to(file);
                let last = format!("{}\n", file.iter().rfind(|(_, text)| *text != ERROR).unwrap().1);
                while !follower.next().await.unwrap().unwrap().ends_with(last.as_bytes()) {}
            }
        };
        tokio::select! {
            never = copier.follow() => match never {},
            done = tokio::time::timeout(Duration::from_secs(120), steps) => done.unwrap(),
        }
        self.rotate_to(last);
        self.set_state("Succeeded", json!({"terminated": {"exitCode": 0, "startedAt": self.started.to_string()}}));
        copier.finish(Some("a"), true).await;
        self.rotate_to(&[]);
        self.log().await
    }
}

#[tokio::test]
async fn injected_proxy_does_not_hide_the_log_of_the_job() {
    let pod = MeshedPod::started(0).await;
    pod.rotate_to(&[(0, "of the job")]);
    assert_eq!(pod.log().await, "of the job\n");
}

#[tokio::test]
async fn copy_has_each_line_once_across_connections() {
    let pod = MeshedPod::started(60).await;
    let log = pod.copied(&[&[(0, "a"), (1, "b")], &[(1, "b"), (1, "c"), (5, "d")]]).await;
    assert_eq!(log, "a\nb\nc\nd\n");
}

#[tokio::test]
async fn rotation_between_two_connections_is_marked() {
    let log = MeshedPod::started(60).await.copied(&[&[(0, "a")], &[(9, "z")]]).await;
    assert!(log.starts_with("a\n[lines of this log may be missing") && log.ends_with("]\nz\n"), "{log}");
}

#[tokio::test]
async fn beginning_that_was_rotated_before_the_first_read_is_marked() {
    let log = MeshedPod::started(60).await.copied(&[&[(50, "z")]]).await;
    assert!(log.starts_with("[lines of this log may be missing") && log.ends_with("]\nz\n"), "{log}");
}

#[tokio::test]
async fn rotation_just_before_the_end_keeps_the_last_lines() {
    let log = MeshedPod::started(60).await.copied_until(&[&[(0, "a")]], &[(9, "z")]).await;
    assert!(log.starts_with("a\n[lines of this log may be missing") && log.ends_with("]\nz\n"), "{log}");
}

#[tokio::test]
async fn error_of_the_kubelet_is_no_output_of_the_job() {
    let files: [&[_]; 2] = [&[(0, "a"), (0, ERROR)], &[(0, "a"), (1, "b"), (1, ERROR)]];
    assert_eq!(MeshedPod::started(60).await.copied_until(&files, &[(0, "a"), (1, "b")]).await, "a\nb\n");
    let log = MeshedPod::started(60).await.copied_until(&files, files[1]).await;
    assert!(log.starts_with("a\nb\n[the rest of the log of pod p could not be read"), "{log}");
}
