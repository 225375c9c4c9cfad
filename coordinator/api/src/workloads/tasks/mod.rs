//! The tasks of arrays, and of Jobs whose remaining indexes run by themselves: their `status`, their `list`, and the
//! requests that rerun and cancel them.

pub mod list;
pub mod status;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::HeaderMap;
use coordinator::handle::{Consistency, View};
use engine::commands::{Command, Outcome};
use protocol::api::{CancelTasksRequest, RerunRequest, RerunResult, WorkloadObject};
use protocol::ids::{Uid, WorkloadKey};
use protocol::workload::IndexSet;

use super::{end, key, no_workload, requester, submit};
use crate::Api;
use crate::archive::find;
use crate::body::RequestBody;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::params::Params;

/// `POST …/namespaces/{ns}/workloads/{name}/rerun`
pub async fn rerun(
    api: Api,
    Path(path): Path<(String, String)>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<(HeaderMap, Json<RerunResult>), ApiError> {
    let key = key(path)?;
    let RerunRequest { indexes, request_id, mut changes } = body.parse_or_default()?;
    let uid = target(&api, &key, indexes.as_ref()).await?;
    let wanted = indexes.clone();
    let specs = api.look_aside(Consistency::Stale, key.clone(), move |_, array| {
        let tasks = array.tasks.as_ref()?;
        Some(tasks.specs_for(&tasks.to_rerun(wanted.as_ref())).collect())
    });
    let specs = specs.await?.flatten().unwrap_or_default();
    let warnings = Box::pin(super::rerun::admit_tasks(&api, &key, specs, &mut changes)).await.map_err(as_conflict)?;
    let changes = (!changes.is_empty()).then(|| Box::new(changes));
    let command = Command::Rerun { key, uid, indexes, request: request_id, changes };
    match submit(&api, dry_run, &command, |outcome: &Outcome, _: &View<'_>| outcome.clone())
        .await
        .map_err(as_conflict)?
    {
        Outcome::Rerun { tasks, .. } => Ok((super::warning_headers(&warnings), Json(RerunResult { tasks }))),
        other => Err(ApiError::Unavailable(format!("unexpected result of a rerun: {other:?}"))),
    }
}

/// `POST …/namespaces/{ns}/workloads/{name}/tasks/cancel?now=true&user=NAME&reason=TEXT`. It has a path of its own, because an
/// older coordinator would ignore a new parameter of `cancel`, and end the whole workload.
pub async fn cancel(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Json<WorkloadObject>, ApiError> {
    let key = key(path)?;
    let CancelTasksRequest { indexes } = body.parse()?;
    let uid = target(&api, &key, Some(&indexes)).await?;
    let user = requester(&params)?;
    let command = Command::CancelTasks { key: key.clone(), uid, indexes, user, is_immediate: params.switch("now")? };
    let command = super::with_reason(command, &params)?;
    end(&api, dry_run, &command, &key).await.map_err(as_conflict)?.map(Json).ok_or_else(|| no_workload(&key))
}

/// These requests have no object that could be invalid: they don't suit the state of the workload.
fn as_conflict(error: ApiError) -> ApiError {
    let ApiError::Invalid { faults, .. } = error else { return error };
    ApiError::Conflict(faults.into_iter().map(|fault| fault.problem).collect::<Vec<_>>().join("; "))
}

/// Returns the UID of the workload that a request changes, and names the indexes in the audit log.
async fn target(api: &Api, key: &WorkloadKey, indexes: Option<&IndexSet>) -> Result<Uid, ApiError> {
    api.note_objects(indexes.map(|indexes| (format!("{key}[{indexes}]"), None)));
    let wanted = key.clone();
    let tenant = api.tenant();
    let uid = move |view: &View<'_>| Some(find(view.state, &wanted, tenant.as_deref())?.uid());
    api.read(Consistency::Linearizable, uid).await?.ok_or_else(|| no_workload(key))
}
