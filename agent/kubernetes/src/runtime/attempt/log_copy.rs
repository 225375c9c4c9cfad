//! Copies the logs of an attempt into files as the attempt ends.
//!
//! The log is opened before the pods are deleted, and copied until they have ended, so that it
//! includes what a program writes in its grace period. Copying never keeps an attempt from ending:
//! what can't be read in time is lost, and the file says so.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use protocol::log_excerpt::{Excerpt, MAX_WORKERS, has_worker_logs};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinHandle;

use super::super::job_logs::JobWorkers;
use super::super::log_files::unfinished;
use super::super::logs::{KubernetesLog, LogError, LogSource, ReadMode, list_pods, workers};
use super::super::pod_events::remember_pods;
use super::context::AttemptContext;

/// How long the end waits for the logs of pods that have ended.
const COPY_TIME: Duration = Duration::from_secs(10);
/// How long it waits for Ray's submitter. On a busy node, that may not have begun to print the log of a short job.
const SUBMITTER_TIME: Duration = Duration::from_secs(60);
/// How long the end waits until the logs of running pods are open.
const OPEN_TIME: Duration = Duration::from_secs(2);
/// The longest copy, in bytes: what a kubelet keeps of six containers by default.
const MAX_BYTES: usize = 64 << 20;
/// The same for a single worker: what a kubelet keeps of one container.
const MAX_WORKER_BYTES: usize = 10 << 20;
/// The part of each copy that is reserved for the end of the log, which has the cause of a failure.
const END_BYTES: usize = 1 << 20;

/// Starts to copy the log of an attempt. Returns once its pods may be deleted. `ended_by_itself` is
/// false if the attempt was stopped.
pub(super) async fn copy_logs(context: &AttemptContext, namespace: Option<&str>, ended_by_itself: bool) {
    let attempt = context.attempt;
    if let Err(error) = remember_pods(&context.shared, attempt).await {
        tracing::warn!(%attempt, %error, "the events of an attempt's pods are not kept");
    }
    let workers = tokio::time::timeout(OPEN_TIME, Box::pin(copy_workers(context, namespace)));
    if tokio::join!(Box::pin(copy_program(context, namespace, ended_by_itself)), workers).1.is_err() {
        tracing::warn!(%attempt, "the logs of an attempt's workers were not opened in time, and may be missing");
    }
}

/// Starts to copy the logs of workers whose output is not in the program's log. Returns once they are open.
async fn copy_workers(context: &AttemptContext, namespace: Option<&str>) {
    let (shared, attempt) = (&context.shared, context.attempt);
    let order = shared.records.get(attempt).and_then(|record| record.current_order());
    let Some(order) = order.filter(|order| has_worker_logs(&order.spec) && shared.log_files.path(attempt).is_some())
    else {
        return;
    };
    let Ok(pods) = list_pods(&shared.api, namespace, attempt).await else { return };
    let mut opening = vec![];
    for (number, pod) in workers(pods, &order).into_iter().take_while(|(number, _)| *number < MAX_WORKERS) {
        let opened = KubernetesLog::of_pods(&shared.api, ReadMode::UntilEnded, None, vec![pod]);
        if let Some((mut log, path)) = opened.ok().zip(shared.log_files.worker_path(attempt, number)) {
            opening.push(log.all_open());
            drop(spawn_copy(context, log, path, MAX_WORKER_BYTES));
        }
    }
    futures_util::future::join_all(opening).await;
}

async fn copy_program(context: &AttemptContext, namespace: Option<&str>, ended_by_itself: bool) {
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
        Ok(log) => log,
        Err(LogError::Unknown) => return,
        Err(error) => return tracing::warn!(%attempt, %error, "the log of an attempt is not kept"),
    };
    // Ray's submitter prints the last of the job's log after the job has succeeded, and reads it
    // from Ray's head.
    let pods_run_on = log.members_run || (log.submitter_runs && !ended_by_itself);
    let patience = if log.submitter_runs { SUBMITTER_TIME } else { COPY_TIME };
    let all_open = log.all_open();
    let copying = spawn_copy(context, log, path, MAX_BYTES);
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

fn spawn_copy(context: &AttemptContext, log: KubernetesLog, path: PathBuf, max_bytes: usize) -> JoinHandle<Option<()>> {
    let attempt = context.attempt;
    tokio::spawn(context.shared.end.clone().run_until_cancelled_owned(async move {
        if let Err(error) = copy(log.with_times(), &path, max_bytes).await {
            tracing::warn!(%attempt, path = %path.display(), %error, "the log of an attempt is not kept completely");
        }
    }))
}

async fn copy(mut log: KubernetesLog, path: &Path, max_bytes: usize) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).await?;
    }
    let part = unfinished(path);
    let mut file = File::create(&part).await?;
    let mut excerpt = Excerpt::new(max_bytes - END_BYTES, END_BYTES);
    while let Some(chunk) = log.next().await {
        // The logs of other pods may continue after an error.
        let bytes = chunk.unwrap_or_else(|error| format!("[the rest of a log could not be read: {error}]\n").into());
        file.write_all(excerpt.push(&bytes)).await?;
    }
    file.write_all(&excerpt.finish()).await?;
    file.flush().await?;
    fs::rename(&part, path).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn long_log_keeps_its_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let text = format!("first\n{}last\n", "line\n".repeat(END_BYTES / 2));
        for (max_bytes, is_whole) in [(text.len(), true), (2 * END_BYTES, false)] {
            let (chunks, log) = KubernetesLog::channel();
            chunks.try_send(Ok(text.clone().into())).unwrap();
            drop(chunks);
            copy(log, &path, max_bytes).await.unwrap();
            let kept = std::fs::read_to_string(&path).unwrap();
            assert!(kept.starts_with("first\n") && kept.ends_with("line\nlast\n") && kept.len() < max_bytes + 99);
            assert_eq!((kept == text, kept.contains("that are not kept")), (is_whole, !is_whole));
        }
    }
}
