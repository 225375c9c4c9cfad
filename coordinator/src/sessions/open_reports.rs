//! The reports of agents that were proposed and are not committed yet.

use std::collections::BTreeMap;

use protocol::control::AttemptReport;
use protocol::ids::{AttemptId, ClusterName};

/// The highest number of open reports of one cluster. Otherwise an agent could fill the log and this
/// leader's memory. Agents repeat reports until they are committed, so a longer burst only takes
/// longer.
const MAX_OPEN: usize = 20_000;

/// The highest proposed revision for each attempt. The cluster comes first, so that no agent can
/// suppress the reports of another.
#[derive(Debug, Default)]
pub(super) struct OpenReports(BTreeMap<ClusterName, BTreeMap<AttemptId, u64>>);

impl OpenReports {
    /// Adds a report. Returns false if it must not be proposed: that was already done, or too many
    /// are open.
    pub fn open(&mut self, cluster: &ClusterName, report: &AttemptReport) -> bool {
        let open = self.0.entry(cluster.clone()).or_default();
        let is_new = match open.get(&report.attempt) {
            Some(proposed) => report.revision > *proposed,
            None => open.len() < MAX_OPEN,
        };
        if is_new {
            open.insert(report.attempt, report.revision);
        }
        is_new
    }

    /// Handles a committed report, and with it all earlier ones on the attempt.
    pub fn committed(&mut self, cluster: &ClusterName, report: &AttemptReport) {
        let open = self.0.get(cluster).and_then(|open| open.get(&report.attempt));
        if open.is_some_and(|proposed| *proposed <= report.revision) {
            self.lost(cluster, report);
        }
    }

    /// Handles a report that was not committed.
    pub fn lost(&mut self, cluster: &ClusterName, report: &AttemptReport) {
        if let Some(open) = self.0.get_mut(cluster) {
            open.remove(&report.attempt);
        }
    }

    /// Forgets all reports.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::control::AttemptState;
    use protocol::ids::{AttemptNumber, Uid, UnixMs};

    use super::*;

    #[test]
    fn open_reports_are_limited_per_cluster() {
        let [one, other]: [ClusterName; 2] = ["one", "other"].map(|name| name.parse().unwrap());
        let report = |workload| AttemptReport {
            attempt: AttemptId { workload: Uid(workload), number: AttemptNumber(1) },
            revision: 1,
            state: AttemptState::Running,
            resized: None,
            landed: vec![],
            at: UnixMs(0),
            progress: None,
            object: None,
            additions: Default::default(),
        };
        let mut open = OpenReports::default();
        let taken = (0..2 * MAX_OPEN as u128).filter(|workload| open.open(&one, &report(*workload))).count();
        assert_eq!(taken, MAX_OPEN);
        assert!(open.open(&other, &report(0)), "others have their own limit");
        open.committed(&one, &report(0));
        assert!(open.open(&one, &report(MAX_OPEN as u128)), "it is repeated later");
    }
}
