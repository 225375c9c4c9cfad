//! Keeps schedules and their runs in step.

use std::sync::Arc;

use protocol::ids::{Uid, UnixMs, WorkloadKey};

use super::cancel::AfterEnd;
use super::context::CommandContext;
use crate::lifecycle::Phase;
use crate::state::{Run, Runs, TimelineEvent, Workload};

/// How far the clock of earlier coordinators may have been ahead, in ms.
const MAX_SKEW_MS: u64 = 366 * 86_400_000;

impl CommandContext<'_> {
    /// Changes the runs of a schedule. One that was cancelled ends with its last run.
    pub(super) fn change_runs(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Runs, UnixMs)) {
        self.change(key, |schedule, now| {
            let Some(runs) = schedule.runs.as_mut().map(Arc::make_mut) else { return };
            change(runs, now);
            if schedule.phase == Phase::Draining && runs.live().next().is_none() {
                schedule.phase = Phase::Cancelled;
                schedule.ended_at = Some(now);
                schedule.remember(TimelineEvent::ScheduleEnded, now);
            }
        });
    }

    pub(super) fn add_run(&mut self, key: &WorkloadKey, tick: UnixMs, run: Workload) {
        let name = run.key.name.clone();
        self.change(key, |schedule, now| schedule.remember(TimelineEvent::RunSubmitted { run: name.clone() }, now));
        self.change_runs(key, |runs, _| {
            runs.by_tick.insert(tick, Run { name, outcome: None });
            runs.last_tick = runs.last_tick.max(Some(tick));
        });
        self.enqueue(run);
    }

    /// Notes that a workload has ended, or is live again after a rerun, in case it is a run.
    pub(super) fn note_outcome(&mut self, key: &WorkloadKey, uid: Uid, outcome: Option<Phase>) {
        let Some((schedule, tick)) = self.state.schedule_of(key, uid) else { return };
        self.change_runs(&schedule, |runs, now| {
            runs.by_tick.entry(tick).and_modify(|run| run.outcome = outcome);
            if outcome == Some(Phase::Succeeded) {
                runs.last_success = Some(now);
            }
        });
    }

    /// Notes that the record of a workload is gone, in case it was a run.
    pub(super) fn forget_run(&mut self, key: &WorkloadKey, uid: Uid) {
        if let Some((schedule, tick)) = self.state.schedule_of(key, uid) {
            self.change_runs(&schedule, |runs, _| _ = runs.by_tick.remove(&tick));
        }
    }

    /// Cancels the live runs of a schedule that is being cancelled.
    pub(super) fn stop_runs(&mut self, key: &WorkloadKey, user: &str, is_immediate: bool) {
        let Some(schedule) = self.state.workloads.get(key).cloned() else { return };
        for run in schedule.runs.iter().flat_map(|runs| runs.live()) {
            // It exists, so this can't be refused.
            let _outcome = self.cancel_with(&schedule.key.sibling(&run.name), AfterEnd::KeepRecord, user, is_immediate);
        }
        self.change_runs(key, |runs, _| runs.pending = None);
    }

    /// Deletes the runs of a schedule whose own record is gone.
    pub(super) fn delete_runs(&mut self, schedule: &Workload) {
        for run in schedule.runs.iter().flat_map(|runs| runs.by_tick.values()) {
            self.delete_run(&schedule.key.sibling(&run.name));
        }
    }

    pub(super) fn delete_surplus_runs(&mut self, key: &WorkloadKey) {
        let Some(schedule) = self.state.workloads.get(key).cloned() else { return };
        let Some((spec, runs)) = schedule.schedule() else { return };
        let surplus: Vec<UnixMs> = runs.surplus(spec).collect();
        if surplus.is_empty() {
            return;
        }
        // First, because the record of a large array outlasts its deletion.
        self.change_runs(key, |runs, _| surplus.iter().for_each(|tick| _ = runs.by_tick.remove(tick)));
        for run in surplus.iter().filter_map(|tick| runs.by_tick.get(tick)) {
            self.delete_run(&schedule.key.sibling(&run.name));
        }
    }

    pub(super) fn delete_run(&mut self, key: &WorkloadKey) {
        // It exists, so this can't be refused.
        let _outcome = self.cancel(key, AfterEnd::DeleteRecord);
    }

    /// Creates the run that an unknown attempt belongs to, if its tick came after a restored backup. The run is in doubt
    /// until it has adopted the attempt.
    pub(super) fn create_found_run(&mut self, uid: Uid) {
        let found = self.state.schedules().filter(|schedule| schedule.phase == Phase::Queued).find_map(|schedule| {
            let tick = schedule.tick_of(uid);
            let is_plausible = (schedule.submitted_at..self.now.plus(MAX_SKEW_MS)).contains(&tick);
            Some((schedule.key.clone(), tick, is_plausible.then(|| self.unchecked_run(schedule, tick))??))
        });
        if let Some((key, tick, run)) = found {
            self.add_run(&key, tick, Workload { in_doubt: true, ..run });
        }
    }
}
