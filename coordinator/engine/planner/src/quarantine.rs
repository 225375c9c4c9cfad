//! The quarantines that are in force, and whom they keep from their nodes.
//!
//! A workload can fake nearly any defect of a node. So failures close a node only to the tenants who had them, as a
//! place that their workloads avoid, until those of several users agree. And if many nodes fail alike, the fault is
//! not theirs: only a part of a cluster is quarantined at a time. That depends on its nodes, which are not in the log.

use std::collections::BTreeMap;

use protocol::ids::{AttemptNumber, ClusterName, NodeName, UnixMs};

use crate::capacity::{Capacity, NodeCapacity};
use crate::state::{Avoided, AvoidedPlaces, Cluster, Quarantine, State, Suspect, Tenant, Workload};

/// One node in this many may be closed to everyone, and as many again to each tenant.
const NODES_PER_QUARANTINE: usize = 5;

/// Whom a quarantine keeps from its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope<'a> {
    /// Nothing is placed there.
    Everyone,
    /// The workloads of these tenants avoid it, unless they fit nowhere else.
    Tenants(Vec<&'a Tenant>),
}

/// A node whose quarantine is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedNode<'a> {
    /// Its name.
    pub name: &'a NodeName,
    /// Its failures.
    pub suspect: &'a Suspect,
    /// Its quarantine.
    pub quarantine: Quarantine,
    /// Whom that concerns.
    pub scope: Scope<'a>,
}

/// Returns the quarantines in force in a cluster with these nodes. The oldest come first, and have precedence.
pub fn in_force<'a>(cluster: &'a Cluster, nodes: &[NodeCapacity], now: UnixMs) -> Vec<QuarantinedNode<'a>> {
    let suspects = &cluster.suspects.nodes;
    if !suspects.values().any(|suspect| suspect.quarantine_at(now).is_some()) {
        return vec![];
    }
    let present = nodes.iter().filter_map(|node| suspects.get_key_value(&node.name));
    let mut due: Vec<_> = present.filter_map(|(name, s)| Some((s.quarantine_at(now)?, name, s))).collect();
    due.sort_by_key(|(quarantine, name, _)| (quarantine.since, *name));
    let most = (nodes.len() / NODES_PER_QUARANTINE).max(1);
    let mut closable = most.min(nodes.len().saturating_sub(1));
    let mut avoided: BTreeMap<&Tenant, usize> = BTreeMap::new();
    let mut quarantined = vec![];
    for (quarantine, name, suspect) in due {
        let scope = if suspect.fails_everyone() && closable > 0 {
            closable -= 1;
            Scope::Everyone
        } else {
            let mut tenants: Vec<&Tenant> = suspect.tenants().into_iter().collect();
            tenants.retain(|tenant| {
                let count = avoided.entry(*tenant).or_default();
                *count += 1;
                *count <= most
            });
            if tenants.is_empty() {
                continue;
            }
            Scope::Tenants(tenants)
        };
        quarantined.push(QuarantinedNode { name, suspect, quarantine, scope });
    }
    quarantined
}

fn in_fleet<'a>(
    state: &'a State,
    capacity: &Capacity,
    now: UnixMs,
) -> impl Iterator<Item = (&'a ClusterName, QuarantinedNode<'a>)> {
    let suspicious = state.clusters.iter().filter(|(_, cluster)| !cluster.suspects.nodes.is_empty());
    suspicious.flat_map(move |(name, cluster)| {
        let nodes = capacity.clusters.get(name).map_or(&[][..], |frame| &frame.nodes);
        in_force(cluster, nodes, now).into_iter().map(move |node| (name, node))
    })
}

/// Returns when the next quarantine ends.
pub(crate) fn next_end(state: &State, now: UnixMs) -> Option<UnixMs> {
    let suspects = state.clusters.values().flat_map(|cluster| cluster.suspects.nodes.values());
    suspects.filter_map(|suspect| Some(suspect.quarantine_at(now)?.until)).min()
}

/// The quarantined nodes that each tenant avoids.
#[derive(Debug, Default)]
pub(crate) struct TenantQuarantines(BTreeMap<Tenant, AvoidedPlaces>);

impl TenantQuarantines {
    pub(crate) fn of(state: &State, capacity: &Capacity, now: UnixMs) -> Self {
        let mut all: BTreeMap<Tenant, AvoidedPlaces> = BTreeMap::new();
        for (cluster, node) in in_fleet(state, capacity, now) {
            let Scope::Tenants(tenants) = node.scope else { continue };
            let failures = u32::try_from(node.suspect.failures.len()).unwrap_or(u32::MAX);
            let until = node.quarantine.until;
            let avoided =
                Avoided { until, attempt: AttemptNumber(0), failures, is_quarantine: true, is_refusal: false };
            for tenant in tenants {
                let places = all.entry(tenant.clone()).or_default();
                places.nodes.entry(cluster.clone()).or_default().insert(node.name.clone(), avoided);
            }
        }
        Self(all)
    }

    /// Adds the quarantined nodes of a workload's tenant to the places that it avoids.
    pub(crate) fn add_to(&self, avoids: &mut AvoidedPlaces, workload: &Workload) {
        if self.0.is_empty() {
            return;
        }
        let Some(places) = self.0.get(&Tenant::of(workload)) else { return };
        for (cluster, nodes) in &places.nodes {
            let avoided = avoids.nodes.entry(cluster.clone()).or_default();
            for (node, quarantine) in nodes {
                let own = avoided.entry(node.clone()).or_insert(*quarantine);
                // A quarantine allows exceptions, so it must not hide a refusal.
                if !own.is_refusal {
                    *own = (*own).max(*quarantine);
                }
            }
        }
    }
}
