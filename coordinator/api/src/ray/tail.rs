//! `GET /api/jobs/{id}/logs/tail`: follows a job's log over a WebSocket.
//!
//! After a normal close the client reads the status once, and exits with 0 unless that is `FAILED`. So the log ends only
//! when the workload has ended for good. It is opened again whenever it ends or breaks off before its attempt.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::lifecycle::Phase;
use futures_util::stream;
use protocol::ids::{AttemptNumber, Uid, WorkloadKey};
use tokio::time::{Instant, sleep};

use super::logs::{LogText, next, silence};
use super::{Address, jobs};
use crate::Api;
use crate::errors::ApiError;
use crate::http::websocket::WebSocket;
use crate::logs::{AttemptLog, LogRequest, Selected};
use crate::shares::{Resource, Share};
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
    let permit = api.take(Resource::RayTails, 1)?;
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
    _permit: Share,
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
    log: AttemptLog,
    has_sent: bool,
    open: Option<Source>,
    /// True if the last read came to the end of the log.
    was_complete: bool,
    /// When the log of the live attempt is read again, and the pause before that.
    retry: (Instant, Duration),
    /// When the log of the ended attempt first failed.
    failing_since: Option<Instant>,
}

/// The attempt whose log comes next.
struct Source {
    selected: Selected,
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
    async fn look(&mut self) -> Result<(Phase, Option<Source>), Deleted> {
        let uid = self.uid;
        let finished = self.finished;
        loop {
            let found = self.api.look(Consistency::Stale, self.key.clone(), move |view, workload| {
                let next = workload.attempts.iter().find(|attempt| Some(attempt.number) > finished);
                let source = next.map(|attempt| Source {
                    selected: Selected::of(workload, attempt, &LogRequest { follow: true, ..LogRequest::default() }),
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
            (phase, Some(source)) if !source.selected.has_ended && !source.selected.has_run => {
                return Ok(Some(self.wait(phase).await));
            }
            (_, Some(source)) => source,
            (phase, None) if phase.is_terminal() => return Ok(Some(self.text.finish()).filter(|rest| !rest.is_empty())),
            (phase, None) => return Ok(Some(self.wait(phase).await)),
        };
        self.wait = None;
        let number = source.selected.query.attempt.number;
        let Some(reading) = self.reading.as_mut().filter(|reading| reading.number == number) else {
            let retry = (Instant::now(), POLL_INTERVAL);
            let log = AttemptLog::new(self.api.clone(), source.selected, Default::default(), Default::default());
            self.reading = Some(Reading {
                number,
                log,
                has_sent: false,
                open: None,
                was_complete: false,
                retry,
                failing_since: None,
            });
            return Ok(Some(self.text.begin(number)));
        };
        if !source.selected.has_ended && Instant::now() < reading.retry.0 {
            sleep(POLL_INTERVAL).await;
        } else {
            reading.log.reopen(source.selected.clone());
            reading.open = Some(source);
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
    async fn read(&mut self, source: Source) -> Result<String, Deleted> {
        let Some(reading) = &mut self.reading else { return Ok(String::new()) };
        let received = match next(&self.api, &mut reading.log).await {
            Some(received) => received,
            // A job may be silent for hours, but the log of a cluster that is lost would be so for ever.
            None if !source.selected.has_ended && self.is_live(&source).await? => Ok(Some(vec![])),
            None => Err(silence()),
        };
        let Some(reading) = &mut self.reading else { return Ok(String::new()) };
        let failure = match received {
            Ok(Some(new)) => {
                reading.open = Some(source);
                if !new.is_empty() {
                    reading.has_sent = true;
                    reading.was_complete = false;
                    reading.retry.1 = POLL_INTERVAL;
                    reading.failing_since = None;
                }
                return Ok(self.text.push(&new));
            }
            Ok(None) => None,
            Err(why) => Some(why),
        };
        let Source { selected, is_connected } = source;
        if !selected.has_ended {
            // A log that is gone with its pods says nothing about the read before.
            reading.was_complete |= failure.is_none();
            reading.retry = (Instant::now() + reading.retry.1, (2 * reading.retry.1).min(MAX_PAUSE));
            return Ok(String::new());
        }
        let limit = self.api.settings().timeout;
        let patience = if is_connected { POLL_INTERVAL } else { RECONNECT_PATIENCE * limit };
        let failure = failure.filter(|_| selected.has_run || reading.has_sent);
        if failure.is_some() && reading.failing_since.get_or_insert_with(Instant::now).elapsed() < patience {
            sleep(POLL_INTERVAL).await;
            return Ok(String::new());
        }
        self.finished = Some(reading.number);
        let failure = failure.filter(|_| !(reading.was_complete && is_connected));
        Ok(failure.map(|why| self.text.lost(selected.query.attempt.number, &why)).unwrap_or_default())
    }

    async fn is_live(&mut self, source: &Source) -> Result<bool, Deleted> {
        Ok(self.look().await?.1.is_some_and(|now| now.selected.query == source.selected.query))
    }
}
