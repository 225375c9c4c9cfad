//! Serves one request for a log: finds its sources, reads each from its copy and its kubelet, and merges them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use agent_runtime::logs::MemberReader;
use agent_runtime::page::gone;
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use protocol::control::{LaunchOrder, LogRequest};
use protocol::log_lines::LinePrefix;
use protocol::log_position::LogHints;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::job_workers::JobWorkers;
use super::kubelet::RunLog;
use super::selection::{list_pods, log_sources, pods_of_worker};
use crate::runtime::context::shared::Shared;
use crate::runtime::log_store::blocking;
use crate::runtime::log_store::copy::{LogCopy, Progress};
use crate::runtime::log_store::output::{KubernetesLog, LogError};
use crate::runtime::log_store::source::{self, Source, Stage};
use crate::runtime::objects::pods::{name_of, phase};

/// The number of sources that are read in parallel, unless they are followed. A Job may have thousands.
const PARALLEL_READS: usize = 16;
/// Changes of pods within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(50);
/// How often a follower waits that long for the copier.
const COPIER_LOOKS: u32 = 20;
const LOST_SOURCES: &str = "[the logs of some pods are not kept, because the agent's disk was full]\n";

/// Opens a log.
pub(crate) async fn open(shared: &Arc<Shared>, request: &LogRequest) -> Result<KubernetesLog, LogError> {
    let attempt = request.attempt;
    let state = shared.lock_attempts().get(&attempt).map(|handle| handle.state.subscribe());
    let is_live = state.as_ref().is_some_and(|state| !state.borrow().is_final());
    let order = shared.records.get(attempt).and_then(|record| record.current_order());
    let copy = shared.logs.copy(attempt).await.filter(|_| request.container.is_none());
    let namespace = order.as_ref().map(|order| order.key.namespace.to_string());
    let pods = if is_live || shared.seen.has_pods(attempt) {
        list_pods(&shared.api, namespace.as_deref(), attempt).await?
    } else {
        vec![]
    };
    let job = order.as_ref().and_then(JobWorkers::for_order).filter(|_| request.container.is_none());
    let may_come = job.as_ref().is_some_and(|job| !pods.is_empty() && request.worker < Some(job.count as u32));
    let current = select(request, order.as_ref(), pods);
    let sources = with_departed(request, copy.as_deref(), &current);
    let has_output = sources.iter().any(|source| source.stage != Stage::Waiting);
    let follow = request.follow && is_live;
    if !(has_output || (follow && may_come) || (!sources.is_empty() && (follow || job.is_some()))) {
        return Err(request
            .worker
            .filter(|_| request.container.is_none())
            .map_or(LogError::Unknown, LogError::NoWorker));
    }
    let (chunks, log) = KubernetesLog::channel();
    if copy.as_ref().is_some_and(|copy| copy.lacks_sources()) {
        // The channel is empty.
        let _ = chunks.try_send(Ok(LOST_SOURCES.into()));
    }
    let is_named = request.worker.is_none() && sources.iter().any(|source| source.is_named);
    let context = Context {
        shared: shared.clone(),
        request: LogRequest { follow, ..request.clone() },
        copy,
        is_named,
        chunks: chunks.clone(),
        permits: Semaphore::new(PARALLEL_READS),
        failure: OnceLock::new(),
    };
    let mut reading = Reading {
        context: Arc::new(context),
        tasks: JoinSet::new(),
        started: BTreeSet::new(),
        latest: BTreeMap::new(),
    };
    reading.start(sources);
    let is_job = job.is_some();
    tokio::spawn(async move {
        let read = async {
            if follow {
                tokio::select! {
                    () = reading.start_later(current, is_job) => {}
                    () = gone(state) => reading.start_copied(),
                }
            }
            reading.finish().await;
        };
        tokio::select! {
            () = read => {}
            () = chunks.closed() => {}
        }
    });
    Ok(log)
}

fn is_wanted(request: &LogRequest, source: &Source) -> bool {
    request.worker.map_or(source.is_in_main, |worker| source.worker == Some(worker))
}

/// Returns the sources of a request among the pods that exist.
fn select(request: &LogRequest, order: Option<&LaunchOrder>, pods: Vec<Pod>) -> Vec<Source> {
    let Some(container) = &request.container else {
        return log_sources(order, pods).into_iter().filter(|source| is_wanted(request, source)).collect();
    };
    // A pod that has failed may have been replaced.
    let own = order.map(|order| pods_of_worker(pods, order, request.worker)).unwrap_or_default();
    let pod = own.into_iter().max_by_key(|pod| phase(pod) != "Failed");
    let latest =
        |pod: Pod| Some(Source { member: name_of(&pod).to_owned(), ..source::runs(&pod, Some(container)).pop()? });
    Vec::from_iter(pod.and_then(latest))
}

/// Adds the sources that only the copy knows, because their pods are gone.
fn with_departed(request: &LogRequest, copy: Option<&LogCopy>, current: &[Source]) -> Vec<Source> {
    let names: BTreeSet<String> = current.iter().map(Source::name).collect();
    let mut all = copy.map(LogCopy::sources).unwrap_or_default();
    all.retain(|source| is_wanted(request, source) && !names.contains(&source.name()));
    all.extend_from_slice(current);
    let submitter = all.iter().rfind(|source| source.is_submitter && source.stage != Stage::Waiting).map(Source::name);
    all.retain(|source| !source.is_submitter || submitter.as_ref().is_none_or(|latest| *latest == source.name()));
    all
}

/// The state that the tasks of one request share.
struct Context {
    shared: Arc<Shared>,
    request: LogRequest,
    copy: Option<Arc<LogCopy>>,
    is_named: bool,
    chunks: mpsc::Sender<io::Result<Bytes>>,
    permits: Semaphore,
    /// The first error that another request may not meet. It is sent last, so that it hides no other member's lines.
    failure: OnceLock<String>,
}

struct Reading {
    context: Arc<Context>,
    /// They end with the request.
    tasks: JoinSet<()>,
    started: BTreeSet<String>,
    /// For each member, a token that is cancelled once its last source has been read.
    latest: BTreeMap<String, CancellationToken>,
}

impl Reading {
    fn start(&mut self, sources: Vec<Source>) {
        for source in sources {
            if source.stage == Stage::Waiting || !self.started.insert(source.name()) {
                continue;
            }
            let is_followed = self.context.request.follow && source.stage == Stage::Running;
            let earlier = self.latest.remove(&source.member);
            let done = CancellationToken::new();
            // The log of a pod on a lost node may never end, and must not hide that of its replacement.
            if !is_followed {
                self.latest.insert(source.member.clone(), done.clone());
            }
            let context = self.context.clone();
            self.tasks.spawn(async move {
                let _done = done.drop_guard();
                futures_util::future::OptionFuture::from(earlier.map(CancellationToken::cancelled_owned)).await;
                let _permit = if is_followed { None } else { context.permits.acquire().await.ok() };
                if let Err(error) = context.read(source).await {
                    let _ = context.failure.set(error.to_string());
                }
            });
        }
    }

    /// Reads the runs that begin later. Returns once no more are expected.
    async fn start_later(&mut self, mut current: Vec<Source>, is_job: bool) {
        let context = self.context.clone();
        let Context { shared, request, .. } = &*context;
        let mut changes = shared.seen.changes(request.attempt);
        changes.mark_changed();
        loop {
            // A Job replaces pods that fail, and starts those of further indexes.
            let is_done = if is_job {
                request.worker.is_some() && current.iter().any(|source| source.stage == Stage::Succeeded)
            } else {
                !current.is_empty() && current.iter().all(|one| !matches!(one.stage, Stage::Waiting | Stage::Running))
            };
            if is_done || changes.changed().await.is_err() {
                return;
            }
            let order = shared.records.get(request.attempt).and_then(|record| record.current_order());
            current =
                select(request, order.as_ref(), shared.seen.objects(request.attempt).pods.into_values().collect());
            self.start(current.clone());
            tokio::time::sleep(SETTLE_TIME).await;
        }
    }

    /// Reads the runs that came and went between two looks at the pods.
    fn start_copied(&mut self) {
        let copy = self.context.shared.logs.live_copy(self.context.request.attempt).or(self.context.copy.clone());
        let copy = copy.filter(|_| self.context.request.container.is_none());
        self.start(with_departed(&self.context.request, copy.as_deref(), &[]));
    }

    async fn finish(&mut self) {
        while self.tasks.join_next().await.is_some() {}
        if let Some(failure) = self.context.failure.get() {
            let _ = self.context.chunks.send(Err(io::Error::other(failure.clone()))).await;
        }
    }
}

impl Context {
    /// Reads one source. An error means that another request may get more.
    async fn read(&self, source: Source) -> io::Result<()> {
        let LogRequest { attempt, follow, container, .. } = &self.request;
        let name = self.is_named.then_some(source.member.as_str());
        let hints = self.hints_of(name.unwrap_or_default());
        let mut lines = LinePrefix::of_member(name, true, *follow);
        let mut log = RunLog::new(&self.shared, *attempt, source.clone(), hints.clone(), *follow);
        log.expects_beginning &= container.is_none();
        let is_complete = match self.copy_of(&source).await {
            Some(copy) => self.read_copy(copy, &source, hints, &mut log, &mut lines).await?,
            None => false,
        };
        while !is_complete && let Some(read) = log.next().await.transpose() {
            match read {
                Ok(part) => self.send(lines.pass(&part)).await,
                Err(why) if log.is_running() => return Err(io::Error::other(why)),
                // A try on a lost node must not hide the later ones.
                Err(why) => {
                    self.send(lines.pass(&log.note(&why))).await;
                    break;
                }
            }
        }
        self.send(lines.end_line()).await;
        Ok(())
    }

    /// Returns the attempt's copy. A follower waits a moment for the copier, because a kubelet skips the files that it
    /// rotates while a slow reader is behind.
    async fn copy_of(&self, source: &Source) -> Option<Arc<LogCopy>> {
        let logs = &self.shared.logs;
        let LogRequest { attempt, follow, container, .. } = &self.request;
        self.shared.settings.log_folder.as_ref().filter(|_| container.is_none())?;
        for _ in 0..if *follow && source.stage == Stage::Running { COPIER_LOOKS } else { 0 } {
            let progress = logs.live_copy(*attempt).and_then(|copy| copy.progress(source));
            if progress.is_some_and(|progress| *progress.borrow() != Progress::Partial) {
                break;
            }
            tokio::time::sleep(SETTLE_TIME).await;
        }
        logs.live_copy(*attempt).or_else(|| self.copy.clone())
    }

    /// Reads the copy of a source for as long as that is up to date. Returns true if it is complete.
    async fn read_copy(
        &self,
        copy: Arc<LogCopy>,
        source: &Source,
        hints: LogHints,
        log: &mut RunLog,
        lines: &mut LinePrefix,
    ) -> io::Result<bool> {
        let Some(mut progress) = copy.progress(source).map(|progress| progress.subscribe()) else { return Ok(false) };
        let reader = MemberReader::new(&copy.folder, vec![]);
        let mut reader = Box::new(CopyReader { copy, source: source.clone(), reader, hints: Some(hints) });
        loop {
            let reached = *progress.borrow_and_update();
            let mut is_first = true;
            loop {
                let part;
                (part, reader) = blocking(move || (reader.read(is_first), reader)).await;
                let Some(part) = part? else { break };
                is_first = false;
                self.send(lines.pass(&log.pass(&part))).await;
            }
            log.expects_beginning &= reached == Progress::Partial;
            // The copy may be a moment behind, which a reader who doesn't follow would take for the end.
            if reached != Progress::Growing || (!self.request.follow && log.is_running()) {
                return Ok(reached == Progress::Complete);
            }
            progress.changed().await.map_err(io::Error::other)?;
        }
    }

    /// Returns the request's hints for one member, under the empty name.
    fn hints_of(&self, member: &str) -> LogHints {
        let Some(all) = &self.request.hints else { return LogHints::default() };
        let members = BTreeMap::from_iter(all.members.get(member).map(|time_ns| (String::new(), *time_ns)));
        LogHints { tail: all.tail, since_ns: all.since_ns, members, excerpt: all.excerpt }
    }

    async fn send(&self, lines: Vec<u8>) {
        if !lines.is_empty() {
            // Without a receiver, this task is about to be cancelled.
            let _ = self.chunks.send(Ok(lines.into())).await;
        }
    }
}

struct CopyReader {
    copy: Arc<LogCopy>,
    source: Source,
    reader: MemberReader,
    /// `None` once they are applied.
    hints: Option<LogHints>,
}

impl CopyReader {
    /// Returns `None` at the end that the copy had when this was last called with `looks_ahead`. Blocks.
    fn read(&mut self, looks_ahead: bool) -> io::Result<Option<Vec<u8>>> {
        if looks_ahead {
            self.reader.refresh(self.copy.segments(&self.source));
            self.hints.take().map_or(Ok(()), |hints| self.reader.seek(&hints, ""))?;
            self.reader.stop_at_current_end();
        }
        self.reader.read_to_end(true, || Ok(self.copy.segments(&self.source)))
    }
}
