//! The data that the dashboard shows. For large fleets the page shows a limited number of devices, and
//! sums of the rest.

use std::collections::{BTreeMap, BTreeSet};

use engine::lifecycle::Phase;
use engine::reasons::Waiting;
use engine::state::{Attempt, Cluster, Workload};
use protocol::api::NodeStatus;
use protocol::ids::{ClusterName, Region, ReplicaId, UnixMs, WorkloadKey};
use protocol::sku::Sku;

use super::queue::QueuePage;
use crate::format;
use crate::objects;
use crate::sign_in::Session;
use crate::supply::{self, ClusterPhase, Supply};
use crate::workloads::tasks::status::listed_as;
use coordinator::handle::View;

/// The maximum number of nodes that are shown for a cluster.
const MAX_NODES: usize = 64;
/// The maximum number of devices on the page. Each takes about 70 bytes, so they stay well below
/// 200 KB.
const MAX_DEVICES: usize = 1600;
/// The number of clusters whose obstacles are shown for a queued workload.
const MAX_OBSTACLES: usize = 3;
/// The number of running and recent workloads on the page.
const MAX_RECENT: usize = 30;

/// The first nodes of each cluster, with their devices.
type FirstNodes = BTreeMap<ClusterName, Vec<NodeStatus>>;

/// The data of the dashboard.
pub struct Model {
    pub now: UnixMs,
    pub replica: ReplicaId,
    pub leader: Option<ReplicaId>,
    pub voters: usize,
    pub clusters: Vec<ClusterCard>,
    /// The first page of the queue.
    pub queue: QueuePage,
    pub recent: Vec<WorkloadRow>,
    pub running: usize,
}

/// One cluster.
pub struct ClusterCard {
    pub name: ClusterName,
    pub region: Region,
    pub phase: ClusterPhase,
    pub age_ms: Option<u64>,
    /// Why the cluster is cordoned, if it is.
    pub cordon: Option<String>,
    pub supply: Supply,
    pub models: BTreeMap<Sku, Supply>,
    pub running: usize,
    /// The first nodes, with their devices.
    pub nodes: Vec<NodeStatus>,
    /// The number of other nodes.
    pub more_nodes: usize,
}

/// A workload in a table.
pub struct WorkloadRow {
    pub key: WorkloadKey,
    pub pool: protocol::ids::PoolName,
    pub framework: String,
    pub request: String,
    pub phase: Phase,
    pub submitted_at: UnixMs,
    pub queue_position: Option<u64>,
    pub message: String,
    /// Clusters with what prevents a placement there, and the number of further clusters.
    pub obstacles: (Vec<String>, usize),
    pub cluster: Option<ClusterName>,
    pub started_at: Option<UnixMs>,
    pub ended_at: Option<UnixMs>,
}

impl Model {
    /// Computes the data from the state, the [`first_nodes`] and the first page of the queue.
    pub fn read(view: &View<'_>, nodes: FirstNodes, queue: QueuePage, tenant: Option<&Session>) -> Self {
        let (running, recent) = recent(view, tenant);
        Self {
            now: view.now,
            replica: view.status.id,
            leader: view.status.leader,
            voters: view.status.voters.len(),
            clusters: clusters(view, nodes),
            queue,
            recent,
            running,
        }
    }

    /// Returns the sum of all clusters.
    pub fn total(&self) -> Supply {
        let mut sum = Supply::default();
        self.clusters.iter().for_each(|c| sum.add(&c.supply));
        sum
    }

    /// Returns the clusters by region.
    pub fn regions(&self) -> BTreeMap<&Region, Vec<&ClusterCard>> {
        let mut regions = BTreeMap::<&Region, Vec<&ClusterCard>>::new();
        for cluster in &self.clusters {
            regions.entry(&cluster.region).or_default().push(cluster);
        }
        regions
    }
}

/// Returns the first nodes of each cluster with their devices.
pub fn first_nodes(view: &View<'_>) -> FirstNodes {
    let nodes_of = |name| {
        let mut nodes = objects::nodes(view, name, MAX_NODES);
        // All visitors share these, so they name no workloads.
        crate::quarantines::add_to(&mut nodes, view, name, |_| false);
        crate::cordons::add_to(&mut nodes, view, name);
        nodes
    };
    view.state.clusters.keys().map(|name| (name.clone(), nodes_of(name))).collect()
}

fn clusters(view: &View<'_>, mut nodes: FirstNodes) -> Vec<ClusterCard> {
    let count = view.state.clusters.len().max(1);
    let clusters = view.state.clusters.iter();
    clusters
        .map(|(name, cluster)| card(view, cluster, nodes.remove(name).unwrap_or_default(), MAX_DEVICES / count))
        .collect()
}

fn card(view: &View<'_>, cluster: &Cluster, mut nodes: Vec<NodeStatus>, devices: usize) -> ClusterCard {
    let name = &cluster.info.name;
    let supplies = supply::by_sku(view, cluster);
    let supply = supply::all(&supplies);
    let mut shown = 0;
    let fitting = nodes.iter().take_while(|n| {
        shown += n.devices.len().max(1);
        shown <= devices
    });
    let fitting = fitting.count();
    nodes.truncate(fitting);
    let all = usize::try_from(supply.nodes).unwrap_or(usize::MAX);
    ClusterCard {
        name: name.clone(),
        region: cluster.info.region.clone(),
        phase: ClusterPhase::of(view, cluster),
        age_ms: supply::age_ms(view.capacity.clusters.get(name)),
        cordon: cluster.cordon.as_ref().map(|cordon| format::cordoned(name, cordon)),
        running: view.state.live_count(name),
        more_nodes: all.saturating_sub(nodes.len()),
        models: supplies.into_iter().filter_map(|(sku, s)| Some((sku?, s))).collect(),
        supply,
        nodes,
    }
}

/// Returns the number of running workloads, and the rows of the table: running workloads first,
/// then recently ended ones.
fn recent(view: &View<'_>, tenant: Option<&Session>) -> (usize, Vec<WorkloadRow>) {
    let is_visible = |workload: &&Workload| tenant.is_none_or(|tenant| tenant.sees(view.state, workload));
    let live = view.state.live().filter(is_visible).map(|workload| listed_as(view.state, workload));
    let mut parents = BTreeSet::new();
    let live: Vec<&Workload> =
        live.filter(|workload| workload.tasks.is_none() || parents.insert(workload.uid)).collect();
    let running = live.len();
    let ended = view.state.ended().filter(|workload| workload.task.is_none());
    let live = first(live, MAX_RECENT, |w| std::cmp::Reverse(w.version));
    let shown = live.into_iter().chain(ended.filter(is_visible)).take(MAX_RECENT);
    (running, shown.map(|w| row(w, None)).collect())
}

/// Returns the first `count` workloads in order, without sorting the others.
fn first<K: Ord>(mut all: Vec<&Workload>, count: usize, key: impl Fn(&Workload) -> K) -> Vec<&Workload> {
    if all.len() > count {
        all.select_nth_unstable_by_key(count, |w| key(w));
        all.truncate(count);
    }
    all.sort_by_key(|w| key(w));
    all
}

/// Copies the data of a row.
pub fn row(workload: &Workload, waiting: Option<&Waiting>) -> WorkloadRow {
    let last = workload.attempts.last();
    let waiting = waiting.filter(|_| workload.phase == Phase::Queued && workload.blocked_by.is_none());
    WorkloadRow {
        key: workload.key.clone(),
        framework: match workload.spec.defined_kind() {
            Some(kind) => kind.kind.clone(),
            None => workload.spec.framework().map(|f| f.to_string()).unwrap_or_default(),
        },
        request: request(workload),
        pool: workload.pool.clone(),
        phase: workload.phase,
        submitted_at: workload.submitted_at,
        queue_position: waiting.map(|w| w.place),
        message: waiting.map_or_else(|| format::message(workload, None), |w| format::cause(&w.cause)),
        obstacles: waiting.map_or_else(Default::default, obstacles),
        cluster: last.map(|a| a.cluster.clone()),
        started_at: last.map(started_at),
        ended_at: last.and_then(|a| a.ended_at),
    }
}

fn obstacles(waiting: &Waiting) -> (Vec<String>, usize) {
    let all = waiting.candidates.iter().filter(|c| c.obstacle.is_some());
    let shown = all.clone().take(MAX_OBSTACLES).map(ToString::to_string).collect();
    (shown, all.count().saturating_sub(MAX_OBSTACLES))
}

/// Returns when an attempt started to run, or else when it was bound.
fn started_at(attempt: &Attempt) -> UnixMs {
    attempt.running_at.unwrap_or(attempt.bound_at)
}

/// Describes a gang in short form, such as `4 × 8 H100`.
pub fn request(workload: &Workload) -> String {
    let gang = workload.spec.gang();
    let with_gpus = gang.iter().filter(|g| g.each.gpu_milli > 0);
    let shown: Vec<String> = with_gpus
        .map(|g| {
            let models: Vec<&str> = g.skus.iter().map(Sku::as_str).collect();
            let model = if models.is_empty() { "GPU".to_owned() } else { models.join(" or ") };
            format!("{} × {} {model}", g.count, protocol::resources::Gpus(g.each.gpu_milli))
        })
        .collect();
    if shown.is_empty() { objects::gang_resources(&workload.spec).to_string() } else { shown.join(" + ") }
}

/// Returns the path of a workload's page.
pub fn path(key: &WorkloadKey) -> String {
    format!("/workloads/{}/{}", key.namespace, key.name)
}
