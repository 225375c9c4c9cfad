//! Copies the logs of an attempt's pods while they run.
//!
//! Each log is open before its pod is deleted, so it includes what a program writes in its grace period. Copying never
//! keeps an attempt from ending: what can't be read in time is lost, and the copy says so.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent_runtime::logs::MemberReader;
use k8s_openapi::api::core::v1::Pod;
use protocol::ids::AttemptId;
use protocol::log_excerpt::MAX_WORKERS;
use protocol::log_position::{LogHints, LogScanner};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::super::pod_events::remember_pods;
use super::super::shared::Shared;
use super::copy::{LogCopy, Progress, lock};
use super::kubelet::RunLog;
use super::source::{self, Source, Stage};
use super::{blocking, list_pods};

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
/// The most running pods whose logs are followed, in all and in one namespace. Each takes a connection to the API server.
const MAX_STREAMS: usize = 2_048;
const MAX_STREAMS_OF_NAMESPACE: usize = 512;
/// The number of an attempt's logs that are opened in parallel. A Job may have thousands.
const PARALLEL_OPENS: usize = 16;

/// The number of followed logs in each namespace.
#[derive(Clone, Default)]
pub(super) struct Streams(Arc<Mutex<BTreeMap<String, usize>>>);

/// The permission to follow one log.
struct Stream {
    all: Streams,
    namespace: String,
}

impl Streams {
    fn take(&self, namespace: &str) -> Option<Stream> {
        let mut counts = lock(&self.0);
        let has_room = counts.values().sum::<usize>() < MAX_STREAMS
            && counts.get(namespace).is_none_or(|own| *own < MAX_STREAMS_OF_NAMESPACE);
        has_room.then(|| {
            *counts.entry(namespace.to_owned()).or_default() += 1;
            Stream { all: self.clone(), namespace: namespace.to_owned() }
        })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut counts = lock(&self.all.0);
        if let Some(count @ 2..) = counts.remove(&self.namespace) {
            counts.insert(std::mem::take(&mut self.namespace), count - 1);
        }
    }
}

/// The copying of one attempt's logs.
pub(in crate::runtime) struct Copier {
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
        let mut sources = source::of_pods(order.as_ref(), pods);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_cannot_take_all_streams() {
        let streams = Streams::default();
        let take_all = |namespace: &str| Vec::from_iter(std::iter::from_fn(|| streams.take(namespace)));
        let taken = ["a", "b", "c", "d", "e"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [512, 512, 512, 512, 0]);
        drop(taken);
        assert!(lock(&streams.0).is_empty());
    }
}
