//! Finds Tidewater's own pods that are missing or can't start, and says why.

use futures_util::future::join_all;
use tokio::sync::OnceCell;

use super::cluster::{Cluster, Installation, manages};
use super::objects::{ContainerStatus, Controller, Metadata, Pod, condition};
use crate::commands::doctor::replica::RECONNECT;
use crate::commands::doctor::report::{Check, Finding, Report};

pub async fn check(cluster: &Cluster, installed: &Installation) -> Report {
    let all = installed.controllers.iter().map(|controller| check_controller(cluster, installed, controller));
    let mut report = Report::default();
    join_all(all).await.into_iter().for_each(|other| report.merge(other));
    report
}

async fn check_controller(cluster: &Cluster, installed: &Installation, controller: &Controller) -> Report {
    let mut report = Report::default();
    let Controller { metadata, spec, status } = controller;
    let (kind, check) = match metadata.component() {
        Some("coordinator") => ("statefulset", Check::Pods),
        Some("node") => ("daemonset", Check::NodeRole),
        _ => ("deployment", Check::Pods),
    };
    let subject = cluster.subject_of(kind, metadata);
    let pods: Vec<_> = installed.pods.iter().filter(|pod| manages(controller, pod)).collect();
    let wanted = spec.replicas.unwrap_or(status.desired_number_scheduled);
    let rejection = condition(&status.conditions, "ReplicaFailure", "True");
    if spec.replicas == Some(0) {
        report.add(&subject, check.error("it is scaled to zero", "Scale it up with `kubectl scale`"));
    } else if pods.len() < wanted || rejection.is_some() {
        let problem = match rejection {
            Some(message) => format!("pods are missing: {message}"),
            None => installed.explain(cluster, metadata, "pods are missing").await,
        };
        let remedy = "Check the namespace's quotas and Pod Security level, and the pods' account and runtime class";
        report.add(&subject, check.error(problem, remedy));
    }
    let ready = pods.iter().filter(|pod| pod.is_ready()).count();
    if metadata.component() == Some("coordinator") && ready <= wanted / 2 {
        let problem = format!("{ready} of {wanted} coordinators are ready, which is no quorum");
        report.add(&subject, Check::Quorum.error(problem, RECONNECT));
    }
    let diagnosis = Diagnosis { cluster, installed, check, last_words: OnceCell::new() };
    for pod in pods.into_iter().filter(|pod| !pod.is_ready()) {
        report.add(&cluster.subject_of("pod", &pod.metadata), diagnosis.of(pod).await);
    }
    report
}

/// Explains why the pods of one controller are not ready.
struct Diagnosis<'a> {
    cluster: &'a Cluster,
    installed: &'a Installation,
    check: Check,
    /// The end of one crashed pod's log. A DaemonSet may have too many to read them all.
    last_words: OnceCell<String>,
}

impl Diagnosis<'_> {
    async fn of(&self, pod: &Pod) -> Finding {
        if let Some(message) = condition(&pod.status.conditions, "PodScheduled", "False") {
            let remedy = "Provide a node and volume that suit it, or change its requests, selector or tolerations";
            return self.check.error(format!("the pod can't be scheduled: {message}"), remedy);
        }
        for container in pod.status.container_statuses.iter().filter(|it| it.state.running.is_none()) {
            if let Some(finding) = self.of_container(pod, container).await {
                return finding;
            }
        }
        self.check.warning(
            self.installed.explain(self.cluster, &pod.metadata, "the pod is not ready").await,
            "If it is not just starting, check its node, its log, and the Secrets and ConfigMaps that it mounts",
        )
    }

    async fn of_container(&self, pod: &Pod, container: &ContainerStatus) -> Option<Finding> {
        if let Some(waiting) = &container.state.waiting {
            let problem = format!("the pod can't start ({}): {}", waiting.reason, waiting.message);
            if waiting.reason.contains("Image") {
                let remedy = "Check the image's name and architecture, and the pull secret of its registry";
                return Some(self.check.error(problem, remedy));
            }
            if waiting.reason.ends_with("Error") {
                return Some(
                    self.check.error(problem, "Provide what it lacks, or repeat `tidewater install` or `join`"),
                );
            }
        }
        let ended = container.state.terminated.as_ref().or(container.last_state.terminated.as_ref())?;
        if ended.reason == "OOMKilled" {
            return Some(
                self.check.error("the pod runs out of memory", "Raise its memory limit in the chart's values"),
            );
        }
        let read = || async {
            let Metadata { namespace, name, .. } = &pod.metadata;
            let query = format!("container={}&tailLines=1&limitBytes=1000", container.name);
            let log =
                self.cluster.kubectl.raw(&format!("/api/v1/namespaces/{namespace}/pods/{name}/log?{query}")).await;
            log.map(|line| format!("; the log of {name} ends with: {}", line.trim())).unwrap_or_default()
        };
        Some(self.check.error(
            format!("the pod exits with code {}{}", ended.exit_code, self.last_words.get_or_init(read).await),
            "Resolve the error in its log (`kubectl logs --previous`)",
        ))
    }
}
