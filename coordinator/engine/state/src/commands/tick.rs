//! Handles the ticks of a schedule. The leader finds them, and this decides whether each gets a run.
//!
//! One log entry both marks a tick as handled and submits its run. So none starts twice, and one that an old leader
//! did not commit is still due for the next.

use std::sync::Arc;

use protocol::ids::{Uid, UnixMs, WorkloadKey};
use protocol::workload::{Concurrency, MAX_LIVE_RUNS, MIN_PERIOD, ScheduleSpec};
use record::Record;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::lifecycle::Phase;
use crate::state::{SkipReason, TimelineEvent, Workload};

/// The time that a replaced run gets after its grace period, for its end to be confirmed.
const CONFIRMATION_MS: u64 = 60_000;

/// A step in a schedule's timetable, as the leader has worked it out.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Tick {
    /// The schedule.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its number of edits. The command has no effect if that has changed.
    pub edits: u32,
    /// The time up to which its ticks were handled. The same applies.
    pub after: UnixMs,
    /// The tick that is due, if any.
    pub at: Option<UnixMs>,
    /// The first of the ticks before it that are left out.
    pub first_missed: Option<UnixMs>,
    /// The following tick, if there is ever one.
    pub next: Option<UnixMs>,
    /// Whether a run would exceed the leader's storage limits.
    pub is_storage_full: bool,
    /// The leader's limit on the queued workloads of a user.
    #[n(8, default, level = 8)]
    pub max_queued: Option<u64>,
}

impl CommandContext<'_> {
    pub(super) fn tick(&mut self, tick: &Tick) -> Result<Outcome, Refusal> {
        let key = &tick.key;
        let is_current = |schedule: &&Workload| {
            (schedule.uid, schedule.edits, schedule.phase) == (tick.uid, tick.edits, Phase::Queued)
                && schedule.runs.as_ref().is_some_and(|runs| runs.handled_until == tick.after)
                && tick.at.is_none_or(|at| tick.after < at && at <= self.now)
        };
        // An outdated command is no error: the next plan has another.
        let Some(schedule) = self.state.workload(key).filter(is_current) else { return Ok(Outcome::Done) };
        let Some((spec, runs)) = schedule.schedule() else { return Ok(Outcome::Done) };
        let is_blocked = schedule.spec.hold
            || self.state.may_miss_runs(spec)
            || (spec.concurrency == Concurrency::Forbid && runs.live().next().is_some());
        if runs.is_restored {
            self.change_runs(key, |runs, _| runs.is_restored = false);
            self.mark_handled(tick);
            self.skip(key, tick.first_missed.or(tick.at), SkipReason::Restored);
        } else if !is_blocked {
            let run = self.advance(tick);
            self.start_pending(tick, run);
        }
        self.delete_surplus_runs(key);
        Ok(Outcome::Done)
    }

    fn mark_handled(&mut self, tick: &Tick) {
        self.change_runs(&tick.key, |runs, _| {
            runs.handled_until = tick.at.unwrap_or(runs.handled_until);
            runs.due_at = tick.next;
        });
    }

    /// Makes the due tick the pending one and returns its run, unless it is skipped.
    fn advance(&mut self, tick: &Tick) -> Option<Workload> {
        let key = &tick.key;
        self.mark_handled(tick);
        let (at, schedule) = tick.at.zip(self.state.workloads.get(key).cloned())?;
        let (spec, runs) = schedule.schedule()?;
        self.skip(key, tick.first_missed, SkipReason::Overtaken);
        // No run is stopped for one that can't start.
        let run = if self.is_too_late(spec, at) { Err(SkipReason::TooLate) } else { self.new_run(&schedule, at) };
        let run = run.and_then(|run| self.check_limits(tick, &run).map(|()| run));
        let run = run.map_err(|reason| self.skip(key, Some(at), reason)).ok()?;
        self.skip(key, runs.pending, SkipReason::Overtaken);
        self.change_runs(key, |runs, _| runs.pending = Some(at));
        if spec.concurrency == Concurrency::Replace {
            runs.live().for_each(|run| self.delete_run(&schedule.key.sibling(&run.name)));
        }
        Some(run)
    }

    /// `checked` is the run of the pending tick, if this command has already made it.
    fn start_pending(&mut self, command: &Tick, checked: Option<Workload>) {
        let key = &command.key;
        let Some(schedule) = self.state.workloads.get(key).cloned() else { return };
        let Some((spec, runs)) = schedule.schedule() else { return };
        let live = runs.live().count();
        let Some(tick) = runs.pending.filter(|_| live == 0 || spec.concurrency == Concurrency::Allow) else { return };
        self.change_runs(key, |runs, _| runs.pending = None);
        // The run that was stopped for this tick may take its time.
        let stopped_by = tick.plus(schedule.spec.longest_grace_period().0 + CONFIRMATION_MS);
        match checked.map_or_else(|| self.new_run(&schedule, tick), Ok) {
            Ok(_) if self.is_too_late(spec, stopped_by) => self.skip(key, Some(tick), SkipReason::TooLate),
            Ok(_) if live >= MAX_LIVE_RUNS => self.skip(key, Some(tick), SkipReason::TooManyRuns),
            Ok(run) => match self.check_limits(command, &run) {
                Ok(()) => self.add_run(key, tick, run),
                Err(reason) => self.skip(key, Some(tick), reason),
            },
            Err(reason) => self.skip(key, Some(tick), reason),
        }
    }

    /// Applies the limits that a submission of the run would meet.
    fn check_limits(&self, tick: &Tick, run: &Workload) -> Result<(), SkipReason> {
        let user = run.submitter.as_ref().zip(tick.max_queued);
        if tick.is_storage_full {
            Err(SkipReason::StorageFull)
        } else if user.is_some_and(|(submitter, limit)| self.queued_by(submitter) >= limit) {
            Err(SkipReason::TooManyQueued)
        } else {
            Ok(())
        }
    }

    fn is_too_late(&self, spec: &ScheduleSpec, due: UnixMs) -> bool {
        spec.starting_deadline.is_some_and(|deadline| self.now > due.plus(deadline.max(MIN_PERIOD).0))
    }

    /// Checks the run of a tick like a submission, and returns it.
    fn new_run(&self, schedule: &Workload, tick: UnixMs) -> Result<Workload, SkipReason> {
        let run = self.unchecked_run(schedule, tick).ok_or(SkipReason::NameTaken)?;
        // The namespace may have another pool by now, which its user need not be allowed to use.
        let is_allowed = self.state.pools.check_may_submit(&run.pool, &run.key.namespace).is_ok()
            && self.check_references(&run.key, &run.spec).is_ok();
        is_allowed.then_some(run).ok_or(SkipReason::Rejected)
    }

    /// Returns the run of a tick, unless its name or its UID is taken.
    pub(super) fn unchecked_run(&self, schedule: &Workload, tick: UnixMs) -> Option<Workload> {
        let key = schedule.key.sibling(&schedule.spec.schedule.as_ref()?.run_name(&schedule.key.name, tick)?);
        let uid = schedule.uid_of_run(tick);
        let is_taken = self.state.find(&key).is_some()
            || self.state.parent_of(&key).is_some()
            || self.state.by_uid.contains_key(&uid)
            || self.state.deleted.contains(uid);
        (!is_taken).then(|| Workload {
            submitter: schedule.submitter.clone(),
            metadata: Some(Arc::new(schedule.spec.metadata_of_run(&schedule.key.name, schedule.uid, tick))),
            ..Workload::new(key, uid, Arc::new(schedule.spec.for_runs()), schedule.pool.clone(), self.index, self.now)
        })
    }

    fn skip(&mut self, key: &WorkloadKey, tick: Option<UnixMs>, reason: SkipReason) {
        if let Some(tick) = tick {
            self.change(key, |schedule, now| schedule.remember(TimelineEvent::TickSkipped { tick, reason }, now));
        }
    }
}
