//! `/ui/fit`: would a gang fit, and when? It is submitted to a copy of the state, whose future is then simulated.

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::access::Target;
use engine::ahead::{Forecast, forecast};
use engine::commands::Command;
use maud::{Markup, html};
use protocol::access::Role;
use protocol::ids::{LogIndex, Namespace, PoolName, Uid, WorkloadKey, WorkloadName};
use protocol::workload::WorkloadSpec;
use serde_json::json;

use super::{forms, frame};
use crate::errors::ApiError;
use crate::http::parse;
use crate::params::Params;
use crate::sign_in::Veil;
use crate::workloads::forecast::simulate;
use crate::{Api, format};

pub async fn get(api: Api, Query(params): Query<Params>) -> Response {
    let params = params.trimmed();
    let fields = html! {
        (forms::count(&params, "members", "Members", "1"))
        (forms::count(&params, "gpus", "GPUs of each", "8"))
        (forms::text(&params, "model", "Model", "any"))
        (forms::text(&params, "namespace", "Namespace", &forms::own_namespace(&api)))
        (forms::text(&params, "pool", "Pool", "the namespace's"))
        (forms::text(&params, "priority", "Priority", "0"))
    };
    let form = html! {
        p.lead { "The forecast knows the queue, the quotas and the expected ends of running workloads. Nothing is submitted." }
        (forms::filters("Forecast", &fields))
    };
    frame::view(&api, ("Would it fit?", "/ui/fit"), &form, content(&api, &params).await)
}

fn spec(params: &Params, members: u32) -> Result<WorkloadSpec, ApiError> {
    let gpus: u16 = params.parsed("gpus")?.unwrap_or(8);
    let group =
        json!({"count": members, "cpu": 1, "memory": "1Gi", "gpus": gpus, "gpu": Vec::from_iter(params.text("model"))});
    let spec = json!({
        "pool": params.parsed::<PoolName>("pool")?,
        "priority": params.parsed::<i32>("priority")?.unwrap_or(0),
        "batch": {"command": ["true"], "groups": [group]},
    });
    parse::value(&spec).map_err(|error| ApiError::Malformed(error.problem))
}

async fn content(api: &Api, params: &Params) -> Result<Markup, ApiError> {
    let Some(members) = params.parsed("members")? else { return Ok(html! {}) };
    let mut spec = spec(params, members)?;
    let uid = Uid(uuid::Uuid::new_v4().as_u128());
    let namespace = Namespace::new(params.text("namespace").unwrap_or(&forms::own_namespace(api)))?;
    let key = WorkloadKey { namespace, name: WorkloadName::new(format!("gang-{:08x}", uid.0 as u32))? };
    let tenant = api.tenant();
    let found = simulate(api, Consistency::Stale, move |mut state, capacity, memory, now| {
        if let Some(tenant) = &tenant {
            let pool = spec
                .pool
                .as_ref()
                .map_or_else(|| state.pools.pool_of_owner(&key.namespace), |path| path.name().clone());
            tenant.rights.check(
                "forecast this gang",
                Role::Viewer,
                Target::Workload(&key.namespace, Some(&pool)),
                &state.pools,
            )?;
        }
        if let Some(unknown) = spec.resolve_models(&capacity.models()).first() {
            return Err(ApiError::Malformed(unknown.to_string()));
        }
        let submit = Command::Submit { key: key.clone(), uid, spec: spec.into() };
        state.apply_without_effects(LogIndex(state.applied.0 + 1), &submit, now).outcome?;
        let found = forecast(state.clone(), capacity, memory, now, &key).zip(state.workload(&key));
        found.map(|(found, workload)| Veil::over(tenant.as_deref(), &state, workload, found)).ok_or(ApiError::Internal)
    });
    Ok(answer(&found.await??))
}

fn answer(forecast: &Forecast) -> Markup {
    let ends = html! {
        @for ended in &forecast.after { tr { td.nowrap { (format::timestamp(ended.at)) } td { (ended.workload) } td.why { (ended.basis) } } }
    };
    html! {
        section #answer role="status" {
            p.answer { (forecast.text) }
            @if !forecast.after.is_empty() { (forms::table("Workloads that end before", &["Ends", "Workload", "Expected"], &ends)) }
        }
    }
}
