//! `GET /logs/{ns}/{name}`: streams a log from the agent of its cluster, or else from the store (`docs/design/logs.md`).
//!
//! A response is plain text, or frames with cursors. Either way it ends normally only if the log is complete.

mod attempt_log;
mod copies;
mod cursor;
mod frames;
pub(crate) mod kept;
mod member_lines;
mod select;
mod tail;
mod window;
mod workload_log;

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use coordinator::handle::Consistency;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::{AttemptNumber, WorkloadKey};

pub(crate) use self::attempt_log::AttemptLog;
use self::attempt_log::shutting_down;
pub(crate) use self::copies::Unreadable;
use self::cursor::Cursor;
pub(crate) use self::select::{LogRequest, Selected, check_has_logs, numbered_workers, workers};
pub(crate) use self::window::Window;
use self::workload_log::WorkloadLog;
use super::Api;
use super::errors::ApiError;
use super::params::Params;
use super::workloads::key;

/// How often to check whether a queued workload has got its first attempt.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for the first chunk of a followed log before the response begins. Errors within this time get a
/// proper HTTP status.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_secs(1);

/// `GET /logs/{ns}/{name}?follow=&attempt=&worker=&events=&cursor=&fromAttempt=`, and the parameters of a [`Window`]. With
/// `follow`, the response continues until the attempt ends, and the log of a queued workload begins with its first
/// attempt. With `cursor` and without `attempt`, it continues until the workload ends.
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
    let first = params.parsed::<u32>("fromAttempt")?.map(AttemptNumber);
    let follow = requested.follow;
    if first.is_some() && (!follow || requested.attempt.is_some() || params.given("cursor").is_none()) {
        return Err(ApiError::Malformed(
            "parameter fromAttempt needs follow=true and cursor, and excludes attempt".into(),
        ));
    }
    if requested.events {
        select::check_has_pods(&api, &key, requested.clone()).await?;
    }
    let Some(cursor) = params.given("cursor") else { return Ok(response(read(api, key, requested).await?)) };
    let cursor = Some(cursor).filter(|cursor| !cursor.is_empty()).map(Cursor::decode).transpose()?;
    let log = WorkloadLog::open(api.clone(), key, requested, first, cursor).await?;
    Box::pin(frames::respond(&api, log, follow)).await
}

/// Opens the log of one attempt as plain text. A later error aborts the transfer, so that clients don't mistake a part
/// for the whole log.
pub(crate) async fn read(api: Api, key: WorkloadKey, requested: LogRequest) -> Result<Body, ApiError> {
    let selected = select::find(&api, &key, requested.clone(), Consistency::Linearizable).await?;
    let patience = if selected.is_some() { first_chunk_patience(&api, requested.follow) } else { Duration::ZERO };
    let log = stream::once(open(api, key, requested, selected)).map_ok(|log| {
        stream::try_unfold(log, async |log| {
            let Some(mut log) = log else { return Ok(None) };
            Ok::<_, ApiError>(log.next().await?.map(|bytes| (bytes, Some(log))))
        })
    });
    let mut chunks = Box::pin(log.try_flatten().try_filter(|bytes| std::future::ready(!bytes.is_empty())).fuse());
    let first = tokio::time::timeout(patience, chunks.try_next()).await.unwrap_or(Ok(None))?;
    Ok(Body::from_stream(stream::iter(first.map(Ok)).chain(chunks)))
}

/// Waits for the workload's first attempt, unless it has one. Returns `None` if it never gets one, so that its log is empty.
async fn open(
    api: Api,
    key: WorkloadKey,
    mut requested: LogRequest,
    mut selected: Option<Selected>,
) -> Result<Option<Box<AttemptLog>>, ApiError> {
    loop {
        if let Some(selected) = selected {
            return Ok(Some(Box::new(AttemptLog::new(api, selected, requested.window, Default::default()))));
        }
        requested.window.tail = None;
        let pause = api.settings().stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL));
        pause.await.ok_or_else(shutting_down)?;
        selected = match select::find(&api, &key, requested.clone(), Consistency::Stale).await {
            Err(ApiError::NotFound(_)) => return Ok(None),
            found => found?,
        };
    }
}

fn first_chunk_patience(api: &Api, follow: bool) -> Duration {
    if follow { FIRST_CHUNK_TIMEOUT } else { api.settings().timeout }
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
