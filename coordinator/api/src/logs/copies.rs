//! Opens a copy of an attempt's log: that of its agent, which may be longer, or else the kept one.

use std::fmt;
use std::io::BufRead;

use axum::body::Bytes;
use coordinator::handle::{LogFailure, LogQuery};
use futures_util::stream::{self, BoxStream, StreamExt};
use history::logs::Part;
use protocol::ids::ClusterName;
use protocol::log_excerpt::is_gap_note;
use protocol::log_lines::LineFilter;
use protocol::log_position::LogHints;
use tokio::sync::mpsc;

use super::member_lines::MemberLines;
use super::select::Selected;
use crate::Api;
use crate::errors::ApiError;
use crate::shares::Resource;

/// The size of the parts in which a kept log is passed on.
const CHUNK: usize = 64 * 1024;

/// The reason why a log can't be read, or not any further.
#[derive(Debug)]
pub(crate) enum Unreadable {
    /// Its agent has not provided it. `of_store` says why there is no kept copy, if one was looked for.
    Agent { cluster: ClusterName, failure: LogFailure, of_store: Option<String> },
    /// The request can't be served.
    Api(ApiError),
}

impl Unreadable {
    /// Returns true if its agent has no such log.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Agent { failure: LogFailure::NoLog | LogFailure::NoWorkerLog, .. })
    }

    pub(super) fn of_agent(query: &LogQuery, failure: LogFailure) -> Self {
        Self::Agent { cluster: query.cluster.clone(), failure, of_store: None }
    }
}

/// The short form, for a note within a log.
impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent { failure, .. } => failure.fmt(f),
            Self::Api(error) => error.fmt(f),
        }
    }
}

impl From<ApiError> for Unreadable {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl From<Unreadable> for ApiError {
    fn from(why: Unreadable) -> Self {
        match why {
            Unreadable::Api(error) => error,
            Unreadable::Agent { cluster, failure, of_store } => {
                let of_store = of_store.map(|why| format!("; {why}")).unwrap_or_default();
                Self::Unavailable(format!("cluster {cluster} could not provide the log: {failure}{of_store}"))
            }
        }
    }
}

/// The lines of a log, which begin with their times.
pub(super) type Chunks = BoxStream<'static, Result<Bytes, LogFailure>>;

/// An open copy.
pub(super) struct LogCopy {
    chunks: Chunks,
    pub is_kept: bool,
    /// The text of a kept copy that stands in for an agent which is out of reach.
    stand_in: Option<Bytes>,
}

impl LogCopy {
    /// Returns the next chunk, or `None` at the end. The call may be cancelled.
    pub async fn next_chunk(&mut self) -> Option<Result<Bytes, LogFailure>> {
        // A long log always has another chunk ready, and would keep all other requests from its thread.
        tokio::task::yield_now().await;
        self.chunks.next().await
    }

    /// Returns true if this copy lacks lines that the agent may still have.
    pub fn may_be_shorter_than_agents(&self) -> bool {
        let Some(text) = &self.stand_in else { return false };
        BufRead::split(&text[..], b'\n').map_while(Result::ok).any(|line| line.ends_with(b"]") && is_gap_note(&line))
    }
}

/// Opens the agent's copy, or the kept one if the agent lacks it or is silent.
pub(super) async fn open(api: &Api, log: &Selected, hints: LogHints) -> Result<LogCopy, Unreadable> {
    let query = &log.query;
    let mut opened = open_at_agent(api, query.clone(), hints).await?;
    let lacks_log = matches!(opened, AgentLog::Failed(LogFailure::NoWorkerLog | LogFailure::NoLog));
    if let Some(lines) = log.lines.clone().filter(|_| lacks_log) {
        // Hints would name no member of the merged log.
        let all = open_at_agent(api, LogQuery { worker: None, ..query.clone() }, LogHints::default()).await?;
        if let AgentLog::Open(chunks) = all {
            opened = AgentLog::Open(only_member(chunks, lines));
        }
    }
    let of_agent = |chunks| Ok(LogCopy { chunks, is_kept: false, stand_in: None });
    match opened {
        AgentLog::Open(chunks) => of_agent(chunks),
        AgentLog::Silent(chunks) => open_kept(api, log).await.or_else(|_| of_agent(chunks)),
        AgentLog::Failed(failure) => match open_kept(api, log).await {
            Ok(kept) if lacks_log => Ok(LogCopy { stand_in: None, ..kept }),
            Ok(kept) => Ok(kept),
            Err(of_store) => Err(Unreadable::Agent { cluster: query.cluster.clone(), failure, of_store }),
        },
    }
}

enum AgentLog {
    Open(Chunks),
    /// Nothing has come so far.
    Silent(Chunks),
    Failed(LogFailure),
}

/// Requests a log, and waits a little for its first chunk.
async fn open_at_agent(api: &Api, query: LogQuery, hints: LogHints) -> Result<AgentLog, ApiError> {
    let share = api.take(Resource::Logs, 1)?;
    let mut chunks = api.handle().logs_with(query, hints);
    let first = tokio::time::timeout(api.settings().timeout * 3 / 5, chunks.recv()).await;
    let rest = stream::unfold((chunks, share), async |(mut chunks, share): (mpsc::Receiver<_>, _)| {
        let chunk: Result<Vec<u8>, LogFailure> = chunks.recv().await?;
        Some((chunk.map(Bytes::from), (chunks, share)))
    });
    Ok(match first {
        Ok(Some(Err(failure))) => AgentLog::Failed(failure),
        Ok(first) => AgentLog::Open(stream::iter(first.map(|first| first.map(Bytes::from))).chain(rest).boxed()),
        Err(_) => AgentLog::Silent(rest.boxed()),
    })
}

/// Opens the kept copy. The error says why there is none, unless none can be expected.
pub(super) async fn open_kept(api: &Api, log: &Selected) -> Result<LogCopy, Option<String>> {
    let query = &log.query;
    let store = api.settings().logs.as_ref().filter(|_| log.has_ended && query.container.is_none()).ok_or(None)?;
    let part = match query.worker {
        _ if query.events => Part::Events,
        Some(worker) if log.lines.is_none() => Part::Worker(worker),
        _ => Part::Main,
    };
    // It is in memory until its client has read it.
    let text = store.get(&log.namespace, query.attempt, part).await.map_err(|error| error.to_string())?;
    let text = text.ok_or_else(|| "this coordinator has no copy".to_owned())?;
    let share = api.take(Resource::Transfers, text.len() as u64 >> 20).map_err(|error| error.to_string())?;
    let stand_in = Some(text.clone());
    let chunks = stream::iter((0..text.len()).step_by(CHUNK)).map(move |start| {
        let _share = &share;
        Ok(Bytes::copy_from_slice(&text[start..text.len().min(start + CHUNK)]))
    });
    let chunks = match log.lines.clone() {
        Some(lines) => only_member(chunks.boxed(), lines),
        None => chunks.boxed(),
    };
    Ok(LogCopy { chunks, is_kept: true, stand_in })
}

fn only_member(chunks: Chunks, lines: MemberLines) -> Chunks {
    let mut filter = LineFilter::new(lines);
    let filtered = chunks.map(Some).chain(stream::iter([None])).map(move |chunk| match chunk {
        Some(chunk) => chunk.map(|chunk| filter.pass(&chunk).into()),
        None => Ok(filter.finish().into()),
    });
    filtered.boxed()
}
