//! The subresource `log`: the log of a pod, or the main log of a workload.

use axum::body::Body;
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::state::Attempt;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::control::AttemptState;
use protocol::ids::{AttemptNumber, Uid, WorkloadKey};
use protocol::workload::MAIN_CONTAINER;
use serde_json::Value;

use super::call::Call;
use super::object::name_of;
use super::read::existing;
use super::views::{main_container, worker_of};
use crate::Api;
use crate::errors::ApiError;
use crate::logs::{self, LogRequest, POLL_INTERVAL, Window};

pub async fn get(call: &Call) -> Result<Response, ApiError> {
    let params = &call.params;
    let (object, copy) = existing(call).await?;
    let workload = copy.ok_or_else(|| call.kind.not_found(&call.name))?.workload;
    let is_pod = call.kind.name == "Pod";
    let container = params.text("container").filter(|name| is_pod && !name.is_empty());
    let container = container.map(|name| other_container(&object, name)).transpose()?.flatten();
    let mut attempts = workload.attempts.iter().rev();
    let attempt = attempts.nth(usize::from(params.switch("previous")?));
    if attempt.is_none() && params.switch("previous")? {
        return Err(ApiError::Malformed(format!("workload {} has no previous attempt", workload.key)));
    }
    // As for a pod that is not scheduled. Clients take status 404 for the end of the pod.
    if is_pod && attempt.is_none() && !params.switch("follow")? {
        return Ok(logs::response(Body::empty()));
    }
    let request = LogRequest {
        attempt: attempt.map(|attempt| attempt.number),
        worker: worker_of(&call.name, &workload, attempt).filter(|_| is_pod),
        container,
        events: false,
        follow: params.switch("follow")?,
        window: Window::of(params)?,
    };
    let limit = params.parsed("limitBytes")?.unwrap_or(usize::MAX);
    let never_ran = attempt.is_some_and(|attempt| {
        attempt.ended_at.is_some() && attempt.running_at.is_none() && !attempt.reported.as_ref().is_some_and(has_log)
    });
    let mut log =
        logs::read(call.api.clone(), workload.key.clone(), request.clone()).await.map_err(|error| match error {
            // Clients would try again, and hide the reason for the failure meanwhile.
            ApiError::Unavailable(why) if is_pod && never_ran => {
                ApiError::Malformed(format!("pod {} has not started: {why}", call.name))
            }
            other => other,
        })?;
    if is_pod && request.follow && !params.switch("previous")? {
        let first = request.attempt.unwrap_or(workload.next_attempt());
        log = with_later_attempts(log, call.api.clone(), (workload.key.clone(), workload.uid), first, request);
    }
    Ok(logs::response(limited(log, limit)))
}

/// Continues a followed log after each interruption. Dagster's results are in the log of the last attempt.
fn with_later_attempts(
    log: Body,
    api: Api,
    workload: (WorkloadKey, Uid),
    first: AttemptNumber,
    mut request: LogRequest,
) -> Body {
    request.window.tail = None;
    let later = stream::try_unfold(first, move |last| {
        let (api, workload, request) = (api.clone(), workload.clone(), request.clone());
        async move {
            let Some(next) = attempt_after(&api, &workload, last).await? else { return Ok(None) };
            let log = Box::pin(logs::read(api, workload.0, LogRequest { attempt: Some(next), ..request })).await?;
            Ok::<_, ApiError>(Some((log.into_data_stream(), next)))
        }
    });
    Body::from_stream(log.into_data_stream().chain(later.map_err(axum::Error::new).try_flatten()))
}

/// Waits until the attempt that replaces an interrupted one runs. Returns `None` if there will be none, or not soon.
async fn attempt_after(
    api: &Api,
    (key, uid): &(WorkloadKey, Uid),
    last: AttemptNumber,
) -> Result<Option<AttemptNumber>, ApiError> {
    let uid = *uid;
    loop {
        let found = api.look(Consistency::Stale, key.clone(), move |_, workload| {
            let has_run =
                |attempt: &&Attempt| attempt.running_at.is_some() || attempt.reported.as_ref().is_some_and(has_log);
            let next = workload.attempts.iter().filter(has_run).map(|attempt| attempt.number).find(|next| *next > last);
            // A container may end long before its attempt does.
            let is_interrupted = workload.live_attempt().is_none_or(|live| live.number > last || live.stop.is_some());
            let goes_on =
                is_interrupted && !workload.phase.is_terminal() && !workload.cancel_requested && !workload.spec.hold;
            (workload.uid == uid).then_some((next, goes_on))
        });
        match found.await?.flatten() {
            Some((None, true)) => {}
            other => return Ok(other.and_then(|(next, _)| next)),
        }
        if api.settings().stopping.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return Err(ApiError::Unavailable("this replica stops".into()));
        }
    }
}

/// Returns true if an attempt's program has run, although it was never seen running.
fn has_log(state: &AttemptState) -> bool {
    matches!(state, AttemptState::Succeeded | AttemptState::Failed { exit_code: Some(_), .. })
}

/// Checks the name of a container. Returns `None` for the main one, which earlier releases always called `main`.
fn other_container(pod: &Value, name: &str) -> Result<Option<String>, ApiError> {
    let [containers, first] =
        ["containers", "initContainers"].map(|list| pod["spec"][list].as_array().map_or(&[][..], Vec::as_slice));
    let names: Vec<&str> = containers.iter().chain(first).filter_map(|container| container["name"].as_str()).collect();
    match names.iter().position(|own| *own == name) {
        Some(index) if index == main_container(pod) => Ok(None),
        Some(_) => Ok(Some(name.to_owned())),
        None if name == MAIN_CONTAINER => Ok(None),
        None => Err(ApiError::Malformed(format!(
            "container {name} is not valid for pod {}: it has {}",
            name_of(pod),
            names.join(", ")
        ))),
    }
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
