//! The context in which a command is applied. Commands change the state mostly through its methods,
//! which also update versions, and collect the changes for watchers and the messages to agents. So
//! no command can forget those.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::control::Order;
use protocol::ids::{
    AttemptId, ClusterName, CommandNumber, DataName, LogIndex, Namespace, PoolName, Uid, UnixMs, WorkloadKey,
};

use super::{Applied, ChangedKeys, Gone, Outcome, Refusal, Remains};
use crate::accounting::PageChanges;
use crate::effects::Effect;
use crate::lifecycle::Phase;
use crate::state::{ArchivedWorkload, State, TaskSummary, Workload};

/// The state that a command changes, and the results so far.
pub(super) struct CommandContext<'a> {
    pub(super) state: &'a mut State,
    pub(super) index: LogIndex,
    pub(super) now: UnixMs,
    pub(super) sender: Option<super::access::CommandSender>,
    /// The metadata for the object that the command submits or sets.
    pub(super) metadata: Option<Arc<ClientMetadata>>,
    /// False if nobody would send the messages to agents.
    pub(super) has_effects: bool,
    effects: Vec<Effect>,
    changed: ChangedKeys,
    gone: Vec<Gone>,
    pub(super) archived: Vec<ArchivedWorkload>,
    /// Parents that have changed, and are settled at the end of the command.
    pub(super) unsettled: BTreeSet<WorkloadKey>,
    /// Workloads whose dependents may have become blocked or unblocked.
    changed_dependencies: BTreeSet<WorkloadKey>,
    /// The user's reason for a cancellation.
    pub(super) reason: Option<String>,
}

/// The effects of a workload's change on other workloads, or on its next attempt.
#[derive(Default)]
struct Consequences {
    /// The phase in which it has just ended.
    ended: Option<Phase>,
    /// Its UID, if it has just ended or is live again.
    changed_outcome: Option<Uid>,
    /// Its parent, and its summaries before and after, if it is a task and they differ.
    task: Option<(WorkloadKey, TaskSummary, TaskSummary)>,
    is_parent: bool,
    has_new_task_spec: bool,
    has_ended_job_attempt: bool,
    comes_in_parts: bool,
}

impl Consequences {
    fn of_change(workload: &mut Workload, index: LogIndex, change: impl FnOnce(&mut Workload)) -> Self {
        let live_number = |workload: &Workload| workload.live_attempt().map(|attempt| attempt.number);
        let phase = workload.phase;
        let attempt = live_number(workload);
        let summary = TaskSummary::of(workload);
        let editable = workload.tasks.is_some().then(|| (workload.spec.clone(), workload.metadata.clone()));
        change(workload);
        workload.version = index;
        let has_new_task_spec = editable.as_ref().is_some_and(|(spec, _)| !Arc::ptr_eq(spec, &workload.spec));
        if has_new_task_spec {
            workload.derive_task_spec();
        }
        if has_new_task_spec || editable.is_some_and(|(_, metadata)| metadata != workload.metadata) {
            workload.tasks.iter_mut().for_each(|tasks| Arc::make_mut(tasks).edited = index);
        }
        let summaries = summary.zip(TaskSummary::of(workload)).filter(|(before, after)| before != after);
        Self {
            ended: Some(workload.phase).filter(|now| now.is_terminal() && !phase.is_terminal()),
            changed_outcome: (workload.phase.is_terminal() != phase.is_terminal()).then_some(workload.uid),
            task: summaries.and_then(|(before, after)| Some((workload.parent_key()?, before, after))),
            is_parent: workload.tasks.is_some(),
            has_new_task_spec,
            has_ended_job_attempt: workload.job.is_some() && attempt.is_some() && attempt != live_number(workload),
            comes_in_parts: workload.spec.comes_in_parts(),
        }
    }
}

impl<'a> CommandContext<'a> {
    pub(super) fn new(state: &'a mut State, index: LogIndex, has_effects: bool) -> Self {
        let now = state.now;
        Self {
            state,
            index,
            now,
            sender: None,
            metadata: None,
            has_effects,
            effects: vec![],
            changed: ChangedKeys::default(),
            gone: vec![],
            archived: vec![],
            unsettled: BTreeSet::new(),
            changed_dependencies: BTreeSet::new(),
            reason: None,
        }
    }

    /// Goes back to the state before the command, and forgets its results.
    pub(super) fn roll_back(&mut self, before: State) {
        *self.state = before;
        self.changed_dependencies.clear();
        (self.effects, self.changed, self.gone, self.archived, self.unsettled) = Default::default();
    }

    pub(super) fn finish(self, outcome: Result<Outcome, Refusal>) -> Applied {
        let Self { state, effects, mut changed, gone, archived, .. } = self;
        changed.sort();
        let pages = if outcome.is_ok() { state.seal_accounts() } else { PageChanges::default() };
        Applied { outcome, effects, changed, gone, archived, pages }
    }

    /// Changes a workload, and updates its parent or schedule, its tasks and the workloads that depend on it.
    pub(super) fn change(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Workload, UnixMs)) {
        let mut consequences = Consequences::default();
        let gone = self.state.change(key, |workload| {
            consequences = Consequences::of_change(workload, self.index, |workload| change(workload, self.now));
        });
        self.changed.workloads.push(key.clone());
        if let Some(workload) = gone {
            self.gone(Gone { key: key.clone(), uid: workload.uid, remains: Remains::Workload(workload) });
        }
        self.follow_up(key, consequences);
    }

    fn follow_up(&mut self, key: &WorkloadKey, consequences: Consequences) {
        if consequences.is_parent {
            self.unsettled.insert(key.clone());
        }
        if consequences.has_new_task_spec {
            self.share_spec(key);
        }
        if consequences.has_ended_job_attempt {
            self.continue_job(key);
        }
        if let Some((parent, before, after)) = consequences.task {
            self.change(&parent, |parent, _| parent.note_task(before, after));
        }
        if let Some(uid) = consequences.changed_outcome {
            self.note_outcome(key, uid, consequences.ended);
            self.note_dependency_change(key);
            // `spark-submit` leaves its objects behind, and they would fill the namespace.
            if consequences.comes_in_parts {
                self.delete_owned_objects(key, uid);
            }
        }
        let Some(phase) = consequences.ended else { return };
        for dependent in self.state.dependents(key) {
            self.change(&dependent, |workload, _| workload.dependency_ended(&key.name, phase));
            // It may have left the index in which `update_blocked` finds dependents.
            self.update_blocker(&dependent);
        }
    }

    fn note_dependency_change(&mut self, key: &WorkloadKey) {
        if self.state.indices.dependents.contains_key(key) {
            self.changed_dependencies.insert(key.clone());
        }
    }

    /// Passes failures and reruns down all pipelines. A pipeline can be too long for recursion.
    pub(super) fn update_blocked(&mut self) {
        while let Some(changed) = self.changed_dependencies.pop_first() {
            for key in self.state.dependents(&changed) {
                self.update_blocker(&key);
            }
        }
    }

    pub(super) fn update_blocker(&mut self, key: &WorkloadKey) {
        let Some(workload) = self.state.workload(key) else { return };
        let blocker = self.state.blocker_to_record(workload);
        if blocker != workload.blocked_by {
            self.change(key, |workload, _| workload.blocked_by = blocker);
            self.note_dependency_change(key);
        }
    }

    /// Changes a workload as far as [`State::change_progress`] allows.
    pub(super) fn change_progress(&mut self, key: &WorkloadKey, change: impl FnOnce(&mut Workload, UnixMs)) {
        self.state.change_progress(key, |workload| {
            change(workload, self.now);
            workload.version = self.index;
        });
        self.changed.workloads.push(key.clone());
    }

    /// Adds a workload that was deleted to the results. A schedule takes its runs with it.
    pub(super) fn gone(&mut self, gone: Gone) {
        self.forget_run(&gone.key, gone.uid);
        self.delete_owned_objects(&gone.key, gone.uid);
        if let Remains::Workload(workload) = &gone.remains {
            self.delete_runs(workload);
        }
        self.changed.workloads.push(gone.key.clone());
        self.gone.push(gone);
    }

    /// Adds a new workload.
    pub(super) fn add(&mut self, mut workload: Workload) {
        workload.blocked_by = self.state.blocker_to_record(&workload);
        self.note_dependency_change(&workload.key);
        self.changed.workloads.push(workload.key.clone());
        self.state.add(workload);
    }

    /// Marks an archived workload as changed.
    pub(super) fn workload_changed(&mut self, key: &WorkloadKey) {
        self.changed.workloads.push(key.clone());
    }

    /// Marks a cluster as changed.
    pub(super) fn cluster_changed(&mut self, cluster: &ClusterName) {
        if let Some(joined) = self.state.clusters.get_mut(cluster) {
            joined.version = self.index;
        }
        self.changed.clusters.insert(cluster.clone());
    }

    /// Marks a pool as created, changed or deleted.
    pub(super) fn pool_changed(&mut self, pool: &PoolName) {
        self.changed.pools.insert(pool.clone());
    }

    /// Marks the ownership rule of a namespace as created, changed or deleted.
    pub(super) fn owner_changed(&mut self, owner: &Namespace) {
        self.changed.owners.insert(owner.clone());
    }

    /// Marks a data location as created, changed or deleted.
    pub(super) fn data_changed(&mut self, data: &DataName) {
        self.changed.data.insert(data.clone());
    }

    /// Marks the definitions as changed.
    pub(super) fn definitions_changed(&mut self) {
        self.changed.definitions = true;
    }

    /// Marks the ConfigMaps and Services as changed.
    pub(super) fn objects_changed(&mut self) {
        self.changed.objects = true;
    }

    /// Marks the access bindings as changed.
    pub(super) fn bindings_changed(&mut self) {
        self.changed.bindings = true;
    }

    /// Returns the next command number of a cluster, and marks it as used.
    pub(super) fn next_number(&mut self, cluster: &ClusterName) -> Option<CommandNumber> {
        let joined = self.state.clusters.get_mut(cluster)?;
        joined.last_command = joined.last_command.next();
        Some(joined.last_command)
    }

    pub(super) fn send(&mut self, cluster: &ClusterName, number: CommandNumber, order: Order) {
        if self.has_effects {
            self.effects.push(Effect::Command { cluster: cluster.clone(), number, order });
        }
    }

    pub(super) fn committed(&mut self, cluster: &ClusterName, attempt: AttemptId, revision: u64) {
        if self.has_effects {
            self.effects.push(Effect::ReportCommitted { cluster: cluster.clone(), attempt, revision });
        }
    }
}
