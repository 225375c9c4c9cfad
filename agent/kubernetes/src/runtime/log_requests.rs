//! The runtime's methods that read logs.

use std::io;
use std::path::PathBuf;

use agent_runtime::logs::AttemptLogs;
use protocol::control::LogRequest;
use protocol::ids::AttemptId;

use super::KubernetesRuntime;
use super::log_store::output::{KubernetesLog, LogError};
use super::logs::{pod_events, reading};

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

    /// Reads the events of an attempt's pods, the oldest first.
    pub async fn pod_events(&self, attempt: AttemptId) -> Result<KubernetesLog, LogError> {
        pod_events::read_events(&self.shared, attempt).await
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

fn request(attempt: AttemptId, worker: Option<u32>, follow: bool) -> LogRequest {
    LogRequest { attempt, follow, worker, timestamps: false, container: None, events: false, hints: None }
}
