//! Declares an attempt gone that has ended itself, because there was no contact with its cluster
//! for long enough.
//!
//! The leader proposes this, because it alone renews leases and knows when it last did
//! (`sessions::fences` of the coordinator); clocks are not in the log. What the state shows is
//! checked again: the leader's term is still the current one, the attempt does end itself, and no
//! agent observes it, because its cluster is lost or its agent has lost its records.
//!
//! The attempt ends with a failure of the infrastructure. Its workload continues as after any such
//! failure, or ends if it was cancelled.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptNumber, Term, Uid, WorkloadKey};
use protocol::resources::Span;
use protocol::workload::WorkloadSpec;
use record::Record;

use super::context::CommandContext;
use super::end::end_attempt;
use super::{Outcome, Refusal};
use crate::state::State;

/// An attempt that has ended itself.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Fence {
    /// The term of the leader that stopped renewing its lease, which must be the current one.
    pub term: Term,
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
}

/// The time that an attempt needs to end after its deadline, in ms: ten seconds between the request
/// to stop and the kill, and as much again.
const END_MS: u64 = 20_000;
/// Two monotonic clocks may differ in speed by one part in this many.
const DRIFT: u64 = 100;

/// Returns how long after the last renewal of its lease an attempt of this workload is certainly
/// gone, in ms. That includes its time without contact, the time that it needs to end, and the
/// drift of clocks. Returns `None` if it never ends itself.
pub fn fence_passes_after(spec: &WorkloadSpec) -> Option<u64> {
    let Span(after) = spec.fence()?;
    let inner = after.saturating_add(END_MS);
    Some(inner.saturating_add(inner / DRIFT))
}

impl CommandContext<'_> {
    pub(super) fn fence(&mut self, fence: &Fence) -> Result<Outcome, Refusal> {
        let after = check(self.state, fence).map_err(|why| Refusal::NotFenced { key: fence.key.clone(), why })?;
        let level = self.state.level;
        self.change(&fence.key, |w, now| {
            let Some(last) = w.attempts.last_mut() else { return };
            let cluster = &last.cluster;
            let gone = AttemptState::Failed {
                class: FailureClass::Infrastructure,
                message: format!(
                    "it ended itself: {cluster} was not heard from for longer than {after} (spec.failoverAfter)"
                ),
                exit_code: None,
            };
            last.reported = Some(gone.clone());
            end_attempt(w, &gone, level, now);
        });
        Ok(Outcome::Done)
    }
}

/// Returns for how long the attempt continued without contact, if it is gone.
fn check(state: &State, fence: &Fence) -> Result<Span, String> {
    if fence.term != state.term {
        return Err(format!("it was requested in term {}, and the current term is {}", fence.term, state.term));
    }
    let workload = state.workload(&fence.key).filter(|w| w.uid == fence.uid).ok_or("the workload no longer exists")?;
    let after = workload.spec.fence().ok_or("its attempts do not end themselves (spec.onClusterLoss)")?;
    let live = workload.live_attempt().filter(|a| a.number == fence.attempt);
    let live = live.ok_or_else(|| format!("attempt {} is no longer live", fence.attempt))?;
    let joined = state.clusters.get(&live.cluster);
    let seen = joined.is_some_and(|m| m.lost_since.is_none() && m.incarnation == live.incarnation);
    match seen {
        true => Err(format!("there is contact with cluster {}, which observes attempt {}", live.cluster, live.number)),
        false => Ok(after),
    }
}
