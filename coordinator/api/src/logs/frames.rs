//! Sends a log as [`LogFrame`]s, each with the cursor from which a later request can continue.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::{Stream, StreamExt, stream};
use protocol::api::{LOG_FRAMES, LogFrame};

use super::cursor::Cursor;
use super::workload_log::{Interruption, WorkloadLog};
use super::{first_chunk_patience, response};
use crate::Api;
use crate::errors::ApiError;

/// The time that output may collect for each KiB of a cursor that is longer than its data, up to the longest.
const PAUSE_PER_KIB: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn respond(api: &Api, log: WorkloadLog, follow: bool) -> Result<Response, ApiError> {
    // A client that follows must know its attempt even if the response breaks off before any output.
    let start = log.cursor().map(|cursor| LogFrame { cursor: Some(cursor.encode()), ..LogFrame::default() });
    let mut frames = Box::pin(frames(log));
    let patience = first_chunk_patience(api, follow);
    let first = match tokio::time::timeout(patience, frames.next()).await.ok().flatten() {
        Some(Err(Interruption::Failed(error))) => return Err(error),
        first => first,
    };
    let heartbeat = api.settings().heartbeat;
    // Empty frames show clients and proxies that the connection is alive.
    let rest = stream::unfold(frames, move |mut frames| async move {
        let frame =
            tokio::time::timeout(heartbeat, frames.next()).await.unwrap_or_else(|_| Some(Ok(LogFrame::default())));
        Some((frame?, frames))
    });
    let lines = stream::iter(start.map(Ok).into_iter().chain(first)).chain(rest).map(|frame| {
        let frame = frame.unwrap_or_else(|interruption| match interruption {
            Interruption::Waiting(why) => LogFrame { waiting: Some(why.to_string()), ..LogFrame::default() },
            Interruption::Failed(why) => LogFrame { error: Some(why.to_string()), ..LogFrame::default() },
        });
        Ok::<_, Infallible>(serde_json::to_string(&frame).expect("a frame has only text keys") + "\n")
    });
    let mut response = response(Body::from_stream(lines));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(LOG_FRAMES));
    Ok(response)
}

/// Returns the frames up to the end or an interruption.
fn frames(log: WorkloadLog) -> impl Stream<Item = Result<LogFrame, Interruption>> {
    let frames = stream::unfold(Some((Box::new(log), Duration::ZERO)), async |open| {
        let (mut log, pause) = open?;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let data = match log.next().await {
            Ok(Some(data)) => data,
            Ok(None) => return Some((Ok(LogFrame { end: true, ..LogFrame::default() }), None)),
            Err(interruption) => return Some((Err(interruption), None)),
        };
        let cursor = log.cursor().map(Cursor::encode);
        let surplus_kib = cursor.as_ref().map_or(0, String::len).saturating_sub(data.len()) / 1024;
        let pause = (PAUSE_PER_KIB * surplus_kib as u32).min(LONGEST_PAUSE);
        Some((Ok(LogFrame { data: BASE64_STANDARD.encode(data), cursor, ..LogFrame::default() }), Some((log, pause))))
    });
    frames.fuse()
}
