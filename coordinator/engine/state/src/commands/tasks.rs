//! Keeps parents and their tasks in step. Commands change tasks like any workload. At the end of the command, each
//! affected parent is settled: it applies its rules, creates tasks, and takes its phase.

use std::sync::Arc;

use protocol::ids::WorkloadKey;
use protocol::progress::JobVerdict;
use protocol::workload::{IndexSet, SpecError};

use super::Refusal;
use super::cancel::AfterEnd;
use super::context::CommandContext;
use super::end::use_spec_retry;
use crate::level::Level;
use crate::state::KEPT_RUNS;
use crate::state::{TaskRun, Tasks, TasksEnding, TimelineEvent, Workload};

/// The most records of tasks that one log entry deletes. The planner proposes further entries.
const MAX_DELETED: usize = 2_000;

pub(super) fn all_indexes() -> IndexSet {
    IndexSet::from_ranges([0..=u32::MAX])
}

impl CommandContext<'_> {
    /// Rejects a name that belongs to the tasks of a parent.
    pub(super) fn check_not_task(&self, key: &WorkloadKey) -> Result<(), Refusal> {
        if self.state.parent_of(key).is_none() {
            return Ok(());
        }
        let problem = format!(
            "{} is the name of a task, which is created, changed and deleted with its array or Job: use another name",
            key.name
        );
        Err(Refusal::Invalid(vec![SpecError { field: "metadata.name".into(), problem }]))
    }

    /// Makes a queued array or Job a parent.
    pub(super) fn start_tasks(&mut self, key: &WorkloadKey) {
        let Some(tasks) = self.state.workload(key).map(|parent| self.state.new_tasks(parent)) else { return };
        self.change(key, |parent, now| {
            if parent.spec.array.is_none() {
                parent.remember(TimelineEvent::Split { tasks: tasks.waiting.len() }, now);
            }
            parent.tasks = Some(Arc::new(tasks));
        });
    }

    /// Prepares the remaining work of a Job whose attempt has ended.
    pub(super) fn continue_job(&mut self, key: &WorkloadKey) {
        let Some(job) = self.state.workloads.get(key).cloned() else { return };
        if job.task.is_none() && job.is_in_queue() && job.has_index_history() {
            return self.start_tasks(key);
        }
        match self.state.task_spec(key) {
            Some(spec) => self.change(key, |task, _| task.inherit(spec)),
            None if job.is_in_queue() => self.change(key, |job, _| job.fit_gang_to_remainder()),
            None => return,
        }
        self.state.recount(&job);
    }

    /// Passes the new specification and pool of a parent on to its tasks.
    pub(super) fn share_spec(&mut self, key: &WorkloadKey) {
        let Some(parent) = self.state.workloads.get(key).cloned() else { return };
        let Some((tasks, keys)) = parent.tasks.as_ref().zip(parent.task_keys()) else { return };
        let in_memory: Vec<_> = self.state.workloads.range(keys).map(|(_, task)| task.clone()).collect();
        for before in in_memory {
            self.change(&before.key, |task, _| {
                task.inherit(tasks.spec_of(task.variant));
                if task.is_in_queue() {
                    task.pool = parent.pool.clone();
                }
            });
            self.state.recount(&before);
        }
    }

    /// Stops all tasks of a parent, which then fails without a retry.
    pub(super) fn fail_tasks(&mut self, key: &WorkloadKey) {
        self.change_tasks(key, |tasks| {
            tasks.has_final_failure = true;
            tasks.ending.get_or_insert(TasksEnding::Failure);
        });
        self.stop_tasks(key, &all_indexes(), "", false);
    }

    /// Cancels these indexes of a parent, unless they have ended.
    pub(super) fn stop_tasks(&mut self, key: &WorkloadKey, indexes: &IndexSet, user: &str, is_immediate: bool) {
        self.change_tasks(key, |tasks| tasks.cancel_waiting(indexes));
        for task in self.state.workload(key).map(Workload::unfinished_tasks).unwrap_or_default() {
            if self.state.workload(&task).and_then(|w| w.task.as_ref()).is_some_and(|task| indexes.contains(task.index))
            {
                // It exists, so this can't be refused.
                let _outcome = self.cancel_with(&task, AfterEnd::KeepRecord, user, is_immediate);
            }
        }
    }

    pub(super) fn change_tasks(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Tasks)) {
        self.change(key, |parent, _| {
            if let Some(tasks) = &mut parent.tasks {
                change(Arc::make_mut(tasks));
            }
        });
    }

    /// Settles all parents that have changed.
    pub(super) fn settle_parents(&mut self) {
        while let Some(key) = self.unsettled.first().cloned() {
            if self.state.workload(&key).is_some_and(|parent| !parent.phase.is_terminal()) {
                self.adopt_stray_tasks(&key);
                self.apply_job_rules(&key);
                self.apply_max_failed(&key);
                self.fill_window(&key);
                self.change(&key, Workload::follow_tasks);
            }
            self.delete_tasks(&key);
            self.unsettled.remove(&key);
        }
    }

    fn apply_job_rules(&mut self, key: &WorkloadKey) {
        if let Some(verdict) = self.state.workload(key).and_then(Workload::verdict_on_tasks) {
            let ending = if verdict == JobVerdict::SuccessPolicy { TasksEnding::Success } else { TasksEnding::Failure };
            self.change(key, |parent, now| {
                parent.job_mut().verdict = Some(verdict);
                parent.remember(TimelineEvent::Judged { verdict }, now);
            });
            self.change_tasks(key, |tasks| tasks.ending = Some(ending));
            self.stop_tasks(key, &all_indexes(), "", false);
        }
        let tasks =
            self.state.workload(key).filter(|parent| !parent.cancel_requested).and_then(|parent| parent.tasks.as_ref());
        if tasks.is_some_and(|tasks| {
            tasks.ending == Some(TasksEnding::Failure) && tasks.unfinished() == 0 && !tasks.has_final_failure
        }) {
            self.change(key, |parent, now| {
                let Some(delay) = use_spec_retry(parent) else { return };
                let Some(tasks) = parent.tasks.as_mut().map(Arc::make_mut) else { return };
                tasks.reopen(&all_indexes());
                let event = TimelineEvent::Rerun { tasks: tasks.waiting.len() };
                parent.not_before = Some(now.plus(delay));
                parent.remember(event, now);
            });
        }
    }

    /// Cancels the tasks that wait, once too many have failed. Those that run keep their work.
    fn apply_max_failed(&mut self, key: &WorkloadKey) {
        let Some(rest) = self.state.workload(key).and_then(Workload::beyond_max_failed) else { return };
        self.change(key, |parent, now| {
            let Some(tasks) = parent.tasks.as_mut().map(Arc::make_mut) else { return };
            tasks.left_out = (&IndexSet::from_ranges(tasks.left_out.ranges().chain(rest.ranges()))).into();
            let event = TimelineEvent::TooManyFailed { failed: tasks.failed.len(), cancelled: rest.len() };
            parent.remember(event, now);
        });
        self.stop_tasks(key, &rest, "", false);
    }

    fn fill_window(&mut self, key: &WorkloadKey) {
        while let Some(parent) = self.state.workload(key)
            && let Some(index) = self.state.next_index(parent)
            && let Some(task) = self.create_task(key, self.state.next_run(parent, index))
        {
            self.adopt_stray(&task);
        }
    }

    /// Creates the task of a waiting index. It takes the name of an earlier run.
    pub(super) fn create_task(&mut self, parent: &WorkloadKey, run: TaskRun) -> Option<WorkloadKey> {
        let created = self.index;
        let mut submitted = self.state.submitted;
        let mut task = None;
        self.change(parent, |parent, _| task = parent.take_task(run, &mut submitted, created));
        self.state.submitted = submitted;
        let mut task = task?;
        let key = task.key.clone();
        match self.keep_earlier_run(parent, &key) {
            Some(earlier) => task.remember(TimelineEvent::Replaces { earlier: earlier.name }, self.now),
            None => self.delete_task(&key),
        }
        self.add(task);
        Some(key)
    }

    /// Renames the last run of an array's task, if that has a log. Returns its new name.
    fn keep_earlier_run(&mut self, parent: &WorkloadKey, task: &WorkloadKey) -> Option<WorkloadKey> {
        let record = self.state.find(task).filter(|_| self.state.level >= Level(8))?;
        let array = self.state.workload(parent).filter(|parent| parent.spec.array.is_some())?;
        let run = TaskRun::of(record.uid(), array.uid)?;
        let was_placed = record.cluster().is_some();
        let kept = array.earlier_run_key(run)?;
        let oldest = array.earlier_run_key(TaskRun { number: run.number.saturating_sub(KEPT_RUNS), ..run })?;
        if self.state.find(&oldest).is_some() {
            self.delete_task(&oldest);
        }
        if !was_placed || self.state.find(&kept).is_some() {
            return None;
        }
        self.state.rename(task, &kept);
        self.workload_changed(&kept);
        Some(kept)
    }

    /// Deletes records of tasks if their parent is deleted, and the parent's own after the last.
    fn delete_tasks(&mut self, key: &WorkloadKey) {
        let parent = self.state.workload(key).filter(|parent| parent.delete_requested && parent.phase.is_terminal());
        let Some(keys) = parent.filter(|parent| !parent.has_finalizers()).and_then(Workload::task_keys) else { return };
        let tasks: Vec<_> = self.state.keys_in(keys).take(MAX_DELETED).cloned().collect();
        tasks.iter().for_each(|task| self.delete_task(task));
        if tasks.len() < MAX_DELETED {
            self.change_tasks(key, |tasks| tasks.has_records = false);
        }
    }

    fn delete_task(&mut self, key: &WorkloadKey) {
        if !self.discard(key) {
            self.change(key, |task, _| task.delete_requested = true);
        }
    }
}
