//! Following the log of a workload across lost connections and several attempts, without repeating
//! output.

mod observed;
mod seen_lines;
mod tasks;

use std::time::{Duration, UNIX_EPOCH};

use protocol::api::WorkloadObject;
use protocol::ids::{UnixMs, WorkloadKey};
use protocol::log_excerpt;
use protocol::log_lines::LinePrefix;
use tidewater_client::{Change, Changes, Client, ClientError, LogQuery, LogWindow, Scope};

use crate::exit::Failure;
use crate::render::progress;
use crate::render::workload::{is_terminal, tasks_of};
use observed::{SeenBytes, SeenLog};
use seen_lines::{SeenLines, Tail};
pub use tasks::TaskLogs;

/// The pause before a stream that ended early is opened again. It doubles while there is no new
/// output.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The maximum pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The attempts to follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstAttempt {
    /// All attempts from the first one.
    First,
    /// The last attempt and all later ones.
    Last,
    /// A single attempt.
    Only(u32),
}

/// The next step after a followed log has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequel {
    /// The selected attempts have ended.
    Nothing,
    /// The workload goes on as tasks, which have logs of their own.
    Tasks,
    /// It is a schedule, whose runs have logs of their own.
    Runs,
}

/// Selects a part of a workload's log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    pub from: FirstAttempt,
    pub worker: Option<u32>,
    /// Without it, only one attempt is read, as far as it has got.
    pub follow: bool,
    pub window: LogWindow,
}

/// Lets lines begin with `[name] `, if there is a name.
pub fn named_lines(name: Option<impl std::fmt::Display>) -> LinePrefix {
    LinePrefix::new(name.map(|name| format!("[{name}] ")).unwrap_or_default())
}

impl LogOptions {
    /// Passes this part of a log to `write`.
    pub async fn read(
        self,
        client: &Client,
        key: &WorkloadKey,
        mut write: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Sequel> {
        if self.follow {
            return logs(client, key, self, write).await;
        }
        let attempt = if let FirstAttempt::Only(number) = self.from { Some(number) } else { None };
        let log = client.logs_within(key, LogQuery { attempt, worker: self.worker, follow: false }, self.window);
        let mut bytes = progress::with_spinner("waiting for the server", log).await?;
        while let Some(chunk) = bytes.next().await? {
            write(&chunk)?;
        }
        Ok(Sequel::Nothing)
    }
}

/// Passes the log of a workload, or of one worker, to `write` as it arrives. Returns when the
/// workload or the selected attempt has ended.
async fn logs(
    client: &Client,
    key: &WorkloadKey,
    LogOptions { from, worker, mut window, .. }: LogOptions,
    mut write: impl FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<Sequel> {
    // This reports a missing workload at once. The watch would wait for it forever.
    let mut object = client.get(key).await?;
    let mut changes = client.changes(Scope::Workload(key.clone()));
    let mut attempt = match from {
        // The first attempts may no longer be on record.
        FirstAttempt::First => numbers(&object).next().unwrap_or(1),
        FirstAttempt::Last => last(&object).max(1),
        FirstAttempt::Only(n) => n,
    };
    loop {
        // All lines of an attempt that begins later are new.
        window.tail = window.tail.filter(|_| has_begun(&object, attempt));
        // An attempt has no log before it runs, and its cluster would return an error instead of
        // waiting.
        while !has_begun(&object, attempt) {
            if object.spec.schedule.is_some() {
                return Ok(Sequel::Runs);
            }
            if is_terminal(&object) && last(&object) >= attempt {
                break;
            }
            if is_terminal(&object) || tasks_of(&object).is_some() {
                return match from {
                    _ if object.spec.array.is_some() => Ok(Sequel::Tasks),
                    FirstAttempt::Only(n) => Err(Failure::Workload(format!("{} has no attempt {n}", key.name)).into()),
                    _ => Ok(tasks_of(&object).map_or(Sequel::Nothing, |_| Sequel::Tasks)),
                };
            }
            object = next(&mut changes, key).await?;
        }
        let mut seen = unread(&object, worker, window);
        follow_attempt(client, key, (attempt, worker), window, &mut seen, &mut write).await?;
        write(&seen.finish())?;
        window.tail = None;
        if matches!(from, FirstAttempt::Only(_)) {
            return Ok(Sequel::Nothing);
        }
        attempt += 1;
        let Some(latest) = unless_expired(client, key).await? else { return Ok(Sequel::Nothing) };
        object = latest;
    }
}

/// Returns the number of the last attempt; 0 if there is none.
fn last(object: &WorkloadObject) -> u32 {
    numbers(object).last().unwrap_or(0)
}

/// Returns the numbers of the attempts on record, oldest first.
fn numbers(object: &WorkloadObject) -> impl Iterator<Item = u32> {
    object.status.iter().flat_map(|status| &status.attempts).map(|attempt| attempt.id.number.0)
}

/// Returns true if an attempt has run or ended. That is also so if there is a later one.
fn has_begun(object: &WorkloadObject, number: u32) -> bool {
    let attempt = object.status.iter().flat_map(|s| &s.attempts).find(|a| a.id.number.0 == number);
    last(object) > number || attempt.is_some_and(|a| a.running_at.is_some() || a.ended_at.is_some())
}

/// Returns true if an attempt produces no more output.
async fn has_ended(client: &Client, key: &WorkloadKey, number: u32) -> Result<bool, ClientError> {
    let Some(object) = unless_expired(client, key).await? else { return Ok(true) };
    let attempt = object.status.iter().flat_map(|s| &s.attempts).find(|a| a.id.number.0 == number);
    Ok(is_terminal(&object) || attempt.is_none_or(|attempt| attempt.ended_at.is_some()))
}

/// Gets a workload again. With a short time to live, its record may be gone as soon as its log ends.
pub async fn unless_expired(client: &Client, key: &WorkloadKey) -> Result<Option<WorkloadObject>, ClientError> {
    match client.get(key).await {
        Err(ClientError::Refused { status, .. }) if status.code == 404 => Ok(None),
        other => other.map(Some),
    }
}

/// Waits for the next change of a workload.
async fn next(changes: &mut Changes, key: &WorkloadKey) -> anyhow::Result<WorkloadObject> {
    loop {
        match changes.next().await? {
            Change::Updated(object) if object.metadata.name == key.name => return Ok(*object),
            Change::Deleted(object) if object.metadata.name == key.name => {
                return Err(Failure::Workload(format!("{} was deleted", key.name)).into());
            }
            _ => {}
        }
    }
}

/// Returns the record of a log of which nothing was written yet.
fn unread(object: &WorkloadObject, worker: Option<u32>, window: LogWindow) -> SeenLog {
    let spec = &object.spec;
    let members: u64 = spec.gang().iter().map(|need| u64::from(need.count)).sum();
    let completions = object.status.as_ref().and_then(|status| status.completions.as_ref());
    let has_members = members > 1 || completions.is_some_and(|job| job.total > 1) || spec.elastic().count() > 0;
    let is_merged = log_excerpt::is_merged(spec, worker, has_members);
    let now = || UnixMs(UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u64));
    let tail =
        window.tail.map(|lines| Tail { requested_at: now(), is_empty: lines == 0, keeps_times: window.timestamps });
    match is_merged || tail.is_some() || window.timestamps {
        true => SeenLog::Lines(SeenLines::new(is_merged, tail)),
        false => SeenLog::Bytes(SeenBytes::default()),
    }
}

/// Follows the log of an attempt to its end. If the connection is lost, the log is read again from
/// the start, and what was already written is skipped. So it is if the stream ends while the
/// attempt continues, which happens when a server shuts down.
async fn follow_attempt(
    client: &Client,
    key: &WorkloadKey,
    (attempt, worker): (u32, Option<u32>),
    mut window: LogWindow,
    seen: &mut SeenLog,
    write: &mut impl FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    window.timestamps |= window.tail.is_some();
    let mut pause = FIRST_PAUSE;
    loop {
        let mut stream =
            match client.logs_within(key, LogQuery { attempt: Some(attempt), worker, follow: true }, window).await {
                Ok(stream) => Some(stream),
                // The log of a worker disappears with the worker, shortly before its attempt has ended.
                Err(ClientError::Refused { .. }) if !seen.is_empty() && has_ended(client, key, attempt).await? => {
                    return Ok(());
                }
                Err(ClientError::Refused { .. }) if !seen.is_empty() => None,
                Err(error) => return Err(error.into()),
            };
        // The tail would be another one next time, and lines before it would be lost.
        window.tail = None;
        if stream.is_some() {
            seen.rewind();
        }
        while let Some(stream) = &mut stream {
            match stream.next().await {
                Ok(Some(chunk)) => {
                    let fresh = seen.take(&chunk);
                    if !fresh.is_empty() {
                        write(&fresh)?;
                        pause = FIRST_PAUSE;
                    }
                }
                Ok(None) if has_ended(client, key, attempt).await? => return Ok(()),
                Ok(None) => break,
                Err(ClientError::Unreachable { .. }) => break,
                Err(e) => return Err(e.into()),
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}
