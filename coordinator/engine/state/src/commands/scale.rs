//! Opens and closes scale-ups. Maximums and the cap on spending depend on capacity, so only the planner checks them.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::autoscaling::FailedOrder;
use protocol::control::AgentSetup;
use protocol::ids::{ClusterName, NodeGroupName, Term, Uid};

use super::context::CommandContext;
use super::{Command, MAX_REASON, Outcome, Refusal};
use crate::state::{MAX_SCALE_UPS, ScaleUp, State};

/// A change of a workload's scale-up.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Scale {
    /// The term in which this was decided, which must be the current one.
    pub term: Term,
    /// The workload.
    pub uid: Uid,
    /// The change.
    pub step: ScaleStep,
}

/// A change of a scale-up.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub enum ScaleStep {
    /// It is opened, or replaces a smaller one in the same cluster.
    Open(ScaleUp),
    /// Its nodes are used, or not needed any more.
    Close,
    /// Its nodes are released, and these groups are not asked for a while.
    Fail {
        /// The groups.
        groups: Vec<NodeGroupName>,
        /// The cause of the failure.
        reason: String,
    },
}

impl State {
    /// Returns the command for a failure that a cluster's agent reports, unless that is outdated.
    pub fn fail_order(&self, cluster: &ClusterName, failed: &FailedOrder) -> Option<Command> {
        let reason = self.reason_if_current(cluster, failed)?;
        let step = ScaleStep::Fail { groups: vec![failed.group.clone()], reason };
        Some(Command::Scale(Box::new(Scale { term: self.term, uid: failed.workload, step })))
    }

    /// Returns a quote of what the autoscaler says about a workload's open scale-up, from the agents' reports.
    pub fn autoscaler_comment(&self, uid: Uid, setups: &BTreeMap<ClusterName, AgentSetup>) -> Option<String> {
        let cluster = &self.scale_ups.open.get(&uid)?.cluster;
        let mut delays = setups.get(cluster)?.delayed_orders.iter().filter(|delay| delay.workload == uid);
        let reason = delays.find_map(|delay| self.reason_if_current(cluster, delay))?;
        Some(format!("the autoscaler reports \"{reason}\""))
    }

    fn reason_if_current(&self, cluster: &ClusterName, report: &FailedOrder) -> Option<String> {
        let open = self.scale_ups.open.get(&report.workload)?;
        let is_current = open.cluster == *cluster
            && open.deadline == report.deadline
            && open.demands.iter().any(|demand| demand.group == report.group);
        let one_line = report.reason.chars().map(|c| if c.is_control() { ' ' } else { c });
        is_current.then(|| one_line.take(MAX_REASON).collect())
    }

    fn check_scale_up(&self, uid: Uid, new: &ScaleUp) -> Result<(), &'static str> {
        let groups = self.clusters.get(&new.cluster).and_then(|cluster| cluster.info.autoscaling.as_deref());
        if !self.workload_by_uid(uid).is_some_and(|workload| new.is_awaited_by(workload)) {
            return Err("its workload no longer waits");
        }
        if !groups.is_some_and(|groups| new.demands.iter().all(|demand| groups.group(&demand.group).is_some())) {
            return Err("its node group no longer exists");
        }
        if new.demands.iter().any(|demand| self.scale_ups.pause(&new.cluster, &demand.group, self.now).is_some()) {
            return Err("its node group has just failed");
        }
        match self.scale_ups.open.get(&uid) {
            Some(open) if open.cluster != new.cluster => Err("another cluster has been asked"),
            None if self.scale_ups.open.len() >= MAX_SCALE_UPS => Err("too many are open"),
            _ => Ok(()),
        }
    }
}

impl CommandContext<'_> {
    pub(super) fn scale(&mut self, Scale { term, uid, step }: &Scale) -> Result<Outcome, Refusal> {
        let stale = |why: String| Refusal::StaleScaleUp { why };
        self.state.check_planned_in(*term).map_err(|error| stale(error.to_string()))?;
        if let ScaleStep::Open(new) = step {
            self.state.check_scale_up(*uid, new).map_err(|why| stale(why.into()))?;
            Arc::make_mut(&mut self.state.scale_ups).open.insert(*uid, Arc::new(new.clone()));
            return Ok(Outcome::Done);
        }
        let now = self.state.now;
        let scale_ups = Arc::make_mut(&mut self.state.scale_ups);
        if let (Some(closed), ScaleStep::Fail { groups, reason }) = (scale_ups.open.remove(uid), step) {
            for group in groups {
                scale_ups.note_failure((closed.cluster.clone(), group.clone()), reason.clone(), now);
            }
        }
        Ok(Outcome::Done)
    }
}
