//! The names and UIDs of tasks. Both follow from the parent, so that all replicas choose the same, and a restored state
//! recognises tasks that were created after its backup.
//!
//! A task is named `<stem>-<index>`. A parent owns all names that continue its stem with a dash and a digit.

use std::ops::Range;

use protocol::ids::{Namespace, Uid, WorkloadKey, WorkloadName};

use crate::state::{State, Workload, WorkloadRecord};

/// How much of the parent's name a stem has. With tag and index that makes 47 characters, KubeRay's limit.
const KEPT_OF_NAME: usize = 30;

/// The number of a task's earlier runs whose records are kept.
pub const KEPT_RUNS: u32 = 3;

fn key_with(namespace: &Namespace, stem: &WorkloadName, suffix: impl std::fmt::Display) -> Option<WorkloadKey> {
    Some(WorkloadKey { namespace: namespace.clone(), name: WorkloadName::new(format!("{stem}-{suffix}")).ok()? })
}

fn keys_of(namespace: &Namespace, stem: &WorkloadName) -> Option<Range<WorkloadKey>> {
    Some(key_with(namespace, stem, '0')?..key_with(namespace, stem, 'a')?)
}

/// Scatters the bits of a number. It is a Feistel network with equal rounds, and therefore its own inverse.
pub(in crate::state) fn scatter(value: u128) -> u128 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut high = (value >> 64) as u64;
    let mut low = value as u64;
    for _ in 0..6 {
        let product = u128::from(low ^ GOLDEN_RATIO) * u128::from(GOLDEN_RATIO);
        high ^= (product >> 64) as u64 ^ product as u64;
        std::mem::swap(&mut high, &mut low);
    }
    (u128::from(low) << 64) | u128::from(high)
}

/// One run of an index. Each has its own UID, because the numbers of its attempts start from 1 again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskRun {
    pub(crate) index: u32,
    pub(crate) number: u32,
}

impl TaskRun {
    pub(super) fn uid(self, parent: Uid) -> Uid {
        Uid(scatter(scatter(parent.0) ^ ((u128::from(self.number) << 32) | u128::from(self.index))))
    }

    /// Returns the run that has this UID, if it is one of this parent.
    pub(crate) fn of(uid: Uid, parent: Uid) -> Option<Self> {
        let bits = u64::try_from(scatter(uid.0) ^ scatter(parent.0)).ok()?;
        Some(Self { index: bits as u32, number: (bits >> 32) as u32 }).filter(|run| run.number > 0)
    }
}

impl Workload {
    /// Returns the name of its task with this index, whether that exists or not. `None` unless it is a parent.
    pub fn task_key(&self, index: u32) -> Option<WorkloadKey> {
        key_with(&self.key.namespace, &self.tasks.as_ref()?.stem, index)
    }

    /// Returns the name under which a run of one of its tasks stays after a rerun.
    pub(crate) fn earlier_run_key(&self, run: TaskRun) -> Option<WorkloadKey> {
        key_with(&self.key.namespace, &self.tasks.as_ref()?.stem, format_args!("{}-run{}", run.index, run.number))
    }

    /// Returns the names that it owns for its tasks.
    pub fn task_keys(&self) -> Option<Range<WorkloadKey>> {
        keys_of(&self.key.namespace, &self.tasks.as_ref()?.stem)
    }

    /// Returns the name of its parent, if it is a task.
    pub fn parent_key(&self) -> Option<WorkloadKey> {
        let name = self.task.as_ref()?.parent.clone();
        Some(WorkloadKey { namespace: self.key.namespace.clone(), name })
    }
}

impl State {
    /// Returns all parents, including those that have ended.
    pub fn parents(&self) -> impl Iterator<Item = &Workload> {
        self.indices.parents.values().filter_map(|key| self.workload(key))
    }

    /// Returns the parent that owns this name for a task.
    pub fn parent_of(&self, task: &WorkloadKey) -> Option<&Workload> {
        let (_, parent) = self.indices.parents.range::<_, WorkloadKey>(..=task).next_back()?;
        self.workload(parent).filter(|parent| parent.task_keys().is_some_and(|keys| keys.contains(task)))
    }

    /// Returns the latest run of an index, unless none was created.
    pub fn find_task(&self, parent: &Workload, index: u32) -> Option<WorkloadRecord<'_>> {
        self.find(&parent.task_key(index)?)
    }

    /// Returns the queued task with the lowest index. It waits for the same reason as its parent.
    pub fn first_queued_task(&self, parent: &Workload) -> Option<&Workload> {
        self.workload(&parent.task_key(parent.tasks.as_ref()?.queued.first()?)?)
    }

    /// Returns the names in a range that workloads have, archived or not.
    pub(crate) fn keys_in(&self, keys: Range<WorkloadKey>) -> impl Iterator<Item = &WorkloadKey> {
        let archived = self.archive.all().range(keys.clone()).map(|(key, _)| key);
        archived.chain(self.workloads.range(keys).map(|(key, _)| key))
    }

    /// Returns a stem whose names nobody has or owns.
    pub(super) fn free_stem(&self, parent: &Workload) -> WorkloadName {
        let tag = scatter(parent.uid.0) as u64;
        let name: String = parent.key.name.as_str().replace('.', "-").chars().take(KEPT_OF_NAME).collect();
        let preferred = format!("{name}-{:05x}", tag >> 44);
        // These have no dash, so no other parent can own them all.
        let others = (0..).map(|step| format!("task{:x}", tag.wrapping_add(step)));
        let is_free = |keys: Range<WorkloadKey>| {
            self.parent_of(&keys.start).is_none()
                && self.indices.parents.range(keys.clone()).next().is_none()
                && self.keys_in(keys).next().is_none()
        };
        std::iter::once(preferred)
            .chain(others)
            .filter_map(|stem| WorkloadName::new(stem).ok())
            .find(|stem| keys_of(&parent.key.namespace, stem).is_some_and(is_free))
            .expect("there are more stems than workloads")
    }

    /// Returns the next run of an index. Clients choose the UIDs of their workloads, so some may be taken.
    pub(crate) fn next_run(&self, parent: &Workload, index: u32) -> TaskRun {
        let last = self.find_task(parent, index).and_then(|task| TaskRun::of(task.uid(), parent.uid));
        let mut run = last.unwrap_or(TaskRun { index, number: 0 });
        loop {
            run.number = run.number.wrapping_add(1);
            let uid = run.uid(parent.uid);
            if !self.by_uid.contains_key(&uid) && !self.deleted.contains(uid) {
                return run;
            }
        }
    }
}
