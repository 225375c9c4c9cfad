//! The nodes of the whole fleet with their conditions, which come from agents' reports and from the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use coordinator::fleet::{Onsets, Symptoms};
use coordinator::handle::{Consistency, View};
use engine::capacity::{ClusterCapacity, NodeCapacity};
use engine::commands::{GONE_NODE_MS, unknown_cluster};
use engine::quarantine::{QuarantinedNode, Scope};
use engine::state::{Attempt, Cluster, Workload};
use protocol::api::{FleetNode, List, NodeCondition, NodeConditionKind as Kind};
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::workload::Preemptible;

use crate::errors::ApiError;
use crate::paging::{Page, Remainder};
use crate::params::Params;
use crate::sign_in::Session;
use crate::{Api, format, objects, quarantines};

/// The parameters that select nodes, with their conditions. A node must match any of those that are given.
const FILTERS: [(&str, &[Kind]); 3] = [
    ("unhealthy", &[Kind::Unhealthy, Kind::Unreachable]),
    ("quarantined", &[Kind::Quarantined]),
    ("cordoned", &[Kind::Unschedulable, Kind::Cordoned, Kind::Draining, Kind::Drained]),
];

/// `GET /nodes?cluster=NAME&unhealthy&quarantined&cordoned`: nodes by cluster and name.
pub async fn list(api: Api, Query(params): Query<Params>) -> Result<Json<List<FleetNode>>, ApiError> {
    let only: Option<ClusterName> = params.parsed("cluster")?;
    let mut of = only.as_ref().map_or_else(|| "nodes of the fleet".into(), |cluster| format!("nodes in {cluster}"));
    let mut kinds = vec![];
    for (filter, selected) in FILTERS {
        if params.switch(filter)? {
            kinds.extend_from_slice(selected);
            of = format!("{of}, {filter}");
        }
    }
    let page = Page::from_params(&params, of)?;
    page.check_reached(&api).await?;
    let after = page.parse_after(|text| {
        let (cluster, node) = text.split_once('/')?;
        ClusterName::new(cluster).ok().zip(NodeName::new(node).ok())
    })?;
    let selection = Selection { only, kinds, after };
    let tenant = api.tenant();
    let (copy, onsets) = api.read(params.consistency()?, |view| (view.copy(), onsets(view))).await?;
    let version = copy.state.applied;
    let limit = page.limit();
    // One more tells whether another page follows.
    let select = move || selection.first(limit.saturating_add(1), &copy.view(), &onsets, tenant.as_deref());
    let mut items = api.compute(select).await??;
    let has_more = items.len() > limit;
    items.truncate(limit);
    let last = items.last().filter(|_| has_more);
    let rest = last.map(|last| Remainder { after: format!("{}/{}", last.cluster, last.name), remaining: None });
    Ok(Json(page.list("FleetNodeList", version, items, rest)))
}

/// `GET …/clusters/{name}/nodes/{node}`: one node, with the progress of its drain.
pub async fn get(
    api: Api,
    Path((cluster, node)): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Json<FleetNode>, ApiError> {
    let cluster = ClusterName::new(cluster)?;
    let node = NodeName::new(node)?;
    let tenant = api.tenant();
    let (copy, onsets) = api.read(params.consistency()?, |view| (view.copy(), onsets(view))).await?;
    let find = move || {
        check_exists(&copy.view(), &cluster, &node)?;
        one(&copy.view(), &onsets, &cluster, &node, tenant.as_deref())
    };
    api.compute(find).await?.map(Json)
}

/// Returns the nodes of a cluster that follow `after` by name: all, or only those with a condition.
pub(crate) async fn of_cluster(
    api: &Api,
    (cluster, after): (ClusterName, Option<NodeName>),
    only_with_conditions: bool,
    limit: usize,
) -> Result<Vec<FleetNode>, ApiError> {
    let kinds = FILTERS.iter().filter(|_| only_with_conditions).flat_map(|(_, kinds)| *kinds).copied().collect();
    let selection = Selection { only: Some(cluster.clone()), kinds, after: after.map(|node| (cluster, node)) };
    let tenant = api.tenant();
    let (copy, onsets) = api.read(Consistency::Linearizable, |view| (view.copy(), onsets(view))).await?;
    api.compute(move || selection.first(limit, &copy.view(), &onsets, tenant.as_deref())).await?
}

pub(super) fn onsets(view: &View<'_>) -> Arc<Onsets> {
    view.fleet.map(|fleet| fleet.onsets()).unwrap_or_default()
}

fn joined<'a>(view: &View<'a>, name: &ClusterName) -> Result<&'a Cluster, ApiError> {
    Ok(view.state.clusters.get(name).ok_or_else(|| unknown_cluster(view.state, name))?)
}

/// Checks that a node is known. Otherwise the drain of a mistyped name would succeed at once.
pub(super) fn check_exists(view: &View<'_>, cluster: &ClusterName, node: &NodeName) -> Result<(), ApiError> {
    let nodes = view.capacity.clusters.get(cluster).map(|frame| &frame.nodes);
    if joined(view, cluster)?.node_cordons.contains_key(node)
        || nodes.into_iter().flatten().any(|known| known.name == *node)
        || !view.state.live_by_node(cluster, |own| own == node).is_empty()
    {
        return Ok(());
    }
    Err(match nodes {
        Some(_) => ApiError::NotFound(format!(
            "cluster {cluster} has no node {node}: `tidewater nodes --cluster {cluster}` lists its nodes"
        )),
        None => ApiError::Unavailable(format!(
            "the agent of cluster {cluster} has not sent its nodes to this coordinator: try again once it is connected"
        )),
    })
}

/// Returns one node.
pub(super) fn one(
    view: &View<'_>,
    onsets: &Onsets,
    cluster: &ClusterName,
    node: &NodeName,
    tenant: Option<&Session>,
) -> Result<FleetNode, ApiError> {
    let nodes = ClusterNodes::new(view, onsets, joined(view, cluster)?);
    let live = view.state.live_by_node(cluster, |own| own == node).remove(node).unwrap_or_default();
    Ok(nodes.describe(node, nodes.reported().find(|known| known.name == *node), &live, tenant))
}

/// The nodes that a request asks for.
struct Selection {
    only: Option<ClusterName>,
    /// Empty for all nodes.
    kinds: Vec<Kind>,
    after: Option<(ClusterName, NodeName)>,
}

impl Selection {
    /// Returns the first nodes. Only the clusters up to the last of them are read.
    fn first(
        &self,
        limit: usize,
        view: &View<'_>,
        onsets: &Onsets,
        tenant: Option<&Session>,
    ) -> Result<Vec<FleetNode>, ApiError> {
        let clusters = match &self.only {
            Some(name) => vec![joined(view, name)?],
            None => view.state.clusters.values().collect(),
        };
        let mut items = vec![];
        for cluster in clusters {
            let name = &cluster.info.name;
            if items.len() == limit || self.after.as_ref().is_some_and(|(last, _)| name < last) {
                continue;
            }
            let after = self.after.as_ref().filter(|(last, _)| last == name).map(|(_, node)| node);
            let nodes = ClusterNodes::new(view, onsets, cluster);
            let mut all: BTreeMap<_, _> = cluster.node_cordons.keys().map(|node| (node, None)).collect();
            all.extend(nodes.reported().map(|node| (&node.name, Some(node))));
            let wanted = all.into_iter().filter(|(node, reported)| {
                let has_kind = || nodes.conditions(node, *reported, 0).iter().any(|c| self.kinds.contains(&c.kind));
                Some(*node) > after && (self.kinds.is_empty() || has_kind())
            });
            let chosen: BTreeMap<_, _> = wanted.take(limit - items.len()).collect();
            if !chosen.is_empty() {
                let mut live = view.state.live_by_node(name, |node| chosen.contains_key(node));
                for (node, reported) in chosen {
                    items.push(nodes.describe(node, reported, &live.remove(node).unwrap_or_default(), tenant));
                }
            }
        }
        Ok(items)
    }
}

/// The sources of the conditions in one cluster.
struct ClusterNodes<'a> {
    view: &'a View<'a>,
    onsets: &'a Onsets,
    cluster: &'a Cluster,
    frame: Option<&'a ClusterCapacity>,
    quarantines: BTreeMap<&'a NodeName, QuarantinedNode<'a>>,
}

impl<'a> ClusterNodes<'a> {
    fn new(view: &'a View<'a>, onsets: &'a Onsets, cluster: &'a Cluster) -> Self {
        let name = &cluster.info.name;
        let quarantines = quarantines::of_cluster(view, name).into_iter().map(|node| (node.name, node)).collect();
        Self { view, onsets, cluster, frame: view.capacity.clusters.get(name), quarantines }
    }

    fn reported(&self) -> impl Iterator<Item = &'a NodeCapacity> {
        self.frame.into_iter().flat_map(|frame| &frame.nodes)
    }

    fn describe(
        &self,
        name: &NodeName,
        reported: Option<&NodeCapacity>,
        live: &[(&Workload, &Attempt)],
        tenant: Option<&Session>,
    ) -> FleetNode {
        let cluster = &self.cluster.info.name;
        let non_preemptible = live.iter().filter(|(workload, _)| {
            workload.spec.preemptible == Preemptible::No
                && tenant.is_none_or(|tenant| tenant.sees(self.view.state, workload))
        });
        let status =
            |cordon| objects::cordon_status(self.view, (cluster, Some(name)), cordon, live.iter().copied(), tenant);
        let domains = reported.and_then(|node| node.domains.as_deref()).into_iter().flatten();
        FleetNode {
            domains: domains.map(|domain| (domain.level.to_string(), domain.path.to_string())).collect(),
            cluster: cluster.clone(),
            name: name.clone(),
            sku: reported.and_then(|node| node.sku.clone()),
            zone: reported.and_then(|node| node.zone.clone()),
            gpus: reported.map_or(0, |node| node.total.gpus()),
            running: live.len() as u64,
            non_preemptible: non_preemptible.map(|(workload, _)| workload.key.to_string()).collect(),
            conditions: self.conditions(name, reported, live.len()),
            cordon: self.cluster.cordon_of(Some(name)).map(status),
        }
    }

    fn conditions(&self, name: &NodeName, reported: Option<&NodeCapacity>, running: usize) -> Vec<NodeCondition> {
        let now = self.view.now;
        let mut all = vec![];
        let mut add = |kind, reason, since| all.push(NodeCondition { kind, reason, since: format::timestamp(since) });
        if let Some(since) = self.cluster.lost_since {
            add(Kind::Unreachable, "its cluster is lost".to_owned(), since);
        } else if let Some(stale) = self.frame.filter(|frame| !frame.fresh) {
            add(Kind::Unreachable, "its cluster sends no data".into(), UnixMs(now.0.saturating_sub(stale.age_ms)));
        }
        let disk = objects::disk_state(self.view, &self.cluster.info.name);
        for (kind, reason) in reported.into_iter().flat_map(|node| Symptoms::of(node).with_disk(disk).conditions()) {
            let since = self.onsets.get(&(self.cluster.info.name.clone(), name.clone(), kind));
            add(kind, reason, since.copied().unwrap_or(now));
        }
        if let Some(QuarantinedNode { suspect, quarantine, scope, .. }) = self.quarantines.get(name) {
            let effect = if *scope == Scope::Everyone { "it is closed" } else { "their users avoid it" };
            let until = format::timestamp(quarantine.until);
            let reason = format!("{} workloads failed, so {effect} until {until}", suspect.failures.len());
            add(Kind::Quarantined, reason, quarantine.since);
        }
        if let Some(entry) = self.cluster.node_cordons.get(name) {
            let kind = match entry.cordon.drain {
                None => Kind::Cordoned,
                Some(_) if running > 0 => Kind::Draining,
                Some(_) => Kind::Drained,
            };
            add(kind, entry.cordon.reason.clone(), entry.cordon.since);
            if let Some(since) = entry.gone_since {
                let until = format::timestamp(since.plus(GONE_NODE_MS));
                add(Kind::Gone, format!("it has left its cluster, and its cordon is kept until {until}"), since);
            }
        }
        all
    }
}
