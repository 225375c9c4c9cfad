//! The leader's gauges of pools: quotas, usage and queues.

use std::collections::BTreeSet;

use coordinator::handle::View;
use engine::overcommit::reservations;
use engine::plan::{Overview, PoolSummary, QueueReason};
use protocol::ids::PoolName;
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::sku::Sku;

use super::exposition::{Gauge, Gauges, Labels, from_milli};
use super::names::{Names, OTHER, Slots, leaves};

/// The most pairs of a pool and a model that have series of their own.
const MAX_POOL_MODELS: usize = 2_000;
/// The same for triples of a pool, a cluster and a model.
const MAX_ALLOCATIONS: usize = 5_000;

const REASONS: [(QueueReason, &str); 10] = [
    (QueueReason::Capacity, "capacity"),
    (QueueReason::Entitlement, "entitlement"),
    (QueueReason::Limit, "limit"),
    (QueueReason::Reservation, "reservation"),
    (QueueReason::Unplaceable, "unplaceable"),
    (QueueReason::Dependencies, "dependencies"),
    (QueueReason::Backoff, "backoff"),
    (QueueReason::InDoubt, "in_doubt"),
    (QueueReason::Held, "held"),
    (QueueReason::Budget, "budget"),
];

struct Pool<'a> {
    name: &'a PoolName,
    labels: &'a Labels,
    is_named: bool,
    spec: &'a PoolSpec,
    reserved: Amounts,
    summary: &'a PoolSummary,
}

pub(super) fn gauges(view: &View<'_>, overview: &Overview, names: &Names) -> Gauges {
    let pools = leaves(&view.state.pools).into_iter().filter_map(|name| {
        let spec = view.state.pools.spec(name)?;
        Some(Pool {
            name,
            labels: names.pools.labels(name),
            is_named: names.pools.is_named(name),
            spec,
            reserved: reservations(spec),
            summary: overview.pools.get(name)?,
        })
    });
    let pools: Vec<_> = pools.collect();
    let mut all = vec![paths(view, &pools)];
    for (resource, unit) in [(Resource::Gpu, "gpus"), (Resource::Cpu, "cpu_cores"), (Resource::Memory, "memory_bytes")]
    {
        let mut quotas = Quotas::new("pool", unit);
        for pool in &pools {
            quotas.add(pool.labels, pool, &resource);
            if pool.is_named {
                quotas.set_limit(pool.labels, pool, &resource);
            }
        }
        all.extend(quotas.into_gauges());
    }
    all.extend(by_model(&pools, names).into_gauges());
    all.extend(queues(view, overview, &pools));
    all.extend(allocations(overview, names));
    Gauges(all)
}

fn paths(view: &View<'_>, pools: &[Pool<'_>]) -> Gauge {
    let mut info = Gauge::new("pool_info", "1 for each pool that accepts workloads, with its path in the tree");
    for pool in pools {
        let mut steps: Vec<_> = view.state.pools.with_ancestors(pool.name).map(PoolName::as_str).collect();
        steps.reverse();
        let path = if pool.is_named { steps.join("/") } else { OTHER.to_owned() };
        info.raise_to(pool.labels.and("path", &path), 1.0);
    }
    info
}

/// The gauges of one kind of resource.
struct Quotas {
    entitled: Gauge,
    reserved: Gauge,
    limit: Gauge,
    allocated: Gauge,
    pending: Gauge,
    idle: Gauge,
}

impl Quotas {
    fn new(scope: &str, unit: &str) -> Self {
        let gauge = |figure: &str, help: &str| Gauge::new(format!("{scope}_{figure}_{unit}"), help);
        Self {
            entitled: gauge("entitled", "A pool's current entitlement"),
            reserved: gauge("reserved", "A pool's reservation"),
            limit: gauge("limit", "A pool's limit, if it has one"),
            allocated: gauge("allocated", "The amount that a pool's attempts hold in usable clusters"),
            pending: gauge("pending", "The demand of a pool's queued workloads"),
            idle: gauge("idle", "GPUs that a pool holds and that are measured to be idle"),
        }
    }

    fn add(&mut self, labels: &Labels, pool: &Pool<'_>, resource: &Resource) {
        let value = |amounts: &Amounts| in_base_unit(resource, amounts.of(resource));
        self.entitled.add(labels.clone(), value(&pool.summary.entitled));
        self.reserved.add(labels.clone(), value(&pool.reserved));
        self.allocated.add(labels.clone(), value(&pool.summary.held));
        self.pending.add(labels.clone(), value(&pool.summary.pending));
        if matches!(resource, Resource::Gpu | Resource::Model(_)) {
            self.idle.add(labels.clone(), value(&pool.summary.idle));
        }
    }

    /// Not for folded series: a sum of limits means nothing if some pools have none.
    fn set_limit(&mut self, labels: &Labels, pool: &Pool<'_>, resource: &Resource) {
        if let Some(limit) = pool.spec.quota(resource).limit {
            self.limit.add(labels.clone(), in_base_unit(resource, limit));
        }
    }

    fn into_gauges(self) -> [Gauge; 6] {
        [self.entitled, self.reserved, self.limit, self.allocated, self.pending, self.idle]
    }
}

fn in_base_unit(resource: &Resource, amount: u64) -> f64 {
    match resource {
        Resource::Memory | Resource::Disk => amount as f64 * f64::from(1 << 20),
        Resource::Cpu | Resource::Gpu | Resource::Model(_) => from_milli(amount),
    }
}

fn model(resource: &Resource) -> Option<(&Resource, &Sku)> {
    let Resource::Model(sku) = resource else { return None };
    Some((resource, sku))
}

fn by_model(pools: &[Pool<'_>], names: &Names) -> Quotas {
    let in_fleet = names.fleet_models();
    let mut slots = Slots::new(MAX_POOL_MODELS, Labels::of("pool", OTHER).and("model", OTHER));
    let mut quotas = Quotas::new("pool_model", "gpus");
    for pool in pools {
        let amounts = [&pool.summary.entitled, &pool.summary.held, &pool.summary.pending];
        let resources = amounts.into_iter().flat_map(|amounts| amounts.0.keys()).chain(pool.spec.resources.0.keys());
        for (resource, sku) in resources.filter_map(model).collect::<BTreeSet<_>>() {
            let own = pool.labels.and("model", if in_fleet.contains(sku) { sku.as_str() } else { OTHER });
            let labels = slots.admit(own.clone(), Labels::clone);
            quotas.add(labels, pool, resource);
            if pool.is_named && in_fleet.contains(sku) && *labels == own {
                quotas.set_limit(labels, pool, resource);
            }
        }
    }
    quotas
}

fn queues(view: &View<'_>, overview: &Overview, pools: &[Pool<'_>]) -> [Gauge; 4] {
    let mut running = Gauge::new("pool_running_workloads", "Workloads with a live attempt");
    let mut queued = Gauge::new("pool_queued_workloads", "Queued workloads by reason");
    let mut oldest = Gauge::new("pool_oldest_wait_seconds", "The longest current wait in the queue, by reason");
    let mut owed = Gauge::new("pool_owed_gpus", "GPUs of queued workloads that fit their pool's unused entitlement");
    for pool in pools {
        let backlog = overview.backlogs.get(pool.name);
        running.add(pool.labels.clone(), pool.summary.running as f64);
        owed.add(pool.labels.clone(), from_milli(backlog.map_or(0, |backlog| backlog.owed_gpu_milli)));
        for (reason, label) in REASONS {
            let group = backlog.and_then(|backlog| backlog.by_reason.get(&reason));
            let labels = pool.labels.and("reason", label);
            queued.add(labels.clone(), group.map_or(0, |group| group.workloads) as f64);
            oldest.raise_to(labels, from_milli(group.map_or(0, |group| view.now.0.saturating_sub(group.since.0))));
        }
    }
    [running, queued, oldest, owed]
}

fn allocations(overview: &Overview, names: &Names) -> [Gauge; 2] {
    let mut held = Gauge::new("allocated_gpus", "GPUs that attempts hold, by pool, cluster and model");
    let mut idle =
        Gauge::new("allocated_idle_gpus", "Held GPUs that are measured to be idle, by pool, cluster and model");
    let mut slots = Slots::new(MAX_ALLOCATIONS, names.other_allocations());
    for (cluster, pools) in &overview.allocations {
        for (pool, allocation) in pools {
            for (resource, sku) in allocation.held.0.keys().filter_map(model) {
                let own = names.pools.labels(pool).join(names.models.labels(&(cluster.clone(), Some(sku.clone()))));
                let labels = slots.admit(own, Labels::clone);
                held.add(labels.clone(), from_milli(allocation.held.of(resource)));
                idle.add(labels.clone(), from_milli(allocation.idle.of(resource)));
            }
        }
    }
    [held, idle]
}
