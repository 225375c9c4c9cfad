//! The whole fleet in figures, for metrics.

use std::collections::BTreeMap;

use protocol::ids::{ClusterName, NodeName, PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};

use super::pools::{PoolSummary, gpus_on, pools};
use super::{Backlog, PlannerMemory};
use crate::activity::{candidate_nodes, is_idle_on};
use crate::autoscaling::{self, Offer, PossibleFleet};
use crate::capacity::{Capacity, ClusterCapacity};
use crate::queue::backlog::Backlogs;
use crate::state::State;
use crate::state::usage::holds;

/// The usage and the queues of all pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overview {
    /// All pools.
    pub pools: BTreeMap<PoolName, PoolSummary>,
    /// The pools that have a queue.
    pub backlogs: BTreeMap<PoolName, Backlog>,
    /// The allocations of pools in each usable cluster.
    pub allocations: BTreeMap<ClusterName, BTreeMap<PoolName, Allocation>>,
}

/// The resources of one pool's attempts in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allocation {
    /// All that they hold.
    pub held: Amounts,
    /// The GPUs among them that are measured to be idle.
    pub idle: Amounts,
}

/// Summarises the fleet without making a plan.
pub fn overview(state: &State, capacity: &Capacity, at: UnixMs) -> Overview {
    let pools = pools(state, capacity, at);
    let usable = crate::closed_nodes::usable(state, capacity, at);
    let memory = PlannerMemory::default();
    let entitled = |pool: &PoolName| pools.get(pool).map_or(0, |summary| summary.entitled.of(&Resource::Gpu));
    // A gang for which nodes could be added is not unplaceable.
    let grown = autoscaling::is_configured(state).then(|| PossibleFleet::new(state, &usable, Offer::Declared, at));
    let possible = grown.as_ref().map_or(&*usable, |fleet| &fleet.capacity);
    let backlogs = Backlogs::new(state, possible, &memory, at).summarise(entitled);
    let is_connected = |name| state.clusters.get(name).is_some_and(|cluster| cluster.lost_since.is_none());
    let frames = capacity.clusters.iter().filter(|(name, _)| is_connected(*name));
    let allocations = frames.map(|(name, frame)| (name.clone(), allocations(state, name, frame, at))).collect();
    Overview { pools, backlogs, allocations }
}

fn allocations(
    state: &State,
    cluster: &ClusterName,
    frame: &ClusterCapacity,
    at: UnixMs,
) -> BTreeMap<PoolName, Allocation> {
    let nodes = candidate_nodes(frame);
    let mut all = BTreeMap::<PoolName, Allocation>::new();
    for (workload, attempt) in state.live_in(cluster) {
        let is_idle = |name: &NodeName| nodes.get(name).is_some_and(|node| is_idle_on(frame, node, workload, attempt));
        let allocation = all.entry(workload.pool.clone()).or_default();
        allocation.held.add_all(&holds(attempt.held()));
        allocation.idle.add_all(&gpus_on(attempt, is_idle, state.now.max(at)));
    }
    all
}
