//! The folder with the copies of all attempts' logs.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use agent_runtime::logs::AttemptLogs;
use protocol::control::LogRequest;
use protocol::ids::AttemptId;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use super::blocking;
use super::copy::{INDEX, LogCopy, lock};
use super::output::KubernetesLog;
use super::streams::Streams;

/// The number of bytes that are read at once.
const CHUNK: usize = 64 * 1024;

pub(crate) struct LogFolder {
    /// `None` if no logs are kept.
    path: Option<PathBuf>,
    retention: Duration,
    /// The copies that are being written.
    live: Mutex<BTreeMap<AttemptId, Weak<LogCopy>>>,
    pub(crate) streams: Streams,
}

impl LogFolder {
    pub fn new(path: Option<PathBuf>, retention: Duration) -> Self {
        Self { path, retention, live: Mutex::default(), streams: Streams::default() }
    }

    /// Returns the file with the names of an ended attempt's pods.
    pub fn pods_path(&self, attempt: AttemptId) -> Option<PathBuf> {
        Some(self.path.as_ref()?.join(format!("{attempt}.pods")))
    }

    /// Begins the copy of a live attempt, if logs are kept.
    pub(crate) async fn begin(&self, attempt: AttemptId) -> Option<Arc<LogCopy>> {
        let folder = self.path.as_ref()?.join(attempt.to_string());
        let copy = Arc::new(blocking(|| LogCopy::for_writing(folder)).await);
        lock(&self.live).insert(attempt, Arc::downgrade(&copy));
        Some(copy)
    }

    /// Returns the copy of an attempt, if there is one.
    pub(crate) async fn copy(&self, attempt: AttemptId) -> Option<Arc<LogCopy>> {
        if let Some(copy) = self.live_copy(attempt) {
            return Some(copy);
        }
        let folder = self.path.as_ref()?.join(attempt.to_string());
        blocking(|| LogCopy::for_reading(folder)).await.ok().map(Arc::new)
    }

    pub(crate) fn live_copy(&self, attempt: AttemptId) -> Option<Arc<LogCopy>> {
        lock(&self.live).get(&attempt)?.upgrade()
    }

    /// Returns all that belongs to an attempt. Blocks.
    pub(crate) fn all(&self) -> io::Result<Vec<AttemptLogs>> {
        lock(&self.live).retain(|_, copy| copy.strong_count() > 0);
        let entries = match self.path.as_ref().map(std::fs::read_dir) {
            None => return Ok(vec![]),
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
            Some(entries) => entries?,
        };
        let own = |entry: std::fs::DirEntry| {
            let attempt = entry.file_name().to_str()?.split('.').next()?.parse().ok()?;
            Some(AttemptLogs { path: entry.path(), is_live: self.live_copy(attempt).is_some() })
        };
        Ok(entries.flatten().filter_map(own).collect())
    }

    /// Deletes the logs of attempts that ended longer ago than the retention time. Blocks.
    pub fn delete_old(&self) -> io::Result<()> {
        let age = |path: &Path| path.metadata().ok()?.modified().ok()?.elapsed().ok();
        for AttemptLogs { path, is_live } in self.all()? {
            if !is_live && age(&path.join(INDEX)).or_else(|| age(&path)) > Some(self.retention) {
                std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path))?;
            }
        }
        Ok(())
    }

    /// Opens the single file into which releases before 0.4.0 copied a log at the attempt's end.
    pub(crate) async fn open_of_earlier_release(&self, request: &LogRequest) -> Option<KubernetesLog> {
        let folder = self.path.as_ref().filter(|_| request.container.is_none())?;
        let kinds = match request.worker {
            Some(worker) => vec![format!(".worker-{worker}")],
            None => vec![".timed".to_owned(), String::new()],
        };
        // An unfinished file is of use only if this release has no copy.
        let has_copy =
            tokio::fs::try_exists(folder.join(request.attempt.to_string()).join(INDEX)).await.unwrap_or(false);
        for suffix in [".log", ".log.part"].into_iter().take(if has_copy { 1 } else { 2 }) {
            for kind in &kinds {
                if let Ok(file) = File::open(folder.join(format!("{}{kind}{suffix}", request.attempt))).await {
                    // A copy of 0.2.0 has no times, so nothing may be stripped from its lines.
                    return Some(if kind.is_empty() { stream(file).with_times() } else { stream(file) });
                }
            }
        }
        None
    }
}

fn stream(mut file: File) -> KubernetesLog {
    let (chunks, log) = KubernetesLog::channel();
    tokio::spawn(async move {
        loop {
            let mut chunk = bytes::BytesMut::with_capacity(CHUNK);
            let read = match file.read_buf(&mut chunk).await {
                Ok(0) => return,
                Ok(_) => Ok(chunk.freeze()),
                Err(error) => Err(error),
            };
            let failed = read.is_err();
            if chunks.send(read).await.is_err() || failed {
                return;
            }
        }
    });
    log
}
