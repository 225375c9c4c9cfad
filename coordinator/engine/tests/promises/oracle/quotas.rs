//! Entitlements, limits and STATIC reservations, as the manual describes them.

use std::collections::BTreeMap;

use engine::State;
use engine::quota::division::PoolClaim;
use protocol::ids::PoolName;
use protocol::pool::{Amounts, Lending, PoolSpec, Resource};
use protocol::workload::Preemptible;

use super::super::reference_division::{reference_divide, reserve_models};
use super::snapshot::{Job, Snapshot};

/// Amounts by pool. Those of a pool include the pools below it.
#[derive(Debug, Clone, Default)]
pub struct ByPool(BTreeMap<PoolName, Amounts>);

impl ByPool {
    pub fn of(&self, pool: &PoolName, resource: &Resource) -> u64 {
        self.0.get(pool).map_or(0, |amounts| amounts.of(resource))
    }

    pub fn add(&mut self, state: &State, pool: &PoolName, amounts: &Amounts) {
        path(state, pool).for_each(|pool| self.0.entry(pool.clone()).or_default().add_all(amounts));
    }

    pub fn take(&mut self, state: &State, pool: &PoolName, amounts: &Amounts) {
        path(state, pool).for_each(|pool| self.0.entry(pool.clone()).or_default().take_all(amounts));
    }
}

pub fn spec<'a>(state: &'a State, pool: &PoolName) -> &'a PoolSpec {
    state.pools.spec(pool).expect("the pools of unfinished workloads exist")
}

/// Returns a pool and those above it.
pub fn path<'a>(state: &'a State, pool: &'a PoolName) -> impl Iterator<Item = &'a PoolName> {
    std::iter::successors(Some(pool), |pool| spec(state, pool).parent.as_ref())
}

/// Returns a pool and those above it, as far as they are not above `other` too.
pub fn apart_from<'a>(state: &'a State, pool: &'a PoolName, other: &'a PoolName) -> impl Iterator<Item = &'a PoolName> {
    path(state, pool).filter(move |own| path(state, other).all(|shared| shared != *own))
}

/// The children of each pool, by name. Those of `None` are the roots.
struct Tree<'a>(BTreeMap<Option<&'a PoolName>, Vec<(&'a PoolName, &'a PoolSpec)>>);

impl<'a> Tree<'a> {
    fn of(state: &'a State) -> Self {
        let mut tree = Self(BTreeMap::new());
        for (name, spec) in state.pools.all() {
            tree.0.entry(spec.parent.as_ref()).or_default().push((name, spec));
        }
        tree
    }

    fn below(&self, parent: Option<&'a PoolName>) -> &[(&'a PoolName, &'a PoolSpec)] {
        self.0.get(&parent).map_or(&[], Vec::as_slice)
    }

    fn claims(&self, parent: Option<&'a PoolName>, resource: &Resource, demands: &ByPool) -> Vec<PoolClaim> {
        let claim = |(pool, spec): &(&'a PoolName, &PoolSpec)| {
            let children = self.claims(Some(pool), resource, demands).into_iter().map(|child| child.demand);
            let demand = children.reduce(|a, b| a + b).unwrap_or_else(|| demands.of(pool, resource));
            let quota = spec.quota(resource);
            PoolClaim { quota, demand: demand.min(quota.limit.unwrap_or(u64::MAX)), granted: 0 }
        };
        self.below(parent).iter().map(claim).collect()
    }

    /// Adds up amounts of which a pool's own covers those below it.
    fn nested_sum(&self, parent: Option<&'a PoolName>, own: &impl Fn(&PoolName, &PoolSpec) -> u64) -> u64 {
        self.below(parent).iter().map(|(pool, spec)| own(pool, spec).max(self.nested_sum(Some(pool), own))).sum()
    }
}

pub fn is_gpu(resource: &Resource) -> bool {
    matches!(resource, Resource::Gpu | Resource::Model(_))
}

/// Returns whether a pool's reservation allows a non-preemptible job, if all such jobs hold `total`.
pub fn is_guaranteed(state: &State, job: &Job, total: &Amounts) -> bool {
    let reserved = |resource: &Resource| spec(state, job.pool()).quota(resource).reservation;
    let is_main = |resource: &Resource| if job.uses_gpus() { is_gpu(resource) } else { *resource == Resource::Cpu };
    job.demand().iter().any(|(resource, _)| is_main(resource) && reserved(resource) > 0)
        && total.iter().all(|(resource, amount)| reserved(resource) == 0 || amount <= reserved(resource))
}

fn is_admissible(state: &State, job: &Job) -> bool {
    is_within_limits(state, job.pool(), &ByPool::default(), &job.demand())
        && (job.workload.spec.preemptible == Preemptible::Yes || is_guaranteed(state, job, &job.demand()))
}

fn demands(snapshot: &Snapshot) -> ByPool {
    let mut demands = snapshot.held.clone();
    let waiting = || snapshot.waiting.iter().filter(|job| is_admissible(snapshot.state, job));
    let mut firm: BTreeMap<&PoolName, Amounts> = BTreeMap::new();
    for tenant in snapshot
        .running
        .iter()
        .chain(&snapshot.ending)
        .filter(|tenant| tenant.workload.spec.preemptible == Preemptible::No)
    {
        firm.entry(&tenant.workload.pool).or_default().add_all(&tenant.holds);
    }
    let backs_off = |job: &&Job| job.workload.not_before.is_some_and(|at| at.0 > snapshot.now_ms);
    for job in waiting().chain(snapshot.recovering.iter().filter(backs_off)) {
        // Non-preemptible jobs ask for no more than the reservation can hold.
        if job.workload.spec.preemptible == Preemptible::No {
            let mut total = firm.get(job.pool()).cloned().unwrap_or_default();
            total.add_all(&job.demand());
            if !is_guaranteed(snapshot.state, job, &total) {
                continue;
            }
            firm.insert(job.pool(), total);
        }
        demands.add(snapshot.state, job.pool(), &job.demand());
    }
    for demand in demands.0.values_mut() {
        for (model, total) in snapshot.fleet.total.iter().filter(|(resource, _)| matches!(resource, Resource::Model(_)))
        {
            let excess = demand.of(model).saturating_sub(total);
            demand.take(model, excess);
            demand.take(&Resource::Gpu, excess);
        }
    }
    for job in waiting().filter(|job| job.gang[0].skus.len() != 1) {
        let accepted = &job.gang[0].skus;
        let is_accepted =
            |model: &&Resource| matches!(model, Resource::Model(sku) if accepted.is_empty() || accepted.contains(sku));
        for model in snapshot.divided.iter().filter(is_accepted) {
            let left = snapshot.fleet.total.of(model).saturating_sub(demands.of(job.pool(), model));
            let more = job.demand().of(&Resource::Gpu).min(left);
            demands.0.entry(job.pool().clone()).or_default().add(model.clone(), more);
        }
    }
    demands
}

pub fn entitlements(snapshot: &Snapshot) -> ByPool {
    let tree = Tree::of(snapshot.state);
    let demands = demands(snapshot);
    let mut entitled = ByPool::default();
    for resource in &snapshot.divided {
        let unit = if is_gpu(resource) { 1000 } else { 1 };
        let mut undivided = vec![(None, snapshot.fleet.total.of(resource))];
        while let Some((parent, amount)) = undivided.pop() {
            let mut claims = tree.claims(parent, resource, &demands);
            if *resource == Resource::Gpu {
                let models = snapshot.divided.iter().filter(|resource| matches!(resource, Resource::Model(_)));
                let models: Vec<_> = models
                    .map(|model| (snapshot.fleet.total.of(model), tree.claims(parent, model, &demands)))
                    .collect();
                reserve_models(&mut claims, &models);
            }
            let parts = reference_divide(amount, &claims, unit);
            for ((pool, _), part) in tree.below(parent).iter().zip(parts) {
                entitled.0.entry((*pool).clone()).or_default().add(resource.clone(), part);
                undivided.push((Some(pool), part));
            }
        }
    }
    entitled
}

pub fn is_within_limits(state: &State, pool: &PoolName, held: &ByPool, more: &Amounts) -> bool {
    path(state, pool).all(|pool| {
        let limit = |resource| spec(state, pool).quota(resource).limit.unwrap_or(u64::MAX);
        more.iter().all(|(resource, more)| held.of(pool, resource) + more <= limit(resource))
    })
}

pub fn has_static_reservations(state: &State) -> bool {
    let mut quotas = state.pools.all().into_values().flat_map(|spec| spec.resources.0.values());
    quotas.any(|quota| quota.lending == Lending::Static)
}

/// Returns how much of a resource the STATIC reservations of other pools keep from a pool.
pub fn kept_from(state: &State, pool: &PoolName, held: &ByPool, resource: &Resource) -> u64 {
    Tree::of(state).nested_sum(None, &|owner, spec| {
        let quota = spec.quota(resource);
        let applies = quota.lending == Lending::Static && path(state, pool).all(|own| own != owner);
        if applies { quota.reservation.saturating_sub(held.of(owner, resource)) } else { 0 }
    })
}

/// Returns whether the STATIC reservations of other pools are still free after a pool has taken `more`.
pub fn spares_static_reservations(
    state: &State,
    pool: &PoolName,
    held: &ByPool,
    free: &Amounts,
    more: &Amounts,
) -> bool {
    more.iter().all(|(resource, more)| {
        let kept = kept_from(state, pool, held, resource);
        kept == 0 || kept + more <= free.of(resource)
    })
}
