//! Copies the log of an attempt into a file as the attempt ends.
//!
//! The log is opened before the pods are deleted, and copied until they have ended, so that it
//! includes what a program writes in its grace period. Copying never keeps an attempt from ending:
//! what can't be read in time is lost, and the file says so.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;

use super::super::job_logs::JobWorkers;
use super::super::log_files::unfinished;
use super::super::logs::{KubernetesLog, LogError, LogSource, ReadMode};
use super::context::AttemptContext;

/// How long the end waits for the logs of pods that have ended.
const COPY_TIME: Duration = Duration::from_secs(10);
/// How long it waits for Ray's submitter. On a busy node, that may not have begun to print the log of a short job.
const SUBMITTER_TIME: Duration = Duration::from_secs(60);
/// How long the end waits until the logs of running pods are open.
const OPEN_TIME: Duration = Duration::from_secs(2);
/// The longest copy, in bytes: what a kubelet keeps of six containers by default.
const MAX_BYTES: u64 = 64 << 20;

/// Starts to copy the log of an attempt. Returns once its pods may be deleted. `ended_by_itself` is
/// false if the attempt was stopped.
pub(super) async fn copy_logs(context: &AttemptContext, namespace: Option<&str>, ended_by_itself: bool) {
    let (shared, attempt) = (&context.shared, context.attempt);
    let Some(path) = shared.log_files.path(attempt) else { return };
    if shared.log_files.is_complete(attempt).await {
        return;
    }
    let order = shared.records.get(attempt).and_then(|record| record.order);
    let source = match order.as_ref().filter(|order| order.spec.defined_kind().is_some()) {
        Some(order) => LogSource::Members { placement: &order.placement, worker: None },
        None => LogSource::Program,
    };
    let opened = match order.as_ref().and_then(JobWorkers::of) {
        Some(job) => job.open_log(shared, None, ReadMode::UntilEnded).await,
        None => KubernetesLog::open(&shared.api, namespace, attempt, source, ReadMode::UntilEnded).await,
    };
    let mut log = match opened {
        Ok(log) => log.with_times(),
        Err(LogError::Unknown) => return,
        Err(error) => return tracing::warn!(%attempt, %error, "the log of an attempt is not kept"),
    };
    // Ray's submitter prints the last of the job's log after the job has succeeded, and reads it
    // from Ray's head.
    let pods_run_on = log.members_run || (log.submitter_runs && !ended_by_itself);
    let patience = if log.submitter_runs { SUBMITTER_TIME } else { COPY_TIME };
    let all_open = log.all_open();
    let (end, copy) = (shared.end.clone(), async move {
        if let Err(error) = copy(log, &path).await {
            tracing::warn!(%attempt, path = %path.display(), %error, "the log of an attempt is not kept completely");
        }
    });
    let copying = tokio::spawn(async move {
        tokio::select! {
            () = copy => {}
            () = end.cancelled() => {}
        }
    });
    let in_time = if pods_run_on {
        // These pods end only because they are deleted.
        tokio::time::timeout(OPEN_TIME, all_open).await.is_ok()
    } else {
        tokio::time::timeout(patience, copying).await.is_ok()
    };
    if !in_time {
        tracing::warn!(%attempt, "the log of an attempt was not read in time, and may be incomplete");
    }
}

async fn copy(mut log: KubernetesLog, path: &Path) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).await?;
    }
    let part = unfinished(path);
    let mut file = File::create(&part).await?;
    let mut written = 0;
    while let Some(chunk) = log.next().await {
        let bytes = match chunk {
            Ok(bytes) => bytes,
            Err(error) => {
                // The logs of other pods may continue.
                file.write_all(format!("[the rest of a log could not be read: {error}]\n").as_bytes()).await?;
                continue;
            }
        };
        written += bytes.len() as u64;
        if written > MAX_BYTES {
            let note = format!("[the log is longer than {} MiB: the rest is not kept]\n", MAX_BYTES >> 20);
            file.write_all(note.as_bytes()).await?;
            break;
        }
        file.write_all(&bytes).await?;
    }
    file.flush().await?;
    fs::rename(&part, path).await
}
