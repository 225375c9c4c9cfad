//! Joins that fit an entry of the log, whatever the agent reports.
//!
//! A join must name all attempts of the cluster, because the others count as gone. But their texts
//! can be much longer than everything else: after an outage of an API server, thousands of attempts
//! fail with a long message each. So the texts are shortened. The real nodes of members may take half of the room that
//! is left for both. Reports beyond that lose them, and their attempts keep the nodes that are known.

use protocol::control::{AttemptReport, AttemptState};

use crate::raft::wire::MAX_PROPOSAL_BYTES;

/// The size of all reports of a join, in bytes. The rest is for the description of the cluster.
const REPORTS_BYTES: usize = MAX_PROPOSAL_BYTES / 8 * 7;
/// The size of a report without its texts and lists, in bytes, rounded up.
const REPORT_BYTES: usize = 80;
/// The mark at the end of a shortened text.
const ELLIPSIS: char = '\u{2026}';

fn text(report: &mut AttemptReport) -> Option<&mut String> {
    match &mut report.state {
        AttemptState::Starting { waiting_for } => Some(waiting_for),
        AttemptState::Failed { message, .. } => Some(message),
        AttemptState::Accepted | AttemptState::Running | AttemptState::Succeeded | AttemptState::Stopped => None,
    }
}

/// Returns the size of a report without its text, in bytes, rounded up.
fn size_without_text(report: &AttemptReport) -> usize {
    let missing = report.resized.iter().flat_map(|resized| &resized.missing);
    let lists = missing.map(|group| {
        let nodes = group.nodes.iter().map(|share| share.node.as_str().len() + 16);
        2 * REPORT_BYTES + group.group.as_str().len() + nodes.sum::<usize>()
    });
    REPORT_BYTES + lists.sum::<usize>()
}

/// Drops the real nodes and sizes of the reports for which `limit` bytes are not enough. Returns the size of the others.
fn limit_landed(reports: &mut [AttemptReport], limit: usize) -> usize {
    let mut total = 0;
    for report in reports {
        let groups = report.landed.iter().map(|group| group.group.as_str());
        let nodes = report.landed.iter().flat_map(|group| &group.nodes).map(|share| share.node.as_str());
        let additions: usize = report.additions.keys().map(|group| group.as_str().len() + 32).sum();
        let size = additions + groups.chain(nodes).map(|name| name.len() + 16).sum::<usize>();
        if total + size <= limit {
            total += size;
        } else {
            report.landed.clear();
            report.additions.clear();
        }
    }
    total
}

/// Drops the progress of the reports for which `limit` bytes are not enough. Returns the size of the others. Ended
/// attempts come first, because live ones report again.
fn limit_progress(reports: &mut [AttemptReport], limit: usize) -> usize {
    let mut reports: Vec<_> = reports.iter_mut().filter(|report| report.progress.is_some()).collect();
    reports.sort_by_key(|report| !report.state.is_final());
    let mut total = 0;
    for report in reports {
        let size = report.progress.as_ref().map_or(0, |progress| {
            let ranges = progress.completed_indexes.ranges().chain(progress.failed_indexes.ranges());
            48 + 12 * (ranges.count() + progress.index_failures.len())
        });
        if total + size <= limit {
            total += size;
        } else {
            report.progress = None;
        }
    }
    total
}

/// Shortens the texts of reports if all of them together are too long for one command.
pub(super) fn shortened(mut reports: Vec<AttemptReport>) -> Vec<AttemptReport> {
    let free = REPORTS_BYTES.saturating_sub(reports.iter().map(size_without_text).sum());
    let free = free - limit_progress(&mut reports, free / 4 * 3);
    let free = free - limit_landed(&mut reports, free / 2);
    let lengths: Vec<usize> = reports.iter_mut().filter_map(|report| text(report).map(|text| text.len())).collect();
    let total: usize = lengths.iter().sum();
    if total <= free {
        return reports;
    }
    let most = free / lengths.len();
    tracing::warn!(
        attempts = reports.len(),
        bytes = total,
        most,
        "an agent's reports have too much text for one command: each message is shortened to `most` bytes"
    );
    for text in reports.iter_mut().filter_map(text).filter(|text| text.len() > most) {
        let end = most.saturating_sub(ELLIPSIS.len_utf8());
        text.truncate(text.floor_char_boundary(end));
        if most >= ELLIPSIS.len_utf8() {
            text.push(ELLIPSIS);
        }
    }
    reports
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::control::{LandedGroup, NodeShare};
    use protocol::ids::{AttemptId, AttemptNumber, Uid, UnixMs};
    use protocol::progress::JobProgress;

    use super::*;

    #[test]
    fn oversized_join_keeps_progress_of_ended_attempts() {
        let progress = JobProgress { completed_indexes: (0..100_000).step_by(2).collect(), ..JobProgress::default() };
        let report = AttemptReport {
            attempt: AttemptId { workload: Uid(1), number: AttemptNumber(1) },
            revision: 1,
            state: AttemptState::Running,
            resized: None,
            at: UnixMs(0),
            landed: vec![],
            progress: Some(Box::new(progress)),
            object: None,
            additions: Default::default(),
        };
        let mut reports = vec![report; 10];
        reports[9].state = AttemptState::Stopped;
        let reports = shortened(reports);
        assert!(reports[8].progress.is_none() && reports[9].progress.is_some());
    }

    #[test]
    fn real_nodes_never_overflow_a_join() {
        let share = NodeShare { node: "n".repeat(50).parse().unwrap(), members: 1 };
        let report = AttemptReport {
            attempt: AttemptId { workload: Uid(1), number: AttemptNumber(1) },
            revision: 1,
            state: AttemptState::Running,
            resized: None,
            at: UnixMs(0),
            landed: vec![LandedGroup { group: "w".parse().unwrap(), nodes: vec![share; 100] }],
            progress: None,
            object: None,
            additions: Default::default(),
        };
        let count = MAX_PROPOSAL_BYTES / 5_000;
        let reports = shortened(vec![report; count]);
        assert_eq!(reports.len(), count);
        assert!((1..count / 2).contains(&reports.iter().filter(|report| !report.landed.is_empty()).count()));
    }
}
