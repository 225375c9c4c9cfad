//! The entitlement, usage, demand and idle GPUs of each pool.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::ids::{NodeName, PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};

use crate::activity::{candidate_nodes, is_idle_on};
use crate::capacity::{Capacity, IDLE_AFTER_MS};
use crate::placement::clusters::TargetClusters;
use crate::queue::PlanContext;
use crate::queue::fleet_usage::fleet_usage;
use crate::queue::room::Rooms;
use crate::quota::division::{all_entitlements, divided_resources};
use crate::state::pools::CreditGrant;
use crate::state::{Attempt, State, Tenant};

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
    /// Its raised entitlement, if a release before 0.4.0 has granted one.
    pub granted: Option<CreditGrant>,
    /// Its balance of each divided resource, as an amount times ms. Only pools without children have balances.
    pub balances: BTreeMap<Resource, i128>,
    /// The same for the GPUs of its users, if they share it fairly.
    pub user_balances: BTreeMap<Tenant, i128>,
    /// The number of queued workloads.
    pub queued: u64,
    /// The number of workloads with a live attempt.
    pub running: u64,
}

/// Returns a summary of every pool.
pub fn pools(state: &State, capacity: &Capacity, at: UnixMs) -> BTreeMap<PoolName, PoolSummary> {
    let context = PlanContext { state, now: state.now.max(at) };
    let usable = crate::closed_nodes::usable(state, capacity, at);
    let usage = fleet_usage(context, &mut TargetClusters::new(state, &usable), &mut Rooms::new(state), Arc::default());
    let entitled = all_entitlements(state, &usage.fleet, &usage.demands);
    let mut all: BTreeMap<PoolName, PoolSummary> = entitled
        .into_iter()
        .map(|(pool, entitled)| (pool, PoolSummary { entitled, ..PoolSummary::default() }))
        .collect();
    for (pool, grant) in state.pools.credit_grants() {
        all.entry(pool.clone()).or_default().granted = Some(grant.clone());
    }
    let mut balances = state.memory.balances.at(context.now);
    balances.follow(&state.pools);
    let divided = divided_resources(&state.pools, &usage.fleet);
    for (pool, summary) in all.iter_mut().filter(|(pool, _)| state.pools.is_leaf(pool)) {
        summary.balances = divided.iter().map(|resource| (resource.clone(), balances.of(pool, resource))).collect();
        summary.user_balances = balances.users_in(pool).map(|(user, balance)| (user.clone(), balance)).collect();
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
    // Released clients can't read this resource, and most fleets don't limit it.
    for (pool, summary) in &mut all {
        let is_limited =
            |pool| state.pools.spec(pool).is_some_and(|spec| spec.resources.0.contains_key(&Resource::Disk));
        if !state.pools.with_ancestors(pool).any(is_limited) {
            summary.held.0.remove(&Resource::Disk);
            summary.pending.0.remove(&Resource::Disk);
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
