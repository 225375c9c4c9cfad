//! `GET /api/jobs/{id}/logs/tail`: follows a job's log over a WebSocket.
//!
//! After a normal close the client reads the status once, and exits with 0 unless that is `FAILED`. So the log ends only
//! when the workload has ended for good. It is read again from its start whenever it ends or breaks off before its
//! attempt, and the bytes that were sent are skipped.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use coordinator::handle::{Consistency, LogQuery};
use engine::lifecycle::Phase;
use futures_util::stream;
use protocol::ids::{AttemptNumber, Uid, WorkloadKey};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::logs::{Chunks, LogText, query, silence};
use super::{Address, jobs};
use crate::Api;
use crate::errors::ApiError;
use crate::http::websocket::WebSocket;
use crate::workloads::look_up;

/// The time between two looks at a job without an open log.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause before the log of a live attempt is read again.
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// How long a job is queued before its client is told why.
const EXPLAIN_QUEUED_AFTER: Duration = Duration::from_secs(2);
/// The same for its start, which always takes some seconds.
const EXPLAIN_START_AFTER: Duration = Duration::from_secs(10);
/// How long the log of an ended attempt is tried, in multiples of the API's time limit, if its agent is not connected.
const RECONNECT_PATIENCE: u32 = 6;

pub(super) async fn get(api: Api, address: Address, mut request: Request) -> Result<Response, ApiError> {
    let socket = WebSocket::of(&mut request);
    let workload = jobs::find(&api, &address).await?.workload;
    let socket = socket.ok_or_else(|| ApiError::Malformed("this path needs a WebSocket: leave /tail out".into()))?;
    let permit = Arc::clone(api.tail_permits()).try_acquire_owned().map_err(|_| {
        let most = api.settings().max_ray_tails;
        ApiError::Overloaded(format!("this replica already follows {most} logs of Ray jobs: try again later"))
    })?;
    let tail = Box::new(Tail {
        api: api.clone(),
        key: workload.key.clone(),
        uid: workload.uid,
        text: LogText::default(),
        finished: None,
        reading: None,
        wait: None,
        _permit: permit,
    });
    let messages = stream::try_unfold(tail, |mut tail| async {
        Ok::<_, Deleted>(tail.next().await?.map(|message| (message, tail)))
    });
    Ok(socket.send(api, messages))
}

/// The job was deleted, so it has no final status.
struct Deleted;

struct Tail {
    api: Api,
    key: WorkloadKey,
    uid: Uid,
    text: LogText,
    /// The last attempt whose whole log was sent.
    finished: Option<AttemptNumber>,
    reading: Option<Reading>,
    wait: Option<Wait>,
    _permit: OwnedSemaphorePermit,
}

/// A job's time in a phase that has no log.
#[derive(Clone, Copy)]
struct Wait {
    phase: Phase,
    /// When its client is told why it waits, unless that has been done.
    explain_at: Option<Instant>,
}

/// The progress in the log of one attempt.
struct Reading {
    number: AttemptNumber,
    /// The bytes that were sent.
    sent: usize,
    open: Option<OpenLog>,
    /// True if the last read came to the end of the log.
    was_complete: bool,
    /// When the log of the live attempt is read again, and the pause before that.
    retry: (Instant, Duration),
    /// When the log of the ended attempt first failed.
    failing_since: Option<Instant>,
}

struct OpenLog {
    chunks: Chunks,
    source: Source,
    /// The bytes that were received.
    position: usize,
}

/// The attempt whose log comes next.
struct Source {
    /// It follows the log unless the attempt has ended.
    query: LogQuery,
    has_run: bool,
    is_connected: bool,
}

impl Tail {
    /// Returns the next message, or `None` at the end.
    async fn next(&mut self) -> Result<Option<String>, Deleted> {
        loop {
            let message = match self.reading.as_mut().and_then(|reading| reading.open.take()) {
                Some(open) => Some(self.read(open).await?),
                None => self.advance().await?,
            };
            if message.as_ref().is_none_or(|message| !message.is_empty()) {
                return Ok(message);
            }
        }
    }

    /// Returns the job's phase and its first attempt that is not finished here. It needs no leader.
    async fn look(&self) -> Result<(Phase, Option<Source>), Deleted> {
        let uid = self.uid;
        let finished = self.finished;
        loop {
            let found = self.api.look(Consistency::Stale, self.key.clone(), move |view, workload| {
                let next = workload.attempts.iter().find(|attempt| Some(attempt.number) > finished);
                let source = next.map(|attempt| Source {
                    query: query(workload, attempt, attempt.ended_at.is_none() && !workload.phase.is_terminal()),
                    has_run: attempt.running_at.is_some(),
                    is_connected: view.agents.contains_key(&attempt.cluster),
                });
                (workload.uid == uid).then_some((workload.phase, source))
            });
            match Box::pin(found).await {
                Ok(found) => return found.flatten().ok_or(Deleted),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Opens the next log, or waits for a moment. Returns a message that may be empty, or `None` at the end.
    async fn advance(&mut self) -> Result<Option<String>, Deleted> {
        let source = match self.look().await? {
            (phase, Some(source)) if source.query.follow && !source.has_run => return Ok(Some(self.wait(phase).await)),
            (_, Some(source)) => source,
            (phase, None) if phase.is_terminal() => return Ok(Some(self.text.finish()).filter(|rest| !rest.is_empty())),
            (phase, None) => return Ok(Some(self.wait(phase).await)),
        };
        self.wait = None;
        let number = source.query.attempt.number;
        let Some(reading) = self.reading.as_mut().filter(|reading| reading.number == number) else {
            let retry = (Instant::now(), POLL_INTERVAL);
            self.reading =
                Some(Reading { number, sent: 0, open: None, was_complete: false, retry, failing_since: None });
            return Ok(Some(self.text.begin(number)));
        };
        if source.query.follow && Instant::now() < reading.retry.0 {
            sleep(POLL_INTERVAL).await;
        } else {
            reading.open = Some(OpenLog { chunks: self.api.handle().logs(source.query.clone()), source, position: 0 });
        }
        Ok(Some(String::new()))
    }

    /// Waits for a moment. Returns the reason once in each phase that lasts, and otherwise an empty message.
    async fn wait(&mut self, phase: Phase) -> String {
        let delay = if phase == Phase::Queued { EXPLAIN_QUEUED_AFTER } else { EXPLAIN_START_AFTER };
        let current = self.wait.filter(|wait| wait.phase == phase);
        let wait = *self.wait.insert(current.unwrap_or(Wait { phase, explain_at: Some(Instant::now() + delay) }));
        if wait.explain_at.is_some_and(|at| at <= Instant::now())
            && let Ok(Some(copy)) = Box::pin(look_up(&self.api, self.key.clone(), Consistency::Stale)).await
            && copy.workload.phase == phase
        {
            self.wait = Some(Wait { phase, explain_at: None });
            return self.text.note(&format!("the job waits as workload {}: {}", self.key, copy.status().message));
        }
        sleep(POLL_INTERVAL).await;
        String::new()
    }

    /// Reads from an open log. Returns a message that may be empty.
    async fn read(&mut self, mut open: OpenLog) -> Result<String, Deleted> {
        let received = match timeout(self.api.settings().timeout, open.chunks.recv()).await {
            Ok(received) => received,
            // A job may be silent for hours, but the log of a cluster that is lost would be so for ever.
            Err(_) if open.source.query.follow && self.is_live(&open.source).await? => Some(Ok(vec![])),
            Err(_) => Some(Err(silence())),
        };
        let Some(reading) = &mut self.reading else { return Ok(String::new()) };
        let failure = match received {
            Some(Ok(chunk)) => {
                let new = chunk.get(reading.sent.saturating_sub(open.position)..).unwrap_or_default();
                open.position += chunk.len();
                reading.sent += new.len();
                reading.open = Some(open);
                if !new.is_empty() {
                    reading.retry.1 = POLL_INTERVAL;
                    reading.failing_since = None;
                }
                return Ok(self.text.push(new));
            }
            Some(Err(why)) => Some(why),
            None => None,
        };
        let Source { query, has_run, is_connected } = open.source;
        if query.follow {
            // A log that is gone with its pods says nothing about the read before.
            reading.was_complete = failure.is_none() || (reading.was_complete && open.position == 0);
            reading.retry = (Instant::now() + reading.retry.1, (2 * reading.retry.1).min(MAX_PAUSE));
            return Ok(String::new());
        }
        let limit = self.api.settings().timeout;
        let patience = if is_connected { POLL_INTERVAL } else { RECONNECT_PATIENCE * limit };
        let failure = failure.filter(|_| has_run || reading.sent > 0);
        if failure.is_some() && reading.failing_since.get_or_insert_with(Instant::now).elapsed() < patience {
            sleep(POLL_INTERVAL).await;
            return Ok(String::new());
        }
        self.finished = Some(reading.number);
        let failure = failure.filter(|_| !(reading.was_complete && is_connected));
        Ok(failure.map(|why| self.text.lost(query.attempt.number, &why)).unwrap_or_default())
    }

    async fn is_live(&self, source: &Source) -> Result<bool, Deleted> {
        Ok(self.look().await?.1.is_some_and(|now| now.query == source.query))
    }
}
