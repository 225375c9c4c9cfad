//! The GPUs and other resources of a cluster by model. These are the figures of the last capacity
//! frame, less the placements that it does not include yet. Lists, capacity, metrics and pages all
//! use these figures, so that they agree.

use std::collections::BTreeMap;

use engine::capacity::ClusterCapacity;
use engine::closed_nodes;
use engine::state::{Cluster, State};
use protocol::api::GpuCounts;
use protocol::capacity::{NodeState, Sharing, Source};
use protocol::ids::{CommandNumber, NodeName};
use protocol::resources::Resources;
use protocol::sku::Sku;

use coordinator::handle::View;

/// The state of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClusterPhase {
    /// The cluster is connected, and its capacity data is recent.
    Ready,
    /// The cluster is connected, but its capacity data is missing or too old to place workloads.
    Stale,
    /// An operator has excluded the cluster from new placements.
    Cordoned,
    /// The cluster is cordoned, and its workloads are being moved away.
    Draining,
    /// The cluster is cordoned and empty.
    Drained,
    /// The agent has not renewed its lease.
    Lost,
}

impl ClusterPhase {
    /// Returns the phase of a cluster.
    pub fn of(view: &View<'_>, cluster: &Cluster) -> Self {
        if cluster.lost_since.is_some() {
            return ClusterPhase::Lost;
        }
        if let Some(cordon) = &cluster.cordon {
            let empty = view.state.live_in(&cluster.info.name).next().is_none();
            return match cordon.drain {
                None => ClusterPhase::Cordoned,
                Some(_) if empty => ClusterPhase::Drained,
                Some(_) => ClusterPhase::Draining,
            };
        }
        match view.capacity.clusters.get(&cluster.info.name) {
            Some(capacity) if capacity.fresh => ClusterPhase::Ready,
            _ => ClusterPhase::Stale,
        }
    }

    /// Returns the phase as the API writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            ClusterPhase::Ready => "Ready",
            ClusterPhase::Stale => "Stale",
            ClusterPhase::Cordoned => "Cordoned",
            ClusterPhase::Draining => "Draining",
            ClusterPhase::Drained => "Drained",
            ClusterPhase::Lost => "Lost",
        }
    }
}

/// The resources of a cluster for one GPU model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Supply {
    /// The number of nodes.
    pub nodes: u64,
    /// GPUs by state. GPUs of nodes that accept no members only count in `total`, unless they are
    /// in use.
    pub gpus: GpuCounts,
    /// All resources that can be allocated.
    pub total: Resources,
    /// The free resources; none if nothing can be placed in the cluster.
    pub free: Resources,
    /// The source of the figures. If there are several, the least certain one.
    pub source: Source,
    activity_sum: u64,
    activity_devices: u64,
}

impl Default for Supply {
    fn default() -> Self {
        Self {
            nodes: 0,
            gpus: GpuCounts::default(),
            total: Resources::ZERO,
            free: Resources::ZERO,
            source: Source::Measured,
            activity_sum: 0,
            activity_devices: 0,
        }
    }
}

impl Supply {
    /// Returns the mean activity in percent, over the devices whose activity is known.
    pub fn activity_percent(&self) -> Option<u8> {
        let mean = self.activity_sum.checked_div(self.activity_devices)?;
        u8::try_from(mean).ok()
    }

    /// Adds the figures of another supply.
    pub fn add(&mut self, other: &Supply) {
        self.nodes += other.nodes;
        self.gpus.total += other.gpus.total;
        self.gpus.free += other.gpus.free;
        self.gpus.held += other.gpus.held;
        self.gpus.ghosts += other.gpus.ghosts;
        self.gpus.sick += other.gpus.sick;
        self.gpus.foreign += other.gpus.foreign;
        self.total += other.total;
        self.free += other.free;
        self.source = least_certain(self.source, other.source);
        self.activity_sum += other.activity_sum;
        self.activity_devices += other.activity_devices;
    }
}

/// Returns the less certain source: declared, then counted by Kubernetes, then measured.
fn least_certain(one: Source, other: Source) -> Source {
    let either = |source| one == source || other == source;
    [Source::Declared, Source::Label].into_iter().find(|source| either(*source)).unwrap_or(Source::Measured)
}

/// Returns the resources of a cluster by model, with `None` for nodes without GPUs. Empty before
/// the first capacity frame.
pub fn by_sku(view: &View<'_>, cluster: &Cluster) -> BTreeMap<Option<Sku>, Supply> {
    let mut models = BTreeMap::<Option<Sku>, Supply>::new();
    for (SupplyKey { sku, .. }, supply) in by_key(view, cluster) {
        models.entry(sku).or_default().add(&supply);
    }
    models
}

/// The properties by which `GET /capacity` groups its rows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SupplyKey {
    /// The GPU model; `None` for nodes without GPUs.
    pub sku: Option<Sku>,
    /// The source of the figures.
    pub source: Source,
    /// How devices can be shared.
    pub sharing: Sharing,
}

/// Returns the resources of a cluster by model, source and sharing.
pub fn by_key(view: &View<'_>, cluster: &Cluster) -> BTreeMap<SupplyKey, Supply> {
    let mut supplies = Vec::<(SupplyKey, Supply)>::new();
    let Some(capacity) = view.capacity.clusters.get(&cluster.info.name) else { return BTreeMap::new() };
    let placeable = ClusterPhase::of(view, cluster) == ClusterPhase::Ready;
    let in_flight = in_flight(view.state, cluster, capacity.watermark);
    let closed = closed_nodes::of_cluster(cluster, &capacity.nodes, view.state.now.max(view.now));
    for node in &capacity.nodes {
        let taken = in_flight.get(&node.name).copied().unwrap_or(Resources::ZERO);
        let free = node.free.saturating_sub(&taken);
        let [ghosts, sick, foreign] = [node.ghosts, node.sick, node.foreign].map(u64::from);
        let all = node.total.gpus();
        let unheld = node.whole_devices().saturating_sub(taken.gpus());
        // A cluster has few rows, so searching them costs less than a key for each node.
        let is_own = |key: &SupplyKey| (key.source, key.sharing, &key.sku) == (node.source, node.sharing, &node.sku);
        let row = supplies.iter().position(|(key, _)| is_own(key)).unwrap_or_else(|| {
            let key = SupplyKey { sku: node.sku.clone(), source: node.source, sharing: node.sharing };
            supplies.push((key, Supply::default()));
            supplies.len() - 1
        });
        let supply = &mut supplies[row].1;
        supply.nodes += 1;
        supply.total += node.total;
        supply.gpus.total += all;
        supply.gpus.ghosts += ghosts;
        supply.gpus.sick += sick;
        supply.gpus.foreign += foreign;
        supply.gpus.held += all.saturating_sub(unheld + ghosts + sick + foreign);
        if placeable && node.state == NodeState::Ready && node.taints().is_empty() && !closed.contains(&node.name) {
            supply.free += free;
            supply.gpus.free += unheld;
        }
        supply.source = least_certain(supply.source, node.source);
        if let Some(percent) = node.activity_percent {
            supply.activity_sum += u64::from(percent) * all;
            supply.activity_devices += all;
        }
    }
    supplies.into_iter().collect()
}

/// Returns the sum of all models.
pub fn all(supplies: &BTreeMap<Option<Sku>, Supply>) -> Supply {
    let mut sum = Supply::default();
    supplies.values().for_each(|s| sum.add(s));
    sum
}

/// Returns the resources that live attempts take on each node, and that a capacity frame with this
/// watermark does not include yet.
fn in_flight(state: &State, cluster: &Cluster, watermark: CommandNumber) -> BTreeMap<NodeName, Resources> {
    let mut taken = BTreeMap::<NodeName, Resources>::new();
    if cluster.last_command <= watermark {
        return taken;
    }
    for (_, attempt) in state.live_in(&cluster.info.name) {
        for group in attempt.missing_from_frame(watermark).flatten() {
            for share in &group.nodes {
                *taken.entry(share.node.clone()).or_default() += group.each.times(u64::from(share.members));
            }
        }
    }
    taken
}

/// Returns the age of a cluster's capacity data in ms; `None` before the first capacity frame.
pub fn age_ms(capacity: Option<&ClusterCapacity>) -> Option<u64> {
    capacity.map(|c| c.age_ms)
}
