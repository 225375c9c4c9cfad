//! Reads the logs of an attempt's pods from the API server, for as long as the pods exist.
//! `log_files` has copies of the logs of ended attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_runtime::guard::plan::MEMBER;
use agent_runtime::members;
use bytes::Bytes;
use futures_util::io::{AsyncBufRead, AsyncBufReadExt};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::{AttemptId, GroupName};
use protocol::log_lines::{LineFilter, LinePrefix, TimeRule};
use protocol::workload::is_fixed;
use tokio::sync::mpsc;

use super::api_client::ApiClient;
use super::labels::{GROUP, ROLE, attempt_selector};
use super::pods::{group_of, has_started, is_terminating, name_of, phase};
use crate::kube::Backoff;

/// The number of chunks of all pods that may wait for their reader.
const QUEUE: usize = 64;
/// The label with the index of an Indexed Job's pod.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// KubeRay's label of each pod of a Ray cluster.
const RAY_CLUSTER: &str = "ray.io/cluster";
/// How often a pod that has not started is checked.
const START_INTERVAL: Duration = Duration::from_secs(1);

/// Why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The attempt has no pods.
    #[error("no pod of this attempt is in the cluster: it never started there, or has ended and is deleted")]
    Unknown,
    /// The worker has no pod.
    #[error("no pod of worker {0} is in the cluster: it never started there, or has ended and is deleted")]
    NoWorker(u32),
    /// The API server did not list the pods.
    #[error("reading the attempt's logs: {0}")]
    Cluster(String),
    /// The copy of the log can't be read.
    #[error("reading the attempt's log from {path}: {cause}")]
    File {
        /// The file.
        path: String,
        /// The system's error.
        cause: std::io::Error,
    },
}

/// How much of a log is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadMode {
    /// All that is there now.
    Now,
    /// All until the pods have ended, including those that have not started.
    Follow,
    /// All until the pods have ended, without those that have not started.
    UntilEnded,
}

/// The pods whose logs are read.
#[derive(Debug, Clone, Copy)]
pub(super) enum LogSource<'a> {
    /// The pods that print the program's output.
    Program,
    /// The pod of one worker.
    Worker {
        group: &'a GroupName,
        /// The worker's index in its group.
        index: u32,
        /// The worker's number in the attempt, for errors.
        number: u32,
    },
    /// The pods of an object whose kind is described by a definition: all of them, or one worker.
    Members { placement: &'a [GroupPlacement], worker: Option<u32> },
}

/// A log that is being read. Logs of several pods are merged by whole lines, each with its member's
/// name before it.
pub struct KubernetesLog {
    chunks: mpsc::Receiver<std::io::Result<Bytes>>,
    /// Removes the times with which kubelets begin each line, unless they are wanted.
    without_times: Option<LineFilter<TimeRule>>,
    /// Closed once the log of every pod is open or can't be opened. Nothing is sent.
    opening: Option<mpsc::Receiver<()>>,
    /// True if a member of the gang had not ended as the log was opened.
    pub(super) members_run: bool,
    /// True if Ray's submitter, which prints the job's log, had not ended.
    pub(super) submitter_runs: bool,
}

impl KubernetesLog {
    /// Creates a log from chunks. It ends with the last sender.
    pub(super) fn channel() -> (mpsc::Sender<std::io::Result<Bytes>>, Self) {
        let (sender, chunks) = mpsc::channel(QUEUE);
        let without_times = Some(LineFilter::new(TimeRule::new(None, false)));
        (sender, Self { chunks, without_times, opening: None, members_run: false, submitter_runs: false })
    }

    /// Opens the log of an attempt's pods. Without a namespace the API server searches all of them.
    pub(super) async fn open(
        api: &ApiClient,
        namespace: Option<&str>,
        attempt: AttemptId,
        source: LogSource<'_>,
        mode: ReadMode,
    ) -> Result<Self, LogError> {
        Self::of_pods(api, mode, None, select(list_pods(api, namespace, attempt).await?, source)?)
    }

    /// Opens the logs of these pods: of this container, or else of their first.
    pub(super) fn of_pods(
        api: &ApiClient,
        mode: ReadMode,
        container: Option<&str>,
        mut members: Vec<MemberPod>,
    ) -> Result<Self, LogError> {
        let has_prefix = members.len() > 1;
        if mode == ReadMode::UntilEnded {
            members.retain(|member| phase(&member.pod) != "Pending");
        }
        if members.is_empty() {
            return Err(LogError::Unknown);
        }
        let (chunks, mut log) = Self::channel();
        let open = log.opening();
        for MemberPod { pod, .. } in members.iter().filter(|m| !matches!(phase(&m.pod), "Succeeded" | "Failed")) {
            *if label(pod, ROLE).is_some() { &mut log.submitter_runs } else { &mut log.members_run } = true;
        }
        for MemberPod { name, pod } in members {
            let prefix = has_prefix.then_some(name);
            let reader = PodLogReader { api: api.clone(), mode, prefix, chunks: chunks.clone() };
            tokio::spawn(reader.run(pod, container.map(str::to_owned), open.clone()));
        }
        Ok(log)
    }

    /// Returns a sender that keeps [`Self::all_open`] waiting until all its clones are dropped.
    pub(super) fn opening(&mut self) -> mpsc::Sender<()> {
        let (open, opening) = mpsc::channel(1);
        self.opening = Some(opening);
        open
    }

    /// Waits until the log of every pod is open or can't be opened. Can be called once.
    pub(super) fn all_open(&mut self) -> impl Future<Output = ()> + use<> {
        let opening = self.opening.take();
        async move {
            if let Some(mut opening) = opening {
                let _ = opening.recv().await;
            }
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Option<std::io::Result<Bytes>> {
        let chunk = self.chunks.recv().await;
        let Some(filter) = &mut self.without_times else { return chunk };
        match chunk {
            Some(chunk) => Some(chunk.map(|chunk| filter.pass(&chunk).into())),
            None => Some(filter.finish()).filter(|rest| !rest.is_empty()).map(|rest| Ok(rest.into())),
        }
    }

    /// Lets each line begin with its time, if it has one.
    pub fn with_times(self) -> Self {
        Self { without_times: None, ..self }
    }
}

/// Returns all pods of an attempt.
pub(super) async fn list_pods(
    api: &ApiClient,
    namespace: Option<&str>,
    attempt: AttemptId,
) -> Result<Vec<Pod>, LogError> {
    let pods: Api<Pod> = match namespace {
        Some(namespace) => Api::namespaced(api.client(), namespace),
        None => Api::all(api.client()),
    };
    let listed = api.pages(&pods, &attempt_selector(attempt)).await;
    Ok(listed.map_err(|error| LogError::Cluster(error.to_string()))?.0)
}

/// A pod with the name of its member.
pub(super) struct MemberPod {
    pub name: String,
    pub pod: Pod,
}

/// Selects among all pods of an attempt.
pub(super) fn select(all: Vec<Pod>, source: LogSource<'_>) -> Result<Vec<MemberPod>, LogError> {
    Ok(match source {
        LogSource::Program => program_pods(all),
        LogSource::Members { placement, worker: None } => members_by_name(all, placement),
        LogSource::Members { placement, worker: Some(number) } => {
            let mut workers = workers_by_name(all, placement);
            vec![workers.nth(number as usize).ok_or(LogError::NoWorker(number))?]
        }
        LogSource::Worker { group, index, number } => {
            vec![group_pods(all, group).remove(&index).ok_or(LogError::NoWorker(number))?]
        }
    })
}

/// Returns the pods of all workers by their numbers, unless they are a Job's.
pub(super) fn workers(mut all: Vec<Pod>, order: &LaunchOrder) -> BTreeMap<u32, MemberPod> {
    if order.spec.defined_kind().is_some() {
        return (0..).zip(workers_by_name(all, &order.placement)).collect();
    }
    let mut workers = BTreeMap::new();
    let mut first = 0;
    for own in order.placement.iter().filter(|own| !is_fixed(&own.group)) {
        let pods = all.extract_if(.., |pod| is_of(pod, own)).collect();
        let is_own = |index: &u32| members::worker(order, first + index).is_some_and(|(group, _)| *group == own.group);
        let members = group_pods(pods, &own.group).into_iter().filter(|(index, _)| is_own(index));
        workers.extend(members.map(|(index, member)| (first + index, member)));
        first += own.members();
    }
    workers
}

fn workers_by_name(all: Vec<Pod>, placement: &[GroupPlacement]) -> impl Iterator<Item = MemberPod> {
    let is_worker = |member: &MemberPod| placement.iter().any(|own| is_of(&member.pod, own) && !is_fixed(&own.group));
    members_by_name(all, placement).into_iter().filter(is_worker)
}

/// Returns the pods that print the program's output: Ray's submitter, which prints the log of the
/// job's driver, or Spark's driver. In other frameworks, all members.
fn program_pods(pods: Vec<Pod>) -> Vec<MemberPod> {
    let is_main = |pod: &Pod| label(pod, ROLE).is_some() || label(pod, GROUP).is_some_and(|group| group == "driver");
    let is_ray = pods.iter().any(|pod| label(pod, RAY_CLUSTER).is_some());
    let has_main = is_ray || pods.iter().any(is_main);
    let mut members: Vec<MemberPod> = pods
        .into_iter()
        .filter(|pod| !has_main || is_main(pod))
        .map(|pod| {
            let index = index_of(&pod).map(|index| index.to_string()).unwrap_or_default();
            MemberPod { name: format!("{}-{index}", label(&pod, GROUP).unwrap_or_default()), pod }
        })
        .collect();
    if is_ray {
        // A submitter that replaces another prints the whole log again.
        members = members
            .into_iter()
            .max_by_key(|member| member.pod.metadata.creation_timestamp.as_ref().map(|at| at.0))
            .into_iter()
            .collect();
    }
    members.sort_by_key(|member| member.pod.metadata.name.clone());
    members
}

/// Orders pods by group, and by the numbers in their names. Those that were replaced come last.
fn members_by_name(mut pods: Vec<Pod>, placement: &[GroupPlacement]) -> Vec<MemberPod> {
    pods.sort_by_cached_key(|pod| {
        let parts: Vec<_> = name_of(pod).split('-').map(|part| (part.parse::<u64>().ok(), part.to_owned())).collect();
        (is_terminating(pod) || phase(pod) == "Failed", placement.iter().position(|own| is_of(pod, own)), parts)
    });
    pods.into_iter().map(|pod| MemberPod { name: name_of(&pod).to_owned(), pod }).collect()
}

pub(super) fn is_of(pod: &Pod, placement: &GroupPlacement) -> bool {
    group_of(pod) == Some(placement.group.as_str())
}

pub(super) fn label(pod: &Pod, name: &str) -> Option<String> {
    pod.metadata.labels.as_ref()?.get(name).cloned()
}

/// Returns the pods of a group's members by their indices.
fn group_pods(pods: Vec<Pod>, group: &GroupName) -> BTreeMap<u32, MemberPod> {
    let mut members: Vec<(u32, Pod)> = pods
        .into_iter()
        .filter(|pod| label(pod, GROUP).as_deref() == Some(group.as_str()))
        .map(|pod| (index_of(&pod).unwrap_or(u32::MAX), pod))
        .collect();
    // Ray's workers have no numbers. They are ordered by age, so that new ones don't change the
    // index of others, and then by name.
    members.sort_by_key(|(index, pod)| {
        (*index, pod.metadata.creation_timestamp.as_ref().map(|at| at.0), pod.metadata.name.clone())
    });
    let is_numbered = members.iter().any(|(index, _)| *index != u32::MAX);
    // The oldest pod with an index is inserted last, and so wins.
    let members = members.into_iter().enumerate().rev().filter(|(_, (own, _))| !is_numbered || *own != u32::MAX);
    let member = |(position, (own, pod))| {
        let index = if is_numbered { own } else { position as u32 };
        (index, MemberPod { name: format!("{group}-{index}"), pod })
    };
    members.map(member).collect()
}

/// Returns a member's index in its group, if its pod tells: Spark's number, which counts from 1,
/// the index in the name of a member with its own Job, or the completion index of an Indexed Job.
pub(super) fn index_of(pod: &Pod) -> Option<u32> {
    let number = |text: String| text.parse::<u32>().ok();
    if let Some(executor) = label(pod, "spark-exec-id").and_then(number) {
        return executor.checked_sub(1);
    }
    if label(pod, RAY_CLUSTER).is_some() {
        return None;
    }
    let container = pod.spec.as_ref()?.containers.first()?;
    let member = container.env.iter().flatten().find(|variable| variable.name == MEMBER)?.value.clone()?;
    match members::of_name(&member) {
        Some((_, index)) => Some(index),
        None => label(pod, INDEX).and_then(number),
    }
}

/// Reads the log of one pod.
pub(super) struct PodLogReader {
    pub api: ApiClient,
    pub mode: ReadMode,
    /// Written before each line.
    pub prefix: Option<String>,
    pub chunks: mpsc::Sender<std::io::Result<Bytes>>,
}

impl PodLogReader {
    /// Reads the log. Drops `open` once it is open or can't be opened.
    async fn run(self, pod: Pod, container: Option<String>, open: mpsc::Sender<()>) {
        let (Some(name), Some(namespace)) = (&pod.metadata.name, &pod.metadata.namespace) else { return };
        let pods: Api<Pod> = Api::namespaced(self.api.client(), namespace);
        let follow = self.mode != ReadMode::Now;
        if self.mode == ReadMode::Follow && !self.wait_for_start(&pods, name, container.as_deref()).await {
            return;
        }
        let container = container.or_else(|| Some(pod.spec.as_ref()?.containers.first()?.name.clone()));
        let parameters = LogParams { follow, container, timestamps: true, ..LogParams::default() };
        if let Err(error) = self.read(&pods, name, &parameters, open).await {
            let _ = self.chunks.send(Err(error)).await;
        }
    }

    /// Reads the log of a container that has started.
    pub(super) async fn read(
        &self,
        pods: &Api<Pod>,
        name: &str,
        parameters: &LogParams,
        open: mpsc::Sender<()>,
    ) -> std::io::Result<()> {
        let opened = self.api.send(pods.log_stream(name, parameters)).await;
        drop(open);
        self.copy(opened.map_err(std::io::Error::other)?).await
    }

    /// Waits until the pod's containers run or have run, or this init container. Returns false if the pod is gone or
    /// nobody reads the log any more.
    async fn wait_for_start(&self, pods: &Api<Pod>, name: &str, container: Option<&str>) -> bool {
        let is_initializing = |pod: &Pod| {
            let mut all = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
            all.any(|status| Some(status.name.as_str()) == container && has_started(status))
        };
        let mut backoff = Backoff::new();
        loop {
            match self.api.send(pods.get_opt(name)).await {
                Ok(Some(pod)) if phase(&pod) != "Pending" || is_initializing(&pod) => return true,
                Ok(Some(_)) => tokio::time::sleep(START_INTERVAL).await,
                Ok(None) => return false,
                Err(_) => backoff.wait().await,
            }
            if self.chunks.is_closed() {
                return false;
            }
        }
    }

    async fn copy(&self, stream: impl AsyncBufRead) -> std::io::Result<()> {
        futures_util::pin_mut!(stream);
        let mut lines = self.lines();
        loop {
            let chunk = tokio::select! {
                chunk = stream.fill_buf() => chunk?,
                // Nobody reads the log any more.
                () = self.chunks.closed() => return Ok(()),
            };
            let length = chunk.len();
            let ready = if length == 0 { lines.end_line() } else { lines.pass(chunk) };
            stream.as_mut().consume_unpin(length);
            if (!ready.is_empty() && self.chunks.send(Ok(ready.into())).await.is_err()) || length == 0 {
                return Ok(());
            }
        }
    }

    pub(super) fn lines(&self) -> LinePrefix {
        LinePrefix::of_member(self.prefix.as_deref(), true, self.mode == ReadMode::Follow)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, group: &str, more: (&str, &str), member: &str) -> Pod {
        let mut labels = json!({GROUP: group});
        labels[more.0] = json!(more.1);
        let env: Value = json!([{"name": MEMBER, "value": member}]);
        let spec = json!({"containers": [{"name": "main", "env": env}]});
        serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}, "spec": spec})).unwrap()
    }

    fn found(pods: &[Pod], group: &str, index: u32) -> Option<String> {
        group_pods(pods.to_vec(), &GroupName::new(group).unwrap())
            .remove(&index)
            .and_then(|member| member.pod.metadata.name)
    }

    #[test]
    fn worker_pods_are_found_by_framework_metadata() {
        let batch = [
            pod("b", "w", (INDEX, "10"), "w-$(RANK)"),
            pod("a", "w", (INDEX, "2"), "w-$(RANK)"),
            pod("c", "x", (INDEX, "0"), "x-0"),
            pod("d", "x", (INDEX, "0"), "x-1"),
        ];
        assert_eq!(found(&batch, "w", 2).as_deref(), Some("a"));
        assert_eq!(found(&batch, "w", 10).as_deref(), Some("b"));
        assert_eq!(found(&batch, "x", 1).as_deref(), Some("d"));
        assert_eq!(found(&batch, "w", 0), None, "it has no pod");
        let names: Vec<String> = program_pods(batch.to_vec()).into_iter().map(|member| member.name).collect();
        assert_eq!(names, ["w-2", "w-10", "x-0", "x-1"]);
        let spark = [pod("e2", "e", ("spark-exec-id", "2"), "e"), pod("e1", "e", ("spark-exec-id", "1"), "e")];
        assert_eq!(found(&spark, "e", 0).as_deref(), Some("e1"));
        let ray =
            [pod("rz", "train-7", (RAY_CLUSTER, "c"), "train-7"), pod("ra", "train-7", (RAY_CLUSTER, "c"), "train-7")];
        assert_eq!(found(&ray, "train-7", 1).as_deref(), Some("rz"));
        assert_eq!(found(&ray, "train-7", 2), None);
        let made = |mut pod: Pod, at: &str| {
            pod.metadata.creation_timestamp = serde_json::from_value(json!(at)).unwrap();
            pod
        };
        let [z, a] = ray.map(|pod| made(pod, "2026-01-01T00:00:00Z"));
        let later = made(pod("rb", "train-7", (RAY_CLUSTER, "c"), "train-7"), "2026-01-01T00:01:00Z");
        let grown = [later, z, a];
        assert_eq!(
            [0, 1, 2].map(|n| found(&grown, "train-7", n).unwrap()),
            ["ra", "rz", "rb"],
            "the newest is the last"
        );
    }
}
