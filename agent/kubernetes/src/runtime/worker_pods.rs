//! Finds the pod that a client means by the number of a worker, for commands and for the logs of its other containers.

use agent_runtime::members;
use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::ids::AttemptId;
use protocol::workload::is_fixed;

use super::KubernetesRuntime;
use super::job_logs::JobWorkers;
use super::labels::ROLE;
use super::logs::{KubernetesLog, LogError, LogSource, MemberPod, ReadMode, is_of, label, list_pods, select};
use super::pods::{name_of, phase};

/// Returns the pods that a worker stands for, as its log does. Without one: the head or the driver, or else all members.
pub(super) fn pods_of_worker(mut all: Vec<Pod>, order: &LaunchOrder, worker: Option<u32>) -> Vec<Pod> {
    let placement = &order.placement;
    if worker.is_none() && placement.iter().any(|group| is_fixed(&group.group)) {
        // Ray's submitter has a role.
        all.retain(|pod| {
            label(pod, ROLE).is_none() && placement.iter().any(|own| is_fixed(&own.group) && is_of(pod, own))
        });
        return all;
    }
    let source = match worker.filter(|_| order.spec.defined_kind().is_none()) {
        None => LogSource::Members { placement, worker },
        Some(number) => match (JobWorkers::of(order), members::worker(order, number)) {
            (Some(job), _) => return job.select(all, worker).into_iter().map(|(_, pod)| pod).collect(),
            (None, Some((group, index))) => LogSource::Worker { group, index, number },
            (None, None) => return vec![],
        },
    };
    select(all, source).unwrap_or_default().into_iter().map(|member| member.pod).collect()
}

impl KubernetesRuntime {
    /// Opens the log of a sidecar or an init container, for as long as its pod exists.
    pub async fn container_log(
        &self,
        attempt: AttemptId,
        worker: Option<u32>,
        container: &str,
        follow: bool,
    ) -> Result<KubernetesLog, LogError> {
        let api = &self.shared.api;
        let order = self.shared.records.get(attempt).and_then(|record| record.current_order());
        let order = order.ok_or(LogError::Unknown)?;
        let all = list_pods(api, Some(order.key.namespace.as_str()), attempt).await?;
        // A pod that has failed may have been replaced.
        let pod = pods_of_worker(all, &order, worker).into_iter().max_by_key(|pod| phase(pod) != "Failed");
        let members = Vec::from_iter(pod.map(|pod| MemberPod { name: name_of(&pod).to_owned(), pod }));
        KubernetesLog::of_pods(api, if follow { ReadMode::Follow } else { ReadMode::Now }, Some(container), members)
    }
}
