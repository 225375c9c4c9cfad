//! For how long a gang keeps its nodes after a failure that is not its own.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::UnixMs;

use super::{Attempt, State, Workload};
use crate::lifecycle::Phase;

/// How long the nodes are kept, in ms. A node restarts within this time.
const KEPT_MS: u64 = 300_000;

/// Returns when the infrastructure ended an attempt, if it did.
fn interrupted_at(attempt: &Attempt) -> Option<UnixMs> {
    let has_failed = matches!(attempt.reported, Some(AttemptState::Failed { class: FailureClass::Infrastructure, .. }));
    attempt.ended_at.filter(|_| has_failed && attempt.stop.is_none() && !attempt.lacked_object && !attempt.was_refused)
}

impl Workload {
    /// Returns until when it keeps the nodes of its last attempt, if it does. The time counts from the first of several
    /// failures without progress, so that a crash loop can't keep GPUs.
    pub fn keeps_nodes_until(&self, now: UnixMs) -> Option<UnixMs> {
        let mut first = None;
        for attempt in self.attempts.iter().rev().filter(|_| self.phase == Phase::Queued) {
            let Some(ended_at) = interrupted_at(attempt) else { break };
            first = Some(ended_at);
            if attempt.has_run_long() {
                break;
            }
        }
        Some(first?.plus(KEPT_MS)).filter(|until| *until > now)
    }
}

impl State {
    /// Returns the workloads that keep the nodes of their last attempts, and until when.
    pub fn recovering(&self, now: UnixMs) -> impl Iterator<Item = (&Workload, UnixMs)> {
        let recent = self.indices.backoffs.iter().rev().take_while(move |(until, _)| until.plus(KEPT_MS) > now);
        let workloads = recent.filter_map(|(_, key)| self.workload(key));
        workloads.filter_map(move |workload| Some((workload, workload.keeps_nodes_until(now)?)))
    }
}
