//! The live attempts by cluster and by node, kept from plan to plan. An update compares the workloads with those of the
//! last plan. The two maps share all that has not changed, and the comparison skips the shared parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use protocol::ids::{ClusterName, CommandNumber, NodeName, WorkloadKey};

use crate::state::{Attempt, State, Workload};

#[derive(Debug, Clone, Default)]
pub(crate) struct Occupants {
    /// `None` before the first update.
    seen: Option<OrdMap<WorkloadKey, Arc<Workload>>>,
    clusters: BTreeMap<ClusterName, ClusterOccupants>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ClusterOccupants {
    by_launch: BTreeMap<CommandNumber, Arc<Workload>>,
    by_node: BTreeSet<(NodeName, CommandNumber)>,
}

/// Returns the old and the new value of each key that differs between two maps.
pub(super) fn changes<'m, K: Ord, V: PartialEq>(
    before: &'m OrdMap<K, V>,
    now: &'m OrdMap<K, V>,
) -> impl Iterator<Item = (&'m K, Option<&'m V>, Option<&'m V>)> {
    before.diff(now).map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}

fn nodes_of(attempt: &Attempt) -> impl Iterator<Item = (NodeName, CommandNumber)> {
    attempt.held().flat_map(|group| &group.nodes).map(|share| (share.node.clone(), attempt.launch))
}

fn with_attempt(workload: &Arc<Workload>) -> Option<(&Workload, &Attempt)> {
    Some((workload, workload.live_attempt()?))
}

impl Occupants {
    pub(crate) fn of(state: &State) -> Self {
        let mut occupants = Self::default();
        occupants.update(state);
        occupants
    }

    /// Follows the state, and returns the number of attempts that have changed.
    pub(crate) fn update(&mut self, state: &State) -> u64 {
        let Some(before) = self.seen.replace(state.workloads.clone()) else {
            let live = state.indices.live.values().flat_map(OrdMap::values).filter_map(|key| state.workloads.get(key));
            live.for_each(|workload| self.insert(workload));
            return self.clusters.values().map(|cluster| cluster.by_launch.len() as u64).sum();
        };
        let is_live = |workload: &Option<&Arc<Workload>>| workload.is_some_and(|one| one.live_attempt().is_some());
        let changed = changes(&before, &state.workloads).filter(|(_, old, new)| is_live(old) || is_live(new));
        let changed = Vec::from_iter(changed);
        changed.iter().filter_map(|(_, old, _)| *old).for_each(|workload| self.remove(workload));
        changed.iter().filter_map(|(.., new)| *new).for_each(|workload| self.insert(workload));
        debug_assert!(changed.is_empty() || self.clusters == Self::of(state).clusters, "the occupants are outdated");
        changed.len() as u64
    }

    fn insert(&mut self, workload: &Arc<Workload>) {
        let Some(attempt) = workload.live_attempt() else { return };
        let cluster = self.clusters.entry(attempt.cluster.clone()).or_default();
        cluster.by_launch.insert(attempt.launch, Arc::clone(workload));
        cluster.by_node.extend(nodes_of(attempt));
    }

    fn remove(&mut self, workload: &Workload) {
        let Some(attempt) = workload.live_attempt() else { return };
        let Some(cluster) = self.clusters.get_mut(&attempt.cluster) else { return };
        cluster.by_launch.remove(&attempt.launch);
        nodes_of(attempt).for_each(|key| _ = cluster.by_node.remove(&key));
        if cluster.by_launch.is_empty() {
            self.clusters.remove(&attempt.cluster);
        }
    }

    /// Returns the live attempts in a cluster, in the order of their launches.
    pub(super) fn in_cluster(&self, name: &ClusterName) -> impl Iterator<Item = (&Workload, &Attempt)> + use<'_> {
        self.clusters.get(name).into_iter().flat_map(|cluster| cluster.by_launch.values()).filter_map(with_attempt)
    }

    pub(super) fn on_node(
        &self,
        name: &ClusterName,
        node: &NodeName,
    ) -> impl Iterator<Item = (&Workload, &Attempt)> + use<'_> {
        let launches = (node.clone(), CommandNumber(0))..=(node.clone(), CommandNumber(u64::MAX));
        let found = self.clusters.get(name).map(|cluster| {
            cluster.by_node.range(launches).filter_map(|(_, launch)| with_attempt(cluster.by_launch.get(launch)?))
        });
        found.into_iter().flatten()
    }
}
