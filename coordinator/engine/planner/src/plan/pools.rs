//! The entitlement, usage, demand and idle GPUs of each pool.

use std::collections::BTreeMap;

use protocol::ids::{NodeName, PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};

use crate::activity::{candidate_nodes, is_idle_on};
use crate::capacity::{Capacity, IDLE_AFTER_MS};
use crate::placement::clusters::TargetClusters;
use crate::queue::PlanContext;
use crate::queue::fleet_usage::fleet_usage;
use crate::queue::room::Rooms;
use crate::quota::division::all_entitlements;
use crate::state::pools::CreditGrant;
use crate::state::{Attempt, State};

/// A summary of one pool, with all pools below it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolSummary {
    /// Its current entitlement.
    pub entitled: Amounts,
    /// Resources that its attempts hold in usable clusters.
    pub held: Amounts,
    /// Resources that its queued workloads need.
    pub pending: Amounts,
    /// GPUs that are held and measured to be idle.
    pub idle: Amounts,
    /// Its credit grant.
    pub granted: Option<CreditGrant>,
    /// The number of queued workloads.
    pub queued: u64,
    /// The number of workloads with a live attempt.
    pub running: u64,
}

/// Returns a summary of every pool.
pub fn pools(state: &State, capacity: &Capacity, at: UnixMs) -> BTreeMap<PoolName, PoolSummary> {
    let context = PlanContext { state, now: state.now.max(at) };
    let usable = crate::closed_nodes::usable(state, capacity, at);
    let usage = fleet_usage(context, &mut TargetClusters::new(state, &usable), &mut Rooms::new(state));
    let entitled = all_entitlements(state, &usage.fleet, &usage.demands);
    let mut all: BTreeMap<PoolName, PoolSummary> = entitled
        .into_iter()
        .map(|(pool, entitled)| (pool, PoolSummary { entitled, ..PoolSummary::default() }))
        .collect();
    for (pool, grant) in state.pools.credit_grants() {
        all.entry(pool.clone()).or_default().granted = Some(grant.clone());
    }
    let mut idle = idle_gpus(state, capacity, context.now);
    for (pool, of_pool) in &state.indices.usage {
        let held = usage.held.get(pool).cloned().unwrap_or_default();
        let idle = idle.remove(pool).unwrap_or_default();
        let queued = of_pool.queue.len() as u64;
        for above in state.pools.with_ancestors(pool) {
            let Some(summary) = all.get_mut(above) else { continue };
            summary.held.add_all(&held);
            summary.pending.add_all(&of_pool.pending);
            summary.idle.add_all(&idle);
            summary.queued += queued;
            summary.running += of_pool.live.saturating_sub(queued + of_pool.delegating);
        }
    }
    all
}

/// Returns the GPUs that each pool holds and that are measured to be idle.
fn idle_gpus(state: &State, capacity: &Capacity, now: UnixMs) -> BTreeMap<PoolName, Amounts> {
    let mut idle: BTreeMap<PoolName, Amounts> = BTreeMap::new();
    for (name, frame) in &capacity.clusters {
        let nodes = candidate_nodes(frame);
        if nodes.is_empty() {
            continue;
        }
        for (workload, attempt) in state.live_in(name) {
            let is_idle =
                |name: &NodeName| nodes.get(name).is_some_and(|node| is_idle_on(frame, node, workload, attempt));
            let gpus = gpus_on(attempt, is_idle, now);
            if !gpus.is_empty() {
                idle.entry(workload.pool.clone()).or_default().add_all(&gpus);
            }
        }
    }
    idle
}

/// Returns the GPUs that an attempt holds on the nodes where it is idle, once it has run for a while.
pub(super) fn gpus_on(attempt: &Attempt, is_idle: impl Fn(&NodeName) -> bool, now: UnixMs) -> Amounts {
    let mut gpus = Amounts::default();
    if attempt.running_at.is_none_or(|since| since.0.saturating_add(IDLE_AFTER_MS) > now.0) {
        return gpus;
    }
    for group in &attempt.placement {
        let there = group.nodes.iter().filter(|share| is_idle(&share.node));
        let held = group.each.times(there.map(|share| u64::from(share.members)).sum()).gpu_milli;
        gpus.add(Resource::Gpu, held);
        if let Some(sku) = &group.sku {
            gpus.add(Resource::Model(sku.clone()), held);
        }
    }
    gpus
}
