//! Questions about the past: usage, budgets, capacity over time, and the GPUs of workloads. The crate `history` has the data.

pub(crate) mod budgets;
pub(crate) mod capacity;
mod export;
pub(crate) mod gpus;
pub(crate) mod sampler;
mod time;
pub(crate) mod usage;

use history::HistoryError;
use protocol::access::Role::Viewer;
use protocol::api::history::Dimension;

use crate::errors::ApiError;
use crate::params::Params;
use crate::routes::Needs::{InNamespace, Somewhere};
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on("GET /usage", ("get", "usage"), Somewhere(Viewer), usage::get)
        .on("GET /budgets", ("list", "budgets"), Somewhere(Viewer), budgets::get)
        .on("GET /capacity/history", ("get", "capacity"), Somewhere(Viewer), capacity::get)
        .on("GET /top", ("list", "workloads"), Somewhere(Viewer), gpus::top)
        .on("GET …/namespaces/{namespace}/workloads/{name}/gpus", ("get", "workloads"), InNamespace(Viewer), gpus::get)
}

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::TooManyRows => Self::Malformed(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// Reads the parameter `by`: dimensions with commas between them, or `none`.
fn dimensions(params: &Params, default: &str) -> Result<Vec<Dimension>, ApiError> {
    let mut all = vec![];
    for name in params.text("by").unwrap_or(default).split(',').map(str::trim).filter(|name| *name != "none") {
        let dimension = name.parse().map_err(|error| ApiError::Malformed(format!("parameter by={name:?}: {error}")))?;
        if !all.contains(&dimension) {
            all.push(dimension);
        }
    }
    Ok(all)
}
