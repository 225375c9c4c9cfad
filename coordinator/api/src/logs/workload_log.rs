//! Reads a log from a cursor. With `follow`, that goes on through the workload's later attempts.

use std::time::Duration;

use coordinator::handle::Consistency;
use engine::state::Workload;
use protocol::ids::{AttemptNumber, WorkloadKey};
use protocol::log_position::Positions;
use tokio::time::{Instant, sleep};

use super::attempt_log::{AttemptLog, RECONNECT_PATIENCE, REOPEN_INTERVAL, shutting_down};
use super::copies::Unreadable;
use super::cursor::Cursor;
use super::select::{LogRequest, Selected, check_has_logs, select};
use crate::Api;
use crate::errors::ApiError;
use crate::workloads::no_workload;

/// The first time between two looks at a workload without an open log. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);
const REPEATED: &str = "[this log was resumed, and has so many members that lines of some are repeated]\n";

/// The reason why a response ends before its log.
pub(super) enum Interruption {
    /// The log of a live attempt is out of this replica's reach.
    Waiting(ApiError),
    Failed(ApiError),
}

impl From<ApiError> for Interruption {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

/// The next step, by the workload's record.
enum Step {
    Read {
        selected: Box<Selected>,
        /// True if a later attempt exists, or may come.
        has_sequel: bool,
    },
    Wait,
    End,
}

pub(super) struct WorkloadLog {
    api: Api,
    key: WorkloadKey,
    request: LogRequest,
    /// Its positions are in `log`, once that exists.
    cursor: Cursor,
    log: Option<AttemptLog>,
    is_reading: bool,
    has_sequel: bool,
    is_over: bool,
    /// When the log of the live attempt is read again.
    reopen_at: Instant,
    disconnected_since: Option<Instant>,
}

impl WorkloadLog {
    /// Continues after a cursor. Without one, it begins with attempt `first`, the requested one, or the last.
    pub async fn open(
        api: Api,
        key: WorkloadKey,
        mut request: LogRequest,
        first: Option<AttemptNumber>,
        given: Option<Cursor>,
    ) -> Result<Self, ApiError> {
        let found = api.look(Consistency::Linearizable, key.clone(), |_, workload| {
            let last = workload.attempts.last().map_or(AttemptNumber(1), |last| last.number);
            check_has_logs(workload).map(|()| (Cursor::workload_of(workload.uid), last))
        });
        let (workload, last) = found.await?.ok_or_else(|| no_workload(&key))??;
        if given.as_ref().is_some_and(|cursor| cursor.workload != workload) {
            return Err(ApiError::NotFound(format!("workload {key} was deleted, and its name is another one's now")));
        }
        request.window.tail = request.window.tail.filter(|_| given.is_none());
        let cursor = given.unwrap_or(Cursor {
            workload,
            attempt: request.attempt.or(first).unwrap_or(last),
            since_ns: request.window.since_ns,
            was_complete: false,
            lacks_members: false,
            positions: Positions::new(),
        });
        request.window.since_ns = cursor.since_ns;
        Ok(Self {
            api,
            key,
            request,
            cursor,
            log: None,
            is_reading: false,
            has_sequel: false,
            is_over: false,
            reopen_at: Instant::now(),
            disconnected_since: None,
        })
    }

    /// Returns the cursor after all that was returned, unless the start of a tail is not known yet.
    pub fn cursor(&self) -> Option<Cursor> {
        let positions = match &self.log {
            Some(log) => log.positions()?,
            None => self.request.window.tail.is_none().then_some(&self.cursor.positions)?,
        };
        Some(Cursor { positions: positions.clone(), ..self.cursor.clone() })
    }

    /// Returns the next bytes, or `None` at the end. They are empty if only the cursor has changed.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Interruption> {
        if std::mem::take(&mut self.cursor.lacks_members) {
            return Ok(Some(REPEATED.into()));
        }
        let mut pause = FIRST_PAUSE;
        while !self.is_reading && !self.is_over {
            match self.look().await? {
                Step::End => self.is_over = true,
                Step::Read { selected, has_sequel } if selected.has_ended || Instant::now() >= self.reopen_at => {
                    self.has_sequel = has_sequel;
                    self.begin(*selected);
                }
                Step::Read { .. } | Step::Wait => {
                    // All lines of an attempt that begins later are new.
                    if self.request.window.tail.take().is_some() {
                        return Ok(Some(vec![]));
                    }
                    let stopping = &self.api.settings().stopping;
                    stopping.run_until_cancelled(sleep(pause)).await.ok_or_else(shutting_down)?;
                    pause = (2 * pause).min(LONGEST_PAUSE);
                }
            }
        }
        let Some(log) = self.log.as_mut().filter(|_| !self.is_over) else { return Ok(None) };
        match log.next().await {
            Ok(Some(bytes)) => {
                self.cursor.was_complete &= bytes.is_empty();
                Ok(Some(bytes))
            }
            Ok(None) => Ok(Some(self.end_reading(vec![]))),
            Err(why) => self.recover(why).await.map(Some),
        }
    }

    fn begin(&mut self, selected: Selected) {
        self.is_reading = true;
        self.cursor.attempt = selected.query.attempt.number;
        match &mut self.log {
            Some(log) => log.reopen(selected),
            None => {
                let seen = std::mem::take(&mut self.cursor.positions);
                self.log = Some(AttemptLog::new(self.api.clone(), selected, self.request.window, seen));
                self.request.window.tail = None;
            }
        }
    }

    /// Goes on after the end of a reading, and returns `note`.
    fn end_reading(&mut self, note: Vec<u8>) -> Vec<u8> {
        self.is_reading = false;
        self.cursor.was_complete = true;
        self.reopen_at = Instant::now() + REOPEN_INTERVAL;
        if self.log.as_ref().is_some_and(|log| log.selected.query.follow) {
            return note;
        }
        self.is_over = !self.has_sequel;
        if self.has_sequel {
            self.log = None;
            self.cursor.attempt.0 += 1;
            self.cursor.was_complete = false;
            self.reopen_at = Instant::now();
            self.disconnected_since = None;
        }
        note
    }

    /// Decides whether the log can go on after a failure. Returns a note on what is missing.
    async fn recover(&mut self, why: Unreadable) -> Result<Vec<u8>, Interruption> {
        let Some(log) = self.log.as_ref().filter(|_| self.request.follow && !matches!(why, Unreadable::Api(_))) else {
            return Err(Interruption::Failed(why.into()));
        };
        let Selected { has_run, has_ended, .. } = log.selected;
        // The log of a worker may disappear with its pod, and an attempt that could not start has none.
        if why.is_missing() && (self.cursor.was_complete || (has_ended && !has_run)) {
            return Ok(self.end_reading(vec![]));
        }
        if !has_ended {
            return Err(Interruption::Waiting(why.into()));
        }
        let patience = self.api.settings().timeout * RECONNECT_PATIENCE;
        match self.has_sequel {
            true if has_run
                && !why.is_missing()
                && self.disconnected_since.get_or_insert_with(Instant::now).elapsed() < patience =>
            {
                self.is_reading = false;
                sleep(REOPEN_INTERVAL).await;
                Ok(vec![])
            }
            true => {
                let note = format!("[the log of attempt {} may be incomplete: {why}]\n", self.cursor.attempt);
                Ok(self.end_reading(if has_run { note.into_bytes() } else { vec![] }))
            }
            false => Err(Interruption::Failed(why.into())),
        }
    }

    async fn look(&mut self) -> Result<Step, ApiError> {
        let request = self.request.clone();
        let Cursor { workload: uid, attempt, was_complete, .. } = self.cursor;
        let found = self.api.look(Consistency::Stale, self.key.clone(), move |_, workload| {
            (Cursor::workload_of(workload.uid) == uid).then(|| step(workload, request.clone(), attempt))
        });
        match found.await?.flatten() {
            Some(step) => step,
            // With a short time to live, the record is gone as soon as the log ends.
            None if was_complete => Ok(Step::End),
            None => Err(ApiError::NotFound(format!("workload {} was deleted before its log was read", self.key))),
        }
    }
}

/// Returns the step for the attempt with this number.
fn step(workload: &Workload, request: LogRequest, number: AttemptNumber) -> Result<Step, ApiError> {
    let goes_on = request.follow && request.attempt.is_none() && !request.events;
    // The first attempts may no longer be on record.
    let next = workload.attempts.iter().map(|attempt| attempt.number).find(|own| *own >= number);
    let may_run = !workload.phase.is_terminal() && !workload.delegates();
    let number = match next {
        None if request.follow && may_run => return Ok(Step::Wait),
        None if goes_on => return Ok(Step::End),
        Some(next) if goes_on => next,
        _ => number,
    };
    let has_sequel = goes_on && (may_run || workload.attempts.last().is_some_and(|last| last.number > number));
    Ok(match select(workload, &LogRequest { attempt: Some(number), ..request })? {
        // An attempt has no log before it runs, and its cluster would fail instead of waiting.
        Some(selected) if selected.has_run || !selected.query.follow => {
            Step::Read { selected: Box::new(selected), has_sequel }
        }
        _ => Step::Wait,
    })
}
