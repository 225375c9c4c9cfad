//! The logs of pods (`docs/design/logs.md`). A kubelet serves only the latest 10 MiB, and only while the pod exists. So
//! the `copier` follows each pod into the agent's `folder`, and a `reading` takes from the kubelet what the `copy` lacks.

mod copier;
mod copy;
mod folder;
mod job_workers;
mod kubelet;
mod reading;
mod selection;
mod source;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use agent_runtime::logs::AttemptLogs;
use bytes::Bytes;
use protocol::control::LogRequest;
use protocol::ids::AttemptId;
use protocol::log_lines::{LineFilter, TimeRule};
use tokio::sync::mpsc;

pub(super) use copier::Copier;
pub(super) use folder::LogFolder;
pub(super) use selection::{index_of, list_pods, pods_of_worker};

use super::KubernetesRuntime;
use super::shared::Shared;

/// The number of chunks of all pods that may wait for their reader.
const QUEUE: usize = 4;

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
        cause: io::Error,
    },
}

/// A log that is being read. Logs of several pods are merged by whole lines, each with its member's
/// name before it.
pub struct KubernetesLog {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    /// Removes the times with which kubelets begin each line, unless they are wanted.
    without_times: Option<LineFilter<TimeRule>>,
}

impl KubernetesLog {
    /// Creates a log from chunks. It ends with the last sender.
    pub(super) fn channel() -> (mpsc::Sender<io::Result<Bytes>>, Self) {
        let (sender, chunks) = mpsc::channel(QUEUE);
        (sender, Self { chunks, without_times: Some(LineFilter::new(TimeRule::new(None, false))) })
    }

    /// Returns the next chunk, or `None` at the end.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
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

impl KubernetesRuntime {
    /// Reads an attempt's log: that of its program, or that of one worker. Workers are numbered
    /// from 0 through all groups without Ray's head and Spark's driver. With `follow` the log goes
    /// on until the pods have ended.
    pub async fn logs(&self, attempt: AttemptId, worker: Option<u32>, follow: bool) -> Result<KubernetesLog, LogError> {
        self.read_log(&request(attempt, worker, follow)).await
    }

    /// Opens the log of a sidecar or an init container, for as long as its pod exists.
    pub async fn container_log(
        &self,
        attempt: AttemptId,
        worker: Option<u32>,
        container: &str,
        follow: bool,
    ) -> Result<KubernetesLog, LogError> {
        self.read_log(&LogRequest { container: Some(container.to_owned()), ..request(attempt, worker, follow) }).await
    }

    /// Opens the output that a coordinator requests.
    pub async fn read_log(&self, request: &LogRequest) -> Result<KubernetesLog, LogError> {
        match self.shared.logs.open_of_earlier_release(request).await {
            Some(log) => Ok(log),
            None => Box::pin(reading::open(&self.shared, request)).await,
        }
    }

    /// Returns the folder of its copies of logs, if it has one.
    pub fn log_root(&self) -> Option<PathBuf> {
        self.shared.settings.log_folder.clone()
    }

    /// Returns the logs of all attempts there. Blocks.
    pub fn attempt_logs(&self) -> io::Result<Vec<AttemptLogs>> {
        self.shared.logs.all()
    }
}

/// Deletes the copies that have expired.
pub(super) async fn delete_old(shared: &Arc<Shared>) {
    let own = shared.clone();
    if shared.settings.log_folder.is_some()
        && let Err(error) = blocking(move || own.logs.delete_old()).await
    {
        tracing::warn!(%error, "old logs of attempts can't be deleted");
    }
}

fn request(attempt: AttemptId, worker: Option<u32>, follow: bool) -> LogRequest {
    LogRequest { attempt, follow, worker, timestamps: false, container: None, events: false, hints: None }
}

/// Runs file operations outside the async threads.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}
