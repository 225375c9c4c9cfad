//! Creates tasks. Only a window of them is queued, so that an index costs nothing while it waits.

use std::sync::Arc;

use protocol::ids::LogIndex;
use protocol::progress::JobProgress;
use protocol::workload::{GroupNeed, IndexSet, MAX_MEMBERS, Task};

use super::{TaskRun, Tasks};
use crate::lifecycle::Phase;
use crate::state::{JobHistory, QueueKey, State, Workload};

/// How many tasks of a parent are queued before any runs.
pub const FIRST_WINDOW: u32 = 256;
/// The window has this many tasks for each that runs, so that a few plans fill any fleet.
const WINDOW_PER_RUNNING: u32 = 4;
/// The largest window: as many as one plan binds.
const MAX_WINDOW: u32 = 2_048;
/// With this many queued workloads, windows begin with one task. Otherwise a list of arrays would stall the log.
const LONG_QUEUE: u64 = 20_000;

/// The tasks of a parent that wait for capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backlog {
    /// The tasks that are in the queue.
    pub queued: u32,
    /// The tasks that will follow them at the same position.
    pub waiting: u32,
}

impl Tasks {
    /// Returns how many of the waiting indexes could run now.
    fn startable(&self) -> u32 {
        self.waiting.len().min(self.parallelism.unwrap_or(u32::MAX).saturating_sub(self.unfinished()))
    }

    /// Returns true if this many placements empty the window while more tasks could start. The small windows of a long
    /// queue don't count, or each plan would place only a few tasks.
    pub fn needs_refill_after(&self, placed: u32) -> bool {
        placed >= self.window.max(FIRST_WINDOW) && self.startable() > 0
    }

    /// Returns what the indexes beyond the window request, up to the size of the largest gang.
    pub(crate) fn waiting_demand(&self) -> Vec<GroupNeed> {
        // Tasks are created in the order of their indexes, so the next one stands for all.
        let mut gang = self.spec_of(self.waiting.first().and_then(|index| self.variant_of(index))).gang();
        let members: u32 = gang.iter().map(|group| group.count).sum();
        let tasks = self.startable().min(MAX_MEMBERS / members.max(1));
        gang.iter_mut().for_each(|group| group.count *= tasks);
        gang
    }
}

impl State {
    /// Returns the tasks for an array, or for the indexes of a Job.
    pub(crate) fn new_tasks(&self, parent: &Workload) -> Tasks {
        let spec = &parent.spec;
        let policy = spec.run_policy().filter(|_| spec.array.is_none());
        let (all, parallelism) = match &spec.array {
            Some(array) => (array.indexes.clone(), array.parallelism),
            None => {
                (IndexSet::below(policy.and_then(|policy| policy.completions).unwrap_or(0)), Some(parent.gang_size()))
            }
        };
        let done = parent.job.as_ref().map(|job| job.progress.clone()).unwrap_or_default();
        Tasks {
            count: all.len(),
            waiting: (&all.difference(&done.completed_indexes).difference(&done.failed_indexes)).into(),
            queued: Default::default(),
            running: Default::default(),
            succeeded: (&done.completed_indexes).into(),
            failed: (&done.failed_indexes).into(),
            cancelled: Default::default(),
            started_at: None,
            stem: self.free_stem(parent),
            parallelism,
            window: 0,
            queued_at: parent.submitted_at,
            next_order: 0,
            end_order: 0,
            edited: self.applied,
            has_records: false,
            rule_matches: policy.map(|policy| crate::state::job::rule_matches(policy, &done)).unwrap_or_default(),
            has_final_failure: false,
            ending: None,
            last_rerun: None,
            left_out: Default::default(),
            earlier_failures: 0,
            spec: Arc::new(spec.for_tasks()),
            variants: Default::default(),
        }
    }

    /// Returns the index whose task should be created now, if the window has room.
    pub(crate) fn next_index(&self, parent: &Workload) -> Option<u32> {
        let tasks = parent.tasks.as_ref().filter(|tasks| tasks.startable() > 0)?;
        let is_queue_long = self.phases().get(&Phase::Queued).is_some_and(|queued| *queued >= LONG_QUEUE);
        let least = if is_queue_long { 1 } else { FIRST_WINDOW };
        let size = tasks.running.len().saturating_mul(WINDOW_PER_RUNNING).clamp(least, MAX_WINDOW);
        // One task is enough to explain why none can start.
        let has_room = if parent.is_dependent() { tasks.queued.is_empty() } else { tasks.window < size };
        tasks.waiting.first().filter(|_| has_room)
    }
}

impl Workload {
    /// Returns a parent's backlog, and the position of the last task that it has created. A parent that only waits for
    /// its own tasks or for dependencies delays nobody, and has none.
    pub(crate) fn backlog(&self) -> Option<(QueueKey, Backlog)> {
        let tasks = self.tasks.as_ref().filter(|tasks| !tasks.queued.is_empty() && !self.is_dependent())?;
        let position = QueueKey::new(self.spec.priority, tasks.queued_at, tasks.next_order.saturating_sub(1));
        Some((position, Backlog { queued: tasks.queued.len(), waiting: tasks.waiting.len() }))
    }

    /// Turns a waiting index into a queued task. `submitted` is [`State::submitted`].
    pub(crate) fn take_task(&mut self, run: TaskRun, submitted: &mut u64, created: LogIndex) -> Option<Workload> {
        let key = self.task_key(run.index)?;
        let claim_cluster = self.wrote_in().cloned();
        let failures = self.job.as_ref().and_then(|job| job.progress.index_failures.get(&run.index));
        let progress = failures.map(|&failed| JobProgress { failed, ..JobProgress::default() });
        let tasks = Arc::make_mut(self.tasks.as_mut()?);
        if tasks.next_order == tasks.end_order {
            tasks.next_order = *submitted;
            *submitted += u64::from(tasks.waiting.len());
            tasks.end_order = *submitted;
        }
        let task = Task {
            parent: self.key.name.clone(),
            parent_uid: self.uid,
            index: run.index,
            count: tasks.count,
            is_job_index: self.spec.array.is_none(),
        };
        let variant = tasks.variant_of(run.index);
        let workload = Workload {
            variant,
            order: tasks.next_order,
            not_before: self.not_before,
            awaits: self.awaits.clone(),
            in_doubt: self.in_doubt,
            skipped: self.skipped,
            submitter: tasks.variant(variant).map_or(&self.submitter, |variant| &variant.submitter).clone(),
            claim_cluster,
            task: Some(Arc::new(task)),
            job: progress.map(|progress| Arc::new(JobHistory { progress, members: None })),
            ..Workload::new(key, run.uid(self.uid), tasks.spec_of(variant), self.pool.clone(), created, tasks.queued_at)
        };
        tasks.next_order += 1;
        tasks.waiting.remove(run.index);
        tasks.queued.insert(run.index);
        tasks.window += 1;
        tasks.has_records = true;
        Some(workload)
    }
}
