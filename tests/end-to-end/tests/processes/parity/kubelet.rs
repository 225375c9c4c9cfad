//! The kubelets of one cluster. They start each bound pod, and end it when a script says so or when it is deleted.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, WatchEvent, WatchParams};
use protocol::ids::UnixMs;
use serde_json::{Value, json};

use super::pods::{PodRecord, Pods, State};
use crate::environment::POLL_INTERVAL;
use crate::landing::objects::items;

/// The time that a deleted pod keeps running. The Job controller replaces it after about a second.
const SHUTDOWN: Duration = Duration::from_secs(2);
/// The longest that it waits for a slow controller. It is within the grace period.
const MAX_SHUTDOWN: Duration = Duration::from_secs(24);
/// The Job controller counts its back-off from the time that the kubelet reports, so with a slow clock it never waits.
const CLOCK_LAG: Duration = Duration::from_secs(3600);
const SIGTERM_EXIT_CODE: i32 = 143;
const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

#[derive(Clone)]
pub struct Kubelets {
    pub cluster: usize,
    pub client: Client,
    pub pods: Pods,
}

impl Kubelets {
    /// Follows the pods until the runtime ends. Each new watch begins with all pods, so nothing is missed.
    pub async fn run(self) {
        let api = Api::<Pod>::all(self.client.clone());
        let bound = WatchParams::default().fields("spec.nodeName!=");
        loop {
            if let Ok(events) = api.watch(&bound, "0").await {
                let events = events.boxed().scan((), |(), event| std::future::ready(event.ok()));
                events.for_each_concurrent(None, |event| self.handle(event)).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn handle(&self, event: WatchEvent<Pod>) {
        let (WatchEvent::Added(pod) | WatchEvent::Modified(pod) | WatchEvent::Deleted(pod)) = event else { return };
        let pod = json!(pod);
        if let Err(error) = Box::pin(self.sync(&pod)).await {
            eprintln!("    the kubelet of pod {} has failed: {error:#}", pod["metadata"]["name"]);
        }
    }

    async fn sync(&self, object: &Value) -> anyhow::Result<()> {
        let pod = PodRecord::new(self.cluster, object);
        let is_new = self.pods.get(&pod.uid).is_none();
        let has_ended = matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        match object["metadata"]["deletionGracePeriodSeconds"].as_u64() {
            None if is_new => self.start(pod).await,
            None => Ok(()),
            Some(0) if has_ended => Ok(()),
            Some(_) if has_ended => {
                unless_gone(self.api(&pod).delete(&pod.name, &DeleteParams::default().grace_period(0)).await)
            }
            Some(_) if is_new => self.report(&PodRecord { state: State::Stopped, ..pod }).await,
            Some(_) => self.stop(&pod.uid).await,
        }
    }

    async fn start(&self, pod: PodRecord) -> anyhow::Result<()> {
        let pod = self.pods.add(pod);
        self.report(&pod).await?;
        self.pods.change(&pod.uid, State::Starting, |pod| pod.state = State::Running);
        // No script expects this pod. It succeeds again, which shows in the result.
        if pod.is_repeat { self.exit(&pod, 0).await } else { Ok(()) }
    }

    async fn stop(&self, uid: &str) -> anyhow::Result<()> {
        while self.pods.get(uid).is_some_and(|pod| pod.state == State::Starting) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let Some(pod) = self.pods.change(uid, State::Running, |pod| pod.state = State::Terminating) else {
            return Ok(());
        };
        self.report(&pod).await?;
        for _ in 0..MAX_SHUTDOWN.as_secs() / SHUTDOWN.as_secs() {
            tokio::time::sleep(SHUTDOWN).await;
            if !self.awaits_verdict(&pod).await {
                break;
            }
        }
        while self.pods.get(uid).is_some_and(|pod| pod.ignores_sigterm) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.pods.change(uid, State::Terminating, |pod| pod.state = State::Stopped);
        self.report(&PodRecord { state: State::Stopped, ..pod }).await
    }

    /// The Job controller deletes pods, then writes its verdict, and then removes their finalizers. If that write meets
    /// a conflict, it judges again, and a pod that has ended meanwhile would change the result.
    async fn awaits_verdict(&self, pod: &PodRecord) -> bool {
        let Ok(found) = self.api(pod).get_opt(&pod.name).await else { return true };
        let pod = json!(found);
        let is_evicted = items(&pod["status"]["conditions"]).iter().any(|c| c["type"] == "DisruptionTarget");
        !is_evicted && items(&pod["metadata"]["finalizers"]).iter().any(|name| name == TRACKING_FINALIZER)
    }

    /// Lets the container of a running pod exit.
    pub async fn exit(&self, pod: &PodRecord, code: i32) -> anyhow::Result<()> {
        let exited = self.pods.change(&pod.uid, State::Running, |pod| {
            if code != 0 && pod.restarts_in_place {
                pod.restarts += 1;
            } else {
                pod.state = State::Exited(code);
            }
        });
        self.report(&exited.with_context(|| format!("pod {} was deleted", pod.name))?).await
    }

    pub fn api(&self, pod: &PodRecord) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &pod.namespace)
    }

    async fn report(&self, pod: &PodRecord) -> anyhow::Result<()> {
        let now = UnixMs((UNIX_EPOCH.elapsed()? - CLOCK_LAG).as_millis() as u64).date().to_string();
        let patch = Patch::Strategic(json!({"status": status(pod, &now)}));
        unless_gone(self.api(pod).patch_status(&pod.name, &Default::default(), &patch).await)
    }
}

fn status(pod: &PodRecord, now: &str) -> Value {
    let terminated = |code: i32| {
        let reason = if code == 0 { "Completed" } else { "Error" };
        json!({"terminated": {"exitCode": code, "reason": reason, "startedAt": now, "finishedAt": now}})
    };
    let (phase, state) = match pod.state {
        State::Starting | State::Running | State::Terminating => ("Running", json!({"running": {"startedAt": now}})),
        State::Stopped => ("Failed", terminated(SIGTERM_EXIT_CODE)),
        State::Exited(0) => ("Succeeded", terminated(0)),
        State::Exited(code) => ("Failed", terminated(code)),
    };
    let is_ready = matches!(pod.state, State::Starting | State::Running);
    let ready = if is_ready { "True" } else { "False" };
    let conditions = [("Initialized", "True"), ("ContainersReady", ready), ("Ready", ready)]
        .map(|(name, status)| json!({"type": name, "status": status, "lastTransitionTime": now}));
    let last_state = if pod.restarts > 0 { terminated(1) } else { json!({}) };
    let container = json!({
        "name": "main", "image": "trainer:1", "imageID": "", "ready": is_ready, "started": pod.is_alive(),
        "restartCount": pod.restarts, "state": state, "lastState": last_state,
    });
    json!({"phase": phase, "conditions": conditions, "containerStatuses": [container]})
}

fn unless_gone<T>(result: kube::Result<T>) -> anyhow::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        other => Ok(other.map(drop)?),
    }
}
