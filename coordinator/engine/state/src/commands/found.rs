//! Attempts that an agent holds but a restored state does not know, because they began after the
//! backup was taken. The earlier coordinators launched them. They are handled at the cluster's
//! first join after the restore:
//!
//! | workload | attempt |
//! |---|---|
//! | known, without a later attempt | is adopted; an earlier attempt has ended, because there is never more than one |
//! | known, but ended or with a later attempt | is an orphan |
//! | a task, or a run of a schedule, that was not created yet | is adopted by that task or run, which is created for it |
//! | unknown | is left alone until a workload with its UID is submitted, which adopts it |

use std::collections::BTreeSet;

use protocol::control::{AttemptReport, AttemptState};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptNumber, ClusterName, CommandNumber, Uid, UnixMs, WorkloadKey};

use super::context::CommandContext;
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::state::reasons::Decision;
use crate::state::{Attempt, Stray, TaskRun, TimelineEvent, Workload};

impl CommandContext<'_> {
    /// Returns whether a cluster's agent has not joined since a backup was restored.
    pub(super) fn is_first_join_since_restore(&self, cluster: &ClusterName) -> bool {
        self.state.is_restored_without(cluster)
    }

    /// Notes that a cluster's agent has reported its attempts. Those that were left alone there and
    /// are not reported any more are gone.
    pub(super) fn note_join_since_restore(&mut self, cluster: &ClusterName, attempts: &[AttemptReport]) {
        let Some(restored) = &mut self.state.restored else { return };
        restored.heard.insert(cluster.clone());
        let held: BTreeSet<_> = attempts.iter().map(|report| report.attempt).collect();
        restored.strays.retain(|id, stray| stray.cluster != *cluster || held.contains(id));
    }

    /// Handles the report of an attempt that no workload has. Returns false if it is an orphan.
    /// `unused` is set at the first join after a restore.
    pub(super) fn handle_unknown(
        &mut self,
        cluster: &ClusterName,
        report: &AttemptReport,
        unused: Option<&mut UnusedNumbers>,
    ) -> bool {
        let id = report.attempt;
        if unused.is_some() && !self.state.by_uid.contains_key(&id.workload) {
            self.create_found_run(id.workload);
            let parent = self.state.parents().find(|parent| TaskRun::of(id.workload, parent.uid).is_some());
            if let Some(parent) = parent.map(|parent| parent.key.clone()) {
                self.create_found_task(&parent, id.workload);
            }
        }
        if let Some(key) = self.state.by_uid.get(&id.workload).cloned() {
            return unused.is_some_and(|unused| self.adopt_unknown(&key, cluster, report, unused));
        }
        let was_deleted = self.state.deleted.contains(id.workload);
        let Some(restored) = &mut self.state.restored else { return false };
        if was_deleted || !(unused.is_some() || restored.strays.contains_key(&id)) {
            return false;
        }
        if report.state.is_final() {
            restored.strays.remove(&id);
        } else {
            restored.strays.insert(id, Stray { cluster: cluster.clone(), report: report.clone() });
        }
        true
    }

    /// Discards the size of an attempt if it grew or shrank after the backup was taken. Its size is
    /// unknown then, and no resize command is derived from it: that would end the members that were
    /// added since.
    pub(super) fn discard_old_size(&mut self, key: &WorkloadKey, report: &AttemptReport) {
        let live = self.state.workload(key).and_then(|workload| workload.live_attempt());
        let known = live.and_then(|attempt| attempt.resize.as_ref()).map(|resize| resize.number);
        if known == report.resized.as_ref().map(|resized| resized.number) {
            return;
        }
        self.change(key, |workload, _| {
            if let Some(attempt) = workload.attempts.last_mut() {
                (attempt.placement, attempt.arrivals, attempt.resize) = (vec![], vec![], None);
            }
        });
    }

    /// Adopts the attempt of a workload that was just submitted, if an agent already holds one.
    pub(super) fn adopt_stray(&mut self, key: &WorkloadKey) {
        let Some(uid) = self.state.workload(key).map(|workload| workload.uid) else { return };
        let Some(restored) = &mut self.state.restored else { return };
        let mut strays = vec![];
        restored.strays.retain(|id, stray| {
            let is_its = id.workload == uid;
            if is_its {
                strays.push(stray.clone());
            }
            !is_its
        });
        // The newest one. All others are orphans.
        if let Some(Stray { cluster, report }) = strays.pop() {
            let mut unused = self.unused_numbers(&cluster);
            self.adopt_unknown(key, &cluster, &report, &mut unused);
        }
    }

    /// Adopts the attempts that agents hold of a new parent's tasks.
    pub(super) fn adopt_stray_tasks(&mut self, key: &WorkloadKey) {
        let is_new = |parent: &&Workload| parent.tasks.as_ref().is_some_and(|tasks| !tasks.has_records);
        let Some(parent) = self.state.workload(key).filter(is_new) else { return };
        for uid in self.state.stray_tasks(parent.uid).map(|(id, _)| id.workload).collect::<Vec<_>>() {
            if let Some(task) = self.create_found_task(key, uid) {
                self.adopt_stray(&task);
            }
        }
    }

    /// Creates the task with this UID, if its index is waiting. Other indexes may have run too, and have ended.
    fn create_found_task(&mut self, key: &WorkloadKey, uid: Uid) -> Option<WorkloadKey> {
        let parent = self.state.workload(key)?;
        let waiting = &parent.tasks.as_ref()?.waiting;
        let run = TaskRun::of(uid, parent.uid).filter(|run| waiting.contains(run.index))?;
        // Only a user's decision to resume it skips attempts, and that decision stands.
        self.change(key, |parent, _| parent.in_doubt |= parent.skipped == AttemptNumber(0));
        self.create_task(key, run)
    }

    /// Adopts an attempt that the state did not know as the newest of its workload. Returns false
    /// if the workload has ended, or had a later attempt.
    fn adopt_unknown(
        &mut self,
        key: &WorkloadKey,
        cluster: &ClusterName,
        report: &AttemptReport,
        unused: &mut UnusedNumbers,
    ) -> bool {
        let number = report.attempt.number;
        let is_older = |workload: &Workload| workload.attempts.last().is_some_and(|last| last.number >= number);
        if self.state.workload(key).is_none_or(|w| w.phase.is_terminal() || w.delegates() || is_older(w)) {
            return false;
        }
        let Some(incarnation) = self.state.clusters.get(cluster).map(|joined| joined.incarnation) else { return false };
        let launch = unused.next();
        let mut adopted = false;
        let level = self.state.level;
        self.change(key, |workload, now| {
            if workload.live_attempt().is_some() {
                workload.end_unobserved(&format!("attempt {number} began after it"), now);
            }
            // The workload was cancelled before the backup, so it ended with its last attempt.
            if workload.phase != Phase::Queued {
                return;
            }
            // Reports do not contain the placement of an attempt.
            let (placement, decision) = (vec![], Decision::default().into());
            workload
                .begin(Attempt::begun(number, cluster.clone(), (incarnation, launch), placement, decision, now), level);
            workload.enter(
                LifecycleEvent::Bind,
                TimelineEvent::Found { attempt: number, cluster: cluster.clone() },
                now,
            );
            adopted = true;
        });
        if adopted {
            self.apply_report(key, report);
        }
        adopted
    }

    /// Returns command numbers for the launches of attempts that are adopted in a cluster.
    pub(super) fn unused_numbers(&self, cluster: &ClusterName) -> UnusedNumbers {
        let live = self.state.live_in(cluster);
        let used = live.flat_map(|(_, attempt)| {
            let resized = attempt.arrivals.iter().map(|arrival| arrival.number);
            resized.chain([attempt.launch])
        });
        UnusedNumbers { used: used.collect(), last: 0 }
    }
}

/// Command numbers that no live attempt of a cluster has, the lowest first.
///
/// Agents do not report the number under which an attempt was launched. But the agent has carried
/// out at least as many commands as it holds attempts, so these numbers are among those. If it does
/// not report such an attempt later, that means that the attempt is gone.
pub(super) struct UnusedNumbers {
    used: BTreeSet<CommandNumber>,
    last: u64,
}

impl UnusedNumbers {
    fn next(&mut self) -> CommandNumber {
        loop {
            self.last += 1;
            if !self.used.contains(&CommandNumber(self.last)) {
                return CommandNumber(self.last);
            }
        }
    }
}

impl Workload {
    /// Ends an attempt of which nobody knows how it ended. The workload returns to the queue, where
    /// it stays in doubt, or ends if it was cancelled.
    pub(super) fn end_unobserved(&mut self, why: &str, now: UnixMs) {
        let Some(last) = self.attempts.last_mut() else { return };
        let attempt: AttemptNumber = last.number;
        let state = AttemptState::Failed {
            class: FailureClass::Infrastructure,
            message: format!("it ended after the backup that was restored, and how is not known: {why}"),
            exit_code: None,
        };
        last.ended_at = Some(now);
        last.reported = Some(state.clone());
        self.add_attempt_to_job();
        let event = if self.cancel_requested {
            LifecycleEvent::Gone
        } else if self.has_completed_job() {
            LifecycleEvent::Succeeded
        } else {
            LifecycleEvent::Retry
        };
        self.enter(event, TimelineEvent::Reported { attempt, state }, now);
    }
}
