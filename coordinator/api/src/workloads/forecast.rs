//! Forecasts: `GET …/workloads/{name}/forecast` and `POST /whatif`. The state is copied on the core's
//! thread, and the future is simulated on another one.

use axum::Json;
use axum::extract::{Path, Query};
use engine::ahead::{Changes, Edit, Forecast, forecast, whatif};
use engine::capacity::Capacity;
use engine::plan::PlannerMemory;
use protocol::ids::UnixMs;
use serde::Deserialize;

use crate::Api;
use crate::body::RequestBody;
use crate::errors::ApiError;
use crate::params::Params;
use crate::shares::Work;
use crate::sign_in::Veil;
use crate::workloads::{key, no_workload};
use coordinator::handle::Consistency;

/// The maximum number of edits in a request.
const MAX_EDITS: usize = 256;

/// The body of `POST /whatif`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhatIfRequest {
    /// Hypothetical changes, in the order in which they are applied.
    edits: Vec<Edit>,
}

/// `GET …/workloads/{name}/forecast`: when a workload is expected to start, and on what that depends.
pub async fn get_forecast(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Json<Forecast>, ApiError> {
    let key = key(path)?;
    let (wanted, tenant) = (key.clone(), api.tenant());
    let found = simulate(&api, params.consistency()?, move |state, capacity, memory, now| {
        let (before, tenant) = (state.clone(), tenant.as_deref());
        let workload =
            before.workload(&wanted).filter(|workload| tenant.is_none_or(|tenant| tenant.sees(&before, workload)))?;
        forecast(state, capacity, memory, now, &wanted).map(|forecast| Veil::over(tenant, &before, workload, forecast))
    });
    if let Some(forecast) = found.await? {
        return Ok(Json(forecast));
    }
    let tenant = api.tenant();
    let ended = api.look_aside(params.consistency()?, key.clone(), move |view, workload| {
        Forecast::of_none(crate::explain::of(view, workload, tenant.as_deref()).summary)
    });
    ended.await?.map(Json).ok_or_else(|| no_workload(&key))
}

/// `POST /whatif` with `{"edits": [...]}`: the workloads for which the edits would make a
/// difference.
pub async fn post_whatif(api: Api, body: RequestBody) -> Result<Json<Changes>, ApiError> {
    let WhatIfRequest { mut edits } = body.parse()?;
    if edits.is_empty() || edits.len() > MAX_EDITS {
        let given = edits.len();
        return Err(ApiError::Malformed(format!("edits: there are {given}; send 1 to {MAX_EDITS}")));
    }
    let changes = simulate(&api, Consistency::Linearizable, move |state, capacity, memory, now| {
        for (index, edit) in edits.iter_mut().enumerate() {
            if let Edit::Submit { spec, .. } = edit
                && spec.names_unlisted_model()
                && let Some(unknown) = spec.resolve_models(&capacity.models()).first()
            {
                return Err((index, unknown.to_string()));
            }
        }
        whatif(state, capacity, memory, now, &edits).map_err(|(index, fault)| (index, fault.to_string()))
    });
    changes.await?.map(Json).map_err(|(edit, fault)| ApiError::Malformed(format!("edits[{edit}]: {fault}")))
}

pub(crate) async fn simulate<T: Send + 'static>(
    api: &Api,
    consistency: Consistency,
    simulation: impl FnOnce(engine::State, Capacity, PlannerMemory, UnixMs) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let turn = tokio::time::timeout(api.settings().timeout, api.turn(Work::Forecast)).await;
    let turn = turn.map_err(|_| ApiError::Overloaded("too many forecasts are being computed: try again".into()))??;
    let copy = api
        .read(consistency, |view| (view.state.clone(), view.capacity.clone(), view.memory.clone(), view.now))
        .await?;
    let (state, capacity, memory, now) = copy;
    crate::http::offload::run_blocking(turn, move || simulation(state, capacity, memory, now)).await
}
