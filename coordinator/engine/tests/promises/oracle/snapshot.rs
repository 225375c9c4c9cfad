//! What runs and what waits at one moment, computed from the workloads alone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::state::{Attempt, Workload};
use engine::{Phase, State};
use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, NodeName, PoolName};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::GroupNeed;

use super::Node;
use super::quotas::{ByPool, entitlements};
use super::recovery::{may_keep_nodes, was_interrupted};

/// Resources on nodes, which are given by their index in the fleet.
pub type Footprint = Vec<(usize, Resources)>;

pub fn amounts(resources: Resources, model: Option<&Sku>) -> Amounts {
    let mut amounts = Amounts::default();
    amounts.add(Resource::Cpu, resources.cpu_milli);
    amounts.add(Resource::Memory, resources.memory_mib);
    amounts.add(Resource::Gpu, resources.gpu_milli);
    if let Some(model) = model {
        amounts.add(Resource::Model(model.clone()), resources.gpu_milli);
    }
    amounts
}

pub fn dimensions(resources: Resources) -> [u64; 3] {
    [resources.gpu_milli, resources.cpu_milli, resources.memory_mib]
}

/// A cluster, and the GPU model that a gang uses there.
pub type Site = (ClusterName, Option<Sku>);

pub struct Fleet {
    pub nodes: Vec<Node>,
    pub clusters: BTreeMap<ClusterName, BTreeMap<NodeName, usize>>,
    pub total: Amounts,
    sites: BTreeSet<Site>,
}

impl Fleet {
    pub fn new(nodes: Vec<Node>) -> Self {
        let mut fleet = Self { nodes, clusters: BTreeMap::new(), total: Amounts::default(), sites: BTreeSet::new() };
        for (index, node) in fleet.nodes.iter().enumerate() {
            fleet.clusters.entry(node.cluster.clone()).or_default().insert(node.name.clone(), index);
            fleet.total.add_all(&amounts(node.total, node.model.as_ref()));
            fleet.sites.extend([(node.cluster.clone(), node.model.clone()), (node.cluster.clone(), None)]);
        }
        fleet
    }

    pub fn locate(&self, cluster: &ClusterName, members: &[GroupPlacement]) -> Footprint {
        let shares = members.iter().flat_map(|group| group.nodes.iter().map(|share| (share, group.each)));
        shares.map(|(share, each)| (self.clusters[cluster][&share.node], each.times(share.members.into()))).collect()
    }

    pub fn sum(&self, footprint: impl IntoIterator<Item = (usize, Resources)>) -> Amounts {
        let mut sum = Amounts::default();
        for (node, resources) in footprint {
            sum.add_all(&amounts(resources, self.nodes[node].model.as_ref()));
        }
        sum
    }

    /// Returns the nodes of a site on which a group may run.
    pub fn nodes_for(&self, (cluster, model): &Site, group: &GroupNeed) -> impl Iterator<Item = usize> {
        let nodes = self.clusters[cluster].values().copied();
        nodes.filter(move |node| group.each.gpu_milli == 0 || self.nodes[*node].model == *model)
    }

    /// Returns how many more members of a group fit on a node.
    pub fn slots(&self, node: usize, used: Resources, group: &GroupNeed) -> u64 {
        let free = dimensions(self.nodes[node].total.saturating_sub(&used));
        free.into_iter()
            .zip(dimensions(group.each))
            .filter_map(|(free, each)| free.checked_div(each))
            .min()
            .unwrap_or(0)
    }

    /// Returns whether each group of a gang fits on its own.
    pub fn may_fit(&self, gang: &[GroupNeed], site: &Site, used: impl Fn(usize) -> Resources) -> bool {
        gang.iter().all(|group| {
            let mut slots = 0;
            self.nodes_for(site, group).any(|node| {
                slots += self.slots(node, used(node), group);
                slots >= u64::from(group.count)
            })
        })
    }
}

/// A workload that needs a place.
#[derive(Clone)]
pub struct Job {
    pub workload: Arc<Workload>,
    /// Its groups, those with the largest members first.
    pub gang: Vec<GroupNeed>,
    /// The sites that could hold it if they were empty.
    pub sites: Vec<Site>,
    size: Resources,
}

impl Job {
    pub fn new(fleet: &Fleet, state: &State, workload: &Arc<Workload>) -> Self {
        let mut gang = workload.spec.gang();
        gang.sort_by_key(|group| Reverse(dimensions(group.each)));
        let mut size = Resources::ZERO;
        gang.iter().for_each(|group| size += group.each.times(group.count.into()));
        let regions = &workload.spec.placement.regions.require;
        let accepts = |(cluster, model): &&Site| {
            let has_model = match model {
                Some(model) => size.gpu_milli > 0 && (gang[0].skus.is_empty() || gang[0].skus.contains(model)),
                None => size.gpu_milli == 0,
            };
            let region = state.clusters.get(cluster).map(|cluster| &cluster.info.region);
            has_model && region.is_some_and(|region| regions.is_empty() || regions.contains(region))
        };
        let sites = fleet.sites.iter().filter(accepts).filter(|site| fleet.may_fit(&gang, site, |_| Resources::ZERO));
        let sites = sites.cloned().collect();
        Self { workload: Arc::clone(workload), gang, sites, size }
    }

    pub fn pool(&self) -> &PoolName {
        &self.workload.pool
    }

    pub fn uses_gpus(&self) -> bool {
        self.size.gpu_milli > 0
    }

    pub fn has_failed(&self) -> bool {
        self.workload.attempts.iter().any(was_interrupted)
    }

    /// Returns true if it may be kept from earmarked nodes for long, because it would lose its work there.
    pub fn saves_rarely(&self) -> bool {
        self.workload.spec.checkpoint_interval.is_none_or(|interval| interval.0 > 1_000)
    }

    /// Returns its demand, which includes a model only if it accepts no other.
    pub fn demand(&self) -> Amounts {
        let models = &self.gang[0].skus;
        amounts(self.size, models.first().filter(|_| models.len() == 1))
    }

    pub fn needs_at(&self, site: &Site) -> Amounts {
        amounts(self.size, site.1.as_ref())
    }

    /// Returns the most that it may come to hold of each resource.
    pub fn needs_at_most(&self) -> Amounts {
        Amounts(self.sites.iter().flat_map(|site| self.needs_at(site).0).collect())
    }
}

/// Members that end together.
pub struct Tenant<'a> {
    pub workload: &'a Workload,
    pub attempt: &'a Attempt,
    pub footprint: Footprint,
    pub holds: Amounts,
}

pub struct Snapshot<'a> {
    pub fleet: &'a Fleet,
    pub state: &'a State,
    pub now_ms: u64,
    /// The jobs that are ready and could be placed on an empty fleet, in queue order.
    pub waiting: Vec<Job>,
    /// The jobs that may keep the nodes of their failed attempts, whether they are ready or not.
    pub recovering: Vec<Job>,
    /// The attempts that nobody has asked to stop, smallest first.
    pub running: Vec<Tenant<'a>>,
    /// The indices of those on each node.
    pub running_on: Vec<Vec<usize>>,
    /// The attempts and members that have been asked to stop.
    pub ending: Vec<Tenant<'a>>,
    /// What is in use on each node.
    pub used: Vec<Resources>,
    /// The same without what is ending.
    pub used_later: Vec<Resources>,
    pub held: ByPool,
    /// The same without what is ending.
    pub held_later: ByPool,
    /// The resources that are divided among pools.
    pub divided: BTreeSet<Resource>,
    pub entitled: ByPool,
}

impl<'a> Snapshot<'a> {
    pub fn new(fleet: &'a Fleet, state: &'a State, now_ms: u64) -> Self {
        let named = state.pools.all().into_values().flat_map(|spec| spec.resources.0.keys().cloned());
        let mut snapshot = Self {
            fleet,
            state,
            now_ms,
            waiting: vec![],
            recovering: vec![],
            running: vec![],
            running_on: vec![vec![]; fleet.nodes.len()],
            ending: vec![],
            used: vec![Resources::ZERO; fleet.nodes.len()],
            used_later: vec![Resources::ZERO; fleet.nodes.len()],
            held: ByPool::default(),
            held_later: ByPool::default(),
            divided: named.chain([Resource::Gpu]).collect(),
            entitled: ByPool::default(),
        };
        state.workloads.values().for_each(|workload| snapshot.add(workload));
        snapshot.waiting.retain(|job| !job.sites.is_empty());
        snapshot.waiting.sort_by_key(|job| (Reverse(job.workload.spec.priority), job.workload.order));
        snapshot.running.sort_by_key(|tenant| tenant.holds.of(&Resource::Gpu));
        for (index, tenant) in snapshot.running.iter().enumerate() {
            for (node, resources) in &tenant.footprint {
                snapshot.used_later[*node] += *resources;
                snapshot.running_on[*node].push(index);
            }
            snapshot.held_later.add(state, &tenant.workload.pool, &tenant.holds);
        }
        snapshot.used.clone_from(&snapshot.used_later);
        snapshot.held.clone_from(&snapshot.held_later);
        for tenant in &snapshot.ending {
            tenant.footprint.iter().for_each(|(node, resources)| snapshot.used[*node] += *resources);
            snapshot.held.add(state, &tenant.workload.pool, &tenant.holds);
        }
        snapshot.entitled = entitlements(&snapshot);
        snapshot
    }

    fn add(&mut self, workload: &'a Arc<Workload>) {
        let is_ready = workload.awaits.is_empty() && workload.not_before.is_none_or(|at| at.0 <= self.now_ms);
        if workload.phase == Phase::Queued && is_ready {
            self.waiting.push(Job::new(self.fleet, self.state, workload));
        }
        if may_keep_nodes(workload, self.now_ms) {
            self.recovering.push(Job::new(self.fleet, self.state, workload));
        }
        let Some(attempt) = workload.live_attempt() else { return };
        let tenant = |members| {
            let footprint = self.fleet.locate(&attempt.cluster, members);
            Tenant { workload, attempt, holds: self.fleet.sum(footprint.iter().copied()), footprint }
        };
        match attempt.stop {
            Some(_) => self.ending.push(tenant(&attempt.placement)),
            None => self.running.push(tenant(&attempt.placement)),
        }
        if !attempt.leaving().is_empty() {
            self.ending.push(tenant(attempt.leaving()));
        }
    }

    /// Returns whether a pool that holds this much is entitled to `more`.
    pub fn is_entitled(&self, pool: &PoolName, held: &ByPool, more: &Amounts) -> bool {
        let mut divided = more.iter().filter(|(resource, _)| self.divided.contains(resource));
        divided.all(|(resource, more)| held.of(pool, resource) + more <= self.entitled.of(pool, resource))
    }
}
