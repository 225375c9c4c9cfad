//! The turn of an attempt: how long it runs before a pool that is behind may replace it.

use protocol::ids::UnixMs;

use super::{Attempt, Workload};

/// The shortest turn, in ms. Each change of turns loses work, and shorter ones make pools no more equal.
pub const TURN_MS: u64 = 8 * 3_600_000;
/// How long after its declared end an attempt still counts as ending in time, in ms.
const OVERRUN_MS: u64 = 3_000;

impl Workload {
    /// Returns how long its ended attempts have run, in ms, if it has no checkpoints and so has to repeat all that.
    pub fn lost_ms(&self) -> u64 {
        if self.spec.checkpoint_interval.is_some() {
            return 0;
        }
        self.ended_runs_ms().fold(self.dropped_runs_ms, u64::saturating_add)
    }

    /// Keeps the run times of this many of its oldest attempts, whose records are about to be dropped.
    pub(super) fn keep_run_times(&mut self, dropped: usize) {
        let runs = self.attempts.iter().take(dropped).filter_map(run_ms);
        self.dropped_runs_ms = runs.fold(self.dropped_runs_ms, u64::saturating_add);
    }

    /// Returns the part of its `expectedDuration` that the checkpoints of its ended attempts don't cover, in ms. If they
    /// cover all of it, the declaration must have meant one attempt.
    pub fn declared_ms(&self) -> Option<u64> {
        let declared = self.spec.expected_duration?.0;
        let saved_of = |ran: u64| Some(ran - ran.checked_rem(self.spec.checkpoint_interval?.0)?);
        let saved = self.ended_runs_ms().filter_map(saved_of).fold(0, u64::saturating_add);
        Some(if saved < declared { declared - saved } else { declared })
    }

    fn ended_runs_ms(&self) -> impl Iterator<Item = u64> {
        self.attempts.iter().filter_map(run_ms)
    }

    /// Returns by when an attempt has ended if it keeps to its `expectedDuration`, unless that time has passed.
    pub fn declared_end(&self, attempt: &Attempt, now: UnixMs) -> Option<UnixMs> {
        let end = attempt.running_at?.plus(self.declared_ms()?).plus(OVERRUN_MS);
        (end > now).then_some(end)
    }

    /// Returns an attempt's declared end if a preemption might not end the attempt sooner.
    pub fn ends_within_grace_period(&self, attempt: &Attempt, now: UnixMs) -> Option<UnixMs> {
        self.declared_end(attempt, now).filter(|end| *end <= now.plus(self.grace_period(attempt).0).plus(OVERRUN_MS))
    }

    /// Returns the end of an attempt's turn, if that is still to come.
    ///
    /// Without checkpoints, a turn is twice as long as all that the workload has lost before. So its losses add up to
    /// less than one and a half times its run time. The turn also lasts until a declared end that is nearer than
    /// the start, because waiting then costs less than repeating.
    pub fn turn_end(&self, attempt: &Attempt, now: UnixMs) -> Option<UnixMs> {
        let start = attempt.running_at.unwrap_or(attempt.bound_at);
        let length = attempt.decision.turn.map_or(TURN_MS, |turn| turn.0).max(self.lost_ms().saturating_mul(2));
        let end = start.plus(length).max(now);
        let is_near = |declared: &UnixMs| {
            self.spec.checkpoint_interval.is_none() && declared.0.saturating_sub(end.0) <= end.0.saturating_sub(start.0)
        };
        Some(self.declared_end(attempt, now).filter(is_near).map_or(end, |declared| declared.max(end)))
            .filter(|end| *end > now)
    }
}

/// Returns how long an ended attempt has run.
fn run_ms(attempt: &Attempt) -> Option<u64> {
    Some(attempt.ended_at?.0.saturating_sub(attempt.running_at?.0))
}
