//! Indices of live attempts, so that plans and leases need not look at all of them: attempts that a
//! capacity frame may not include, attempts that are ending, and attempts with an idle timeout, a
//! fence or a pod anti-affinity.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use imbl::OrdMap;
use protocol::ids::{ClusterName, CommandNumber, Incarnation, WorkloadKey};

use super::{Attempt, State, Workload};

/// Workloads by the cluster of their live attempt, and by a key of that attempt.
type ByCluster<K> = BTreeMap<ClusterName, OrdMap<K, WorkloadKey>>;

/// Indices of live attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LiveIndices {
    /// All live attempts, by the incarnation of their agent and the last command that added
    /// members.
    by_last_addition: ByCluster<(Incarnation, CommandNumber)>,
    /// Attempts that are ending or losing members, by launch.
    ending: ByCluster<CommandNumber>,
    /// Attempts with an idle timeout, by launch.
    with_idle_timeout: ByCluster<CommandNumber>,
    /// Attempts that end themselves without a lease, by launch.
    with_fence: ByCluster<CommandNumber>,
    /// Attempts whose pods keep others away, by launch.
    with_anti_affinity: ByCluster<CommandNumber>,
}

impl LiveIndices {
    pub(super) fn insert(&mut self, workload: &Workload, attempt: &Attempt) {
        insert(&mut self.by_last_addition, workload, attempt, by_last_addition(attempt));
        if attempt.stop.is_some() || !attempt.leaving().is_empty() {
            insert(&mut self.ending, workload, attempt, attempt.launch);
        }
        if workload.spec.idle_timeout.is_some() {
            insert(&mut self.with_idle_timeout, workload, attempt, attempt.launch);
        }
        let mut pods = attempt.placement.iter().filter_map(|group| workload.spec.constraints_of(&group.group));
        if pods.any(|pod| pod.rules.as_ref().is_some_and(|rules| !rules.anti_affinity.is_empty())) {
            insert(&mut self.with_anti_affinity, workload, attempt, attempt.launch);
        }
        if workload.spec.fence().is_some() {
            insert(&mut self.with_fence, workload, attempt, attempt.launch);
        }
    }

    pub(super) fn remove(&mut self, attempt: &Attempt) {
        remove(&mut self.by_last_addition, attempt, by_last_addition(attempt));
        remove(&mut self.ending, attempt, attempt.launch);
        remove(&mut self.with_idle_timeout, attempt, attempt.launch);
        remove(&mut self.with_anti_affinity, attempt, attempt.launch);
        remove(&mut self.with_fence, attempt, attempt.launch);
    }
}

/// Returns the incarnation of an attempt's agent and the last command that added members. No two
/// attempts in a cluster have the same, because each command has its own number.
fn by_last_addition(attempt: &Attempt) -> (Incarnation, CommandNumber) {
    let last_arrival = attempt.arrivals.iter().map(|arrival| arrival.number).max();
    (attempt.incarnation, last_arrival.unwrap_or(attempt.launch))
}

fn insert<K: Ord + Clone>(all: &mut ByCluster<K>, workload: &Workload, attempt: &Attempt, key: K) {
    all.entry(attempt.cluster.clone()).or_default().insert(key, workload.key.clone());
}

fn remove<K: Ord + Clone>(all: &mut ByCluster<K>, attempt: &Attempt, key: K) {
    let Some(in_cluster) = all.get_mut(&attempt.cluster) else { return };
    in_cluster.remove(&key);
    if in_cluster.is_empty() {
        all.remove(&attempt.cluster);
    }
}

/// A workload and its live attempt.
type LiveWorkload<'a> = (&'a Workload, &'a Attempt);

impl State {
    /// Returns the live attempts in a cluster whose members a capacity frame may not all include,
    /// in the order of their launches. The frame has this watermark, and comes from this
    /// incarnation of the agent. It certainly includes all other attempts.
    pub fn attempts_missing_from_frame(
        &self,
        cluster: &ClusterName,
        incarnation: Incarnation,
        watermark: CommandNumber,
    ) -> Vec<LiveWorkload<'_>> {
        let Some(in_cluster) = self.indices.live_indices.by_last_addition.get(cluster) else { return vec![] };
        let last = (incarnation, CommandNumber(u64::MAX));
        let earlier = in_cluster.range(..(incarnation, CommandNumber(0)));
        let this = in_cluster.range((Excluded((incarnation, watermark)), Included(last)));
        let later = in_cluster.range((Excluded(last), Unbounded));
        let keys = earlier.chain(this).chain(later).map(|(_, key)| key);
        let mut found: Vec<_> = keys.filter_map(|key| self.live_workload(key)).collect();
        found.sort_by_key(|(_, attempt)| attempt.launch);
        found
    }

    /// Returns the live attempts in a cluster that are ending or losing members, in the order of
    /// their launches.
    pub fn ending_in(&self, cluster: &ClusterName) -> impl Iterator<Item = LiveWorkload<'_>> {
        let keys = self.indices.live_indices.ending.get(cluster).into_iter().flat_map(OrdMap::values);
        keys.filter_map(|key| self.live_workload(key))
    }

    /// Returns the live attempts in a cluster that have an idle timeout, in the order of their
    /// launches.
    pub fn with_idle_timeout_in(&self, cluster: &ClusterName) -> impl Iterator<Item = LiveWorkload<'_>> {
        let keys = self.indices.live_indices.with_idle_timeout.get(cluster).into_iter().flat_map(OrdMap::values);
        keys.filter_map(|key| self.live_workload(key))
    }

    /// Returns the live attempts in a cluster that have a fence, in the order of their launches.
    pub fn with_fence_in(&self, cluster: &ClusterName) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let keys = self.indices.live_indices.with_fence.get(cluster).into_iter().flat_map(OrdMap::values);
        keys.filter_map(|key| self.live_workload(key))
    }

    /// Returns the live attempts in a cluster whose pods have a required anti-affinity.
    pub fn with_anti_affinity_in(&self, cluster: &ClusterName) -> impl Iterator<Item = LiveWorkload<'_>> {
        let keys = self.indices.live_indices.with_anti_affinity.get(cluster).into_iter().flat_map(OrdMap::values);
        keys.filter_map(|key| self.live_workload(key))
    }

    fn live_workload(&self, key: &WorkloadKey) -> Option<LiveWorkload<'_>> {
        let workload = self.workload(key)?;
        Some((workload, workload.live_attempt()?))
    }
}
