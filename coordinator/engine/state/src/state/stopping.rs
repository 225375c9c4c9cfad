//! The time that attempts take to stop: their grace periods, and the records of their stops.

use protocol::control::{GroupPlacement, StopCause};
use protocol::ids::{CommandNumber, NodeName, PoolName, UnixMs, WorkloadKey};
use protocol::resources::Span;
use record::Record;

use super::pools::Pools;
use super::{Attempt, State, Workload};
use crate::level::Level;

/// The record of an attempt's stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Stopping {
    /// When it was first requested, and the grace period began.
    pub at: UnixMs,
    /// The user who cancelled it, the workload that preempted it, or the reason for the drain; may be empty.
    pub by: String,
    /// True if a user asked to skip the grace period.
    pub is_immediate: bool,
    /// True if a member was killed at the end of its grace period.
    pub was_killed: bool,
    /// The node whose drain ended it.
    #[n(4, default, level = 7)]
    pub drained_node: Option<NodeName>,
}

impl Pools {
    /// Returns the longest grace period that a pool and those above it allow.
    pub fn max_grace_period(&self, pool: &PoolName) -> Option<Span> {
        self.with_ancestors(pool).filter_map(|name| self.spec(name)?.max_grace_period).min()
    }

    /// Returns how long a pool's workloads run before they can be preempted.
    pub fn min_run_time(&self, pool: &PoolName) -> Span {
        self.with_ancestors(pool).filter_map(|name| self.spec(name)?.min_run_time).min().unwrap_or_default()
    }
}

impl Attempt {
    /// Records an order to stop. A later one changes the cause, but does not start the grace period again.
    pub(crate) fn order_stop(&mut self, order: (CommandNumber, StopCause), by: &str, level: Level, now: UnixMs) {
        self.stop = Some(order);
        if level >= Level(4) {
            let stopping = self.stopping.get_or_insert_with(|| Box::new(Stopping { at: now, ..Stopping::default() }));
            by.clone_into(&mut stopping.by);
        }
    }

    /// Returns true if it is stopped without a grace period.
    pub(crate) fn stops_immediately(&self) -> bool {
        self.stopping.as_ref().is_some_and(|stopping| stopping.is_immediate)
    }

    fn limited(&self, period: Span) -> Span {
        self.max_grace_period.map_or(period, |max| period.min(max))
    }
}

impl Workload {
    /// Returns the time within which an attempt has to exit once it is stopped.
    pub fn grace_period(&self, attempt: &Attempt) -> Span {
        if attempt.stops_immediately() { Span(0) } else { attempt.limited(self.spec.longest_grace_period()) }
    }

    /// Returns the longest grace period of these members of an attempt, or of any member if there are none.
    pub fn grace_period_of(&self, attempt: &Attempt, members: &[GroupPlacement]) -> Span {
        let present = members.iter().filter(|group| group.members() > 0);
        let longest = present.map(|group| self.spec.grace_period_of(&group.group)).max();
        attempt.limited(longest.unwrap_or_else(|| self.spec.longest_grace_period()))
    }

    /// Returns the end of an attempt's grace period, which begins now unless it was stopped before.
    pub fn stopped_by(&self, attempt: &Attempt, now: UnixMs) -> UnixMs {
        let since = attempt.stopping.as_ref().map_or(now, |stopping| stopping.at);
        UnixMs(since.0.saturating_add(self.grace_period(attempt).0)).max(now)
    }

    /// Returns the end of the grace period of the members that leave an attempt.
    pub fn shrunk_by(&self, attempt: &Attempt, now: UnixMs) -> UnixMs {
        let since = attempt.resize.as_ref().map_or(now, |resize| resize.at);
        UnixMs(since.0.saturating_add(self.grace_period_of(attempt, attempt.leaving()).0)).max(now)
    }

    /// Estimates how long members need to save their work: as long as the last running attempt that was
    /// stopped, or else their grace period.
    pub fn time_to_save(&self, attempt: &Attempt, members: &[GroupPlacement]) -> Span {
        let took = |earlier: &Attempt| {
            let (stopping, ended_at) = (earlier.stopping.as_ref()?, earlier.running_at.and(earlier.ended_at)?);
            Some(Span(ended_at.0.saturating_sub(stopping.at.0)))
        };
        let grace_period = self.grace_period_of(attempt, members);
        self.attempts.iter().rev().find_map(took).map_or(grace_period, |took| took.min(grace_period))
    }
}

impl State {
    /// Returns the end of an attempt's minimum run time, if its pool has one. An attempt that is still starting
    /// counts from its binding, so that one that never starts is not protected for ever.
    pub fn protected_until(&self, workload: &Workload, attempt: &Attempt) -> Option<UnixMs> {
        let Span(ms) = self.pools.min_run_time(&workload.pool);
        (ms > 0).then(|| UnixMs(attempt.running_at.unwrap_or(attempt.bound_at).0.saturating_add(ms)))
    }

    /// Warns if a workload's pools allow a shorter grace period than it has asked for.
    pub fn grace_period_warning(&self, key: &WorkloadKey) -> Option<String> {
        let Workload { spec, pool, .. } = self.workload(key).filter(|_| !self.pools.is_unconfigured())?;
        let max = self.pools.max_grace_period(pool)?;
        let asked = spec.gang().iter().filter_map(|group| spec.stated_grace_period(&group.name)).max()?;
        (asked > max).then(|| format!("its grace period of {asked} is shortened to {max}, the maximum in pool {pool}"))
    }
}
