//! Reruns or cancels chosen tasks of an array.

use protocol::ids::{Uid, WorkloadKey};
use protocol::workload::IndexSet;
use protocol::workload::SpecChanges;

use super::context::CommandContext;
use super::edit::invalid;
use super::{Outcome, Refusal};
use crate::level::Level;
use crate::lifecycle::Phase;
use crate::state::{Tasks, TimelineEvent, Workload};

impl CommandContext<'_> {
    pub(super) fn rerun(
        &mut self,
        key: &WorkloadKey,
        uid: Uid,
        indexes: Option<&IndexSet>,
        request: Option<Uid>,
        changes: Option<&SpecChanges>,
    ) -> Result<Outcome, Refusal> {
        let (array, tasks) = self.array(key, uid)?;
        if let Some((_, tasks)) = tasks.last_rerun.filter(|(last, _)| Some(*last) == request) {
            return Ok(Outcome::Rerun { version: array.version, tasks });
        }
        if array.delete_requested {
            return Err(invalid("metadata.name", "the array is being deleted: submit a new one"));
        }
        if array.phase == Phase::Draining {
            return Err(invalid("metadata.name", "the array is being cancelled: wait until it has ended"));
        }
        if let Some(other) = self.state.rival_run(key, uid) {
            let problem = format!(
                "the runs of its schedule must not overlap: hold the schedule, and wait until {other} has ended"
            );
            return Err(invalid("metadata.name", &problem));
        }
        let chosen = tasks.to_rerun(indexes);
        if chosen.is_empty() {
            let problem = match indexes {
                Some(_) => "none of these tasks has failed or was cancelled, and only such tasks can be rerun",
                None => "no task has failed: to rerun cancelled tasks, name their indexes",
            };
            return Err(invalid("indexes", problem));
        }
        // The pool may have been deleted or closed to the namespace since the submission.
        let pools = &self.state.pools;
        pools.check_accepts_workloads(&array.pool).map_err(|error| invalid("spec.pool", &error))?;
        pools.check_may_submit(&array.pool, &key.namespace).map_err(|error| invalid("spec.pool", &error))?;
        let has_max_failed = array.spec.array.as_ref().is_some_and(|spec| spec.max_failed.is_some());
        let mut varied = tasks.clone();
        if self.state.level >= Level(8) {
            if array.phase.is_terminal() {
                // Others may have come to depend on the array since its end.
                self.check_references(key, &array.spec)?;
            }
            let changes = changes.cloned().unwrap_or_default();
            let owner = array.submitter.as_ref();
            varied
                .vary(&chosen, &changes, self.caller().or(owner), owner)
                .map_err(|error| invalid("changes", &error))?;
        }
        let array = array.clone();
        self.change_tasks(key, |tasks| *tasks = varied);
        self.state.recount(&array);
        if array.phase.is_terminal() {
            let mut awaits = self.state.dependencies_of_new(key, &array.spec);
            awaits.retain(|name, _| array.awaits.contains_key(name));
            self.change(key, |array, _| {
                array.phase = Phase::Queued;
                array.ended_at = None;
                array.cancel_requested = false;
                array.awaits = awaits;
            });
            self.update_blocker(key);
            let now = self.now;
            self.change_tasks(key, |tasks| tasks.queue_again(now));
        }
        self.change_tasks(key, |tasks| {
            tasks.reopen(&chosen);
            tasks.earlier_failures = if has_max_failed { tasks.failed.len() } else { 0 };
            tasks.last_rerun = request.map(|request| (request, chosen.len()));
        });
        self.change(key, |array, now| array.remember(TimelineEvent::Rerun { tasks: chosen.len() }, now));
        Ok(Outcome::Rerun { version: self.index, tasks: chosen.len() })
    }

    pub(super) fn cancel_tasks(
        &mut self,
        key: &WorkloadKey,
        uid: Uid,
        indexes: &IndexSet,
        user: &str,
        is_immediate: bool,
    ) -> Result<Outcome, Refusal> {
        let (array, _) = self.array(key, uid)?;
        if array.spec.array.as_ref().is_some_and(|spec| spec.indexes.intersection(indexes).is_empty()) {
            return Err(invalid("indexes", "the array has none of these indexes: see its spec.array.indexes"));
        }
        if array.phase.is_terminal() {
            return Ok(Outcome::Ended { phase: array.phase, version: array.version });
        }
        self.stop_tasks(key, indexes, user, is_immediate);
        Ok(self.settled_outcome(key))
    }

    fn array(&self, key: &WorkloadKey, uid: Uid) -> Result<(&Workload, &Tasks), Refusal> {
        let record = self.state.find(key).ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        if record.uid() != uid {
            return Err(Refusal::OtherUid { key: key.clone(), uid: record.uid() });
        }
        let array = self.state.workload(key).filter(|workload| workload.spec.array.is_some());
        array.and_then(|array| Some((array, array.tasks.as_deref()?))).ok_or_else(|| {
            invalid("spec.array", &format!("{key} is not an array: cancel or submit the whole workload instead"))
        })
    }
}
