//! `/ui/clusters`: all clusters, and all nodes of one, with the actions that take them out of service.

use std::collections::BTreeMap;

use axum::extract::{Path, Query};
use axum::response::Response;
use coordinator::handle::{Consistency, View};
use engine::state::Cluster;
use maud::{Markup, html};
use protocol::api::{FleetNode, NodeStatus};
use protocol::ids::{ClusterName, NodeName};

use super::{actions, cells, forms, frame};
use crate::errors::ApiError;
use crate::fleet::nodes;
use crate::params::Params;
use crate::supply::{self, ClusterPhase};
use crate::{Api, format, objects};

const PATH: &str = "/ui/clusters";
const PAGE_SIZE: usize = 100;

pub async fn list(api: Api) -> Response {
    let reader = api.clone();
    let content = move |view: &View<'_>| {
        let headers = [
            "Cluster", "Region", "State", "Models", "#Nodes", "#GPUs", "#Free", "#Held", "#Sick", "#Running", "Actions",
        ];
        let rows = html! { @for cluster in view.state.clusters.values() { (cluster_row(&reader, view, cluster)) } };
        html! { @if view.state.clusters.is_empty() { p.empty { "No cluster has joined yet." } } @else { (forms::table("Clusters", &headers, &rows)) } }
    };
    frame::view(&api, ("Clusters", PATH), &html! {}, api.read_aside(Consistency::Stale, content).await)
}

fn cluster_row(api: &Api, view: &View<'_>, cluster: &Cluster) -> Markup {
    let name = &cluster.info.name;
    let supplies = supply::by_sku(view, cluster);
    let all = supply::all(&supplies);
    let state = ClusterPhase::of(view, cluster).as_str().to_lowercase();
    html! {
        tr {
            td.nowrap { a href={ (PATH) "/" (name) } { (name) } }
            td.nowrap { (cluster.info.region) }
            td { span.tag.(state) { (state) } @if let Some(cordon) = &cluster.cordon { p.note { (format::cordoned(name, cordon)) } } }
            td { @for model in supplies.keys().flatten() { span.term.nowrap { (model) } } }
            @for count in [all.nodes, all.gpus.total, all.gpus.free, all.gpus.held, all.gpus.sick] { td.num { (format::number(count)) } }
            td.num { a href={ "/ui/workloads?phase=Running&cluster=" (name) } { (view.state.live_count(name)) } }
            td { (actions::of_place(api, name.as_str(), name.as_str(), cluster.cordon.is_some())) }
        }
    }
}

pub async fn get(api: Api, Path(name): Path<String>, Query(params): Query<Params>) -> Response {
    let form = forms::filters(
        "Show",
        &forms::choice(&params, "only", "Nodes", [("", "all"), ("problems", "unhealthy or closed")]),
    );
    frame::view(&api, (&format!("Nodes of {name}"), PATH), &form, node_table(&api, &name, &params).await)
}

async fn node_table(api: &Api, name: &str, params: &Params) -> Result<Markup, ApiError> {
    let cluster = ClusterName::new(name)?;
    let after: Option<NodeName> = params.parsed("after")?;
    let only_problems = params.text("only").is_some();
    let mut page = nodes::of_cluster(api, (cluster.clone(), after.clone()), only_problems, PAGE_SIZE + 1).await?;
    let last = (page.len() > PAGE_SIZE).then(|| page[PAGE_SIZE - 1].name.to_string());
    page.truncate(PAGE_SIZE);
    // Devices can only be read for consecutive nodes.
    let count = if only_problems { 0 } else { PAGE_SIZE };
    let devices = move |view: &View<'_>| {
        let cordon = view.state.clusters.get(&cluster).and_then(|joined| joined.cordon.as_ref());
        (
            objects::nodes_after(view, &cluster, after.as_ref(), count).0,
            cordon.map(|cordon| format::cordoned(&cluster, cordon)),
        )
    };
    let (devices, cordon) = api.read(Consistency::Stale, devices).await?;
    let devices: BTreeMap<&NodeName, &NodeStatus> = devices.iter().map(|node| (&node.name, node)).collect();
    let rows = html! { @for node in &page { (node_row(api, node, devices.get(&node.name).copied())) } };
    Ok(html! {
        @if let Some(cordon) = cordon { p.problem { (cordon) } }
        @if page.is_empty() {
            p.empty { "There are none." }
        } @else {
            @if !only_problems { (cells::legend()) }
            (forms::table("Nodes", &["Node", "Model", "Zone", "GPUs", "#Running", "Conditions", "Actions"], &rows))
        }
        (forms::pages(params, &format!("{PATH}/{name}"), last))
    })
}

fn node_row(api: &Api, node: &FleetNode, devices: Option<&NodeStatus>) -> Markup {
    let path = format!("{}/nodes/{}", node.cluster, node.name);
    html! {
        tr {
            td.nowrap { (node.name) }
            td.nowrap { (node.sku.as_ref().map_or("–", |model| model.as_str())) }
            td.nowrap { (node.zone.as_ref().map_or("–", |zone| zone.as_str())) }
            td { @if let Some(devices) = devices { (cells::devices(devices)) } @else { (node.gpus) } }
            td.num { (node.running) }
            td.why {
                @for condition in &node.conditions {
                    div { span.cause { (condition.kind) } @if !condition.reason.is_empty() { ": " (condition.reason) } }
                }
            }
            td { (actions::of_place(api, node.name.as_str(), &path, node.cordon.is_some())) }
        }
    }
}
