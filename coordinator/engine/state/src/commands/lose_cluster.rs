//! Marks a cluster as lost, because there was no contact with it for longer than a lease. Its
//! attempts may still run, so none is replaced: their workloads are `Unknown` until the cluster
//! returns.

use protocol::ids::ClusterName;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::state::TimelineEvent;

impl CommandContext<'_> {
    pub(super) fn lose_cluster(&mut self, cluster: &ClusterName) -> Result<Outcome, Refusal> {
        let now = self.now;
        let Some(joined) = self.state.clusters.get_mut(cluster) else {
            return Err(Refusal::NoCluster { cluster: cluster.clone() });
        };
        if joined.lost_since.is_some() {
            return Ok(Outcome::Done);
        }
        joined.lost_since = Some(now);
        self.cluster_changed(cluster);
        for key in self.live_keys(cluster) {
            self.change(&key, |w, now| {
                if w.phase != Phase::Unknown {
                    w.enter(LifecycleEvent::Lost, TimelineEvent::ClusterLost { cluster: cluster.clone() }, now);
                }
            });
        }
        Ok(Outcome::Done)
    }
}
