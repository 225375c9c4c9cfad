//! `GET /capacity/history`: GPUs by state over time.

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::{Consistency, View};
use history::CapacityQuery;
use protocol::api::history::{CapacityHistory, Dimension};
use protocol::budget::DAY_MS;
use protocol::ids::{ClusterName, Region};
use protocol::sku::Sku;

use super::export::{Format, gap_rows, number, text};
use super::{dimensions, time};
use crate::errors::ApiError;
use crate::params::Params;
use crate::{Api, format};

/// `GET /capacity/history?at=` or `?since=&until=`, with `by=`, `model=`, `cluster=`, `region=` and `format=`.
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    let format = Format::of(&params)?;
    let history = read(&api, params).await?;
    api.compute(move || format.respond("capacity", &history, rows)).await
}

pub(crate) async fn read(api: &Api, params: Params) -> Result<CapacityHistory, ApiError> {
    let samples = api.settings().samples.clone();
    api.read_aside(Consistency::Stale, move |view| Ok(samples.capacity(&query(view, &params)?, view.now)?)).await?
}

fn query(view: &View<'_>, params: &Params) -> Result<CapacityQuery, ApiError> {
    let malformed = |text: &str| Err(ApiError::Malformed(text.into()));
    let at = time::moment(params, "at", view.now)?;
    let (since, until) = match at {
        Some(_) if params.text("since").or(params.text("until")).is_some() => {
            return malformed("parameter at: leave it out, or since and until");
        }
        Some(at) if at > view.now => return malformed("parameter at: it is in the future; see `tidewater forecast`"),
        Some(at) if at.plus(engine::accounting::KEPT_MS) < view.now => {
            return malformed("parameter at: only 13 months are kept");
        }
        Some(at) => (at, at),
        None => time::range(params, 7 * DAY_MS, view.now)?,
    };
    let by = dimensions(params, if at.is_some() { "cluster,model" } else { "model" })?;
    if by.iter().any(|by| !matches!(by, Dimension::Cluster | Dimension::Model)) {
        return malformed("parameter by: capacity has only the dimensions cluster and model");
    }
    let cluster: Option<ClusterName> = params.parsed("cluster")?;
    let clusters = match params.parsed::<Region>("region")? {
        None => cluster.map(|cluster| [cluster.to_string()].into()),
        Some(region) => {
            let all =
                view.state.clusters.iter().filter(|(_, joined)| joined.info.region == region).map(|(name, _)| name);
            Some(
                all.filter(|name| cluster.as_ref().is_none_or(|only| only == *name)).map(ToString::to_string).collect(),
            )
        }
    };
    let model = params.text("model").map(|model| Sku::from_driver(model).to_string());
    Ok(CapacityQuery {
        since,
        until,
        by_cluster: by.contains(&Dimension::Cluster),
        by_model: by.contains(&Dimension::Model),
        clusters,
        model,
    })
}

fn rows(history: &CapacityHistory) -> Vec<Vec<String>> {
    let header =
        ["time", "cluster", "model", "total", "free", "held", "idle", "unhealthy", "unknown", "unmet_demand", "note"];
    let points = history.rows.iter().map(|row| {
        let names = [&row.cluster, &row.model].map(|name| text(name.as_deref().unwrap_or_default()));
        let figures =
            [Some(row.total), row.free, row.held, row.idle, row.unhealthy, Some(row.unknown), Some(row.unmet_demand)];
        [format::timestamp(row.at)].into_iter().chain(names).chain(figures.map(number)).chain([String::new()]).collect()
    });
    std::iter::once(header.map(Into::into).into()).chain(points).chain(gap_rows(&history.gaps, header.len())).collect()
}
