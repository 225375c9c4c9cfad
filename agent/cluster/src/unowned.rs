//! Attempts that run although no record says so: their records were restored from an old copy, or
//! had already ended. They are stopped. Until they are gone they use devices that count as free, so
//! that nothing else is launched.

use std::collections::BTreeSet;

use protocol::control::{AttemptState, StopCause, StopOrder};
use protocol::ids::AttemptId;

use super::interface::Output;

/// Time that an attempt without a record gets to end before it is killed, in ms.
const GRACE_MS: u64 = 5_000;

/// The attempts that run without a record, or with one that says nothing about their launch.
#[derive(Debug, Default)]
pub(super) struct Unowned {
    running: BTreeSet<AttemptId>,
}

impl Unowned {
    /// Handles a state of such an attempt. Returns the order to stop it, if it runs.
    pub fn observe(&mut self, attempt: AttemptId, state: &AttemptState) -> Option<Output> {
        if state.is_final() {
            self.running.remove(&attempt);
            return None;
        }
        self.running.insert(attempt);
        Some(Output::Stop { attempt, grace_ms: GRACE_MS })
    }

    /// Returns true if all are gone.
    pub fn are_gone(&self) -> bool {
        self.running.is_empty()
    }
}

/// Returns the first state and the stop order in the new record of such an attempt.
pub(super) fn first_record(attempt: AttemptId) -> (AttemptState, StopOrder) {
    let waiting_for = "its end: the agent's records are an old copy without this attempt, so the agent stops it".into();
    (AttemptState::Starting { waiting_for }, StopOrder { attempt, cause: StopCause::Orphaned, grace_ms: GRACE_MS })
}
