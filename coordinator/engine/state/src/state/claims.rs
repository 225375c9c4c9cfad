//! Keeps a workload with the files that it wrote. A volume claim of the same name in another cluster is another
//! volume, so a retry there would silently start from nothing.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::ClusterName;

use super::{Attempt, Workload};

impl Attempt {
    /// Returns false if it ended because its pods could not start in its cluster, or has neither run nor ended yet.
    fn may_have_written(&self) -> bool {
        let could_not_start = |state: &AttemptState| {
            state.is_missing_object() || matches!(state, AttemptState::Failed { class: FailureClass::Capacity, .. })
        };
        self.running_at.is_some() || (self.ended_at.is_some() && !self.reported.as_ref().is_some_and(could_not_start))
    }
}

impl Workload {
    /// Returns the cluster to whose claims it may have written last, unless they are shared.
    pub(super) fn wrote_in(&self) -> Option<&ClusterName> {
        let last = self.attempts.last().filter(|last| self.spec.writes_unshared_claim() && last.may_have_written());
        last.map(|attempt| &attempt.cluster).or(self.claim_cluster.as_ref())
    }

    /// Returns the only cluster in which it may run again because of its claims. A user who excludes that cluster in
    /// `placement.clusters` lets it go.
    pub(crate) fn home(&self) -> Option<&ClusterName> {
        self.wrote_in().filter(|cluster| self.spec.placement.clusters.allow(cluster))
    }
}
