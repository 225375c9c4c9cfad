//! The subresource `log`: the log of a pod, or the main log of a workload.

use std::collections::VecDeque;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::AttemptNumber;
use protocol::workload::is_fixed;

use super::call::Call;
use super::read::existing;
use super::views::{index_count, is_bare_pod, member_of};
use crate::errors::ApiError;
use crate::logs::{self, LogRequest};
use crate::workloads::warning_headers;

/// The largest `tailLines`. The start of each of these lines is remembered.
const MAX_TAIL: usize = 1_000_000;

pub async fn get(call: &Call) -> Result<Response, ApiError> {
    let (params, api) = (&call.params, &call.api);
    let workload = existing(call).await?.1.ok_or_else(|| call.kind.not_found(&call.name))?.workload;
    let mut attempts = workload.attempts.iter().rev();
    let attempt = attempts.nth(usize::from(params.switch("previous")?));
    if attempt.is_none() && params.switch("previous")? {
        return Err(ApiError::Malformed(format!("workload {} has no previous attempt", workload.key)));
    }
    let has_head = attempt.is_some_and(|attempt| attempt.placement.iter().any(|group| is_fixed(&group.group)));
    // The main log is that of Ray's head, Spark's driver or the only member.
    let has_workers =
        has_head || index_count(&workload) > Some(1) || attempt.is_some_and(|attempt| logs::workers(attempt) > 1);
    let member = member_of(&call.name).filter(|_| call.kind.name == "Pod" && has_workers && !is_bare_pod(&workload));
    let worker = member.and_then(|(_, member)| member.checked_sub(u32::from(has_head)));
    let attempt: Option<AttemptNumber> = attempt.map(|attempt| attempt.number);
    let open = |follow| logs::read(api.clone(), workload.key.clone(), LogRequest { attempt, worker, follow });
    let skipped = match params.parsed::<usize>("tailLines")? {
        Some(lines @ ..=MAX_TAIL) => start_of_tail(open(false).await?, lines).await?,
        Some(_) => return Err(ApiError::Malformed(format!("parameter tailLines: write at most {MAX_TAIL}"))),
        None => 0,
    };
    let limit = params.parsed("limitBytes")?.unwrap_or(usize::MAX);
    let body = part(open(params.switch("follow")?).await?, skipped, limit);
    let has_times = params.switch("timestamps")? || params.text("sinceSeconds").or(params.text("sinceTime")).is_some();
    let warnings =
        Vec::from_iter(has_times.then(|| "logs have no times here, so --since and --timestamps are ignored".into()));
    Ok((warning_headers(&warnings), logs::response(body)).into_response())
}

/// Returns the offset of the last lines of a log.
async fn start_of_tail(log: Body, lines: usize) -> Result<usize, ApiError> {
    let (mut chunks, mut starts, mut offset, mut at_start) = (log.into_data_stream(), VecDeque::new(), 0, true);
    while let Some(chunk) = chunks.try_next().await.map_err(|error| ApiError::Unavailable(error.to_string()))? {
        for byte in chunk {
            if at_start {
                starts.push_back(offset);
                if starts.len() > lines {
                    starts.pop_front();
                }
            }
            (offset, at_start) = (offset + 1, byte == b'\n');
        }
    }
    Ok(starts.front().copied().unwrap_or(offset))
}

/// Returns at most `limit` bytes of a log, after the first `skipped`.
fn part(log: Body, skipped: usize, limit: usize) -> Body {
    Body::from_stream(stream::unfold(
        (log.into_data_stream(), skipped, limit),
        |(mut chunks, skipped, limit)| async move {
            (limit > 0).then_some(())?;
            let chunk = match chunks.next().await? {
                Ok(chunk) => chunk,
                Err(error) => return Some((Err(error), (chunks, 0, 0))),
            };
            let start = skipped.min(chunk.len());
            let length = limit.min(chunk.len() - start);
            Some((Ok(chunk.slice(start..start + length)), (chunks, skipped - start, limit - length)))
        },
    ))
}
