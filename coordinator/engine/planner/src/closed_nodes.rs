//! The nodes that the coordinators close to everyone: those with a cordon, and some with a quarantine.
//!
//! Plans see them like nodes that their own cluster has closed. So claims, reservations, growth, entitlements and the
//! plan cache need no rules for them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, NodeName, UnixMs};

use crate::capacity::{Capacity, NodeCapacity, Nodes};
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
    ClosedNodes::default().usable(state, capacity, at)
}

/// The last plan's rows of the clusters that have closed nodes, so that a cordon does not make every plan copy them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClosedNodes(BTreeMap<ClusterName, MarkedRows>);

#[derive(Debug, Clone)]
struct MarkedRows {
    reported: Nodes,
    closed: Vec<NodeName>,
    marked: Nodes,
}

impl MarkedRows {
    fn new(reported: &Nodes, closed: &BTreeSet<&NodeName>) -> Self {
        let mut marked = reported.clone();
        for (row, node) in reported.iter().enumerate() {
            if node.state == NodeState::Ready && closed.contains(&node.name) {
                marked[row].state = NodeState::Cordoned;
            }
        }
        Self { reported: reported.clone(), closed: closed.iter().copied().cloned().collect(), marked }
    }
}

impl ClosedNodes {
    /// Like [`usable`], but reuses the rows of unchanged clusters.
    pub(crate) fn usable<'c>(&mut self, state: &State, capacity: &'c Capacity, at: UnixMs) -> Cow<'c, Capacity> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut usable = Cow::Borrowed(capacity);
        let may_close = |cluster: &&Cluster| !cluster.node_cordons.is_empty() || !cluster.suspects.nodes.is_empty();
        for cluster in state.clusters.values().filter(may_close) {
            let name = &cluster.info.name;
            let Some(frame) = usable.to_mut().clusters.get_mut(name) else { continue };
            let closed = of_cluster(cluster, &frame.nodes, state.now.max(at));
            let is_current = |rows: &MarkedRows| {
                rows.reported.is_copy_of(&frame.nodes) && rows.closed.iter().eq(closed.iter().copied())
            };
            let mut rows =
                earlier.remove(name).filter(is_current).unwrap_or_else(|| MarkedRows::new(&frame.nodes, &closed));
            // Facts change independently of the rows.
            rows.marked.facts.clone_from(&frame.nodes.facts);
            frame.nodes = rows.marked.clone();
            self.0.insert(name.clone(), rows);
        }
        usable
    }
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
