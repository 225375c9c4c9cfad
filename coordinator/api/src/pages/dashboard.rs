//! The dashboard: totals, clusters with their GPUs, the queue, and running and recent workloads.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, PreEscaped, html};
use protocol::capacity::Source;
use protocol::ids::UnixMs;

use super::cells;
use super::frame;
use super::model::{ClusterCard, Model, WorkloadRow, first_nodes, path};
use super::queue::{self, QueuePage};
use crate::Api;
use crate::errors::ApiError;
use crate::format::span;
use crate::params::Params;
use crate::supply::{ClusterPhase, Supply};
use coordinator::handle::Consistency;

/// `GET /`, or `GET /?queue=TOKEN` for another page of the queue.
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    let start = queue::requested_start(&params)?;
    let mut parts = parts(&api).await?;
    if start.is_some() {
        parts.insert("queue", queue::part(&api, start).await?);
    }
    let part = |id: &str| PreEscaped(parts.get(id).cloned().unwrap_or_default());
    let body = html! {
        section #totals aria-label="Totals" { (part("totals")) }
        section aria-labelledby="clusters-title" {
            h2 #clusters-title { "Clusters" }
            (cells::legend())
            div #clusters { (part("clusters")) }
        }
        section #recent aria-label="Running and recent" { (part("recent")) }
        section #queue aria-label="Queue" { (part("queue")) }
    };
    Ok(frame::respond(frame::page(&api, ("Tidewater", "/"), &queue::address("/events", start), &body)))
}

/// Renders the parts that change, by the id of their element. The queue shows its first page.
pub async fn parts(api: &Api) -> Result<BTreeMap<&'static str, String>, ApiError> {
    let (queue, tenant) = (QueuePage::read(api, None).await?, api.tenant());
    let (copy, nodes) = api.read(Consistency::Stale, |view| (view.copy(), first_nodes(view))).await?;
    let model = api.compute(move || Model::read(&copy.view(), nodes, queue, tenant.as_deref())).await?;
    Ok([
        ("totals", totals(&model)),
        ("clusters", clusters(&model)),
        ("queue", model.queue.render()),
        ("recent", recent(&model)),
    ]
    .into_iter()
    .map(|(id, markup)| (id, markup.into_string()))
    .collect())
}

fn totals(model: &Model) -> Markup {
    let all = model.total();
    let figure = |name: &str, value: String, class: &str| {
        html! { div class=(class) { dt { (name) } dd { (value) } } }
    };
    let activity = all.activity_percent().map_or("unknown".to_owned(), |p| format!("{p}%"));
    let coordinators = match model.leader {
        Some(leader) => format!("replica {} of {}; leader: {leader}", model.replica, model.voters),
        None => format!("replica {} of {}; no leader known", model.replica, model.voters),
    };
    html! {
        dl.totals {
            (figure("GPUs", all.gpus.total.to_string(), ""))
            (figure("free", all.gpus.free.to_string(), ""))
            (figure("held", all.gpus.held.to_string(), ""))
            (figure("ghost", all.gpus.ghosts.to_string(), if all.gpus.ghosts > 0 { "warn" } else { "quiet" }))
            (figure("sick", all.gpus.sick.to_string(), if all.gpus.sick > 0 { "bad" } else { "quiet" }))
            @if all.gpus.foreign > 0 { (figure("others", all.gpus.foreign.to_string(), "")) }
            @if out_of_service(&all) > 0 { (figure("out of service", out_of_service(&all).to_string(), "")) }
            (figure("mean activity", activity, ""))
            (figure("running", model.running.to_string(), ""))
            (figure("queued", model.queue.count.to_string(), ""))
            div.wide { dt { "coordinator" } dd.text { (coordinators) } }
        }
    }
}

fn clusters(model: &Model) -> Markup {
    html! {
        @if model.clusters.is_empty() {
            p.empty { "No cluster has joined yet." }
        }
        div.regions {
            @for (region, clusters) in model.regions() {
                div.region style=(format!("--n:{}", clusters.len().min(3))) {
                    h3 { (region) }
                    div.cards { @for cluster in clusters { (card(cluster)) } }
                }
            }
        }
    }
}

fn card(cluster: &ClusterCard) -> Markup {
    let state = match cluster.phase {
        ClusterPhase::Ready => "ready",
        ClusterPhase::Stale => "stale",
        ClusterPhase::Cordoned => "cordoned",
        ClusterPhase::Draining => "draining",
        ClusterPhase::Drained => "drained",
        ClusterPhase::Lost => "lost",
    };
    html! {
        article.card.(state) aria-label=(format!("cluster {}", cluster.name)) {
            header {
                h4 { a href={ "/ui/clusters/" (cluster.name) } { (cluster.name) } }
                span.tag.(state) { (state) }
                @if cluster.supply.nodes > 0 {
                    @match cluster.supply.source {
                        Source::Measured => {}
                        Source::Label => {
                            span.tag title="Counted by Kubernetes, not measured; activity is unknown" { "by label" }
                        }
                        Source::Declared => {
                            span.tag title="Declared, not measured; activity is that of the workloads placed there" {
                                "declared"
                            }
                        }
                    }
                }
                span.note { (age(cluster)) }
            }
            @if let Some(cordon) = &cluster.cordon {
                p.note { (cordon) }
            }
            @for (sku, supply) in &cluster.models { (model_line(sku.as_str(), supply)) }
            @if cluster.nodes.is_empty() {
                p.empty { "No capacity reported yet." }
            } @else {
                ul.nodes { @for node in &cluster.nodes { (cells::node(node)) } }
            }
            @if cluster.more_nodes > 0 {
                p.note { "and " (cluster.more_nodes) " more nodes, included above: " a href={ "/ui/clusters/" (cluster.name) } { "see all" } }
            }
        }
    }
}

fn age(cluster: &ClusterCard) -> String {
    let running = match cluster.running {
        0 => "nothing runs".to_owned(),
        n => format!("{n} running"),
    };
    match (cluster.phase, cluster.age_ms) {
        (ClusterPhase::Lost, Some(age)) => format!("last contact {} ago; {running}", span(age)),
        (ClusterPhase::Stale, Some(age)) => format!("capacity {} old; {running}", span(age)),
        _ => running,
    }
}

/// Counts the GPUs that are in none of the other states, such as the unused ones of a cordoned node.
fn out_of_service(supply: &Supply) -> u64 {
    let gpus = supply.gpus;
    gpus.total.saturating_sub(gpus.free + gpus.held + gpus.ghosts + gpus.sick + gpus.foreign)
}

fn model_line(sku: &str, supply: &Supply) -> Markup {
    let g = supply.gpus;
    let all = g.total.max(1) as f64;
    let share = |count: u64| format!("width:{:.2}%", count as f64 * 100.0 / all);
    let mut words = vec![format!("{} free of {}", g.free, g.total)];
    words.extend((g.held > 0).then(|| format!("{} held", g.held)));
    words.extend((g.ghosts > 0).then(|| format!("{} ghost", g.ghosts)));
    words.extend((g.sick > 0).then(|| format!("{} sick", g.sick)));
    words.extend((g.foreign > 0).then(|| format!("{} used by others", g.foreign)));
    let out = out_of_service(supply);
    words.extend((out > 0).then(|| format!("{out} out of service")));
    words.push(supply.activity_percent().map_or("activity unknown".into(), |p| format!("mean activity {p}%")));
    html! {
        div.model {
            b { (sku) }
            span.words { (words.join(" · ")) }
            span.bar aria-hidden="true" {
                i.h style=(share(g.held)) {}
                i.g style=(share(g.ghosts)) {}
                i.s style=(share(g.sick)) {}
                i.o style=(share(g.foreign)) {}
            }
        }
    }
}

fn recent(model: &Model) -> Markup {
    html! {
        h2 { "Running and recent" span.count { (model.running) " running" } }
        @if model.recent.is_empty() {
            p.empty { "Nothing has run yet." }
        } @else {
            table {
                thead { tr { th { "Workload" } th { "Phase" } th { "Cluster" } th { "Request" } th { "Started (UTC)" } th.num { "Duration" } th { "Status" } } }
                tbody {
                    @for row in &model.recent {
                        tr {
                            td.nowrap { (link(row)) }
                            td { (phase(row.phase)) }
                            td.nowrap { (row.cluster.as_ref().map_or("–", |c| c.as_str())) }
                            td.nowrap { (row.request) }
                            td.nowrap { @if let Some(at) = row.started_at { (frame::time(at)) } }
                            td.num.nowrap { @if let Some(at) = row.started_at { (since(row.ended_at.unwrap_or(model.now), at)) } }
                            td.why { (row.message) }
                        }
                    }
                }
            }
        }
    }
}

/// Formats the time between two moments.
pub fn since(now: UnixMs, then: UnixMs) -> String {
    span(now.0.saturating_sub(then.0))
}

/// Renders the name of a workload as a link to its page.
pub fn link(row: &WorkloadRow) -> Markup {
    html! {
        a href=(path(&row.key)) { small { (row.key.namespace) "/" } (row.key.name) }
        " " span.kind { (row.framework) }
    }
}

/// Renders a phase. Each has its own symbol, so that it can be recognised without colour.
pub fn phase(phase: engine::lifecycle::Phase) -> Markup {
    use engine::lifecycle::Phase;
    let (class, mark) = match phase {
        Phase::Queued => ("wait", "○"),
        Phase::Bound | Phase::Launching | Phase::Starting => ("start", "◔"),
        Phase::Running => ("run", "●"),
        Phase::Draining => ("start", "◑"),
        Phase::Unknown => ("odd", "?"),
        Phase::Succeeded => ("good", "✓"),
        Phase::Failed => ("fail", "✕"),
        Phase::Cancelled => ("gone", "–"),
    };
    html! { span.phase.(class) { i aria-hidden="true" { (mark) } (phase) } }
}
