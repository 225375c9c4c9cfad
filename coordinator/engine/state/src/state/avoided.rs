//! Places that a workload avoids for a while because it failed there through no fault of its own:
//! the node that an infrastructure failure names, or else all nodes of its attempt, or a cluster that
//! had no capacity for it after all. They are derived from the recorded attempts, so all replicas agree on
//! them. The planner avoids them (`placement::avoidance`), and every binding is checked against
//! them when it is applied.
//!
//! The first failure in a place may be chance, so it counts for a minute. Each further failure in a
//! row doubles that. An attempt that ended there in any other way, or that got its capacity, clears
//! the place. After [`MAX_AVOID_MS`] without a failure it is never avoided any more.
//!
//! Nodes that a scheduler refused are included, but follow the rules of `refusals`.

use std::collections::BTreeMap;

use protocol::control::{AttemptState, GroupPlacement};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptNumber, ClusterName, NodeName, UnixMs};

use super::{Attempt, Avoided, Workload};

/// How long a place is avoided after the first failure there, in ms. It doubles with each further
/// failure in a row.
pub const AVOID_MS: u64 = 60_000;
/// The longest time for which a place is avoided after a failure, in ms.
pub const MAX_AVOID_MS: u64 = 3_600_000;

/// The places that a workload avoids at some time.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AvoidedPlaces {
    /// Clusters that had no capacity for it after all, or lacked an object that it uses.
    pub clusters: BTreeMap<ClusterName, Avoided>,
    /// Nodes of attempts that ended by an infrastructure failure, and nodes that a scheduler refused, by cluster.
    pub nodes: BTreeMap<ClusterName, BTreeMap<NodeName, Avoided>>,
}

impl AvoidedPlaces {
    /// Returns true if nothing is avoided.
    pub fn is_empty(&self) -> bool {
        self.clusters.is_empty() && self.nodes.is_empty()
    }

    /// Returns true if a cluster or any of its nodes is avoided.
    pub fn affects(&self, cluster: &ClusterName) -> bool {
        self.clusters.contains_key(cluster) || self.nodes.contains_key(cluster)
    }

    /// Returns the first part of a placement that is avoided: the whole cluster (`None` as the
    /// node), or a node.
    pub fn first_avoided(
        &self,
        cluster: &ClusterName,
        placement: &[GroupPlacement],
    ) -> Option<(Option<&NodeName>, Avoided)> {
        if let Some(avoided) = self.clusters.get(cluster) {
            return Some((None, *avoided));
        }
        let nodes = self.nodes.get(cluster)?;
        let mut named = placement.iter().flat_map(|group| &group.nodes);
        named.find_map(|share| nodes.get_key_value(&share.node)).map(|(node, avoided)| (Some(node), *avoided))
    }

    /// Returns when the first of these places may be used again.
    pub fn next_end(&self) -> Option<UnixMs> {
        let nodes = self.nodes.values().flat_map(BTreeMap::values);
        self.clusters.values().chain(nodes).map(|avoided| avoided.until).min()
    }
}

impl Workload {
    /// Returns the places that it avoids at this time.
    pub fn avoids(&self, now: UnixMs) -> AvoidedPlaces {
        let mut avoids = AvoidedPlaces::default();
        for (attempt, ended) in self.attempts.iter().filter(|a| !a.was_refused).filter_map(|a| Some((a, a.ended_at?))) {
            let class = failure_class(attempt);
            let names = attempt.placement.iter().flat_map(|group| &group.nodes).map(|share| &share.node);
            if class == Some(FailureClass::Capacity) || attempt.lacked_object {
                record_failure(avoids.clusters.entry(attempt.cluster.clone()).or_insert(NO_FAILURES), attempt, ended);
                continue;
            }
            avoids.clusters.remove(&attempt.cluster);
            let nodes = avoids.nodes.entry(attempt.cluster.clone()).or_default();
            if let Some(incident) = attempt.incident.as_ref().filter(|_| class.is_some()) {
                record_failure(nodes.entry(incident.node.clone()).or_insert(NO_FAILURES), attempt, ended);
                continue;
            }
            for name in names.collect::<std::collections::BTreeSet<_>>() {
                match class {
                    Some(FailureClass::Infrastructure) => {
                        record_failure(nodes.entry(name.clone()).or_insert(NO_FAILURES), attempt, ended);
                    }
                    _ => drop(nodes.remove(name)),
                }
            }
        }
        if let Some(refusals) = self.refusals_at(now) {
            for (cluster, refused) in &refusals.nodes {
                let nodes = avoids.nodes.entry(cluster.clone()).or_default();
                nodes.extend(refused.iter().map(|node| (node.clone(), refusals.avoided())));
            }
        }
        avoids.clusters.retain(|_, avoided| avoided.until > now);
        avoids.nodes.values_mut().for_each(|nodes| nodes.retain(|_, avoided| avoided.until > now));
        avoids.nodes.retain(|_, nodes| !nodes.is_empty());
        avoids
    }
}

/// A place without failures.
const NO_FAILURES: Avoided =
    Avoided { until: UnixMs(0), attempt: AttemptNumber(0), failures: 0, is_quarantine: false, is_refusal: false };

/// Records one more failure in a place.
fn record_failure(avoided: &mut Avoided, attempt: &Attempt, ended: UnixMs) {
    // An object does not appear by itself.
    let doublings = if attempt.lacked_object { 63 } else { avoided.failures.min(63) };
    let ms = AVOID_MS.saturating_mul(1 << doublings).min(MAX_AVOID_MS);
    let failures = avoided.failures.saturating_add(1);
    *avoided = Avoided { until: UnixMs(ended.0.saturating_add(ms)), attempt: attempt.number, failures, ..NO_FAILURES };
}

/// Returns `first`, doubled for each failure after the first, but at most `max`.
pub(crate) fn doubled(first: u64, failures: u32, max: u64) -> u64 {
    let doublings = failures.saturating_sub(1).min(63);
    first.saturating_mul(1 << doublings).min(max)
}

/// Returns the class of the failure that ended an attempt. If it was told to stop, the way in which
/// it exited is no failure.
fn failure_class(attempt: &Attempt) -> Option<FailureClass> {
    match &attempt.reported {
        Some(AttemptState::Failed { class, .. }) if attempt.stop.is_none() => Some(*class),
        _ => None,
    }
}
