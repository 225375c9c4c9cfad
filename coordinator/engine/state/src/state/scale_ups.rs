//! The requests for nodes that don't exist yet, and the node groups that have failed to deliver some.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::autoscaling::{GroupDemand, ScaleOrder};
use protocol::ids::{AttemptNumber, ClusterName, NodeGroupName, Uid, UnixMs};
use record::Record;

use super::{State, Workload};
use crate::lifecycle::Phase;

/// The most scale-ups at a time.
pub const MAX_SCALE_UPS: usize = 1_024;
/// How long a group is not asked after its first failure, in ms. The time doubles with each further one.
pub const FIRST_PAUSE_MS: u64 = 5 * 60_000;
/// The longest pause, in ms. Failures are forgotten this long after their pause.
pub const MAX_PAUSE_MS: u64 = 60 * 60_000;

/// A request for the nodes of one queued workload.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct ScaleUp {
    /// The attempt that is to run on them.
    pub attempt: AttemptNumber,
    /// The only cluster that is asked.
    pub cluster: ClusterName,
    /// The nodes.
    pub demands: Vec<GroupDemand>,
    /// When they were first requested.
    pub requested_at: UnixMs,
    /// When they should all have arrived.
    pub expected_at: UnixMs,
    /// When they are released unless the gang has started.
    pub deadline: UnixMs,
}

/// The time in which a node group is not asked.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Pause {
    /// Its end.
    pub until: UnixMs,
    /// The number of recent failures.
    pub failures: u32,
    /// The last of them.
    pub reason: String,
}

/// All scale-ups and pauses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct ScaleUps {
    /// By workload, so that none can have two.
    pub open: BTreeMap<Uid, Arc<ScaleUp>>,
    /// By node group.
    pub pauses: BTreeMap<(ClusterName, NodeGroupName), Pause>,
}

impl ScaleUps {
    /// Returns the current pause of a group.
    pub fn pause(&self, cluster: &ClusterName, group: &NodeGroupName, now: UnixMs) -> Option<&Pause> {
        self.pauses.get(&(cluster.clone(), group.clone())).filter(|pause| pause.until > now)
    }

    pub(crate) fn note_failure(&mut self, group: (ClusterName, NodeGroupName), reason: String, now: UnixMs) {
        self.pauses.retain(|_, pause| pause.until.plus(MAX_PAUSE_MS) > now);
        let pause = self.pauses.entry(group).or_insert(Pause { until: now, failures: 0, reason: String::new() });
        // One shortage fails all requests that were made before it was noticed.
        if pause.until <= now {
            pause.until = now.plus((FIRST_PAUSE_MS << pause.failures.min(8)).min(MAX_PAUSE_MS));
            pause.failures += 1;
            pause.reason = reason;
        }
    }
}

impl State {
    /// Returns the scale-ups whose workloads still wait for them, the oldest first.
    pub fn awaited_scale_ups(&self) -> Vec<(&Workload, &ScaleUp)> {
        let all = self.scale_ups.open.iter().filter_map(|(uid, open)| Some((self.workload_by_uid(*uid)?, &**open)));
        let mut awaited: Vec<_> = all.filter(|(workload, open)| open.is_awaited_by(workload)).collect();
        awaited.sort_by_key(|(workload, open)| (open.requested_at, workload.order));
        awaited
    }

    /// Returns what a cluster's agent is to ask for.
    pub fn node_orders(&self, cluster: &ClusterName) -> Vec<ScaleOrder> {
        let own = self.awaited_scale_ups().into_iter().filter(|(_, open)| open.cluster == *cluster);
        let order = |(workload, open): (&Workload, &ScaleUp)| ScaleOrder {
            workload: workload.uid,
            deadline: open.deadline,
            demands: open.demands.clone(),
        };
        own.map(order).collect()
    }
}

impl ScaleUp {
    /// Returns false once its workload has started, ended or been put on hold.
    pub fn is_awaited_by(&self, workload: &Workload) -> bool {
        workload.phase == Phase::Queued && !workload.spec.hold && workload.next_attempt() == self.attempt
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_and_is_forgotten() {
        let group = (ClusterName::new("a").unwrap(), NodeGroupName::new("big").unwrap());
        let mut scale_ups = ScaleUps::default();
        let mut fail = |now: UnixMs| {
            scale_ups.note_failure(group.clone(), String::new(), now);
            scale_ups.pauses[&group].until.0 - now.0
        };
        let mut now = UnixMs(1);
        let mut expected = FIRST_PAUSE_MS;
        for _ in 0..100 {
            assert_eq!(fail(now), expected);
            now = now.plus(expected);
            expected = (2 * expected).min(MAX_PAUSE_MS);
        }
        assert_eq!(fail(now.plus(MAX_PAUSE_MS)), FIRST_PAUSE_MS);
    }
}
