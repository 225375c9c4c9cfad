//! Cordons, drains or reopens a cluster. Each command sets one of these three states. So repeating
//! a command changes nothing, and cordoning a cluster that is being drained stops the drain.
//! [`Cordoning::Lift`] also lets a removed cluster join again.

use protocol::ids::{ClusterName, UnixMs};
use record::Record;

use super::context::CommandContext;
use super::forget::MAX_REASON;
use super::{Outcome, Refusal};
use crate::state::{Cordon, Drain, State};

/// The most existing clusters that an error lists.
const MAX_LISTED: usize = 16;

/// The requested state of a cluster or node. Without a new reason, the earlier one is kept.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum Cordoning {
    /// Open: workloads are placed there.
    Lift,
    /// Cordoned: nothing new is placed there, and attempts continue.
    Cordon {
        /// The operator and the reason; truncated to [`MAX_REASON`] characters.
        reason: Option<String>,
    },
    /// Drained: cordoned, and attempts are ended.
    Drain {
        /// The operator and the reason; truncated to [`MAX_REASON`] characters.
        reason: Option<String>,
        /// Whether non-preemptible workloads are ended as well.
        force: bool,
        /// The most attempts that may be ending there at the same time. `None` and 0 mean no limit.
        max_at_once: Option<u32>,
    },
}

impl Cordoning {
    /// Returns the cordon that replaces an earlier one.
    pub(super) fn applied_to(&self, before: Option<&Cordon>, now: UnixMs) -> Option<Cordon> {
        let since = before.map_or(now, |cordon| cordon.since);
        let reason_or_earlier = |reason: &Option<String>| match reason {
            Some(reason) => reason.chars().take(MAX_REASON).collect(),
            None => before.map(|cordon| cordon.reason.clone()).unwrap_or_default(),
        };
        match self {
            Cordoning::Lift => None,
            Cordoning::Cordon { reason } => Some(Cordon { since, reason: reason_or_earlier(reason), drain: None }),
            Cordoning::Drain { reason, force, max_at_once } => {
                let since_drain = before.and_then(|cordon| cordon.drain).map_or(now, |drain| drain.since);
                let max_at_once = max_at_once.filter(|most| *most > 0);
                let drain = Drain { since: since_drain, force: *force, max_at_once };
                Some(Cordon { since, reason: reason_or_earlier(reason), drain: Some(drain) })
            }
        }
    }
}

impl CommandContext<'_> {
    pub(super) fn cordon(&mut self, cluster: &ClusterName, to: &Cordoning) -> Result<Outcome, Refusal> {
        let now = self.now;
        if let Some(removal) = self.state.removed.get_mut(cluster) {
            if *to != Cordoning::Lift && !removal.readmitted {
                return Err(removed_cluster(self.state, cluster));
            }
            if *to == Cordoning::Lift {
                if !removal.readmitted {
                    removal.readmitted = true;
                    self.cluster_changed(cluster);
                }
                return Ok(Outcome::Done);
            }
        }
        let Some(joined) = self.state.clusters.get_mut(cluster) else {
            return Err(unknown_cluster(self.state, cluster));
        };
        let cordon = to.applied_to(joined.cordon.as_ref(), now);
        if joined.cordon != cordon {
            joined.cordon = cordon;
            self.cluster_changed(cluster);
        }
        Ok(Outcome::Done)
    }
}

/// Returns the error for a cluster that never joined.
pub fn unknown_cluster(state: &State, cluster: &ClusterName) -> Refusal {
    let known = state.clusters.keys().take(MAX_LISTED).cloned().collect();
    Refusal::UnknownCluster { cluster: cluster.clone(), known }
}

/// Returns the error for a cluster that was removed.
pub(super) fn removed_cluster(state: &State, cluster: &ClusterName) -> Refusal {
    let reason = state.removed.get(cluster).map(|removal| removal.reason.clone()).unwrap_or_default();
    Refusal::ClusterRemoved { cluster: cluster.clone(), reason }
}
