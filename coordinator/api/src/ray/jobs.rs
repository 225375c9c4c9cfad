//! Shows workloads as Ray's jobs, and stops and deletes them. Other workloads do not exist for this API.

use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use code_archive::Digest;
use coordinator::handle::Consistency;
use engine::commands::{Command, DeletionTarget};
use engine::lifecycle::Phase;
use engine::state::Workload;
use futures_util::{StreamExt, stream};
use protocol::ids::{Namespace, WorkloadKey, WorkloadName};
use serde_json::{Value, json};

use super::{Address, quoted};
use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::watch::WorkloadFilter;
use crate::workloads::scan::Scan;
use crate::workloads::{ignore_state, look_up, submit};

/// The most characters of an ID that a derived name keeps.
const KEPT_CHARACTERS: usize = 40;
const HASH_DIGITS: usize = 12;

/// Returns the workload of an ID. It is named as the ID if that is a valid name, and otherwise after it, with a hash.
/// So an ID can be used only once, however often its submission is repeated.
pub(super) fn key(namespace: &Namespace, id: &str) -> WorkloadKey {
    let name = WorkloadName::new(id).unwrap_or_else(|_| {
        let plain = |one: char| if one.is_ascii_alphanumeric() { one.to_ascii_lowercase() } else { '-' };
        let start: String = id.chars().take(KEPT_CHARACTERS).map(plain).collect();
        let name = format!("{}-{}", start.trim_end_matches('-'), &Digest::of(id.as_bytes()).hex()[..HASH_DIGITS]);
        WorkloadName::new(name.trim_start_matches('-')).expect("it is short, and has letters or digits at both ends")
    });
    WorkloadKey { namespace: namespace.clone(), name }
}

/// Returns the ID of a workload that came through this API. A copy under another name is not that job.
fn id_of(workload: &Workload) -> Option<&str> {
    let id = workload.spec.ray_job()?.submission_id.as_deref()?;
    (key(&workload.key.namespace, id) == workload.key).then_some(id)
}

/// Returns the job in a request's path.
pub(super) async fn find(api: &Api, Address { namespace, name, .. }: &Address) -> Result<WorkloadCopy, ApiError> {
    let key = key(namespace, name);
    api.note_objects([(&key, None)]);
    let found = look_up(api, key, Consistency::Linearizable).await?;
    found
        .filter(|copy| id_of(&copy.workload) == Some(name))
        .ok_or_else(|| ApiError::NotFound(format!("job {} does not exist in namespace {namespace}", quoted(name))))
}

/// Returns Ray's `JobStatus`. Only a workload that has ended for good has a final one.
fn status(workload: &Workload) -> &'static str {
    match workload.phase {
        Phase::Succeeded => "SUCCEEDED",
        Phase::Failed => "FAILED",
        Phase::Cancelled => "STOPPED",
        _ if workload.live_attempt().is_some_and(|attempt| attempt.running_at.is_some()) => "RUNNING",
        _ => "PENDING",
    }
}

/// Returns Ray's `JobDetails`, or `None` for another workload.
fn details(copy: &WorkloadCopy) -> Option<Value> {
    let workload = &copy.workload;
    let id = id_of(workload)?;
    let job = workload.spec.ray_job()?;
    let shown = copy.status();
    let has_exited = matches!(workload.phase, Phase::Succeeded | Phase::Failed);
    Some(json!({
        "type": "SUBMISSION",
        "submission_id": id,
        "entrypoint": workload.spec.ray.as_ref()?.entrypoint,
        "status": status(workload),
        "message": shown.message,
        "start_time": workload.submitted_at.0,
        "end_time": workload.ended_at.map(|at| at.0),
        "metadata": job.metadata,
        "runtime_env": job.environment(),
        "driver_exit_code": shown.attempts.last().filter(|_| has_exited).and_then(|attempt| attempt.exit_code),
    }))
}

/// `GET /api/jobs/{id}`
pub(super) async fn get(api: Api, address: Address) -> Result<Json<Option<Value>>, ApiError> {
    Ok(Json(details(&find(&api, &address).await?)))
}

/// `GET /api/jobs/`. The client can't ask for pages, so the list is written as it reads.
pub(super) async fn list(api: Api, address: Address) -> Result<Response, ApiError> {
    let filter =
        WorkloadFilter { namespace: Some(address.namespace), name: None, tenant: api.tenant(), with_tasks: false };
    let scan = Scan::begin(&api, filter, None, Consistency::Linearizable).await?;
    let batches = stream::try_unfold((scan, ""), move |(scan, separator)| {
        let api = api.clone();
        async move { api.compute(move || write_batch(scan, separator)).await? }
    });
    let bracket = |text: &str| stream::iter([Ok(text.to_owned())]);
    let body = Body::from_stream(bracket("[").chain(batches).chain(bracket("]")));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// A list that is being written, and the text that precedes its next job.
type Position = (Scan, &'static str);

fn write_batch(mut scan: Scan, mut separator: &'static str) -> Result<Option<(String, Position)>, ApiError> {
    if scan.is_done() {
        return Ok(None);
    }
    let mut text = String::new();
    for job in scan.next_batch()?.copies.iter().filter_map(details) {
        text.extend([separator, &job.to_string()]);
        separator = ",";
    }
    Ok(Some((text, (scan, separator))))
}

/// `POST /api/jobs/{id}/stop`
pub(super) async fn stop(api: Api, address: Address, dry_run: DryRun) -> Result<Json<Value>, ApiError> {
    let workload = find(&api, &address).await?.workload;
    let is_stopped = !workload.phase.is_terminal();
    if is_stopped {
        let command = Command::CancelBy { key: workload.key.clone(), user: String::new(), is_immediate: false };
        Box::pin(submit(&api, dry_run, &command, ignore_state)).await?;
    }
    Ok(Json(json!({"stopped": is_stopped})))
}

/// `DELETE /api/jobs/{id}`. As in Ray, the job must have ended.
pub(super) async fn delete(api: Api, address: Address, dry_run: DryRun) -> Result<Json<Value>, ApiError> {
    let workload = find(&api, &address).await?.workload;
    if !workload.phase.is_terminal() {
        let id = address.name;
        let text = format!("job {id} is {}: stop it with `ray job stop {id}` before you delete it", status(&workload));
        return Err(ApiError::Conflict(text));
    }
    let what = DeletionTarget::Workload { key: workload.key.clone(), uid: Some(workload.uid) };
    Box::pin(submit(&api, dry_run, &Command::DeleteExactly { what, version: None }, ignore_state)).await?;
    if workload.has_finalizers() {
        let text =
            format!("job {} is deleted once the finalizers of workload {} are removed", address.name, workload.key);
        return Err(ApiError::Conflict(text));
    }
    Ok(Json(json!({"deleted": true})))
}
