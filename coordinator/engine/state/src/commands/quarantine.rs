//! Keeps the failures of nodes up to date as attempts end, and lets operators lift a quarantine.

use std::sync::Arc;

use protocol::control::AttemptState;
use protocol::ids::{ClusterName, NodeName, WorkloadKey};
use protocol::incident::NodeIncident;

use super::context::CommandContext;
use super::cordon::unknown_cluster;
use super::{Outcome, Refusal};
use crate::state::{NodeFailure, Suspects};

impl CommandContext<'_> {
    /// Takes in what the final state of a workload's live attempt says about its nodes.
    pub(super) fn judge_nodes(&mut self, key: &WorkloadKey, state: &AttemptState) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt() else { return };
        let Some(cluster) = self.state.clusters.get(&attempt.cluster) else { return };
        if let Some((incident, details)) = NodeIncident::of(state) {
            if let Some(failure) = NodeFailure::of(workload, &incident, details, self.now) {
                self.change_suspects(&attempt.cluster.clone(), |suspects| suspects.add(incident.node, failure));
            }
        } else if *state == AttemptState::Succeeded && !cluster.suspects.nodes.is_empty() {
            // A success before or during a quarantine proves little: many defects strike only some pods.
            let has_passed = |node: &&NodeName| {
                let quarantine = cluster.suspects.nodes.get(*node).and_then(|suspect| suspect.quarantine);
                quarantine.is_some_and(|quarantine| quarantine.until <= attempt.bound_at)
            };
            let nodes = attempt.placement.iter().flat_map(|group| &group.nodes).map(|share| &share.node);
            let passed: Vec<NodeName> = nodes.filter(has_passed).cloned().collect();
            if !passed.is_empty() {
                let cluster = attempt.cluster.clone();
                self.change_suspects(&cluster, |suspects| suspects.nodes.retain(|node, _| !passed.contains(node)));
            }
        }
    }

    /// Forgets the failures of a node. That can be repeated, and a node without any is no error.
    pub(super) fn lift_quarantine(&mut self, cluster: &ClusterName, node: &NodeName) -> Result<Outcome, Refusal> {
        let joined = self.state.clusters.get(cluster).ok_or_else(|| unknown_cluster(self.state, cluster))?;
        if joined.suspects.nodes.contains_key(node) {
            self.change_suspects(cluster, |suspects| drop(suspects.nodes.remove(node)));
        }
        Ok(Outcome::Done)
    }

    fn change_suspects(&mut self, cluster: &ClusterName, change: impl FnOnce(&mut Suspects)) {
        if let Some(joined) = self.state.clusters.get_mut(cluster) {
            change(Arc::make_mut(&mut joined.suspects));
            self.cluster_changed(cluster);
        }
    }
}
