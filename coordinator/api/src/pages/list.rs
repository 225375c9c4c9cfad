//! `/ui/workloads`: all workloads, with filters, pages, and actions on several at once.

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::Phase;
use maud::{Markup, html};
use protocol::ids::ClusterName;

use super::actions;
use super::dashboard::{link, phase, since};
use super::search::Search;
use super::{forms, frame, model};
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::params::Params;
use crate::{Api, format};

const PATH: &str = "/ui/workloads";

pub async fn get(api: Api, Query(params): Query<Params>) -> Response {
    let params = params.trimmed();
    let phases = Phase::ALL.map(|phase| phase.to_string());
    let form = forms::filters(
        "Search",
        &html! {
            (forms::text(&params, "q", "Name", "part of a name"))
            (forms::text(&params, "user", "User", "all"))
            (forms::text(&params, "label", "Label", "team=vision"))
            (forms::text(&params, "namespace", "Namespace", "all"))
            (forms::text(&params, "pool", "Pool", "all"))
            (forms::text(&params, "cluster", "Cluster", "all"))
            (forms::choice(&params, "phase", "Phase", [("", "all")].into_iter().chain(phases.iter().map(|phase| (&phase[..], &phase[..])))))
            (forms::choice(&params, "sort", "Order", [("", "last change"), ("name", "name")]))
        },
    );
    frame::view(&api, ("Workloads", PATH), &form, content(&api, &params).await)
}

async fn content(api: &Api, params: &Params) -> Result<Markup, ApiError> {
    let search = Search::from_params(api, params)?;
    let copy = api.read_with_reasons(Consistency::Stale, |view, _| Box::new(view.copy())).await?;
    let (reader, now) = (api.clone(), copy.view().now);
    let found = api.compute(move || search.run(&reader, &copy)).await??;
    let headers =
        ["Workload", "Phase", "User", "Pool", "Cluster", "Request", "#Priority", "#Age", "#Run time", "Status"];
    let count = found.count.unwrap_or(found.workloads.len());
    Ok(html! {
        p.note role="status" {
            (format::number(count as u64)) @if count == 1 { " workload" } @else { " workloads" }
            @if found.count.is_none() && found.last.is_some() { " on this page; the next one goes on with the search" }
        }
        @if !found.workloads.is_empty() {
            (actions::of_selection(api))
            (forms::table("Workloads", &headers, &html! { @for copy in &found.workloads { (row(api, copy, now)) } }))
        }
        (forms::pages(params, PATH, found.last))
    })
}

fn row(api: &Api, copy: &WorkloadCopy, now: protocol::ids::UnixMs) -> Markup {
    let (workload, status) = (&copy.workload, copy.status());
    let row = model::row(workload, None);
    html! {
        tr {
            td.nowrap { (actions::checkbox(api, workload)) (link(&row)) }
            td { (phase(row.phase)) }
            td.nowrap { (status.submitted_by.as_deref().unwrap_or("–")) }
            td.nowrap { (workload.pool) }
            td.nowrap { (row.cluster.as_ref().map_or("–", ClusterName::as_str)) }
            td.nowrap { (row.request) }
            td.num { (workload.spec.priority) }
            td.num.nowrap { (since(now, workload.submitted_at)) }
            td.num.nowrap { (status.run_time(now.time()).map_or("–".into(), |time| format::span(time.as_millis() as u64))) }
            td.why { span.brief title=(status.message) { (status.message) } }
        }
    }
}
