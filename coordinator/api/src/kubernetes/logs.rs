//! The subresource `log`: the log of a pod, or the main log of a workload.

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, stream};

use super::call::Call;
use super::read::existing;
use super::views::worker_of;
use crate::errors::ApiError;
use crate::logs::{self, LogRequest, Window};

pub async fn get(call: &Call) -> Result<Response, ApiError> {
    let params = &call.params;
    let workload = existing(call).await?.1.ok_or_else(|| call.kind.not_found(&call.name))?.workload;
    let mut attempts = workload.attempts.iter().rev();
    let attempt = attempts.nth(usize::from(params.switch("previous")?));
    if attempt.is_none() && params.switch("previous")? {
        return Err(ApiError::Malformed(format!("workload {} has no previous attempt", workload.key)));
    }
    let request = LogRequest {
        attempt: attempt.map(|attempt| attempt.number),
        worker: worker_of(&call.name, &workload, attempt).filter(|_| call.kind.name == "Pod"),
        follow: params.switch("follow")?,
        window: Window::of(params)?,
    };
    let limit = params.parsed("limitBytes")?.unwrap_or(usize::MAX);
    Ok(logs::response(limited(logs::read(call.api.clone(), workload.key.clone(), request).await?, limit)))
}

/// Returns at most `limit` bytes of a log.
fn limited(log: Body, limit: usize) -> Body {
    Body::from_stream(stream::unfold((log.into_data_stream(), limit), |(mut chunks, limit)| async move {
        (limit > 0).then_some(())?;
        let chunk = chunks.next().await?.map(|chunk| chunk.slice(..limit.min(chunk.len())));
        let rest = chunk.as_ref().map_or(0, |chunk| limit - chunk.len());
        Some((chunk, (chunks, rest)))
    }))
}
