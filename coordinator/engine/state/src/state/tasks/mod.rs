//! Parents and their tasks (docs/design/arrays.md). A parent is an array, or an Indexed Job whose remaining indexes run
//! one by one. It has no live attempt and is in no queue: its tasks are workloads of their own.

mod names;
mod set;
pub(super) mod specs;
mod variants;
mod window;

use std::sync::Arc;

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{LogIndex, Uid, UnixMs, WorkloadKey, WorkloadName};
use protocol::progress::JobVerdict;
use protocol::workload::{IndexSet, WorkloadSpec};
use record::Record;

pub use names::KEPT_RUNS;
pub(crate) use names::TaskRun;
pub(super) use names::scatter;
pub use set::TaskSet;
pub use variants::MAX_VARIANTS;
pub use window::{Backlog, FIRST_WINDOW};

use super::job::{Tally, counts_for};
use super::{TimelineEvent, Workload};
use crate::lifecycle::Phase;

/// The bytes that a task counts against the storage limits.
pub const TASK_BYTES: u64 = 100;

/// The tasks of a parent. Each index is in exactly one of the sets.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Tasks {
    /// The number of all indexes.
    pub count: u32,
    /// Indexes whose task has not been created yet.
    pub waiting: TaskSet,
    /// Indexes whose task is queued.
    pub queued: TaskSet,
    /// Indexes whose task has a live attempt.
    pub running: TaskSet,
    /// Indexes that have succeeded. They never run again.
    pub succeeded: TaskSet,
    /// Indexes that have failed, and have no retries left.
    pub failed: TaskSet,
    /// Indexes that were cancelled.
    pub cancelled: TaskSet,
    /// When the first task was placed.
    pub started_at: Option<UnixMs>,
    /// The beginning of the tasks' names.
    stem: WorkloadName,
    /// The most tasks that are queued or running.
    parallelism: Option<u32>,
    /// The number of queued tasks that never had an attempt. Those in a backoff must not hold up the others.
    window: u32,
    /// The time of submission that tasks get, so that they have their parent's position in the queue.
    queued_at: UnixMs,
    /// The next of the values of [`Workload::order`] that are reserved for the same purpose.
    next_order: u64,
    end_order: u64,
    /// The log entry that last changed the parent's specification or metadata.
    pub(crate) edited: LogIndex,
    /// True while records of tasks may exist. They need the parent's.
    pub(crate) has_records: bool,
    /// For each success rule of a Job, the number of succeeded indexes that count for it.
    rule_matches: Vec<u32>,
    /// True if an index of a Job ended in a way that `spec.retries` does not cover, such as idleness.
    pub(crate) has_final_failure: bool,
    /// The result of a Job once its remaining tasks have stopped.
    pub(crate) ending: Option<TasksEnding>,
    /// The latest request to rerun tasks, and their number. Its client repeats it if the response is lost.
    pub(crate) last_rerun: Option<(Uid, u32)>,
    /// The cancelled indexes that `maxFailed` kept from running. A rerun includes them by default.
    #[n(20, default, level = 8)]
    pub(crate) left_out: TaskSet,
    /// The failed indexes that the latest rerun left alone. They don't count towards `maxFailed` again.
    #[n(21, default, level = 8)]
    pub(crate) earlier_failures: u32,
    /// The changes and users of reruns. The records of tasks refer to their positions, so none is ever removed.
    #[n(22, default, critical, level = 8)]
    variants: Arc<Vec<variants::Variant>>,
    #[n(skip)]
    pub(crate) spec: Arc<WorkloadSpec>,
}

/// The result of a Job whose tasks are being stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub(crate) enum TasksEnding {
    Success,
    Failure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Requeued,
    Running,
    Succeeded,
    Failed,
    Cancelled,
}

/// All that a parent needs to know of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskSummary {
    index: u32,
    stage: Stage,
    failures: u32,
    verdict: Option<JobVerdict>,
}

impl TaskSummary {
    pub(crate) fn of(task: &Workload) -> Option<Self> {
        let index = task.task.as_ref()?.index;
        let last = task.attempts.last();
        let stage = match task.phase {
            Phase::Queued if last.is_none() => Stage::New,
            Phase::Queued => Stage::Requeued,
            Phase::Succeeded => Stage::Succeeded,
            // The cancellation came too late, so a rerun would repeat finished work.
            Phase::Cancelled if last.is_some_and(|last| last.reported == Some(AttemptState::Succeeded)) => {
                Stage::Succeeded
            }
            Phase::Cancelled if task.has_completed_job() => Stage::Succeeded,
            // Its Job gave up while it waited for a retry, usually because of this very failure.
            Phase::Cancelled if task.has_failed_for_job() => Stage::Failed,
            Phase::Cancelled => Stage::Cancelled,
            Phase::Failed => Stage::Failed,
            _ => Stage::Running,
        };
        let failures = task.job.as_ref().map_or(0, |job| job.progress.failed);
        Some(Self { index, stage, failures, verdict: task.job_verdict() })
    }
}

impl Tasks {
    /// Returns the number of tasks that are queued or running.
    pub fn unfinished(&self) -> u32 {
        self.queued.len() + self.running.len()
    }

    /// Cancels those of these indexes that have no task yet.
    pub(crate) fn cancel_waiting(&mut self, indexes: &IndexSet) {
        self.waiting.transfer(indexes, &mut self.cancelled);
    }

    /// Returns the indexes that ended without success.
    pub(crate) fn unsuccessful(&self) -> IndexSet {
        IndexSet::from_ranges(self.failed.ranges().chain(self.cancelled.ranges()))
    }

    /// Lets the unsuccessful ones among these indexes wait again.
    pub(crate) fn reopen(&mut self, indexes: &IndexSet) {
        self.failed.transfer(indexes, &mut self.waiting);
        self.cancelled.transfer(indexes, &mut self.waiting);
        self.left_out.transfer(indexes, &mut TaskSet::default());
        self.ending = None;
    }

    /// Returns the indexes that a rerun chooses among these, or by default.
    pub fn to_rerun(&self, indexes: Option<&IndexSet>) -> IndexSet {
        match indexes {
            Some(indexes) => self.unsuccessful().intersection(indexes),
            None => IndexSet::from_ranges(self.failed.ranges().chain(self.left_out.ranges())),
        }
    }

    /// Puts the tasks that are created from now on at the end of the queue.
    pub(crate) fn queue_again(&mut self, now: UnixMs) {
        self.queued_at = now;
        self.next_order = self.end_order;
    }
}

impl Workload {
    /// Returns true if it waits to be placed.
    pub fn is_in_queue(&self) -> bool {
        self.phase == Phase::Queued && !self.delegates()
    }

    /// Returns true if tasks or runs do its work. It is never placed, and never archived.
    pub fn delegates(&self) -> bool {
        self.tasks.is_some() || self.runs.is_some()
    }

    /// Returns true if an edit that is based on this version overwrites nothing. The version of a parent also changes
    /// with each of its tasks.
    pub fn is_unedited_since(&self, version: LogIndex) -> bool {
        (self.tasks.as_ref().map_or(self.version, |tasks| tasks.edited)..=self.version).contains(&version)
    }

    /// Returns true if it is an index whose last attempt failed against its Job's `backoffLimit`. With a limit for each
    /// index, only those that exceed it count as failed.
    fn has_failed_for_job(&self) -> bool {
        let last = self.attempts.last().filter(|last| last.stop.is_none()).and_then(|last| last.reported.as_ref());
        matches!(last, Some(AttemptState::Failed { class: FailureClass::User, .. }))
            && self.task.as_ref().is_some_and(|task| task.is_job_index)
            && self.spec.run_policy().is_some_and(|policy| policy.backoff_limit_per_index.is_none())
    }

    /// Returns true if any of its tasks has a live attempt.
    pub(crate) fn has_live_tasks(&self) -> bool {
        self.tasks.as_ref().is_some_and(|tasks| !tasks.running.is_empty())
    }

    /// Returns the names of its queued and running tasks.
    pub fn unfinished_tasks(&self) -> Vec<WorkloadKey> {
        let indexes = self.tasks.iter().flat_map(|tasks| tasks.running.iter().chain(tasks.queued.iter()));
        indexes.filter_map(|index| self.task_key(index)).collect()
    }

    /// Returns true if it has not ended, or has tasks that can be rerun.
    pub fn may_run_again(&self) -> bool {
        !self.phase.is_terminal()
            || (self.spec.array.is_some() && self.runs.is_none() && self.phase != Phase::Succeeded)
    }

    /// Records the change of a task in its parent.
    pub(crate) fn note_task(&mut self, before: TaskSummary, after: TaskSummary) {
        let Some(tasks) = self.tasks.as_mut().map(Arc::make_mut) else { return };
        tasks.window -= u32::from(before.stage == Stage::New);
        tasks.queued.remove(after.index);
        tasks.running.remove(after.index);
        let set = match after.stage {
            Stage::New | Stage::Requeued => &mut tasks.queued,
            Stage::Running => &mut tasks.running,
            Stage::Succeeded => &mut tasks.succeeded,
            Stage::Failed => &mut tasks.failed,
            Stage::Cancelled => &mut tasks.cancelled,
        };
        set.insert(after.index);
        let Some(policy) = self.spec.run_policy().filter(|_| self.spec.array.is_none()) else { return };
        for (rule, matches) in policy.success_rules.iter().zip(&mut tasks.rule_matches) {
            *matches += u32::from(after.stage == Stage::Succeeded && counts_for(rule, after.index));
        }
        if let (Stage::Failed, Some(limit), Some(job)) = (after.stage, policy.backoff_limit_per_index, &mut self.job) {
            // As in Kubernetes, an index that fails the whole Job while it has retries left is no failed index.
            let with_retries = &mut Arc::make_mut(job).progress.index_failures;
            if after.verdict == Some(JobVerdict::PodFailurePolicy) && after.failures <= limit {
                with_retries.insert(after.index, after.failures);
            } else {
                with_retries.remove(&after.index);
            }
        }
        if tasks.ending.is_some() {
            return;
        }
        tasks.has_final_failure |= matches!(after.stage, Stage::Failed | Stage::Cancelled) && after.verdict.is_none();
        if after.failures > before.failures {
            let progress = self.job_mut();
            progress.failed = progress.failed.saturating_add(1);
            progress.verdict =
                progress.verdict.or(after.verdict.filter(|verdict| *verdict == JobVerdict::PodFailurePolicy));
        }
    }

    /// Returns the indexes of an array that must not start, because it has reached `maxFailed`.
    pub(crate) fn beyond_max_failed(&self) -> Option<IndexSet> {
        let limit = self.spec.array.as_ref()?.max_failed?;
        let tasks =
            self.tasks.as_ref().filter(|tasks| tasks.failed.len().saturating_sub(tasks.earlier_failures) >= limit)?;
        Some(IndexSet::from_ranges(tasks.waiting.ranges().chain(tasks.queued.ranges()))).filter(|rest| !rest.is_empty())
    }

    /// Returns the rule that ends a Job whose indexes run as tasks, unless it is ending already.
    pub(crate) fn verdict_on_tasks(&self) -> Option<JobVerdict> {
        let policy = self.spec.run_policy().filter(|_| self.spec.array.is_none() && !self.cancel_requested)?;
        let tasks = self.tasks.as_ref().filter(|tasks| tasks.ending.is_none())?;
        let tally = Tally {
            succeeded: tasks.succeeded.len(),
            failures: self.job.as_ref().map_or(0, |job| job.progress.failed),
            failed_indexes: tasks.failed.len(),
            rule_matches: &tasks.rule_matches,
        };
        self.job_verdict().or_else(|| tally.verdict(policy))
    }

    /// Gives a parent the phase that follows from its tasks.
    pub(crate) fn follow_tasks(&mut self, now: UnixMs) {
        self.clock_tasks(now);
        let Some(tasks) = self.tasks.as_mut().map(Arc::make_mut) else { return };
        // Tasks that exist are in doubt by themselves.
        self.in_doubt &= !tasks.waiting.is_empty();
        let is_over = tasks.waiting.is_empty() && tasks.unfinished() == 0;
        self.phase = match tasks.ending {
            _ if !is_over && (self.cancel_requested || tasks.ending.is_some()) => Phase::Draining,
            _ if !is_over && tasks.running.is_empty() => Phase::Queued,
            _ if !is_over => Phase::Running,
            _ if self.cancel_requested => Phase::Cancelled,
            Some(TasksEnding::Success) => Phase::Succeeded,
            // The last tasks succeeded before a time limit stopped them.
            _ if tasks.succeeded.len() == tasks.count => Phase::Succeeded,
            Some(TasksEnding::Failure) => Phase::Failed,
            None if !tasks.failed.is_empty() => Phase::Failed,
            None if !tasks.cancelled.is_empty() => Phase::Cancelled,
            None => Phase::Succeeded,
        };
        if is_over {
            let event = TimelineEvent::TasksEnded {
                succeeded: tasks.succeeded.len(),
                failed: tasks.failed.len(),
                cancelled: tasks.cancelled.len(),
            };
            self.ended_at = Some(now);
            self.remember(event, now);
        } else if tasks.started_at.is_none() && !tasks.running.is_empty() {
            tasks.started_at = Some(now);
            self.remember(TimelineEvent::TasksStarted, now);
        }
    }
}
