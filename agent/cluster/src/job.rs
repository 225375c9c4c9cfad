//! The state of objects, the progress of Jobs, and the members that Jobs return. The runtime has recorded returned members before it reports
//! them, so their devices are free at once.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, UnixMs};
use protocol::object_report::ObjectReport;
use protocol::progress::JobProgress;
use protocol::workload::IndexSet;

use super::Agent;
use super::attempt::TrackedAttempt;
use super::interface::Output;
use super::journal::JournalError;

/// Everything that an attempt of a Job has done so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobUpdate {
    /// The progress of its pods.
    pub progress: JobProgress,
    /// The ranks of the members that no remaining pod needs.
    pub returned: IndexSet,
}

impl Agent {
    /// Passes the state of an attempt's object on to the coordinators.
    pub(super) fn update_object(
        &mut self,
        attempt: AttemptId,
        object: Box<ObjectReport>,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt).filter(|record| !record.is_final()) else { return Ok(()) };
        record.progress.report.object = Some(object);
        self.save_and_report_members(attempt, unix, out)
    }

    /// Processes an update. With a final state, both go into the same report.
    pub(super) fn update_job(
        &mut self,
        attempt: AttemptId,
        mut update: JobUpdate,
        state: AttemptState,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let is_own = |state: &AttemptState| matches!(state, AttemptState::Failed { class: FailureClass::User, .. });
        if is_own(&state) && !is_own(&self.table.with_faults(attempt, state.clone())) {
            // A GPU has failed, of which the runtime knows nothing.
            let JobProgress { succeeded, completed_indexes, .. } = update.progress;
            update.progress = JobProgress { succeeded, completed_indexes, ..JobProgress::default() };
        }
        let record = self.records.get_mut(&attempt).filter(|record| !record.is_final());
        let has_changed = record.is_some_and(|record| record.apply(update));
        if state.is_final() {
            self.observe(attempt, state, unix, out)
        } else if has_changed {
            self.save_and_report_members(attempt, unix, out)
        } else {
            Ok(())
        }
    }
}

impl TrackedAttempt {
    /// Takes in an update. Returns true if that changes its report.
    pub(super) fn apply(&mut self, JobUpdate { progress, returned }: JobUpdate) -> bool {
        let Some(launched) = &mut self.launched else { return false };
        let members = &mut launched.assignment.members;
        let before = members.len();
        members.retain(|member| !returned.contains(member.rank));
        let has_returned = members.len() < before;
        if has_returned {
            self.progress.report.landed = self.real_nodes();
        }
        let progress = Some(Box::new(progress));
        let has_progressed = self.progress.report.progress != progress;
        self.progress.report.progress = progress;
        has_returned || has_progressed
    }
}
