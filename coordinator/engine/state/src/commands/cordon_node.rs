//! Cordons, drains or reopens a node, with the three states of a cluster (`cordon`), and drops the cordons of nodes
//! that are gone. Nodes are not in the log, so the API checks that one exists, and the leader reports its departure.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{ClusterName, NodeName, UnixMs};

use super::context::CommandContext;
use super::cordon::unknown_cluster;
use super::{Cordoning, Outcome, Refusal};
use crate::state::NodeCordon;

/// The most cordoned nodes of a cluster. A pod that is not pinned excludes each of them by name.
pub const MAX_NODE_CORDONS: usize = 1_000;
/// How long a cordon outlasts its node, in ms.
pub const GONE_NODE_MS: u64 = 7 * 24 * 3_600_000;

impl NodeCordon {
    /// Returns true if the node has been gone for so long that its cordon can be dropped.
    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.gone_since.is_some_and(|since| now >= since.plus(GONE_NODE_MS))
    }
}

impl CommandContext<'_> {
    pub(super) fn cordon_node(
        &mut self,
        cluster: &ClusterName,
        node: &NodeName,
        to: &Cordoning,
    ) -> Result<Outcome, Refusal> {
        let Some(joined) = self.state.clusters.get_mut(cluster) else {
            return Err(unknown_cluster(self.state, cluster));
        };
        let before = joined.cordon_of(Some(node));
        let cordon = to.applied_to(before, self.now);
        if before == cordon.as_ref() {
            return Ok(Outcome::Done);
        }
        let cordons = Arc::make_mut(&mut joined.node_cordons);
        let gone_since = cordons.remove(node).and_then(|entry| entry.gone_since);
        if let Some(cordon) = cordon {
            if cordons.len() >= MAX_NODE_CORDONS {
                let gone = cordons.iter().filter_map(|(name, entry)| Some((entry.gone_since?, name.clone())));
                let full = || Refusal::TooManyCordons { cluster: cluster.clone(), limit: MAX_NODE_CORDONS };
                let (_, oldest) = gone.min().ok_or_else(full)?;
                cordons.remove(&oldest);
            }
            cordons.insert(node.clone(), NodeCordon { cordon, gone_since });
        }
        self.cluster_changed(cluster);
        Ok(Outcome::Done)
    }

    pub(super) fn nodes_gone(&mut self, cluster: &ClusterName, gone: &BTreeSet<NodeName>) -> Result<Outcome, Refusal> {
        let now = self.now;
        let Some(joined) = self.state.clusters.get_mut(cluster) else {
            return Err(unknown_cluster(self.state, cluster));
        };
        Arc::make_mut(&mut joined.node_cordons).retain(|name, entry| {
            entry.gone_since = gone.contains(name).then(|| entry.gone_since.unwrap_or(now));
            !entry.has_expired(now)
        });
        self.cluster_changed(cluster);
        Ok(Outcome::Done)
    }
}
