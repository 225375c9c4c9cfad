//! `GET /usage`: what was held, how much of it worked, and what it cost.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::View;
use history::usage::{Admits, UsageQuery, reports};
use protocol::api::history::{Dimension, UsageReport};
use protocol::budget::DAY_MS;
use protocol::ids::{Namespace, PoolName};
use protocol::pool::PoolPath;
use protocol::sku::Sku;

use super::export::{Format, gap_rows, number, text};
use super::{dimensions, time};
use crate::Api;
use crate::errors::ApiError;
use crate::params::Params;
use crate::sign_in::Session;

const COLUMNS: [&str; 13] = [
    "gpu_hours",
    "active_gpu_hours",
    "idle_gpu_hours",
    "unmeasured_gpu_hours",
    "preempted_gpu_hours",
    "failed_gpu_hours",
    "cost",
    "unpriced_gpu_hours",
    "starts",
    "wait_p50_seconds",
    "wait_p95_seconds",
    "unsized_attempt_hours",
    "note",
];

/// `GET /usage?since=&until=&by=&pool=&namespace=&user=&cluster=&model=&format=`
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    let format = Format::of(&params)?;
    let [report] = read(&api, [grouping(&params)?], params).await?;
    api.compute(move || format.respond("usage", &report, rows)).await
}

/// Returns the dimensions that a request asks for.
pub(crate) fn grouping(params: &Params) -> Result<Vec<Dimension>, ApiError> {
    dimensions(params, "pool")
}

/// Returns the usage that the request's user may see. A pool includes those that are below it now, or were when they were deleted.
pub(crate) async fn read<const N: usize>(
    api: &Api,
    by: [Vec<Dimension>; N],
    params: Params,
) -> Result<[UsageReport; N], ApiError> {
    let pool: Option<PoolPath> = params.parsed("pool")?;
    params.parsed::<Namespace>("namespace")?;
    let named = [Dimension::Namespace, Dimension::User, Dimension::Cluster];
    let mut only: BTreeMap<_, _> =
        named.into_iter().filter_map(|one| Some((one, params.text(one.name())?.to_owned()))).collect();
    only.extend(params.text("model").map(|model| (Dimension::Model, Sku::from_driver(model).to_string())));
    let (reader, tenant, consistency) = (api.clone(), api.tenant(), params.consistency()?);
    let answer = move |view: &View<'_>| {
        let pools = &view.state.pools;
        let admits = |namespace: &str, own: &str| {
            let (Ok(namespace), Ok(own)) = (Namespace::new(namespace), PoolName::new(own)) else { return false };
            let lineage = || view.state.accounts.lineage(pools, &own);
            let sees = |tenant: &Session| lineage().any(|pool| tenant.sees_in(pools, &namespace, Some(pool)));
            pool.as_ref().is_none_or(|pool| lineage().any(|above| above == pool.name()))
                && tenant.as_deref().is_none_or(sees)
        };
        let admits = (pool.is_some() || tenant.is_some()).then_some::<Admits<'_>>(&admits);
        let now = view.now.max(view.state.now);
        let (since, until) = time::range(&params, 30 * DAY_MS, now)?;
        let query = UsageQuery { since, until, only, admits };
        let by = by.each_ref().map(Vec::as_slice);
        Ok(reports(&query, by, (view.state, now), reader.handle().archive_reader(), &reader.settings().samples)?)
    };
    api.read_aside(consistency, answer).await?
}

fn rows(report: &UsageReport) -> Vec<Vec<String>> {
    let header: Vec<String> = report.by.iter().map(|by| by.name()).chain(COLUMNS).map(Into::into).collect();
    let groups = report.rows.iter().map(|row| {
        let usage = &row.usage;
        let figures = [
            number(usage.gpu_hours),
            number(usage.active_gpu_hours),
            number(usage.idle_gpu_hours),
            number(usage.unmeasured_gpu_hours),
            number(usage.preempted_gpu_hours),
            number(usage.failed_gpu_hours),
            number(usage.cost),
            number(usage.unpriced_gpu_hours),
            usage.starts.to_string(),
            number(usage.wait_p50_seconds),
            number(usage.wait_p95_seconds),
            number(usage.unsized_attempt_hours),
            String::new(),
        ];
        report.by.iter().map(|by| text(&row.group[by])).chain(figures).collect()
    });
    let gaps = gap_rows(&report.gaps, header.len());
    std::iter::once(header).chain(groups).chain(gaps).collect()
}
