//! Deletes the record of an ended workload when its time to live (`ttlAfterFinished`) is over. The
//! planner proposes this. It is checked again with the time of the log. The UID is checked as well,
//! because another workload may have the name by now.

use protocol::ids::{Uid, WorkloadKey};

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::WorkloadRecord;

impl CommandContext<'_> {
    pub(super) fn expire(&mut self, key: &WorkloadKey, uid: Uid) -> Result<Outcome, Refusal> {
        let record = self.state.find(key).filter(|record| record.uid() == uid);
        let due = match record.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })? {
            WorkloadRecord::InMemory(workload) => workload.expires_at(),
            WorkloadRecord::Archived(_, archived) => archived.expires_at,
        };
        if due.is_none_or(|at| at > self.now) {
            return Err(Refusal::NotDue { key: key.clone(), due, now: self.now });
        }
        // The workload has ended, so its record is deleted at once. Its UID is remembered like that
        // of any deleted workload.
        if !self.discard(key) {
            self.change(key, |w, _| w.delete_requested = true);
        }
        Ok(Outcome::Done)
    }
}
