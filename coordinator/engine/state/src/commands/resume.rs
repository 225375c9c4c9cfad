//! Releases a workload that is in doubt since a backup was restored. The user knows that it has not
//! run since, or accepts that it runs again. A parent is released with its queued tasks.

use protocol::ids::{Uid, WorkloadKey};

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::{Archived, Workload, WorkloadRecord};

impl CommandContext<'_> {
    pub(super) fn resume(&mut self, key: &WorkloadKey, uid: Uid) -> Result<Outcome, Refusal> {
        let record = self.state.find(key).filter(|record| record.uid() == uid);
        let workload = match record.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })? {
            WorkloadRecord::InMemory(workload) => workload,
            WorkloadRecord::Archived(_, &Archived { phase, version, .. }) => {
                return Ok(Outcome::Ended { phase, version });
            }
        };
        let mut tasks = workload.unfinished_tasks();
        tasks.retain(|task| self.state.workload(task).is_some_and(|task| task.in_doubt && task.is_in_queue()));
        if !workload.in_doubt && tasks.is_empty() {
            // A repeated request, from a client that did not get the response; or its attempt was
            // found meanwhile.
            return Ok(Outcome::Ended { phase: workload.phase, version: workload.version });
        }
        if let Some(live) = workload.live_attempt() {
            let why = format!(
                "attempt {} may still run in {cluster}: wait until contact with {cluster} is restored, or, if it never comes back, run \
                 `tidewater cluster remove {cluster} --lost-for-good`",
                live.number,
                cluster = live.cluster
            );
            return Err(Refusal::StaysInDoubt { key: key.clone(), why });
        }
        let own = workload.task.as_deref();
        let parent = own.map_or(uid, |task| task.parent_uid);
        let stray = self.state.stray_tasks(parent).find(|(_, index)| own.is_none_or(|task| task.index == *index));
        // The indexes of this Job have become tasks since the backup.
        let has_split = stray.is_some()
            && own.is_none()
            && workload.tasks.is_none()
            && workload.spec.run_policy().is_some_and(|policy| policy.is_indexed);
        if let Some((attempt, index)) = stray.filter(|_| !has_split) {
            let why = format!(
                "index {index} was rerun since the backup, and still runs as attempt {attempt}: wait until that has ended"
            );
            return Err(Refusal::StaysInDoubt { key: key.clone(), why });
        }
        let phase = workload.phase;
        for key in tasks.iter().chain([key]) {
            self.change(key, Workload::resume);
        }
        if has_split {
            self.start_tasks(key);
        }
        Ok(Outcome::Ended { phase, version: self.index })
    }
}
