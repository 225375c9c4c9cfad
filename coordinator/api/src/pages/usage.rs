//! `/ui/usage`: GPU-hours by day, and a table by any dimensions.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use engine::accounting::KEPT_MS;
use maud::{Markup, html};
use protocol::api::history::{Dimension, Usage, UsageReport};
use protocol::budget::DAY_MS;
use protocol::ids::UnixMs;

use super::chart::{self, Series};
use super::forms::{self, amount};
use super::frame;
use crate::errors::ApiError;
use crate::params::Params;
use crate::past::usage;
use crate::{Api, format};

const MAX_ROWS: usize = 200;
const GROUPINGS: [&str; 7] = ["user", "namespace", "model", "cluster", "pool,user", "pool,user,model", "month,pool"];

pub async fn get(api: Api, Query(params): Query<Params>) -> Response {
    let params = params.trimmed();
    let form = forms::filters(
        "Show",
        &html! {
            (forms::text(&params, "since", "Since", "30d"))
            (forms::text(&params, "until", "Until", "now"))
            (forms::text(&params, "pool", "Pool", "all"))
            (forms::text(&params, "user", "User", "all"))
            (forms::text(&params, "model", "Model", "all"))
            (forms::choice(&params, "by", "By", [("", "pool")].into_iter().chain(GROUPINGS.map(|by| (by, by)))))
        },
    );
    frame::view(&api, ("Usage", "/ui/usage"), &form, Box::pin(content(&api, &params)).await)
}

async fn content(api: &Api, params: &Params) -> Result<Markup, ApiError> {
    let [report, by_day] = usage::read(api, [usage::grouping(params)?, vec![Dimension::Day]], params.clone()).await?;
    Ok(html! {
        @for gap in &report.gaps { p.problem { "Usage is " (gap) "." } }
        @if report.rows.is_empty() {
            @if report.total.is_some() { p.empty { "Nothing was used in that time." } }
        } @else {
            section { (days(&by_day)) }
            section { (table(&report)) (forms::exports(params, "/usage")) }
        }
    })
}

fn days(report: &UsageReport) -> Markup {
    let last = (report.until.0 - 1) / DAY_MS;
    let days = (report.since.0 / DAY_MS).max(last.saturating_sub(KEPT_MS / DAY_MS))..=last;
    let is_cut = *days.start() > report.since.0 / DAY_MS;
    let labels: Vec<String> = days.map(|day| format::timestamp(UnixMs(day * DAY_MS))[..10].to_owned()).collect();
    let by_day: BTreeMap<&String, &Usage> =
        report.rows.iter().map(|row| (&row.group[&Dimension::Day], &row.usage)).collect();
    let series = |name, class, value: fn(&Usage) -> Option<f64>| Series {
        name,
        class,
        values: labels.iter().map(|day| value(by_day.get(day)?)).collect(),
    };
    let all = [
        series("active", "column active", |usage| usage.active_gpu_hours),
        series("idle", "column idle", |usage| usage.idle_gpu_hours),
        series("not measured", "column unmeasured", |usage| Some(usage.unmeasured_gpu_hours)),
    ];
    html! {
        (chart::bars("GPU-hours by day", &labels, &all))
        @if is_cut { p.note { "The chart shows the last " (labels.len()) " days of that time." } }
    }
}

fn table(report: &UsageReport) -> Markup {
    let figures = [
        "#GPU-hours",
        "#Active",
        "#Idle",
        "#Not measured",
        "#Preempted",
        "#Failed",
        "#Cost",
        "#Starts",
        "#Wait p50",
        "#Wait p95",
    ];
    let names: Vec<String> = report.by.iter().map(|by| by.name()[..1].to_uppercase() + &by.name()[1..]).collect();
    let headers: Vec<&str> = names.iter().map(String::as_str).chain(figures).collect();
    let mut largest: Vec<_> = report.rows.iter().collect();
    largest.sort_by(|one, other| other.usage.gpu_hours.total_cmp(&one.usage.gpu_hours));
    let rows = html! {
        @for row in largest.iter().take(MAX_ROWS) {
            tr { @for by in &report.by { td.nowrap { @if row.group[by].is_empty() { "no GPUs" } @else { (row.group[by]) } } } (cells(&row.usage)) }
        }
        @if let Some(total) = report.total.as_ref().filter(|_| !report.by.is_empty()) {
            tr.total { td colspan=(report.by.len()) { "Total" } (cells(total)) }
        }
    };
    let total = report.total.clone().unwrap_or_default();
    html! {
        (forms::table("Usage", &headers, &rows))
        @if largest.len() > MAX_ROWS { p.note { "and " (largest.len() - MAX_ROWS) " smaller rows, which the total and the export include" } }
        @if total.unpriced_gpu_hours > 0.0 { p.note { (amount(total.unpriced_gpu_hours)) " GPU-hours had no price, and are missing from the cost." } }
        @if total.unsized_attempt_hours > 0.0 { p.note { "Attempts of unknown size ran for " (amount(total.unsized_attempt_hours)) " hours after a restore." } }
    }
}

fn cells(usage: &Usage) -> Markup {
    let hours = [Some(usage.gpu_hours), usage.active_gpu_hours, usage.idle_gpu_hours, Some(usage.unmeasured_gpu_hours)];
    let lost = [usage.preempted_gpu_hours, usage.failed_gpu_hours].map(Some);
    html! {
        @for value in hours.into_iter().chain(lost).chain([usage.cost]) {
            td.num.none[value.is_none()] { @if usage.gpu_hours > 0.0 { (amount(value)) } @else { "–" } }
        }
        td.num { (format::number(usage.starts)) }
        @for wait in [usage.wait_p50_seconds, usage.wait_p95_seconds] {
            td.num.nowrap { (wait.map_or("–".into(), |seconds| format::span((seconds * 1000.0) as u64))) }
        }
    }
}
