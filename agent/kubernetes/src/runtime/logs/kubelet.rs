//! Reads the log of one run from its kubelet, across broken connections.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::io::{AsyncBufRead, AsyncBufReadExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::LogParams;
use protocol::ids::AttemptId;
use protocol::log_lines::{format_time_ns, split_time_ns};
use protocol::log_position::{LogHints, NewLines};
use tokio::time::{sleep, timeout};

use crate::kube::with_causes;
use crate::runtime::context::shared::Shared;
use crate::runtime::log_store::source::{Source, Stage, runs};
use crate::runtime::objects::pods::has_ended;

const SECOND_NS: u64 = 1_000_000_000;
/// How long the log of a container that has ended may be silent.
const SILENCE: Duration = Duration::from_secs(10);
/// The pause before a log is requested again. It doubles while there is no new output.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How often a followed log is tried once its container has ended.
const LAST_TRIES: u32 = 2;
/// A kubelet doesn't say whether it has rotated a log. That is suspected if the log is first read this long after the
/// container's start, and its first line is this much later than that start.
const LATE_READ_NS: u64 = 15 * SECOND_NS;
const LATE_LINE_NS: u64 = 2 * SECOND_NS;
/// Enough bytes for the time of a line.
const HEAD_BYTES: usize = 36;
/// The longest error of a kubelet, in bytes.
const MAX_ERROR: usize = 2_048;
const ROTATED: &str = "[lines of this log may be missing here, because the kubelet keeps only its end]\n";

/// The reason why the rest of a log is missing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("its container is gone")]
    Gone,
    #[error("its node does not respond")]
    Silent,
    #[error("{0}")]
    Failed(String),
}

/// An open request.
struct Response {
    body: Pin<Box<dyn AsyncBufRead + Send>>,
    /// Its first bytes, until they have shown whether it continues what was read before.
    head: Option<Vec<u8>>,
    /// True if the container ran when it was sent, so that its end need not be that of the log.
    is_live: bool,
    /// The beginning of a line that has no time so far.
    untimed: Vec<u8>,
    is_within_line: bool,
}

impl Response {
    /// Returns a chunk without a last line that has neither a time nor an end. A kubelet has sent status 200 before it
    /// reads the log, so it reports an error with such a line.
    fn hold_back_error(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut bytes = [&std::mem::take(&mut self.untimed), chunk].concat();
        let last_line = bytes.iter().rposition(|byte| *byte == b'\n').map(|end| end + 1);
        let start = last_line.or((!self.is_within_line).then_some(0));
        if let Some(start) = start.filter(|at| bytes.len() - at < MAX_ERROR && split_time_ns(&bytes[*at..]).0.is_none())
        {
            self.untimed = bytes.split_off(start);
        }
        self.is_within_line = bytes.last().map_or(self.is_within_line, |byte| *byte != b'\n');
        bytes
    }
}

/// The log of one run. Its lines begin with their times.
pub(crate) struct RunLog {
    shared: Arc<Shared>,
    attempt: AttemptId,
    source: Source,
    hints: LogHints,
    follow: bool,
    /// False if a missing beginning is no news.
    pub expects_beginning: bool,
    lines: NewLines,
    is_within_line: bool,
    response: Option<Response>,
    /// When the last request had its response.
    requested_ns: u64,
    /// True if the last response has ended normally.
    has_reached_end: bool,
    is_over: bool,
    pause: Duration,
    failures: u32,
}

impl RunLog {
    /// `hints` are those for a member without a name.
    pub fn new(shared: &Arc<Shared>, attempt: AttemptId, source: Source, hints: LogHints, follow: bool) -> Self {
        Self {
            shared: shared.clone(),
            attempt,
            source,
            expects_beginning: hints.tail.is_none() && hints.start_of("").is_none(),
            hints,
            follow,
            lines: NewLines::after(Default::default(), None, true),
            is_within_line: false,
            response: None,
            requested_ns: 0,
            has_reached_end: false,
            is_over: false,
            pause: FIRST_PAUSE,
            failures: 0,
        }
    }

    /// Takes a part of the run's copy, so that the kubelet's log continues it. Returns the part as it must be passed on.
    pub fn pass(&mut self, part: &[u8]) -> Vec<u8> {
        let new = self.lines.pass(part);
        self.is_within_line = new.last().map_or(self.is_within_line, |byte| *byte != b'\n');
        new
    }

    /// Returns the line that ends a log which can't be read any further.
    pub fn note(&self, why: &Unreadable) -> Vec<u8> {
        let what = if self.lines.seen.is_empty() { "the log" } else { "the rest of the log" };
        format!("{}[{what} of pod {} could not be read: {why}]\n", self.line_end(), self.source.pod).into_bytes()
    }

    fn line_end(&self) -> &'static str {
        if self.is_within_line { "\n" } else { "" }
    }

    /// Returns true if the container runs, as far as the watch of pods has reported.
    pub fn is_running(&self) -> bool {
        self.stage() == Some(Stage::Running)
    }

    /// Returns `None` if the kubelet has only later runs.
    fn stage(&self) -> Option<Stage> {
        let source = &self.source;
        let Some(pod) = self.shared.seen.pod(self.attempt, &source.pod) else {
            // The watch may be behind the list that the source is from, but not for long.
            let is_untried = !self.has_reached_end && self.failures == 0 && self.response.is_none();
            return Some(if is_untried || source.stage != Stage::Running { source.stage } else { Stage::Ended });
        };
        let runs = runs(&pod, Some(&source.container));
        let is_same_pod = runs.first()?.uid == source.uid;
        let run = runs.into_iter().find(|run| run.restarts >= source.restarts && run.stage != Stage::Waiting);
        match run {
            _ if !is_same_pod => None,
            Some(run) => (run.restarts == source.restarts).then_some(run.stage),
            None => Some(source.stage),
        }
    }

    /// Returns the next bytes, or `None` at the end. They are empty each time that a request has had a response.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Unreadable> {
        if self.is_over {
            return Ok(None);
        }
        let read = if self.response.is_some() { self.read().await } else { self.request().await.map(|()| vec![]) };
        let why = match read {
            Ok(new) => return Ok(Some(new)),
            Err(why) => why,
        };
        self.response = None;
        self.failures += 1;
        let is_gone = matches!(why, Unreadable::Gone);
        let is_running = self.is_running() && !is_gone;
        if self.has_reached_end && !is_running {
            return Ok(None);
        }
        if !self.follow || is_gone || (!is_running && self.failures >= LAST_TRIES) {
            return Err(why);
        }
        self.failures = if is_running { 1 } else { self.failures };
        Ok(Some(vec![]))
    }

    async fn request(&mut self) -> Result<(), Unreadable> {
        if self.has_reached_end || self.failures > 0 {
            self.wait().await;
        }
        let stage = self.stage().ok_or(Unreadable::Gone)?;
        let since_ns = self.last_time().or(self.hints.start_of(""));
        let parameters = LogParams {
            follow: self.follow && stage == Stage::Running,
            previous: stage == Stage::Previous,
            container: Some(self.source.container.clone()),
            timestamps: true,
            since_time: since_ns.and_then(|time_ns| Timestamp::from_second((time_ns / SECOND_NS) as i64).ok()),
            tail_lines: self.hints.tail.filter(|_| self.lines.seen.is_empty()).and_then(|lines| lines.try_into().ok()),
            ..LogParams::default()
        };
        // These requests bypass the limit of the others, because unreachable nodes must not delay launches and stops.
        let pods: Api<Pod> = Api::namespaced(self.shared.api.client(), &self.source.namespace);
        let body = pods.log_stream(&self.source.pod, &parameters).await.map_err(|error| match error {
            kube::Error::Api(status) if status.code == 404 => Unreadable::Gone,
            error => Unreadable::Failed(with_causes(&error)),
        })?;
        self.lines.rewind(false);
        self.requested_ns = Timestamp::now().as_nanosecond().try_into().unwrap_or(0);
        self.response = Some(Response {
            body: Box::pin(body),
            head: Some(vec![]),
            is_live: parameters.follow,
            untimed: vec![],
            is_within_line: false,
        });
        Ok(())
    }

    /// Pauses before another request, but not beyond the container's end.
    async fn wait(&mut self) {
        // After a normal end, the watch soon tells whether the container has ended too.
        let pause = if self.has_reached_end { self.pause.max(20 * FIRST_PAUSE) } else { self.pause };
        self.pause = (2 * pause).min(LONGEST_PAUSE);
        for _ in 0..pause.as_millis() / FIRST_PAUSE.as_millis() {
            if self.has_reached_end && !self.is_running() {
                return;
            }
            sleep(FIRST_PAUSE).await;
            if !self.is_running() {
                return;
            }
        }
    }

    async fn read(&mut self) -> Result<Vec<u8>, Unreadable> {
        let Some(response) = &mut self.response else { return Ok(vec![]) };
        let Ok(read) = timeout(SILENCE, response.body.fill_buf()).await else {
            return if self.is_running() { Ok(vec![]) } else { Err(Unreadable::Silent) };
        };
        let chunk = read.map_err(|error| Unreadable::Failed(with_causes(&error)))?.to_vec();
        response.body.consume_unpin(chunk.len());
        let is_end = chunk.is_empty();
        if is_end && !response.untimed.is_empty() {
            return Err(Unreadable::Failed(String::from_utf8_lossy(&response.untimed).replace(char::is_control, " ")));
        }
        let mut chunk = response.hold_back_error(&chunk);
        let is_live = response.is_live;
        let mut new = vec![];
        if let Some(mut head) = response.head.take() {
            head.append(&mut chunk);
            if !is_end && head.len() < HEAD_BYTES && !head.contains(&b'\n') {
                response.head = Some(head);
                return Ok(new);
            }
            if let Some(time_ns) = split_time_ns(&head).0.filter(|time_ns| self.lacks_lines_before(*time_ns)) {
                // A kubelet also ends a followed log normally if it was rotated just before the container's end.
                if self.has_reached_end && !is_live && !self.is_of_this_run(time_ns) {
                    self.is_over = true;
                    return Ok(new);
                }
                new = format!("{}{}{ROTATED}", self.line_end(), format_time_ns(time_ns - 1)).into_bytes();
                self.is_within_line = false;
            }
            chunk = head;
        }
        new.extend(self.pass(&chunk));
        if !new.is_empty() {
            self.pause = FIRST_PAUSE;
            self.has_reached_end = false;
        }
        if is_end {
            new.extend(self.lines.finish());
            self.response = None;
            self.has_reached_end = true;
            self.is_over = !is_live;
        }
        Ok(new)
    }

    /// Returns false if a line of this time may be from a later run of the container.
    fn is_of_this_run(&self, time_ns: u64) -> bool {
        let Some(pod) = self.shared.seen.pod(self.attempt, &self.source.pod) else { return false };
        let is_own = |run: &Source| run.uid == self.source.uid && run.restarts == self.source.restarts;
        let Some(run) = runs(&pod, Some(&self.source.container)).into_iter().find(is_own) else { return false };
        (has_ended(&pod) && run.stage != Stage::Previous)
            || run.finished_ns.is_some_and(|end| time_ns < end + SECOND_NS)
    }

    fn last_time(&self) -> Option<u64> {
        self.lines.seen.get("").map(|position| position.time_ns).filter(|time_ns| *time_ns > 0)
    }

    /// Returns true if a response that begins with a line of this time doesn't continue what the reader has.
    fn lacks_lines_before(&self, time_ns: u64) -> bool {
        let started_ns = self.source.started_ns;
        // The reader's own position may be in an earlier run, or at the start of a tail.
        let of_reader = self.hints.members.get("").copied().filter(|at| started_ns.is_some_and(|start| *at > start));
        if let Some(last_ns) = self.last_time().or(of_reader.filter(|at| Some(*at) >= self.hints.since_ns)) {
            return time_ns > last_ns;
        }
        let is_late = |start| self.requested_ns > start + LATE_READ_NS && time_ns > start + LATE_LINE_NS;
        self.expects_beginning && started_ns.is_some_and(is_late)
    }
}
