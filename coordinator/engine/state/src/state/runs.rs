//! The state of a schedule: how far its ticks are handled, and its runs. It has no attempts and is in no queue. Runs are
//! ordinary workloads, whose names and UIDs tell to which schedule and tick they belong.

use std::collections::BTreeMap;

use protocol::ids::{Uid, UnixMs, WorkloadKey, WorkloadName};
use protocol::workload::{Concurrency, ScheduleSpec, Timetable};
use record::Record;
use serde::{Deserialize, Serialize};

use super::tasks::scatter;
use super::{State, Workload};
use crate::lifecycle::Phase;

/// The ticks and runs of a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(name = "ScheduledRuns")]
pub struct Runs {
    /// No tick up to this time gets a run any more, except `pending`.
    pub handled_until: UnixMs,
    /// When the leader has to look for the next tick; `None` if there is never one. Replicas don't work that out, because
    /// their releases may disagree about time zones.
    pub(crate) due_at: Option<UnixMs>,
    /// The tick that starts once the runs that it replaces are gone.
    pub pending: Option<UnixMs>,
    /// Whether it comes from a backup, and has yet to skip the ticks since then.
    pub is_restored: bool,
    /// The runs whose records exist, by tick.
    pub by_tick: BTreeMap<UnixMs, Run>,
    /// The latest tick that got a run.
    pub last_tick: Option<UnixMs>,
    /// When a run last succeeded.
    pub last_success: Option<UnixMs>,
}

/// A run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "ScheduledRun")]
pub struct Run {
    /// The name of its workload.
    pub name: WorkloadName,
    /// The phase in which it ended. Until then it is live, even if nobody knows its state.
    pub outcome: Option<Phase>,
}

/// Why a tick got no run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum SkipReason {
    /// A later one was due before it could start.
    Overtaken,
    /// Its starting deadline had passed.
    TooLate,
    /// Too many runs had not ended.
    TooManyRuns,
    /// Another workload has the name of its run.
    NameTaken,
    /// Its pool, or a workload to which it refers, rules out the submission.
    Rejected,
    /// The coordinators' storage limit was reached.
    StorageFull,
    /// It may have had a run since the backup that was restored.
    Restored,
    /// Its user had as many queued workloads as one may have.
    #[n(7, level = 8)]
    TooManyQueued,
}

impl Runs {
    /// Forgets the timetable, and all ticks up to now.
    pub(crate) fn start_from(&mut self, now: UnixMs) {
        self.handled_until = now;
        self.due_at = Some(now);
    }

    /// Returns the runs that have not ended, oldest first.
    pub fn live(&self) -> impl Iterator<Item = &Run> {
        self.by_tick.values().filter(|run| run.outcome.is_none())
    }

    /// Returns the ticks of the ended runs that the history limits don't cover.
    pub(crate) fn surplus(&self, schedule: &ScheduleSpec) -> impl Iterator<Item = UnixMs> {
        let beyond = |has_succeeded: bool, kept: u32| {
            let is_such = move |phase: Phase| (phase == Phase::Succeeded) == has_succeeded;
            self.by_tick.iter().rev().filter(move |(_, run)| run.outcome.is_some_and(is_such)).skip(kept as usize)
        };
        beyond(true, schedule.keep_succeeded).chain(beyond(false, schedule.keep_failed)).map(|(tick, _)| *tick)
    }
}

impl Workload {
    /// Returns its settings and its runs, if it is a schedule.
    pub fn schedule(&self) -> Option<(&ScheduleSpec, &Runs)> {
        self.spec.schedule.as_deref().zip(self.runs.as_deref())
    }

    /// Returns the first tick that has no run yet, unless it is held or has ended.
    pub fn next_tick(&self) -> Option<UnixMs> {
        let (schedule, runs) = self.schedule().filter(|_| self.phase == Phase::Queued && !self.spec.hold)?;
        runs.pending.or_else(|| Timetable::of(schedule).ok()?.next_after(runs.handled_until))
    }

    /// Returns the UID of a tick's run. The UIDs of its tasks differ from it only in the other half of the bits.
    pub fn uid_of_run(&self, tick: UnixMs) -> Uid {
        Uid(scatter(scatter(self.uid.0) ^ (u128::from(tick.0) << 64)))
    }

    /// Returns the tick, if this is the UID of one of its runs or of their tasks. For other UIDs it is a random number.
    pub(crate) fn tick_of(&self, uid: Uid) -> UnixMs {
        UnixMs(((scatter(uid.0) ^ scatter(self.uid.0)) >> 64) as u64)
    }

    /// Returns true if it has work that depends neither on a hold nor on other runs.
    pub fn needs_upkeep(&self) -> bool {
        self.schedule().is_some_and(|(schedule, runs)| runs.is_restored || runs.surplus(schedule).next().is_some())
    }

    /// Returns when the planner has to look at a schedule, unless something changes.
    pub(crate) fn wakes_at(&self) -> Option<UnixMs> {
        let (schedule, runs) = self.schedule().filter(|_| self.phase == Phase::Queued)?;
        let is_blocked = schedule.concurrency != Concurrency::Allow && runs.live().next().is_some();
        match schedule.concurrency {
            _ if self.needs_upkeep() => Some(UnixMs(0)),
            _ if self.spec.hold => None,
            _ if runs.pending.is_some() && !is_blocked => Some(UnixMs(0)),
            Concurrency::Forbid if is_blocked => None,
            _ => runs.due_at,
        }
    }
}

impl State {
    /// Returns the schedules whose records exist.
    pub(crate) fn schedules(&self) -> impl Iterator<Item = &Workload> {
        self.indices.timers.schedules.iter().filter_map(|key| self.workload(key))
    }

    /// Returns the schedule and the tick of a run, even if its record is gone.
    pub(crate) fn schedule_of(&self, run: &WorkloadKey, uid: Uid) -> Option<(WorkloadKey, UnixMs)> {
        if self.indices.timers.schedules.is_empty() {
            return None;
        }
        let name = WorkloadName::new(run.name.as_str().rsplit_once('-')?.0).ok()?;
        let schedule = self.workload(&run.sibling(&name))?;
        let tick = schedule.tick_of(uid);
        let is_listed = schedule.runs.as_ref()?.by_tick.get(&tick)?.name == run.name;
        is_listed.then(|| (schedule.key.clone(), tick))
    }

    /// Returns another live run of the same schedule, if this is a run that must not overlap with it.
    pub(crate) fn rival_run(&self, run: &WorkloadKey, uid: Uid) -> Option<&WorkloadName> {
        let (spec, runs) = self.workload(&self.schedule_of(run, uid)?.0)?.schedule()?;
        runs.live().map(|other| &other.name).find(|name| **name != run.name && spec.concurrency != Concurrency::Allow)
    }

    /// Returns true if a schedule's runs must not overlap, and a cluster may have one that began after a restored backup.
    pub fn may_miss_runs(&self, schedule: &ScheduleSpec) -> bool {
        schedule.concurrency != Concurrency::Allow && self.unheard().next().is_some()
    }
}
