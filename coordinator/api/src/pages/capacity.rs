//! `/ui/capacity`: a chart of each model's GPUs over time, the nodes that could come, and who holds idle GPUs now.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::autoscaling::node_groups;
use maud::{Markup, html};
use protocol::api::NodeGroupStatus;
use protocol::api::history::{CapacityHistory, CapacityPoint, GpuHolder};
use protocol::resources::Money;

use super::chart::{self, Series};
use super::forms::{self, amount};
use super::{frame, model};
use crate::errors::ApiError;
use crate::params::Params;
use crate::past::{capacity, gpus};
use crate::{Api, format};

const MAX_CHARTS: usize = 24;
const MAX_HOLDERS: usize = 20;

pub async fn get(api: Api, Query(params): Query<Params>) -> Response {
    let params = params.trimmed();
    let form = forms::filters(
        "Show",
        &html! {
            (forms::text(&params, "since", "Since", "7d"))
            (forms::text(&params, "until", "Until", "now"))
            (forms::text(&params, "model", "Model", "all"))
            (forms::text(&params, "cluster", "Cluster", "all"))
            (forms::choice(&params, "by", "A chart for each", [("", "model"), ("cluster", "cluster"), ("cluster,model", "cluster and model"), ("none", "fleet")]))
        },
    );
    frame::view(&api, ("Capacity", "/ui/capacity"), &form, content(&api, &params).await)
}

async fn content(api: &Api, params: &Params) -> Result<Markup, ApiError> {
    let history = capacity::read(api, params.clone()).await?;
    let holders = gpus::holders(api).await?;
    let groups = api.read_aside(Consistency::Stale, |view| node_groups(view.state, view.capacity, view.now)).await?;
    Ok(html! {
        @if !groups.is_empty() { section { h2 { "Node groups that can grow" } (growth(&groups)) } }
        section { (charts(&history)) (forms::exports(params, "/capacity/history")) }
        section { h2 { "Idle GPUs now" } (idle(&holders)) }
    })
}

fn charts(history: &CapacityHistory) -> Markup {
    let mut groups: BTreeMap<_, Vec<&CapacityPoint>> = BTreeMap::new();
    for point in &history.rows {
        // Demand without a cluster or a model comes last.
        let names: Vec<&str> = [&point.cluster, &point.model].into_iter().flatten().map(String::as_str).collect();
        groups.entry((names.is_empty(), names.join(" · "))).or_default().push(point);
    }
    // The time before the first sample is left out, so that a new fleet has a readable chart.
    let since = history.rows.first().map_or(history.since, |first| first.at);
    let steps = ((history.until.0 - since.0) / history.step_ms) as usize;
    let times =
        [since, history.until].map(|time| format::timestamp(time).get(..16).unwrap_or_default().replace('T', " "));
    let chart = |name: &str, points: &[&CapacityPoint]| {
        let series = |name, class, value: fn(&CapacityPoint) -> Option<f64>| {
            let mut values = vec![None; steps];
            points.iter().for_each(|point| values[((point.at.0 - since.0) / history.step_ms) as usize] = value(point));
            Series { name, class, values }
        };
        let has_gpus = points.iter().any(|point| point.total > 0.0);
        let all = [
            series("total", "total", |point| Some(point.total)),
            series("held", "held", |point| point.held),
            series("free", "free", |point| point.free),
            series("idle", "idle", |point| point.idle),
            series("unhealthy", "sick", |point| point.unhealthy),
            series("unmet demand", "demand", |point| Some(point.unmet_demand)),
        ];
        let title = match (name, has_gpus) {
            ("", true) => "All GPUs",
            ("", false) => "Any model or cluster",
            (name, _) => name,
        };
        chart::lines(title, &times, if has_gpus { &all } else { &all[5..] })
    };
    html! {
        @if groups.is_empty() { p.empty { "This replica has no samples of that time." } }
        div.charts { @for ((_, name), points) in groups.iter().take(MAX_CHARTS) { (chart(name, points)) } }
        @if groups.len() > MAX_CHARTS { p.note { "and " (groups.len() - MAX_CHARTS) " more: choose a model or a cluster" } }
        @if !groups.is_empty() { p.note { "GPUs, as means over " (format::span(history.step_ms)) ". Times are UTC. Where a line breaks, the value is unknown." } }
    }
}

fn growth(groups: &[NodeGroupStatus]) -> Markup {
    let rows = html! {
        @for group in groups {
            tr {
                td.nowrap { (group.cluster) "/" (group.name) @if group.spot { " (spot)" } }
                td.nowrap { @if let Some(sku) = &group.sku { (group.gpus_per_node) " × " (sku) } @else { "none" } }
                td.num.nowrap { (group.nodes) " of " (group.max) }
                td.num { (group.held) }
                td.num { (group.incoming) }
                td.num { (group.possible) }
                td.num.nowrap { (Money(group.price_milli)) "/h" }
                td.num.nowrap { (format::span(group.boot_time_ms)) }
                td.why { (group.obstacle.as_deref().unwrap_or_default()) }
            }
        }
    };
    let columns = [
        "Group",
        "GPUs",
        "#Nodes",
        "#Earmarked",
        "#Incoming",
        "#Possible",
        "#Price",
        "#Boot time",
        "Why it can't grow",
    ];
    forms::table("Node groups", &columns, &rows)
}

fn idle(holders: &[GpuHolder]) -> Markup {
    let idle: Vec<&GpuHolder> = holders.iter().filter(|holder| holder.idle_gpus > Some(0.0)).collect();
    let unmeasured: f64 = holders.iter().map(|holder| (holder.gpus - holder.measured_gpus).max(0.0)).sum();
    let rows = html! {
        @for holder in idle.iter().take(MAX_HOLDERS) {
            tr {
                td.nowrap { a href=(model::path(&holder.workload)) { (holder.workload) } }
                td { (holder.user) }
                td.nowrap { (holder.pool) }
                td.nowrap { (holder.cluster) }
                td.num.nowrap { (amount(holder.idle_gpus)) " of " (amount(holder.gpus)) }
                td.num.nowrap { (holder.idle_ms.map_or("–".into(), format::span)) }
            }
        }
    };
    html! {
        @if idle.is_empty() {
            p.empty { "No GPU is measured to be idle." }
        } @else {
            (forms::table("Idle GPUs", &["Workload", "User", "Pool", "Cluster", "#Idle GPUs", "#All idle for"], &rows))
        }
        @if idle.len() > MAX_HOLDERS { p.note { "and " (idle.len() - MAX_HOLDERS) " more with fewer: see " code { "tidewater top" } } }
        @if unmeasured > 0.0 { p.note { (amount(unmeasured)) " held GPUs are not measured." } }
    }
}
