//! `GET /budgets`: how much of each budget is used.

use axum::Json;
use axum::extract::Query;
use coordinator::handle::View;
use engine::State;
use engine::access::Target;
use engine::accounting::BudgetUse;
use protocol::access::Role;
use protocol::api::history::BudgetStatus;
use protocol::ids::{PoolName, WorkloadKey};

use crate::Api;
use crate::errors::ApiError;
use crate::params::Params;
use crate::sign_in::Session;

pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Json<Vec<BudgetStatus>>, ApiError> {
    let tenant = api.tenant();
    api.read_aside(params.consistency()?, move |view| Json(visible(view, tenant.as_deref()))).await
}

/// Users see their own budgets, and those of the pools whose workloads they may all see.
pub(crate) fn may_see(state: &State, tenant: Option<&Session>, pool: &PoolName, user: Option<&str>) -> bool {
    tenant.is_none_or(|tenant| {
        user == Some(tenant.caller.account()) || tenant.rights.allow(Role::Viewer, Target::Pool(pool), &state.pools)
    })
}

pub(crate) fn visible(view: &View<'_>, tenant: Option<&Session>) -> Vec<BudgetStatus> {
    let budgets = view.state.budgets(view.now).into_iter();
    budgets.filter(|own| may_see(view.state, tenant, &own.pool, own.user.as_deref())).map(status).collect()
}

fn status(BudgetUse { pool, user, budget, used_milli, state, renews_at }: BudgetUse<'_>) -> BudgetStatus {
    let [limit, used] = [budget.limit_milli(), used_milli].map(|milli| milli as f64 / 1000.0);
    let user = user.map(Into::into);
    BudgetStatus { pool, user, period: budget.period, unit: budget.unit(), limit, used, state, renews_at }
}

/// Returns the warnings about the budgets of a new workload.
pub(crate) fn warnings(state: &State, key: &WorkloadKey) -> Vec<String> {
    let notices =
        state.workload(key).into_iter().flat_map(|workload| state.accounts.notices_for(&state.pools, workload));
    notices.map(|notice| notice.to_string()).collect()
}
