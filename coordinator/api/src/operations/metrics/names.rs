//! Which pools, clusters and models have series of their own. The rest share the label [`OTHER`], which bounds the
//! number of series. A name keeps its series until it is deleted, so counts never move from one series to another.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::event_counts::ClusterModel;
use coordinator::handle::View;
use engine::state::pools::{DEFAULT, Pools};
use protocol::ids::{ClusterName, PoolName};
use protocol::sku::Sku;

use super::exposition::Labels;

/// Names of pools and clusters can't contain parentheses.
pub(super) const OTHER: &str = "(other)";
/// The model of nodes and attempts without GPUs.
const NO_MODEL: &str = "(none)";
/// Not `cluster`, which many Prometheus setups attach to all that they scrape.
const CLUSTER: &str = "member_cluster";

const MAX_POOLS: usize = 500;
const MAX_CLUSTERS: usize = 500;
const MAX_CLUSTER_MODELS: usize = 1_000;

/// The labels of a limited number of keys.
#[derive(Debug)]
pub(super) struct Slots<K> {
    limit: usize,
    named: BTreeMap<K, Labels>,
    other: Labels,
    has_overflowed: bool,
}

impl<K: Ord> Slots<K> {
    pub(super) fn new(limit: usize, other: Labels) -> Self {
        Self { limit, named: BTreeMap::new(), other, has_overflowed: false }
    }

    /// Gives a key labels of its own if a slot is free. Returns those that it has then.
    pub(super) fn admit(&mut self, key: K, labels: impl FnOnce(&K) -> Labels) -> &Labels {
        if self.named.len() < self.limit || self.named.contains_key(&key) {
            return self.named.entry(key).or_insert_with_key(labels);
        }
        self.has_overflowed = true;
        &self.other
    }

    pub(super) fn is_named(&self, key: &K) -> bool {
        self.named.contains_key(key)
    }

    pub(super) fn labels(&self, key: &K) -> &Labels {
        self.named.get(key).unwrap_or(&self.other)
    }

    /// Returns all labels that are in use.
    pub(super) fn all(&self) -> impl Iterator<Item = &Labels> {
        self.named.values().chain(self.has_overflowed.then_some(&self.other))
    }
}

/// The labels of everything that series are about.
#[derive(Debug)]
pub(super) struct Names {
    pub(super) pools: Slots<PoolName>,
    pub(super) clusters: Slots<ClusterName>,
    pub(super) models: Slots<ClusterModel>,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            pools: Slots::new(MAX_POOLS, Labels::of("pool", OTHER)),
            clusters: Slots::new(MAX_CLUSTERS, Labels::of(CLUSTER, OTHER)),
            models: Slots::new(MAX_CLUSTER_MODELS, Labels::of(CLUSTER, OTHER).and("model", OTHER)),
        }
    }
}

impl Names {
    /// Frees the slots of what was deleted, and fills them. The oldest go first, so that replicas choose alike.
    pub(super) fn update<'a>(&mut self, view: &View<'_>, with_events: impl Iterator<Item = &'a ClusterModel>) {
        let state = view.state;
        let leaves = leaves(&state.pools);
        self.pools.named.retain(|pool, _| leaves.contains(pool));
        let mut pools = Vec::from_iter(leaves);
        pools.sort_by_cached_key(|name| (**name != *DEFAULT, state.pools.get(name).map(|pool| pool.created_at)));
        for pool in pools {
            self.pools.admit(pool.clone(), |pool| Labels::of("pool", pool.as_str()));
        }

        self.clusters.named.retain(|cluster, _| state.clusters.contains_key(cluster));
        // A model stays without nodes, because autoscalers bring them back.
        self.models.named.retain(|(cluster, _), _| state.clusters.contains_key(cluster));
        let mut clusters = Vec::from_iter(&state.clusters);
        clusters.sort_by_key(|(_, cluster)| cluster.joined_at);
        for (name, _) in clusters {
            self.clusters.admit(name.clone(), |name| Labels::of(CLUSTER, name.as_str()));
            let nodes = view.capacity.clusters.get(name).into_iter().flat_map(|frame| &frame.nodes);
            for sku in nodes.map(|node| node.sku.as_ref()).chain([None]).collect::<BTreeSet<_>>() {
                self.models.admit((name.clone(), sku.cloned()), model_labels);
            }
        }
        for model in with_events {
            self.models.admit(model.clone(), model_labels);
        }
    }

    /// Returns the named models. They come from nodes, and never from what users type.
    pub(super) fn fleet_models(&self) -> BTreeSet<&Sku> {
        self.models.named.keys().filter_map(|(_, sku)| sku.as_ref()).collect()
    }

    /// Returns the labels of all allocations that have no series of their own.
    pub(super) fn other_allocations(&self) -> Labels {
        self.pools.other.join(&self.models.other)
    }
}

fn model_labels((cluster, sku): &ClusterModel) -> Labels {
    Labels::of(CLUSTER, cluster.as_str()).and("model", sku.as_ref().map_or(NO_MODEL, Sku::as_str))
}

/// Returns the pools that accept workloads. With their parents, sums would count everything twice.
pub(super) fn leaves(pools: &Pools) -> BTreeSet<&PoolName> {
    let all = pools.all();
    let parents: BTreeSet<&PoolName> = all.values().filter_map(|spec| spec.parent.as_ref()).collect();
    all.into_keys().filter(|name| !parents.contains(name)).collect()
}
