//! Compares the journal with what the runtime has found after a restart.

use std::collections::BTreeMap;

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, UnixMs};

use super::super::interface::Output;
use super::super::journal::JournalError;
use super::super::size::resize_output;
use super::Agent;

impl Agent {
    pub(super) fn recover(
        &mut self,
        mut found: BTreeMap<AttemptId, AttemptState>,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let known: Vec<AttemptId> = self.records.keys().copied().collect();
        for attempt in known {
            let state = found.remove(&attempt);
            let record = &self.records[&attempt];
            if record.is_final() {
                // By its record the attempt has ended and is gone, so anything that still runs
                // under its name is unowned.
                out.extend(state.and_then(|state| self.unowned.observe(attempt, &state)));
                continue;
            }
            let stop = record.progress.stop.clone();
            match state {
                Some(state) => {
                    if record.launched.is_none() && self.journal.is_persistent() {
                        let _ = self.unowned.observe(attempt, &state);
                    }
                    if let Some(stop) = stop
                        && !state.is_final()
                    {
                        out.push(Output::Stop { attempt, grace_ms: stop.grace_ms });
                    } else if !state.is_final() {
                        // It is unknown how far the runtime got with the last resize before the
                        // agent ended.
                        out.extend(record.launched.as_deref().and_then(resize_output));
                    }
                    self.observe(attempt, state, unix, out)?;
                }
                None if stop.is_some() => self.observe(attempt, AttemptState::Stopped, unix, out)?,
                None => self.observe(attempt, lost_during_restart(), unix, out)?,
            }
        }
        for (attempt, state) in found {
            self.record_unowned(attempt, state, unix, out)?;
        }
        Ok(())
    }
}

fn lost_during_restart() -> AttemptState {
    AttemptState::Failed {
        class: FailureClass::Infrastructure,
        message: "the agent restarted in mid-launch and nothing of the attempt was left running".into(),
        exit_code: None,
    }
}
