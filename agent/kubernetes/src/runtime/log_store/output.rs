//! A log on its way to a reader.

use std::io;

use hyper::body::Bytes;
use protocol::log_lines::{LineFilter, TimeRule};
use tokio::sync::mpsc;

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
    pub(crate) fn channel() -> (mpsc::Sender<io::Result<Bytes>>, Self) {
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
