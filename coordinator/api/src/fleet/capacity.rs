//! `GET /capacity`: the GPUs of each cluster by model, and how many gangs of a given shape would
//! fit now.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use engine::autoscaling;
use engine::capacity::{Capacity, NodeCapacity};
use engine::plan::{self, GangQuestion};
use engine::state::Cluster;
use protocol::api::{CapacityAnswer, CapacityRow, GangFit};
use protocol::ids::Region;
use protocol::sku::Sku;

use crate::errors::ApiError;
use crate::params::Params;
use crate::supply::SupplyKey;
use crate::{Api, format, supply};
use coordinator::handle::{Consistency, View};

/// The query parameters.
struct CapacityParams {
    sku: Option<Sku>,
    region: Option<Region>,
    gang: Option<u32>,
    gpus_per_node: Option<u32>,
    within: Option<String>,
}

impl CapacityParams {
    fn read(params: &Params) -> Result<Self, ApiError> {
        let query = Self {
            sku: params.given("sku").map(Sku::from_driver),
            region: params.parsed("region")?,
            gang: params.parsed("gang")?,
            gpus_per_node: params.parsed("gpus-per-node")?,
            within: params.given("within").map(str::to_owned),
        };
        if query.gang == Some(0) {
            return Err(ApiError::Malformed("parameter gang=0: a gang has at least one node".into()));
        }
        if query.gang.is_none() && query.gpus_per_node.is_some() {
            return Err(ApiError::Malformed("parameter gpus-per-node requires gang=N".into()));
        }
        if query.gang.is_none() && query.within.is_some() {
            return Err(ApiError::Malformed("parameter within requires gang=N".into()));
        }
        Ok(query)
    }

    fn includes(&self, cluster: &Cluster) -> bool {
        self.region.as_ref().is_none_or(|r| *r == cluster.info.region)
    }
}

/// `GET /capacity?sku=&region=&gang=N&gpus-per-node=G&within=LEVEL`. The default of `gpus-per-node` is the size
/// of the largest node of that model. The response is based on what the agents report to this
/// replica.
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Json<CapacityAnswer>, ApiError> {
    let mut query = CapacityParams::read(&params)?;
    let answer = move |view: &View<'_>| {
        if let Some(model) = query.sku.as_mut().filter(|model| !model.is_listed()) {
            let found = model.in_fleet(&view.capacity.models());
            *model = found.map_err(|unknown| ApiError::Malformed(format!("parameter sku: {unknown}")))?;
        }
        if let Some(unknown) = query.within.as_ref().and_then(|level| plan::unknown_level(view.capacity, level)) {
            return Err(ApiError::Malformed(format!("parameter within: {unknown}")));
        }
        Ok(Json(free_capacity(view, &query)))
    };
    api.read_aside(Consistency::Stale, answer).await?
}

fn free_capacity(view: &View<'_>, query: &CapacityParams) -> CapacityAnswer {
    let mut rows = Vec::new();
    for cluster in view.state.clusters.values().filter(|c| query.includes(c)) {
        rows.extend(cluster_rows(view, cluster, query.sku.as_ref()));
    }
    let gang = query.gang.map(|nodes| gang(view, query, nodes));
    let selected = view.state.clusters.iter().filter(|(_, c)| query.includes(c));
    let cordoned = selected.filter_map(|(name, cluster)| match &cluster.cordon {
        Some(cordon) => Some(format::cordoned(name, cordon)),
        None => format::cordoned_nodes(name, &cluster.node_cordons),
    });
    let mut node_groups = autoscaling::node_groups(view.state, view.capacity, view.now);
    node_groups.retain(|group| {
        view.state.clusters.get(&group.cluster).is_some_and(|cluster| query.includes(cluster))
            && (query.sku.is_none() || group.sku == query.sku)
    });
    CapacityAnswer { rows, gang, cordoned: cordoned.collect(), node_groups }
}

fn cluster_rows(view: &View<'_>, cluster: &Cluster, sku: Option<&Sku>) -> Vec<CapacityRow> {
    let age_ms = supply::age_ms(view.capacity.clusters.get(&cluster.info.name)).unwrap_or(0);
    let supplies = supply::by_key(view, cluster).into_iter();
    supplies
        .filter(|(row, _)| sku.is_none() || row.sku.as_ref() == sku)
        .map(|(SupplyKey { sku: model, source, sharing }, supply)| CapacityRow {
            cluster: cluster.info.name.clone(),
            region: cluster.info.region.clone(),
            price_milli: cluster
                .info
                .prices
                .iter()
                .find(|p| Some(&p.sku) == model.as_ref())
                .map(|p| p.milli_per_gpu_hour),
            sku: model,
            source,
            sharing,
            nodes: supply.nodes,
            gpus: supply.gpus,
            free_cpu_milli: supply.free.cpu_milli,
            free_memory_mib: supply.free.memory_mib,
            activity_percent: supply.activity_percent(),
            age_ms,
        })
        .collect()
}

fn gang(view: &View<'_>, query: &CapacityParams, nodes: u32) -> GangFit {
    let taken: BTreeMap<_, _> = view
        .capacity
        .clusters
        .iter()
        .filter(|(name, _)| view.state.clusters.get(*name).is_some_and(|c| query.includes(c)))
        .map(|(name, capacity)| (name.clone(), capacity.clone()))
        .collect();
    let capacity = Capacity { clusters: taken };
    let is_wanted = |node: &NodeCapacity| match &query.sku {
        Some(_) => node.sku == query.sku,
        None => node.sku.as_ref().is_none_or(Sku::is_whole_gpu),
    };
    let largest_node = capacity
        .clusters
        .values()
        .flat_map(|c| &c.nodes)
        // Most nodes are no larger than an earlier one, so their models need no look.
        .fold(1, |most, node| if node.total.gpus() > most && is_wanted(node) { node.total.gpus() } else { most });
    let largest_node = u32::try_from(largest_node).unwrap_or(1);
    let gang =
        GangQuestion { nodes, gpus_per_node: query.gpus_per_node.unwrap_or(largest_node), sku: query.sku.clone() };
    let found = plan::gangs_within(view.state, &capacity, &gang, query.within.as_deref());
    GangFit {
        nodes,
        gpus_per_node: gang.gpus_per_node,
        within: query.within.clone(),
        fits: found.fits,
        largest: found.largest,
    }
}
