//! The nodes that the coordinators close to everyone: those with a cordon, and some with a quarantine.
//!
//! Plans see them like nodes that their own cluster has closed. So claims, reservations, growth, entitlements and the
//! plan cache need no rules for them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use protocol::capacity::NodeState;
use protocol::ids::{NodeName, UnixMs};

use crate::capacity::{Capacity, NodeCapacity};
use crate::commands::Command;
use crate::quarantine::{Scope, in_force};
use crate::state::{Cluster, State};

/// Returns the closed nodes of a cluster.
pub fn of_cluster<'a>(cluster: &'a Cluster, nodes: &[NodeCapacity], now: UnixMs) -> BTreeSet<&'a NodeName> {
    let quarantined = in_force(cluster, nodes, now).into_iter().filter(|node| node.scope == Scope::Everyone);
    quarantined.map(|node| node.name).chain(cluster.node_cordons.keys()).collect()
}

/// Returns the capacity in which closed nodes accept no members.
pub(crate) fn usable<'c>(state: &State, capacity: &'c Capacity, at: UnixMs) -> Cow<'c, Capacity> {
    let mut usable = Cow::Borrowed(capacity);
    let may_close = |cluster: &&Cluster| !cluster.node_cordons.is_empty() || !cluster.suspects.nodes.is_empty();
    for cluster in state.clusters.values().filter(may_close) {
        let Some(frame) = capacity.clusters.get(&cluster.info.name) else { continue };
        let closed = of_cluster(cluster, &frame.nodes, state.now.max(at));
        for (row, node) in frame.nodes.iter().enumerate() {
            if node.state == NodeState::Ready
                && closed.contains(&node.name)
                && let Some(copy) = usable.to_mut().clusters.get_mut(&cluster.info.name)
            {
                copy.nodes[row].state = NodeState::Cordoned;
            }
        }
    }
    usable
}

/// Returns the commands for the clusters in which a cordoned node has left or returned, or has been gone for too long.
pub fn departures(state: &State, capacity: &Capacity, at: UnixMs) -> Vec<Command> {
    let with_cordons = state.clusters.iter().filter(|(_, cluster)| !cluster.node_cordons.is_empty());
    let commands = with_cordons.filter_map(|(name, cluster)| {
        // An agent that has just started may not know its nodes yet.
        let frame = capacity.clusters.get(name).filter(|frame| frame.fresh && !frame.nodes.is_empty())?;
        let cordons = &cluster.node_cordons;
        let mut gone: BTreeSet<&NodeName> = cordons.keys().collect();
        for node in &frame.nodes {
            gone.remove(&node.name);
        }
        if gone.iter().any(|node| cordons[*node].gone_since.is_none()) {
            let occupied = state.live_by_node(name, |node| gone.contains(node));
            gone.retain(|node| !occupied.contains_key(node));
        }
        let is_outdated = cordons.iter().any(|(node, entry)| {
            entry.gone_since.is_some() != gone.contains(node) || entry.has_expired(state.now.max(at))
        });
        is_outdated.then(|| Command::NodesGone { cluster: name.clone(), nodes: gone.into_iter().cloned().collect() })
    });
    commands.collect()
}
