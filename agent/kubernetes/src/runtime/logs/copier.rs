//! Copies the logs of an attempt's pods while they run.
//!
//! Each log is open before its pod is deleted, so it includes what a program writes in its grace period. Copying never
//! keeps an attempt from ending: what can't be read in time is lost, and the copy says so.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agent_runtime::logs::MemberReader;
use k8s_openapi::api::core::v1::Pod;
use protocol::ids::AttemptId;
use protocol::log_excerpt::MAX_WORKERS;
use protocol::log_position::{LogHints, LogScanner};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::kubelet::RunLog;
use super::pod_events::remember_pods;
use super::selection::{list_pods, log_sources};
use crate::runtime::context::shared::Shared;
use crate::runtime::log_store::blocking;
use crate::runtime::log_store::copy::{LogCopy, Progress};
use crate::runtime::log_store::source::{Source, Stage};
use crate::runtime::log_store::streams::Stream;

/// How long the end waits for the logs of pods that have ended.
const COPY_TIME: Duration = Duration::from_secs(10);
/// How long it waits for Ray's submitter. On a busy node, that may not have begun to print the log of a short job.
const SUBMITTER_TIME: Duration = Duration::from_secs(60);
/// How long the end waits until the logs of running pods are open.
const OPEN_TIME: Duration = Duration::from_secs(2);
/// Changes of pods within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// The time after which a quiet attempt looks for free streams, and for a lower limit.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The number of an attempt's logs that are opened in parallel. A Job may have thousands.
const PARALLEL_OPENS: usize = 16;

/// The copying of one attempt's logs.
pub(crate) struct Copier {
    shared: Arc<Shared>,
    attempt: AttemptId,
    /// `None` until a pod has started.
    copy: Option<Arc<LogCopy>>,
    /// For each source that has a task, a token that is cancelled once its log is open or can't be opened.
    opened: BTreeMap<String, CancellationToken>,
    opens: Arc<Semaphore>,
}

impl Copier {
    pub fn new(shared: &Arc<Shared>, attempt: AttemptId) -> Self {
        let opens = Arc::new(Semaphore::new(PARALLEL_OPENS));
        Self { shared: shared.clone(), attempt, copy: None, opened: BTreeMap::new(), opens }
    }

    /// Copies each pod's log from its start.
    pub async fn follow(&mut self) -> Infallible {
        if self.shared.settings.log_folder.is_none() {
            return std::future::pending().await;
        }
        let mut changes = self.shared.seen.changes(self.attempt);
        loop {
            self.start_copies(self.shared.seen.objects(self.attempt).pods.into_values().collect(), false).await;
            sleep(SETTLE_TIME).await;
            let _ = timeout(IDLE_TIME, changes.changed()).await;
        }
    }

    /// Copies the rest. Returns once the pods may be deleted. `ended_by_itself` is false if the attempt was stopped.
    pub async fn finish(mut self, namespace: Option<&str>, ended_by_itself: bool) {
        let attempt = self.attempt;
        if self.shared.settings.log_folder.is_none() {
            return;
        }
        if let Err(error) = remember_pods(&self.shared, attempt).await {
            tracing::warn!(%attempt, %error, "the events of an attempt's pods are not kept");
        }
        let pods = match list_pods(&self.shared.api, namespace, attempt).await {
            Ok(pods) => pods,
            Err(_) => self.shared.seen.objects(attempt).pods.into_values().collect(),
        };
        let sources = self.start_copies(pods, true).await;
        let Some(copy) = &self.copy else { return };
        let runs = |source: &Source| source.stage == Stage::Running;
        // Ray's submitter prints the last of the job's log after the job has succeeded, and reads it from Ray's head.
        // Other pods that still run end only because they are deleted.
        let ends_alone = |source: &&Source| !runs(source) || (source.is_submitter && ended_by_itself);
        let pods_run_on = sources.iter().any(|source| source.is_in_main && !ends_alone(&source));
        let awaited = Vec::from_iter(sources.iter().filter(ends_alone).filter(|_| !pods_run_on));
        let patience = if awaited.iter().any(|source| runs(source)) { SUBMITTER_TIME } else { COPY_TIME };
        let all_open = futures_util::future::join_all(self.opened.values().map(CancellationToken::cancelled));
        let all_copied = async {
            for progress in
                awaited.into_iter().filter(|source| source.is_in_main).filter_map(|source| copy.progress(source))
            {
                let _ = progress.subscribe().wait_for(|progress| *progress != Progress::Growing).await;
            }
        };
        if !matches!(tokio::join!(timeout(OPEN_TIME, all_open), timeout(patience, all_copied)), (Ok(_), Ok(()))) {
            tracing::warn!(%attempt, "the log of an attempt was not read in time, and may be incomplete");
        }
    }

    /// Starts a task for each new source among these pods, and returns the sources that are kept. The last call needs no
    /// free streams, because its pods end soon.
    async fn start_copies(&mut self, pods: Vec<Pod>, is_last: bool) -> Vec<Source> {
        let order = self.shared.records.get(self.attempt).and_then(|record| record.current_order());
        let mut sources = log_sources(order.as_ref(), pods);
        sources.retain(|source| {
            source.stage != Stage::Waiting && (source.is_in_main || source.worker < Some(MAX_WORKERS))
        });
        if self.copy.is_none() && !sources.is_empty() {
            self.copy = self.shared.logs.begin(self.attempt).await;
        }
        let Some(copy) = self.copy.clone() else { return sources };
        let index = copy.clone();
        let sources = blocking(move || {
            sources.iter().for_each(|source| index.add(source));
            index.keep_limit();
            sources
        });
        let sources = sources.await;
        for source in &sources {
            let progress = copy.progress(source).filter(|progress| *progress.borrow() == Progress::Partial);
            let Some(progress) = progress else { continue };
            let stream = self.shared.logs.streams.take(&source.namespace);
            if stream.is_none() && source.stage == Stage::Running && !is_last {
                continue;
            }
            progress.send_replace(Progress::Growing);
            let log = RunLog::new(&self.shared, self.attempt, source.clone(), LogHints::default(), true);
            let task = CopyTask { copy: copy.clone(), source: source.clone(), progress, _stream: stream };
            let opened = self.opened.entry(source.name()).or_default().clone();
            tokio::spawn(self.shared.end.clone().run_until_cancelled_owned(task.run(log, self.opens.clone(), opened)));
        }
        sources
    }
}

/// Copies one source.
struct CopyTask {
    copy: Arc<LogCopy>,
    source: Source,
    progress: watch::Sender<Progress>,
    _stream: Option<Stream>,
}

impl CopyTask {
    async fn run(self, log: RunLog, opens: Arc<Semaphore>, opened: CancellationToken) {
        let task = Arc::new(self);
        let own = task.clone();
        let (mut log, mut scanner) = blocking(move || own.resume(log)).await;
        let mut opening = Some((opens.acquire().await, opened.drop_guard()));
        loop {
            let (lines, is_last) = match log.next().await {
                Ok(Some(lines)) => (lines, false),
                Ok(None) => (vec![], true),
                Err(why) => (log.note(&why), true),
            };
            drop(opening.take());
            if lines.is_empty() && !is_last {
                continue;
            }
            let own = task.clone();
            scanner = blocking(move || {
                own.copy.append(&own.source, &mut scanner, &lines);
                if is_last {
                    own.copy.complete(&own.source);
                }
                scanner
            })
            .await;
            task.progress.send_replace(if is_last { Progress::Complete } else { Progress::Growing });
            if is_last {
                return;
            }
        }
    }

    /// Lets the log continue after the last line that an earlier process has copied. Blocks.
    fn resume(&self, mut log: RunLog) -> (RunLog, LogScanner) {
        let mut scanner = LogScanner::new(false);
        let mut reader = MemberReader::new(&self.copy.folder, self.copy.segments(&self.source));
        if reader.seek(&LogHints { tail: Some(1), ..LogHints::default() }, "").is_ok() {
            while let Ok(Some(lines)) = reader.read(true) {
                scanner.scan(&log.pass(&lines), &mut |_| {});
            }
        }
        (log, scanner)
    }
}

impl Drop for CopyTask {
    /// Sends its readers to the kubelet, if it was cancelled.
    fn drop(&mut self) {
        self.progress.send_if_modified(|progress| {
            *progress == Progress::Growing && std::mem::replace(progress, Progress::Partial) == Progress::Growing
        });
    }
}
