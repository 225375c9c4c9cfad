//! Files with the logs of attempts whose pods are gone. They are kept on the agent's machine for a
//! while.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use protocol::ids::AttemptId;
use tokio::fs::{self, File};
use tokio::io::AsyncReadExt;

use super::logs::{KubernetesLog, LogError};

/// The number of bytes that are read at once.
const CHUNK: usize = 64 * 1024;

/// The folder with these files.
#[derive(Debug, Clone)]
pub(super) struct LogFiles {
    /// `None` if no logs are kept.
    folder: Option<PathBuf>,
    retention: Duration,
}

impl LogFiles {
    pub(super) fn new(folder: Option<PathBuf>, retention: Duration) -> Self {
        Self { folder, retention }
    }

    /// Returns the file for the complete log of an attempt. Its lines begin with their times.
    pub(super) fn path(&self, attempt: AttemptId) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(format!("{attempt}.timed.log")))
    }

    /// Returns the file for the log of a worker whose output is not part of the attempt's log.
    pub(super) fn worker_path(&self, attempt: AttemptId, worker: u32) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(format!("{attempt}.worker-{worker}.log")))
    }

    /// Returns the file with the names of an ended attempt's pods.
    pub(super) fn pods_path(&self, attempt: AttemptId) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(format!("{attempt}.pods")))
    }

    /// Opens the log of a worker if it is copied to its end.
    pub(super) async fn open_worker(&self, attempt: AttemptId, worker: u32) -> Option<KubernetesLog> {
        File::open(self.worker_path(attempt, worker)?).await.ok().map(stream)
    }

    /// Opens as much of it as is copied so far.
    pub(super) async fn open_unfinished_worker(&self, attempt: AttemptId, worker: u32) -> Option<KubernetesLog> {
        match File::open(unfinished(&self.worker_path(attempt, worker)?)).await {
            Ok(file) => Some(stream(file)),
            Err(_) => self.open_worker(attempt, worker).await,
        }
    }

    /// Opens the log of an attempt, or the part of it that is copied so far.
    pub(super) async fn open(&self, attempt: AttemptId) -> Result<KubernetesLog, LogError> {
        let path = self.path(attempt).ok_or(LogError::Unknown)?;
        let untimed = untimed(&path, attempt);
        let paths =
            [(path.clone(), true), (untimed.clone(), false), (unfinished(&path), true), (unfinished(&untimed), false)];
        for (path, has_times) in paths {
            match File::open(&path).await {
                Ok(file) if has_times => return Ok(stream(file)),
                // An old copy has no times, so nothing may be stripped from its lines.
                Ok(file) => return Ok(stream(file).with_times()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(LogError::File { path: path.display().to_string(), cause: error }),
            }
        }
        Err(LogError::Unknown)
    }

    /// Returns whether the log of an attempt was copied to its end.
    pub(super) async fn is_complete(&self, attempt: AttemptId) -> bool {
        let Some(path) = self.path(attempt) else { return false };
        fs::try_exists(untimed(&path, attempt)).await.unwrap_or(false) || fs::try_exists(path).await.unwrap_or(false)
    }

    /// Deletes files that are older than the retention time.
    pub(super) async fn delete_old(&self) -> io::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let mut entries = match fs::read_dir(folder).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        while let Some(entry) = entries.next_entry().await? {
            let age = SystemTime::now().duration_since(entry.metadata().await?.modified()?);
            if age.is_ok_and(|age| age > self.retention) {
                fs::remove_file(entry.path()).await?;
            }
        }
        Ok(())
    }
}

/// Returns the file in which releases before 0.3.0 kept a log, without times.
fn untimed(path: &Path, attempt: AttemptId) -> PathBuf {
    path.with_file_name(format!("{attempt}.log"))
}

/// Returns the file into which a log is copied until it is complete.
pub(super) fn unfinished(path: &Path) -> PathBuf {
    path.with_extension("log.part")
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
