//! The leader's gauges of clusters and their GPU models.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::fleet::Symptoms;
use coordinator::handle::View;
use engine::plan::Overview;
use engine::state::Cluster;
use protocol::api::NodeConditionKind;
use protocol::pool::Resource;
use protocol::sku::Sku;

use super::exposition::{Gauge, Gauges, from_milli};
use super::names::Names;
use super::replica::gpu_states;
use crate::quarantines;
use crate::supply::{self, ClusterPhase};

const PHASES: [ClusterPhase; 6] = [
    ClusterPhase::Ready,
    ClusterPhase::Stale,
    ClusterPhase::Cordoned,
    ClusterPhase::Draining,
    ClusterPhase::Drained,
    ClusterPhase::Lost,
];
const NODE_STATES: [&str; 4] = ["ready", "cordoned", "unhealthy", "quarantined"];

pub(super) fn gauges(view: &View<'_>, overview: &Overview, names: &Names) -> Gauges {
    let mut phases = Gauge::new("cluster_phase", "1 for the phase of a cluster, and 0 for the others");
    let mut ages = Gauge::new("cluster_capacity_age_seconds", "Time since the leader got a cluster's capacity");
    let mut nodes = Gauge::new("cluster_nodes", "Nodes by state");
    let mut gpus = Gauge::new("cluster_gpus", "GPUs by state");
    let mut idle = Gauge::new("cluster_idle_gpus", "GPUs that are held and measured to be idle");
    let mut disks =
        Gauge::new("cluster_agent_disk_full", "1 if the agent's disk is full or nearly full, and otherwise 0");
    for (name, cluster) in &view.state.clusters {
        let labels = names.clusters.labels(name);
        let current = ClusterPhase::of(view, cluster);
        for phase in PHASES {
            phases.add(labels.and("phase", phase.as_str()), f64::from(phase == current));
        }
        if let Some(age_ms) = supply::age_ms(view.capacity.clusters.get(name)) {
            ages.raise_to(labels.clone(), from_milli(age_ms));
        }
        disks.raise_to(labels.clone(), f64::from(!crate::objects::disk_state(view, name).has_room()));
        let counted = count_nodes(view, cluster);
        for (sku, supply) in supply::by_sku(view, cluster) {
            let labels = names.models.labels(&(name.clone(), sku.clone()));
            for state in NODE_STATES {
                nodes.add(labels.and("state", state), counted.get(&(sku.as_ref(), state)).map_or(0.0, |n| *n as f64));
            }
            let Some(model) = sku.map(Resource::Model) else { continue };
            let states = gpu_states(supply.gpus);
            let rest = supply.gpus.total.saturating_sub(states.iter().map(|(_, count)| count).sum());
            for (state, count) in states.into_iter().chain([("unavailable", rest)]) {
                gpus.add(labels.and("state", state), count as f64);
            }
            let allocations = overview.allocations.get(name).into_iter().flat_map(BTreeMap::values);
            idle.add(labels.clone(), from_milli(allocations.map(|allocation| allocation.idle.of(&model)).sum()));
        }
    }
    Gauges(vec![phases, ages, nodes, gpus, idle, disks])
}

/// Counts a cluster's nodes by model and state.
fn count_nodes<'a>(view: &View<'a>, cluster: &Cluster) -> BTreeMap<(Option<&'a Sku>, &'a str), u64> {
    let name = &cluster.info.name;
    let quarantined: BTreeSet<_> = quarantines::of_cluster(view, name).iter().map(|node| node.name).collect();
    let mut counts = BTreeMap::new();
    for node in view.capacity.clusters.get(name).into_iter().flat_map(|frame| &frame.nodes) {
        let has = |wanted| Symptoms::of(node).conditions().any(|(kind, _)| kind == wanted);
        // A cordon comes first, so that it ends the alerts about a node that waits for repair.
        let state = if cluster.node_cordons.contains_key(&node.name) || has(NodeConditionKind::Unschedulable) {
            "cordoned"
        } else if quarantined.contains(&node.name) {
            "quarantined"
        } else if has(NodeConditionKind::Unhealthy) {
            "unhealthy"
        } else {
            "ready"
        };
        *counts.entry((node.sku.as_ref(), state)).or_default() += 1;
    }
    counts
}
