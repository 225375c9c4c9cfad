//! Declares an attempt gone that no agent can observe any more, because the agent of its cluster
//! lost its records, or because the attempt's nodes are gone and its agent can't tell whether it
//! has ended there ([`AttemptState::unconfirmed_end`]). Only a user can know that the attempt is
//! gone. It ends with a failure of the infrastructure and the reason that the user gives. Its
//! workload continues as after any such failure, or ends if it was cancelled.
//!
//! An attempt that no agent observes ends only through a user (here and in `remove_cluster`) or
//! through its own fence (`fence`). So this is rejected while an agent still observes the attempt.
//! It is also rejected while such an agent is lost, because it may come back.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, AttemptNumber, WorkloadKey};

use super::context::CommandContext;
use super::end::end_attempt;
use super::{Outcome, Refusal};
use crate::level::Level;
use crate::lifecycle::Phase;
use crate::state::{State, TimelineEvent, Workload, WorkloadRecord};

/// The feature level from which on an attempt can be forgotten that its agent reports.
const UNCONFIRMED: Level = Level(2);
/// The most characters of a reason.
pub const MAX_REASON: usize = 300;

impl CommandContext<'_> {
    pub(super) fn forget(&mut self, key: &WorkloadKey, attempt: AttemptId, reason: &str) -> Result<Outcome, Refusal> {
        let workload = match self.state.find(key) {
            Some(WorkloadRecord::InMemory(workload)) => workload,
            Some(WorkloadRecord::Archived(_, archived)) => {
                return Err(Refusal::NotAbandoned { key: key.clone(), why: without_attempt(archived.phase) });
            }
            None => return Err(Refusal::NoWorkload { key: key.clone() }),
        };
        if was_forgotten(workload, attempt) {
            // A repeated request, from a client that did not get the response.
            return Ok(Outcome::Ended { phase: workload.phase, version: workload.version });
        }
        check_abandoned(self.state, workload, attempt)
            .map_err(|why| Refusal::NotAbandoned { key: key.clone(), why })?;
        let reason: String = reason.chars().take(MAX_REASON).collect();
        let live = workload.live_attempt().filter(|live| live.is_unconfirmed() && self.state.level >= UNCONFIRMED);
        let observed_by = live.map(|live| live.cluster.clone());
        let phase = self.declare_gone(key, attempt.number, &reason);
        if let Some(cluster) = observed_by {
            // Its agent still waits for the end.
            self.stop_orphan(&cluster, attempt);
        }
        Ok(Outcome::Ended { phase, version: self.index })
    }

    /// Ends a workload's live attempt that a user declared gone. Returns the workload's new phase.
    pub(super) fn declare_gone(&mut self, key: &WorkloadKey, attempt: AttemptNumber, reason: &str) -> Phase {
        let gone = AttemptState::Failed {
            class: FailureClass::Infrastructure,
            message: format!("a person says that it is gone: {reason}"),
            exit_code: None,
        };
        let mut phase = Phase::Queued;
        let level = self.state.level;
        self.change(key, |w, now| {
            w.remember(TimelineEvent::Forgotten { attempt, reason: reason.to_owned() }, now);
            if let Some(last) = w.attempts.last_mut() {
                last.reported = Some(gone.clone());
            }
            end_attempt(w, &gone, level, now);
            phase = w.phase;
        });
        phase
    }
}

fn was_forgotten(workload: &Workload, attempt: AttemptId) -> bool {
    let is_entry =
        |what: &TimelineEvent| matches!(what, TimelineEvent::Forgotten { attempt: n, .. } if *n == attempt.number);
    workload.uid == attempt.workload && workload.timeline.iter().any(|m| is_entry(&m.what))
}

fn without_attempt(phase: Phase) -> String {
    format!("it is {phase}, and has no live attempt to forget")
}

/// Checks that no agent can observe an attempt any more. The error says why not, and what to do.
fn check_abandoned(state: &State, workload: &Workload, attempt: AttemptId) -> Result<(), String> {
    if workload.uid != attempt.workload {
        return Err(format!("another workload has the name now (uid {})", workload.uid));
    }
    let number = attempt.number;
    let Some(live) = workload.live_attempt() else {
        return Err(without_attempt(workload.phase));
    };
    if live.number != number {
        return Err(format!("attempt {number} is not its latest one, which is {}", live.number));
    }
    let cluster = &live.cluster;
    match state.clusters.get(cluster) {
        None => Ok(()),
        Some(joined) if joined.incarnation != live.incarnation => Ok(()),
        Some(joined) if joined.lost_since.is_some() => Err(format!(
            "there is no contact with {cluster}, but its agent may come back and continue attempt {number}; if it never comes back, \
             `tidewater cluster remove {cluster} --lost-for-good` declares all attempts there gone"
        )),
        Some(_) if live.is_unconfirmed() && state.level >= UNCONFIRMED => Ok(()),
        Some(_) if live.is_unconfirmed() => Err(format!(
            "attempt {number} can only be forgotten from feature level {UNCONFIRMED} on: run `tidewater upgrade finish`, or \
             taint its nodes with node.kubernetes.io/out-of-service if they are off"
        )),
        Some(_) => Err(format!(
            "the agent of {cluster} still observes attempt {number}: `tidewater cancel {}` ends it",
            workload.key.name
        )),
    }
}

/// Returns whether only a user can declare a workload's live attempt gone.
pub fn is_abandoned(state: &State, workload: &Workload) -> bool {
    let live = workload.live_attempt();
    live.is_some_and(|live| check_abandoned(state, workload, workload.attempt_id(live.number)).is_ok())
}
