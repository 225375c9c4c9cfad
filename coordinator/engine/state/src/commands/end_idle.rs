//! Ends a workload whose GPUs have been idle for longer than its `idleTimeout`. That counts as a
//! failure of the workload itself, and it is not retried.
//!
//! The state may have changed between proposal and commit, so it is checked again that the attempt
//! still runs, and has run for that long. Only the planner can check that its GPUs were idle
//! (`plan::idle`).

use protocol::control::StopCause;
use protocol::resources::Span;

use super::context::CommandContext;
use super::{IdleEnd, Outcome, Refusal};
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::state::{State, TimelineEvent};

impl CommandContext<'_> {
    pub(super) fn end_idle(&mut self, end: &IdleEnd) -> Result<Outcome, Refusal> {
        let not_idle = |why: String| Refusal::NotIdle { key: end.key.clone(), why };
        let timeout = check(self.state, end).map_err(not_idle)?;
        let idle = TimelineEvent::Idle { attempt: end.attempt, since: end.since, timeout };
        match self.request_end(&end.key, StopCause::Idle, LifecycleEvent::Idle, idle) {
            true => Ok(Outcome::Done),
            false => Err(Refusal::NoWorkload { key: end.key.clone() }),
        }
    }
}

fn check(state: &State, end: &IdleEnd) -> Result<Span, String> {
    state.check_planned_in(end.term).map_err(|error| error.to_string())?;
    let workload = state.workload(&end.key).filter(|w| w.uid == end.uid).ok_or("the workload no longer exists")?;
    let timeout = workload.spec.idle_timeout.ok_or("it has no spec.idleTimeout")?;
    let live = workload.live_attempt().filter(|a| a.number == end.attempt);
    let live = live.ok_or_else(|| format!("attempt {} is no longer live", end.attempt))?;
    if live.stop.is_some() || workload.phase != Phase::Running {
        return Err(format!("it is {}, not Running", workload.phase));
    }
    let since = live.running_at.map_or(state.now, |running| running.max(end.since));
    match state.now.0.saturating_sub(since.0) {
        idle if idle < timeout.0 => {
            Err(format!("it has been idle for at most {}, and its idleTimeout is {timeout}", Span(idle)))
        }
        _ => Ok(timeout),
    }
}
