//! Reads the log of one attempt, and passes on each line once, however often the log is opened.

use std::time::Duration;

use coordinator::handle::LogQuery;
use protocol::log_position::{LogHints, LogScanner, NewLines, Piece, Positions};
use tokio::time::{Instant, sleep};

use super::Window;
use super::copies::{self, LogCopy, Unreadable};
use super::select::Selected;
use super::tail::Tail;
use crate::Api;
use crate::errors::ApiError;

/// The most bytes of the members in hints. The logs of further members are read from their start.
const MAX_HINT_BYTES: usize = 100_000;
/// The time after which a log is requested again. Its agent may return, or its container may be restarted.
pub(super) const REOPEN_INTERVAL: Duration = Duration::from_secs(2);
/// How long an agent may be disconnected before its log of an ended attempt is given up, in multiples of the API's time
/// limit.
pub(super) const RECONNECT_PATIENCE: u32 = 6;

pub(crate) struct AttemptLog {
    api: Api,
    pub selected: Selected,
    lines: NewLines,
    /// The number of last lines, until their positions are known.
    tail: Option<u64>,
    copy: Option<LogCopy>,
    /// True once the agent has failed, so that no further reading waits for it.
    uses_kept: bool,
    /// Since when the reading has waited for its agent.
    interrupted_at: Option<Instant>,
    is_at_end: bool,
}

impl AttemptLog {
    /// Prepares to read the lines of a window that come after these positions.
    pub fn new(api: Api, selected: Selected, window: Window, seen: Positions) -> Self {
        let lines = NewLines::after(seen, window.since_ns, window.timestamps);
        Self {
            api,
            selected,
            lines,
            tail: window.tail,
            copy: None,
            uses_kept: false,
            interrupted_at: None,
            is_at_end: false,
        }
    }

    /// Lets the next call open the log again.
    pub fn reopen(&mut self, selected: Selected) {
        self.selected = selected;
        self.copy = None;
        self.is_at_end = false;
    }

    /// Returns the positions after all that was returned, unless the start of a tail is not known yet.
    pub fn positions(&self) -> Option<&Positions> {
        self.tail.is_none().then_some(&self.lines.seen)
    }

    /// Returns the next bytes, or `None` at the end. They are empty only once, when the start of a tail is known. The
    /// call may be cancelled.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Unreadable> {
        let stopping = self.api.settings().stopping.clone();
        let read = stopping.run_until_cancelled(Box::pin(self.read())).await;
        // A coordinator that stops also ends the streams of its agents, as if they were complete.
        read.filter(|_| !stopping.is_cancelled()).unwrap_or_else(|| Err(shutting_down().into()))
    }

    async fn read(&mut self) -> Result<Option<Vec<u8>>, Unreadable> {
        if let Some(count) = self.tail {
            Box::pin(self.find_tail(count)).await?;
            self.tail = None;
            return Ok(Some(vec![]));
        }
        while !self.is_at_end {
            let Some(copy) = &mut self.copy else {
                let is_resumed = !self.uses_kept && !self.lines.seen.is_empty();
                let copy = self.open(self.selected.clone(), self.hints(&self.lines.seen)).await?;
                if is_resumed {
                    self.resume(copy).await;
                } else {
                    self.begin(copy);
                }
                continue;
            };
            let new = match copy.next_chunk().await {
                Some(Ok(chunk)) => self.lines.pass(&chunk),
                Some(Err(failure)) => {
                    self.copy = None;
                    let kept = copies::open_kept(&self.api, &self.selected).await;
                    let kept = kept.map_err(|_| Unreadable::of_agent(&self.selected.query, failure))?;
                    self.resume(kept).await;
                    continue;
                }
                None => {
                    self.is_at_end = true;
                    self.copy = None;
                    self.lines.finish()
                }
            };
            if !new.is_empty() {
                self.interrupted_at = None;
                return Ok(Some(new));
            }
        }
        Ok(None)
    }

    /// Continues with a copy, or pauses before the agent is tried again. A brief loss of the agent must not cost a reader
    /// the middle of a log.
    async fn resume(&mut self, copy: LogCopy) {
        let patience = self.api.settings().timeout * RECONNECT_PATIENCE;
        let may_wait = self.interrupted_at.is_none_or(|at| at.elapsed() < patience);
        if !may_wait || !copy.may_be_shorter_than_agents() {
            return self.begin(copy);
        }
        drop(copy);
        self.interrupted_at.get_or_insert_with(Instant::now);
        self.uses_kept = false;
        sleep(REOPEN_INTERVAL).await;
    }

    fn begin(&mut self, copy: LogCopy) {
        self.lines.rewind(self.selected.is_merged);
        self.copy = Some(copy);
    }

    async fn open(&mut self, selected: Selected, hints: LogHints) -> Result<LogCopy, Unreadable> {
        if self.uses_kept
            && let Ok(kept) = copies::open_kept(&self.api, &selected).await
        {
            return Ok(kept);
        }
        let copy = Box::pin(copies::open(&self.api, &selected, hints)).await?;
        self.uses_kept = copy.is_kept;
        Ok(copy)
    }

    fn hints(&self, positions: &Positions) -> LogHints {
        let mut bytes = 0;
        let members = positions.iter().filter(|(_, position)| position.time_ns > 0).take_while(|(name, _)| {
            bytes += name.len() + 12;
            bytes < MAX_HINT_BYTES
        });
        let members = members.map(|(name, position)| (name.clone(), position.time_ns)).collect();
        LogHints { members, since_ns: self.lines.since_ns, ..LogHints::default() }
    }

    /// Finds where the last lines begin. Lines that are written meanwhile are only passed on if the log is followed.
    async fn find_tail(&mut self, count: u64) -> Result<(), Unreadable> {
        let mut tail = Tail::new(count, self.lines.since_ns);
        let hints = LogHints { tail: Some(count.max(1)), ..self.hints(&Positions::new()) };
        self.scan(hints, &mut |piece| tail.count(&piece)).await?;
        if tail.has_surplus() {
            self.scan(self.hints(&tail.starts()), &mut |piece| tail.skip(&piece)).await?;
        }
        self.lines.seen = tail.starts();
        self.lines.until = (!self.selected.query.follow).then(|| tail.ends());
        Ok(())
    }

    /// Passes what the log has now to `visit`.
    async fn scan(&mut self, hints: LogHints, visit: &mut (impl FnMut(Piece<'_>) + Send)) -> Result<(), Unreadable> {
        let query = LogQuery { follow: false, ..self.selected.query.clone() };
        let mut copy = match self.open(Selected { query, ..self.selected.clone() }, hints).await {
            // The log of a live attempt may be about to begin.
            Err(why) if why.is_missing() && self.selected.query.follow => return Ok(()),
            opened => opened?,
        };
        let mut scanner = LogScanner::new(self.selected.is_merged);
        while let Some(chunk) = copy.next_chunk().await {
            scanner.scan(&chunk.map_err(|failure| Unreadable::of_agent(&self.selected.query, failure))?, visit);
        }
        scanner.finish(visit);
        Ok(())
    }
}

pub(super) fn shutting_down() -> ApiError {
    ApiError::Unavailable("this coordinator is shutting down".into())
}
