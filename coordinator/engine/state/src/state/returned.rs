//! Members that an independent Job gives back while it runs, because no remaining index needs them. Its agent reports
//! the nodes of those that are left, so a lost or repeated report does no harm.

use protocol::control::{AttemptReport, GroupPlacement};
use protocol::ids::UnixMs;
use protocol::placement::members;
use protocol::workload::Restart;

use super::attained_service::attained_by;
use super::landing::{has_distinct_nodes, on_reported_nodes};
use super::{Attempt, Workload};

impl Attempt {
    /// Returns its members, including those that it has returned.
    pub fn full_placement(&self) -> &[GroupPlacement] {
        if self.before_returns.is_empty() { &self.placement } else { &self.before_returns }
    }
}

impl Workload {
    /// Returns the members that its live attempt keeps according to a report, if they are fewer than before.
    pub(crate) fn remaining_members(&self, report: &AttemptReport) -> Option<GroupPlacement> {
        self.spec.run_policy().filter(|policy| policy.restart == Restart::Independent)?;
        let live = self.live_attempt().filter(|live| report.revision >= live.revision)?;
        let [group] = &live.placement[..] else { return None };
        let remaining = on_reported_nodes(group, &report.landed).filter(has_distinct_nodes)?;
        (1..members(group)).contains(&members(&remaining)).then_some(remaining)
    }

    /// Gives its live attempt the result of [`Self::remaining_members`].
    pub(crate) fn keep_members(&mut self, remaining: GroupPlacement, now: UnixMs) {
        let Some(live) = self.attempts.last_mut() else { return };
        let attained = attained_by(live, now);
        let before = std::mem::replace(&mut live.placement, vec![remaining]);
        if live.before_returns.is_empty() {
            live.before_returns = before;
        }
        self.served = self.served.saturating_add(attained.saturating_sub(attained_by(live, now)));
    }
}
