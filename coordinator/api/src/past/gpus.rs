//! The GPUs of workloads: who holds idle ones now, and how those of one attempt have worked.

use axum::Json;
use axum::extract::{Path, Query};
use coordinator::handle::{Consistency, View};
use engine::state::Workload;
use history::Samples;
use protocol::api::history::{GpuHistory, GpuHolder};
use protocol::ids::AttemptNumber;

use crate::Api;
use crate::errors::ApiError;
use crate::params::Params;
use crate::workloads::{key, no_workload};

/// `GET /top`
pub async fn top(api: Api) -> Result<Json<Vec<GpuHolder>>, ApiError> {
    holders(&api).await.map(Json)
}

/// Returns the workloads with GPUs that the request's user may see, those with the most idle ones first.
pub(crate) async fn holders(api: &Api) -> Result<Vec<GpuHolder>, ApiError> {
    let copy =
        |view: &View<'_>| (view.state.clone(), view.fleet.map(|fleet| fleet.readings()).unwrap_or_default(), view.now);
    let (state, readings, now) = api.read(Consistency::Stale, copy).await?;
    let (samples, tenant) = (api.settings().samples.clone(), api.tenant());
    api.compute(move || {
        samples.holders(&state, &readings, now, |workload| {
            tenant.as_ref().is_none_or(|tenant| tenant.sees(&state, workload))
        })
    })
    .await
}

/// `GET …/workloads/{name}/gpus?attempt=N`
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Json<GpuHistory>, ApiError> {
    let key = key(path)?;
    let number = params.parsed("attempt")?.map(AttemptNumber);
    let samples = api.settings().samples.clone();
    let found =
        api.look_aside(params.consistency()?, key.clone(), move |_, workload| of_attempt(&samples, workload, number));
    found.await?.ok_or_else(|| no_workload(&key))?.map(Json)
}

/// Returns the series of an attempt, by default of the last one.
pub(crate) fn of_attempt(
    samples: &Samples,
    workload: &Workload,
    number: Option<AttemptNumber>,
) -> Result<GpuHistory, ApiError> {
    let key = &workload.key;
    if workload.delegates() && workload.attempts.is_empty() {
        return Err(ApiError::Conflict(format!(
            "workload {key} has no GPUs of its own: name one of its tasks or runs"
        )));
    }
    let last = workload
        .attempts
        .last()
        .ok_or_else(|| ApiError::Conflict(format!("workload {key} has not been placed")))?
        .number;
    if number > Some(last) {
        return Err(ApiError::NotFound(format!("the last attempt of workload {key} is {last}")));
    }
    Ok(samples.gpus(workload.attempt_id(number.unwrap_or(last)))?)
}
