//! `GET /logs/{ns}/{name}`: streams the log of an attempt as text, from the agent of its cluster or else from the store.

pub(crate) mod kept;
mod member_lines;
mod window;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use engine::state::{Attempt, Workload};
use futures_util::{StreamExt, stream};
use protocol::control::GroupPlacement;
use protocol::ids::{AttemptNumber, WorkloadKey};
use protocol::workload::{Framework, is_fixed};
use tokio::sync::mpsc;

use self::member_lines::MemberLines;
pub(crate) use self::window::Window;
use self::window::{Tail, filtered};
use super::Api;
use super::errors::ApiError;
use super::params::Params;
use super::workloads::tasks::status::completions;
use super::workloads::{key, no_workload};
use coordinator::handle::{Consistency, LogQuery};

/// How often to check whether a queued workload has got its first attempt.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for the first chunk of a followed log before the response begins. Errors within this time get a
/// proper HTTP status.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_secs(1);

/// The log that a request selects.
enum LogSource {
    Log {
        query: LogQuery,
        /// For a member of a batch attempt that has run, its lines in the attempt's log.
        lines: Option<MemberLines>,
        /// True if each line begins with the name of a member.
        is_merged: bool,
    },
    /// The workload waits for its first attempt.
    Pending,
    /// There is no such log, for this reason.
    NoLog(String),
}

/// The parameters of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogRequest {
    /// `None` selects the last attempt.
    pub attempt: Option<AttemptNumber>,
    pub worker: Option<u32>,
    /// Another container than the member's main one.
    pub container: Option<String>,
    /// True for the events of its pods.
    pub events: bool,
    pub follow: bool,
    pub window: Window,
}

/// `GET /logs/{ns}/{name}?follow=&attempt=&worker=&events=`, and the parameters of a [`Window`]. With `follow`, the response continues until
/// the attempt ends, and the log of a queued workload begins with its first attempt.
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Response, ApiError> {
    let key = key(path)?;
    let requested = LogRequest {
        attempt: params.parsed::<u32>("attempt")?.map(AttemptNumber),
        worker: params.parsed("worker")?,
        container: None,
        events: params.switch("events")?,
        follow: params.switch("follow")?,
        window: Window::of(&params)?,
    };
    Ok(response(read(api, key, requested).await?))
}

/// Opens a log.
pub(crate) async fn read(api: Api, key: WorkloadKey, requested: LogRequest) -> Result<Body, ApiError> {
    match find(&api, &key, requested.clone(), Consistency::Linearizable).await? {
        LogSource::Log { query, lines, is_merged } => {
            let read = async |query: LogQuery| {
                let log = match (open(&api, &key, query.clone()).await, lines.clone()) {
                    (Err(_), Some(lines)) => {
                        filtered(open(&api, &key, LogQuery { worker: None, ..query }).await?, lines)
                    }
                    (opened, _) => opened?,
                };
                Ok::<_, ApiError>(requested.window.by_time(log))
            };
            let Some(count) = requested.window.tail else { return read(query).await };
            let tail =
                Tail::of(read(LogQuery { follow: false, ..query.clone() }).await?, count, is_merged, query.follow)
                    .await?;
            Ok(filtered(read(query).await?, tail))
        }
        LogSource::Pending if requested.follow => {
            Ok(requested.window.by_time(wait_and_read(api, key, requested.clone())))
        }
        LogSource::Pending => Err(ApiError::NotFound(format!(
            "workload {key} has no log yet: it has not been placed; use follow=true to wait for it"
        ))),
        LogSource::NoLog(why) => Err(ApiError::NotFound(why)),
    }
}

/// Returns a log as a response that no browser takes for a page.
pub(crate) fn response(body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, body).into_response()
}

async fn find(
    api: &Api,
    key: &WorkloadKey,
    requested: LogRequest,
    consistency: Consistency,
) -> Result<LogSource, ApiError> {
    let found = api.look(consistency, key.clone(), move |_, workload| select_log(workload, &requested));
    found.await?.ok_or_else(|| no_workload(key))
}

fn select_log(workload: &Workload, requested: &LogRequest) -> LogSource {
    if let Some(why) = crate::workloads::schedules::no_log(workload) {
        return LogSource::NoLog(why);
    }
    if workload.spec.array.is_some() {
        return LogSource::NoLog(format!(
            "workload {} is an array, and each task has its own log: `tidewater logs --index N` reads one, and \
             `tidewater tasks` lists their names",
            workload.key
        ));
    }
    let completions = completions(workload).map_or(0, |completions| completions.total);
    let workers = |attempt: &Attempt| numbered_workers(workload, attempt);
    let attempts = &workload.attempts;
    let chosen = match requested.attempt {
        None => attempts.last(),
        Some(number) => attempts.iter().find(|a| a.number == number),
    };
    // An executor that replaces another gets the next number.
    let is_bounded = workload.spec.framework() != Ok(Framework::Spark);
    let beyond = |attempt: &&Attempt| is_bounded && requested.worker.is_some_and(|worker| worker >= workers(attempt));
    if let Some(attempt) = chosen.filter(beyond) {
        let (key, number) = (&workload.key, attempt.number);
        return LogSource::NoLog(match workers(attempt) {
            0 => format!("attempt {number} of workload {key} has no workers: leave the worker out"),
            1 => format!("attempt {number} of workload {key} has only worker 0"),
            count => format!("attempt {number} of workload {key} has workers 0 to {}", count - 1),
        });
    }
    match chosen {
        Some(attempt) => {
            let requested = &LogRequest { worker: requested.worker.filter(|_| !requested.events), ..requested.clone() };
            let query = LogQuery {
                cluster: attempt.cluster.clone(),
                attempt: workload.attempt_id(attempt.number),
                follow: requested.follow && attempt.ended_at.is_none() && !requested.events,
                worker: requested.worker,
                container: requested.container.clone(),
                events: requested.events,
                timestamps: requested.window.needs_times(),
            };
            let has_run = attempt.running_at.or(attempt.ended_at).is_some();
            let has_ranks = !protocol::log_excerpt::has_worker_logs(&workload.spec);
            let rank = requested.worker.filter(|_| has_run && has_ranks && requested.container.is_none());
            let lines = rank.map(|rank| MemberLines::new(attempt.full_placement(), completions, rank));
            let members = attempt.full_placement().iter().map(GroupPlacement::members).sum::<u32>().max(completions);
            let is_merged = protocol::log_excerpt::is_merged(&workload.spec, requested.worker, members > 1);
            LogSource::Log { query, lines, is_merged }
        }
        None if workload.phase.is_terminal() || !attempts.is_empty() => {
            let kept: Vec<String> = attempts.iter().map(|a| a.number.to_string()).collect();
            LogSource::NoLog(match kept.is_empty() {
                true => format!("workload {} ended before it was placed: it has no log", workload.key),
                false => format!("workload {} has only attempts {}", workload.key, kept.join(", ")),
            })
        }
        None => LogSource::Pending,
    }
}

/// Returns the number of members, without Ray's head and Spark's driver.
pub(crate) fn workers(attempt: &Attempt) -> u32 {
    attempt.full_placement().iter().filter(|group| !is_fixed(&group.group)).map(GroupPlacement::members).sum()
}

/// Returns the number of workers that a user can name. Those of a Job are its completions, which may be more than run
/// at once.
pub(crate) fn numbered_workers(workload: &Workload, attempt: &Attempt) -> u32 {
    workers(attempt).max(completions(workload).map_or(0, |completions| completions.total))
}

/// Opens a log. The agent's copy comes first, because it may be longer.
async fn open(api: &Api, key: &WorkloadKey, query: LogQuery) -> Result<Body, ApiError> {
    match open_at_agent(api, query.clone()).await {
        Err(error) if !query.follow => kept::read(api, &key.namespace, &query, error).await,
        opened => opened,
    }
}

/// Requests a log, and waits for its first chunk.
async fn open_at_agent(api: &Api, query: LogQuery) -> Result<Body, ApiError> {
    let cluster = query.cluster.clone();
    let patience = if query.follow { FIRST_CHUNK_TIMEOUT } else { api.settings().timeout };
    let mut chunks = api.handle().logs(query);
    let first = match tokio::time::timeout(patience, chunks.recv()).await {
        Ok(Some(Err(why))) => {
            return Err(ApiError::Unavailable(format!("cluster {cluster} could not provide the log: {why}")));
        }
        Ok(first) => first,
        Err(_) => None,
    };
    Ok(body(api.clone(), first, chunks))
}

type Chunk = Result<Vec<u8>, coordinator::handle::LogFailure>;

/// Returns the chunks as a response body. An error aborts the transfer, so that clients don't
/// mistake a part for the whole log.
fn body(api: Api, first: Option<Chunk>, chunks: mpsc::Receiver<Chunk>) -> Body {
    Body::from_stream(stream::unfold((api, first, chunks), |(api, first, mut chunks)| async move {
        let chunk = match first {
            Some(chunk) => chunk,
            None => tokio::select! {
                chunk = chunks.recv() => chunk?,
                () = api.settings().stopping.cancelled() => return None,
            },
        };
        let chunk = chunk.map(Bytes::from).map_err(std::io::Error::other);
        Some((chunk, (api, None, chunks)))
    }))
}

/// Returns the log of an attempt that does not exist yet.
fn wait_and_read(api: Api, key: WorkloadKey, requested: LogRequest) -> Body {
    let log = async move {
        loop {
            match find(&api, &key, requested.clone(), Consistency::Stale).await {
                Ok(LogSource::Log { query, .. }) => return body(api.clone(), None, api.handle().logs(query)),
                Ok(LogSource::Pending) => tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                    () = api.settings().stopping.cancelled() => return Body::empty(),
                },
                // The workload was cancelled or deleted before it ran, so its log is empty.
                Ok(LogSource::NoLog(_)) | Err(_) => return Body::empty(),
            }
        }
    };
    Body::from_stream(stream::once(log).flat_map(Body::into_data_stream))
}
