//! Reads the log of a submitted Job, whose pods come and go within an attempt.
//!
//! A worker is a completion, not a place in the gang. Its log has all its tries that still exist, the oldest first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use agent_runtime::page::gone;
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use protocol::control::LaunchOrder;
use protocol::ids::{AttemptId, GroupName};
use protocol::workload::Framework;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;

use super::api_client::ApiClient;
use super::logs::{KubernetesLog, LogError, PodLogReader, ReadMode, list_pods};
use super::pods::{completion_index, has_ended, has_started, main_container, name_of, phase};
use super::shared::Shared;

/// The number of ended containers whose logs are read in parallel. A Job may have thousands.
const PARALLEL_READS: usize = 16;
/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// The workers of a Job with a run policy.
pub(super) struct JobWorkers {
    attempt: AttemptId,
    namespace: String,
    group: GroupName,
    count: usize,
}

impl JobWorkers {
    /// Returns `None` for other workloads.
    pub(super) fn of(order: &LaunchOrder) -> Option<Self> {
        let policy = order.spec.run_policy().filter(|_| order.spec.framework() == Ok(Framework::Batch))?;
        let placement = order.placement.first()?;
        let is_one_index = order.task.as_ref().is_some_and(|task| task.is_job_index);
        let completions = policy.completions.filter(|_| !is_one_index).unwrap_or(1);
        Some(Self {
            attempt: order.attempt,
            namespace: order.key.namespace.to_string(),
            group: placement.group.clone(),
            count: completions.max(placement.members()).max(1) as usize,
        })
    }

    /// Opens the log of one worker, or of all.
    pub(super) async fn open_log(
        self,
        shared: &Shared,
        worker: Option<u32>,
        mode: ReadMode,
    ) -> Result<KubernetesLog, LogError> {
        let attempt = self.attempt;
        let pods: Api<Pod> = Api::namespaced(shared.api.client(), &self.namespace);
        let listed = list_pods(&shared.api, Some(&self.namespace), attempt).await?;
        let state = shared.lock_attempts().get(&attempt).map(|handle| handle.state.subscribe());
        let is_worker = worker.is_none_or(|worker| (worker as usize) < self.count);
        let is_live = state.as_ref().is_some_and(|state| !state.borrow().is_final());
        let follows = mode == ReadMode::Follow && is_worker && is_live && !listed.is_empty();
        let selected = self.select(listed, worker);
        let has_log = selected.iter().any(|(_, pod)| mode == ReadMode::Now || !runs(pod).is_empty());
        if !has_log && !follows {
            return Err(worker.map_or(LogError::Unknown, LogError::NoWorker));
        }
        let (chunks, mut log) = KubernetesLog::channel();
        log.members_run = selected.iter().any(|(_, pod)| phase(pod) == "Running");
        let mut reader = JobLogReader {
            api: shared.api.clone(),
            pods,
            mode,
            group: (worker.is_none() && self.count > 1).then(|| self.group.clone()),
            chunks: chunks.clone(),
            open: log.opening(),
            started: BTreeSet::new(),
            latest: BTreeMap::new(),
            permits: Arc::new(Semaphore::new(PARALLEL_READS)),
        };
        reader.read_new(&selected);
        if follows {
            let seen = shared.seen.clone();
            let mut changes = seen.changes(attempt);
            let later_pods = async move {
                loop {
                    let selected = self.select(seen.objects(attempt).pods.into_values().collect(), worker);
                    reader.read_new(&selected);
                    let is_done = worker.is_some() && selected.iter().any(|(_, pod)| phase(pod) == "Succeeded");
                    tokio::time::sleep(SETTLE_TIME).await;
                    if is_done || changes.changed().await.is_err() {
                        return;
                    }
                }
            };
            tokio::spawn(async move {
                tokio::select! {
                    () = later_pods => {}
                    () = gone(state) => {}
                    () = chunks.closed() => {}
                }
            });
        }
        Ok(log)
    }

    /// Returns the pods of one worker or of all, by age and with their workers. Pods without an index are numbered by
    /// age, and those beyond the number of workers continue the failed ones.
    pub(super) fn select(&self, mut pods: Vec<Pod>, wanted: Option<u32>) -> Vec<(usize, Pod)> {
        pods.sort_by_cached_key(|pod| (pod.metadata.creation_timestamp.clone(), pod.metadata.name.clone()));
        let mut failed = VecDeque::new();
        let numbered = pods.into_iter().enumerate().map(|(position, pod)| {
            let worker = match completion_index(&pod) {
                Some(index) => index,
                None if position < self.count => position,
                None => failed.pop_front().unwrap_or(position),
            } % self.count;
            if phase(&pod) == "Failed" {
                failed.push_back(worker);
            }
            (worker, pod)
        });
        numbered.filter(|(worker, _)| wanted.is_none_or(|wanted| wanted as usize == *worker)).collect()
    }
}

/// One run of a pod's main container.
struct Run {
    container: String,
    restarts: i32,
    is_previous: bool,
}

/// Returns the runs whose logs a kubelet has: the latest, and with `restartPolicy: OnFailure` the one before it.
fn runs(pod: &Pod) -> Vec<Run> {
    let all = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let main = all.iter().find(|container| Some(container.name.as_str()) == main_container(pod));
    let Some(main) = main.or(all.first()) else { return vec![] };
    let run = |restarts, is_previous| Run { container: main.name.clone(), restarts, is_previous };
    let has_exited = main.last_state.as_ref().is_some_and(|state| state.terminated.is_some());
    match (has_started(main), has_exited) {
        (false, false) => vec![],
        (true, true) => vec![run(main.restart_count - 1, true), run(main.restart_count, false)],
        _ => vec![run(main.restart_count, false)],
    }
}

/// Reads each run once.
struct JobLogReader {
    api: ApiClient,
    pods: Api<Pod>,
    mode: ReadMode,
    /// Set if each line begins with the name of its worker.
    group: Option<GroupName>,
    chunks: mpsc::Sender<std::io::Result<Bytes>>,
    open: mpsc::Sender<()>,
    /// The runs that have a task, by pod and number of restarts.
    started: BTreeSet<(String, i32)>,
    /// The task of each worker's last run.
    latest: BTreeMap<usize, JoinHandle<()>>,
    permits: Arc<Semaphore>,
}

impl JobLogReader {
    fn read_new(&mut self, pods: &[(usize, Pod)]) {
        for (worker, pod) in pods {
            for run in runs(pod) {
                if self.started.insert((name_of(pod).to_owned(), run.restarts)) {
                    self.read(*worker, pod, run);
                }
            }
        }
    }

    fn read(&mut self, worker: usize, pod: &Pod, run: Run) {
        let prefix = self.group.as_ref().map(|group| format!("{group}-{worker}"));
        let reader = PodLogReader { api: self.api.clone(), mode: self.mode, prefix, chunks: self.chunks.clone() };
        let follow = self.mode != ReadMode::Now && !run.is_previous && !has_ended(pod);
        let parameters = LogParams {
            follow,
            previous: run.is_previous,
            container: Some(run.container),
            timestamps: true,
            ..LogParams::default()
        };
        let earlier = self.latest.remove(&worker);
        let name = name_of(pod).to_owned();
        let pods = self.pods.clone();
        let permits = self.permits.clone();
        let open = self.open.clone();
        let task = tokio::spawn(async move {
            if let Some(earlier) = earlier {
                let _ = earlier.await;
            }
            let _permit = if follow { None } else { permits.acquire().await.ok() };
            if !reader.chunks.is_closed()
                && let Err(error) = reader.read(&pods, &name, &parameters, open).await
            {
                // A try on a lost node must not hide the later ones.
                let note = format!("[the log of pod {name} could not be read: {error}]\n");
                let _ = reader.chunks.send(Ok(reader.lines().pass(note.as_bytes()).into())).await;
            }
        });
        // A stream that is followed may never end, and has had its turn by the time of the next try.
        if !follow {
            self.latest.insert(worker, task);
        }
    }
}
