//! Measures a workload's time against its `timeLimit` and the deadline of its manifest. All times are those of the
//! log, so a change of the leader doesn't affect them.

use std::fmt;

use protocol::ids::UnixMs;
use protocol::resources::Span;
use record::Record;
use serde::{Deserialize, Serialize};

use super::{Attempt, TimelineEvent, Workload};
use crate::lifecycle::Phase;

/// A limit on a workload's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Limit {
    /// `timeLimit`: the sum over its attempts, each from its binding to its end.
    TimeLimit,
    /// `activeDeadlineSeconds`: the time since it became active, including the waits between attempts.
    Deadline,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimeLimit => "time limit",
            Self::Deadline => "deadline (activeDeadlineSeconds)",
        })
    }
}

/// The times that don't follow from a workload's attempts. Most workloads need none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Clock {
    /// The run time that its kept attempts don't account for, in ms.
    other_ms: u64,
    /// Its first binding since it was submitted or released.
    active_since: Option<UnixMs>,
    /// When it was last held or released.
    hold_changed_at: Option<UnixMs>,
    /// The limit for which it was ended, and its length.
    exceeded: Option<(Limit, Span)>,
    /// For a parent, since when any of its tasks has had a live attempt.
    tasks_since: Option<UnixMs>,
}

/// Returns the time for which an ended attempt counts, in ms. A refused one never got its nodes.
fn charged_ms(attempt: &Attempt) -> u64 {
    attempt.ended_at.filter(|_| !attempt.was_refused).map_or(0, |end| end.0.saturating_sub(attempt.bound_at.0))
}

fn after(start: UnixMs, span: Span) -> UnixMs {
    UnixMs(start.0.saturating_add(span.0))
}

impl Workload {
    /// Returns the time of its first binding since it was submitted or released.
    pub fn active_since(&self) -> Option<UnixMs> {
        match &self.clock {
            Some(clock) => clock.active_since,
            None => self.attempts.first().map(|attempt| attempt.bound_at),
        }
    }

    /// Returns the time until which its preferred topology counts as required.
    pub fn insists_on_topology_until(&self) -> Option<UnixMs> {
        let wait = self.spec.placement.topology.wait_for?;
        Some(self.queued_since().max(self.hold_changed_at().unwrap_or_default()).plus(wait.0))
    }

    /// Returns when it was last held or released, or `None` if it was never held.
    pub fn hold_changed_at(&self) -> Option<UnixMs> {
        let changed_at = self.clock.as_ref().and_then(|clock| clock.hold_changed_at);
        changed_at.or(self.spec.hold.then_some(self.submitted_at))
    }

    /// Returns the limit for which it has failed, or is being stopped.
    pub fn exceeded_limit(&self) -> Option<Limit> {
        self.exceeded().map(|(limit, _)| limit)
    }

    /// Returns [`Self::exceeded_limit`] as an event, for messages.
    pub fn timed_out(&self) -> Option<TimelineEvent> {
        self.exceeded().map(|(limit, length)| TimelineEvent::TimedOut { limit, length })
    }

    fn exceeded(&self) -> Option<(Limit, Span)> {
        let is_failing = matches!(self.phase, Phase::Draining | Phase::Failed) && !self.cancel_requested;
        self.clock.as_ref()?.exceeded.filter(|_| is_failing)
    }

    /// Returns the length of a limit, if it has one.
    pub(crate) fn length_of(&self, limit: Limit) -> Option<Span> {
        match limit {
            // The limits of an array are those of each task.
            _ if self.spec.array.is_some() => None,
            Limit::TimeLimit => self.spec.time_limit,
            Limit::Deadline => self.spec.run_policy()?.deadline,
        }
    }

    /// Returns what its ended attempts have left of its time limit.
    fn unused_time(&self) -> Option<Span> {
        let Span(limit) = self.length_of(Limit::TimeLimit)?;
        let other_ms = self.clock.as_ref().map_or(0, |clock| clock.other_ms);
        Some(Span(self.attempts.iter().map(charged_ms).chain([other_ms]).fold(limit, u64::saturating_sub)))
    }

    /// Returns an upper bound on the run time of its next attempt, including the grace period after a limit.
    pub fn longest_run(&self) -> Option<Span> {
        let Span(limit) = self.unused_time().into_iter().chain(self.length_of(Limit::Deadline)).min()?;
        Some(Span(limit.saturating_add(self.spec.longest_grace_period().0)))
    }

    /// Returns when it runs out of time unless something changes. An attempt that is being stopped is left alone.
    pub fn times_out_at(&self) -> Option<(UnixMs, Limit)> {
        if self.spec.hold || self.phase.is_terminal() || self.phase == Phase::Draining {
            return None;
        }
        let by_limit = self.time_limit_at().map(|at| (at, Limit::TimeLimit));
        by_limit.into_iter().chain(self.deadline_at().map(|at| (at, Limit::Deadline))).min()
    }

    fn time_limit_at(&self) -> Option<UnixMs> {
        let unused = self.unused_time()?;
        let tasks_since = self.clock.as_ref().and_then(|clock| clock.tasks_since);
        match self.live_attempt().map(|attempt| attempt.bound_at).or(tasks_since) {
            Some(since) => Some(after(since, unused)),
            None => (unused == Span(0)).then(|| self.queued_since()),
        }
    }

    fn deadline_at(&self) -> Option<UnixMs> {
        let deadline = self.length_of(Limit::Deadline)?;
        Some(after(self.active_since()?, deadline))
    }

    fn clock_mut(&mut self) -> &mut Clock {
        let active_since = self.active_since();
        self.clock.get_or_insert_with(|| Box::new(Clock { active_since, ..Clock::default() }))
    }

    /// Notes that an attempt has begun, and that this many of the oldest are about to be dropped.
    pub(super) fn clock_attempt(&mut self, dropped: usize) {
        if self.clock.is_none() && (dropped == 0 || self.longest_run().is_none()) {
            return;
        }
        let dropped_ms = self.attempts.iter().take(dropped).map(charged_ms).fold(0, u64::saturating_add);
        let bound_at = self.attempts.last().map(|attempt| attempt.bound_at);
        let clock = self.clock_mut();
        clock.other_ms = clock.other_ms.saturating_add(dropped_ms);
        clock.active_since = clock.active_since.or(bound_at);
    }

    /// Runs a parent's clock while any of its tasks has a live attempt.
    pub(super) fn clock_tasks(&mut self, now: UnixMs) {
        if self.has_live_tasks() {
            let is_active = !self.spec.hold;
            let clock = self.clock_mut();
            clock.tasks_since.get_or_insert(now);
            clock.active_since = clock.active_since.or(is_active.then_some(now));
        } else if let Some(clock) = &mut self.clock
            && let Some(since) = clock.tasks_since.take()
        {
            clock.other_ms = clock.other_ms.saturating_add(now.0.saturating_sub(since.0));
        }
    }

    /// Notes that it was held or released. As in Kubernetes, its deadline then starts again.
    pub(crate) fn clock_hold(&mut self, now: UnixMs) {
        let clock = self.clock_mut();
        clock.hold_changed_at = Some(now);
        clock.active_since = None;
    }

    /// Notes that it has exceeded a limit.
    pub(crate) fn exceed(&mut self, limit: Limit) {
        self.clock_mut().exceeded = self.length_of(limit).map(|length| (limit, length));
    }
}
