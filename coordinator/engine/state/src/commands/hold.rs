//! Holds and releases workloads. A held one keeps its position in the queue, but requests nothing. Its attempt ends
//! like a preempted one, so a hold costs no retry.

use std::sync::Arc;

use protocol::control::StopCause;
use protocol::ids::{Uid, WorkloadKey};
use protocol::workload::WorkloadSpec;

use super::context::CommandContext;
use super::edit::invalid;
use super::{Outcome, Refusal};
use crate::lifecycle::LifecycleEvent;
use crate::state::{TimelineEvent, Workload, WorkloadRecord};

impl CommandContext<'_> {
    pub(super) fn set_hold(&mut self, key: &WorkloadKey, uid: Uid, hold: bool) -> Result<Outcome, Refusal> {
        let record = self.state.find(key).filter(|record| record.uid() == uid);
        let record = record.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        self.check_not_task(key)?;
        let before = match record {
            WorkloadRecord::InMemory(workload) if !workload.phase.is_terminal() => workload.clone(),
            _ => return Err(invalid("spec.hold", "it can't be changed, because the workload has ended")),
        };
        if before.cancel_requested || before.exceeded_limit().is_some() {
            return Err(invalid("spec.hold", "it can't be changed, because the workload is ending for good"));
        }
        check_release(&before.spec, hold)?;
        if before.spec.hold == hold {
            // After a restore, a held workload may have an attempt that began after the backup.
            let version = if self.stop_if_held(key) { self.index } else { before.version };
            return Ok(Outcome::Set { version });
        }
        self.change(key, |workload, _| {
            Arc::make_mut(&mut workload.spec).hold = hold;
            workload.edits = workload.edits.saturating_add(1);
        });
        self.state.recount(&before);
        self.hold_changed(key);
        Ok(Outcome::Set { version: self.index })
    }

    /// Carries out a change of a workload's `spec.hold`, which its tasks have inherited.
    pub(super) fn hold_changed(&mut self, key: &WorkloadKey) {
        let is_in_timeline = self.stop_if_held(key);
        let by = self.user().unwrap_or_default();
        self.change(key, |workload, now| {
            workload.clock_hold(now);
            if !is_in_timeline {
                let event =
                    if workload.spec.hold { TimelineEvent::Held { by } } else { TimelineEvent::Released { by } };
                workload.remember(event, now);
            }
        });
        for task in self.state.workload(key).map(Workload::unfinished_tasks).unwrap_or_default() {
            self.hold_changed(&task);
        }
    }

    /// Stops the attempt of a held workload. Returns false if there was none to stop.
    fn stop_if_held(&mut self, key: &WorkloadKey) -> bool {
        let held = self.state.workload(key).filter(|workload| workload.spec.hold);
        if held.and_then(|workload| workload.live_attempt()).is_none_or(|attempt| attempt.stop.is_some()) {
            return false;
        }
        let event = TimelineEvent::Held { by: self.user().unwrap_or_default() };
        self.request_end(key, StopCause::Held, LifecycleEvent::Hold, event)
    }
}

/// Keeps a workload on hold that has no pods to run.
pub(super) fn check_release(spec: &WorkloadSpec, hold: bool) -> Result<(), Refusal> {
    match !hold && spec.is_scaled_to_zero() {
        true => Err(invalid("spec.hold", "its manifest asks for 0 pods: scale it up instead")),
        false => Ok(()),
    }
}
