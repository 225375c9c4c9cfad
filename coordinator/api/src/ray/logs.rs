//! `GET /api/jobs/{id}/logs`, and what it shares with the tail. A job's log has those of all its attempts.

use axum::Json;
use protocol::ids::AttemptNumber;
use serde_json::{Value, json};

use super::{Address, jobs};
use crate::Api;
use crate::errors::ApiError;
use crate::logs::{AttemptLog, LogRequest, Selected, Unreadable};

/// The most bytes of a log that is sent as one string. The tail has no limit.
const MAX_BYTES: usize = 8 << 20;

/// Returns the next bytes of a log, unless it neither continues nor ends in time.
pub(super) async fn next(api: &Api, log: &mut AttemptLog) -> Option<Result<Option<Vec<u8>>, Unreadable>> {
    tokio::time::timeout(api.settings().timeout, log.next()).await.ok()
}

/// Returns the reason for such a log.
pub(super) fn silence() -> Unreadable {
    ApiError::Unavailable("its cluster does not respond".into()).into()
}

/// Turns the bytes of logs into text, as JSON and WebSockets need it.
#[derive(Default)]
pub(super) struct LogText {
    /// The start of a character that the next chunk may complete.
    unfinished: Vec<u8>,
    is_within_line: bool,
    has_attempt: bool,
}

impl LogText {
    /// Returns the text of a chunk. Bytes that are not UTF-8 become U+FFFD.
    pub fn push(&mut self, chunk: &[u8]) -> String {
        self.unfinished.extend_from_slice(chunk);
        let last = self.unfinished.utf8_chunks().last().map_or(&[][..], |part| part.invalid());
        let may_continue = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
        let complete = self.unfinished.len() - if may_continue { last.len() } else { 0 };
        self.take(complete)
    }

    /// Returns what is left at the end of a log.
    pub fn finish(&mut self) -> String {
        self.take(self.unfinished.len())
    }

    fn take(&mut self, bytes: usize) -> String {
        let text = String::from_utf8_lossy(self.unfinished.drain(..bytes).as_slice()).into_owned();
        if !text.is_empty() {
            self.is_within_line = !text.ends_with('\n');
        }
        text
    }

    /// Returns a line of Tidewater's own.
    pub fn note(&mut self, note: &str) -> String {
        let rest = self.finish();
        let separator = if std::mem::take(&mut self.is_within_line) { "\n" } else { "" };
        format!("{rest}{separator}[tidewater] {note}\n")
    }

    /// Returns the text that precedes the log of an attempt.
    pub fn begin(&mut self, number: AttemptNumber) -> String {
        match std::mem::replace(&mut self.has_attempt, true) {
            true => self.note(&format!("the job starts again, as attempt {number}")),
            false => String::new(),
        }
    }

    pub fn lost(&mut self, number: AttemptNumber, why: &Unreadable) -> String {
        self.note(&format!("the log of attempt {number} may be incomplete: {why}"))
    }
}

/// The end of a long text.
#[derive(Default)]
struct Ending {
    text: String,
    is_cut: bool,
}

impl Ending {
    fn add(&mut self, text: &str) {
        self.text += text;
        // Cutting for each chunk would move the whole text each time.
        if self.text.len() > 2 * MAX_BYTES {
            self.cut();
        }
    }

    fn cut(&mut self) {
        let start = self.text.ceil_char_boundary(self.text.len().saturating_sub(MAX_BYTES));
        self.is_cut |= start > 0;
        self.text.drain(..start);
    }

    fn into_text(mut self) -> String {
        self.cut();
        if !self.is_cut {
            return self.text;
        }
        let note = format!("these are the last {} MiB: `ray job logs --follow` prints all", MAX_BYTES >> 20);
        LogText::default().note(&note) + &self.text
    }
}

/// A log that can't be read is no error, because clients ask for it after a failure, and would hide that.
pub(super) async fn get(api: Api, address: Address) -> Result<Json<Value>, ApiError> {
    let workload = jobs::find(&api, &address).await?.workload;
    let mut log = Ending::default();
    let mut text = LogText::default();
    for attempt in &workload.attempts {
        log.add(&text.begin(attempt.number));
        let selected = Selected::of(&workload, attempt, &LogRequest::default());
        let mut own = AttemptLog::new(api.clone(), selected, Default::default(), Default::default());
        while let Some(chunk) = next(&api, &mut own).await.unwrap_or_else(|| Err(silence())).transpose() {
            match chunk {
                Ok(chunk) => log.add(&text.push(&chunk)),
                Err(_) if attempt.running_at.is_none() => break,
                Err(why) => {
                    log.add(&text.lost(attempt.number, &why));
                    break;
                }
            }
        }
    }
    log.add(&text.finish());
    Ok(Json(json!({"logs": log.into_text()})))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn text_does_not_depend_on_where_chunks_end(
            parts in prop::collection::vec(prop_oneof![".".prop_map(String::into_bytes), any::<u8>().prop_map(|byte| vec![byte])], 0..30),
            size in 1..6_usize,
        ) {
            let bytes = parts.concat();
            let mut text = LogText::default();
            let pushed: String = bytes.chunks(size).map(|chunk| text.push(chunk)).collect();
            prop_assert_eq!(pushed + &text.finish(), String::from_utf8_lossy(&bytes));
        }
    }
}
