//! Adds a workload to the queue. Its specification is checked again: later commands rely on it,
//! whoever proposed it.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::ids::{Namespace, PoolName, Uid, WorkloadKey, WorkloadName};
use protocol::workload::{Companion, SpecError, WorkloadSpec, companions_too_large};

use super::context::CommandContext;
use super::edit::invalid;
use super::{Outcome, Refusal};
use crate::level::Level;
use crate::state::pools::PoolError;
use crate::state::{Runs, State, Workload};

/// The contents of objects that any workload of a list has, by namespace and digest.
pub(super) type SentContents<'c> = BTreeMap<(&'c Namespace, &'c str), &'c Arc<String>>;

impl CommandContext<'_> {
    pub(super) fn submit(
        &mut self,
        key: &WorkloadKey,
        uid: Uid,
        spec: Arc<WorkloadSpec>,
        sent: &SentContents<'_>,
    ) -> Result<Outcome, Refusal> {
        let submitter = self.submitter(key, uid, &spec)?;
        if let Some(existing) = self.state.find(key) {
            // The same UID means the same submission: its client did not get the first response.
            return if existing.uid() == uid {
                Ok(Outcome::Submitted { version: existing.version(), existed: true })
            } else {
                Err(Refusal::NameTaken { key: key.clone(), uid: existing.uid() })
            };
        }
        if let Some(other) = self.state.by_uid.get(&uid) {
            return Err(Refusal::UidTaken { key: other.clone(), uid });
        }
        if self.state.deleted.contains(uid) {
            // A repeated submission that arrives after the workload was deleted. It was accepted
            // once, and that is the answer again.
            return Ok(Outcome::Submitted { version: self.index, existed: true });
        }
        self.check_not_task(key)?;
        let pool = self.check_spec(key, &spec)?;
        let mut workload = Workload::new(key.clone(), uid, spec, pool, self.index, self.now);
        workload.submitter = submitter;
        workload.metadata.clone_from(&self.metadata);
        self.check_stored_objects(&workload)?;
        self.take_contents(key, &mut workload.spec, sent)?;
        if workload.spec.array.is_none() && workload.spec.schedule.is_none() && self.state.level >= Level(7) {
            workload.not_before = self.state.awaits_objects_until(&workload);
        }
        self.enqueue(workload);
        #[cfg(feature = "planted")]
        self.count_submission();
        self.adopt_stray(key);
        Ok(Outcome::Submitted { version: self.index, existed: false })
    }

    /// Checks a specification against the state, and returns its pool.
    pub(super) fn check_spec(&self, key: &WorkloadKey, spec: &WorkloadSpec) -> Result<PoolName, Refusal> {
        let problems = spec.problems();
        if !problems.is_empty() {
            return Err(Refusal::Invalid(problems));
        }
        if self.state.level < Level(8) && spec.folder_in_code().is_some() {
            return Err(invalid("spec.workingDir", "together with spec.code, it needs `tidewater upgrade finish`"));
        }
        let pool = self.pool_of(key, spec)?;
        self.check_references(key, spec)?;
        Ok(pool)
    }

    /// Checks that a specification would not wait for ever for other workloads, nor they for it.
    pub(super) fn check_references(&self, key: &WorkloadKey, spec: &WorkloadSpec) -> Result<(), Refusal> {
        if let Some(waiting) = spec.schedule.as_ref().and_then(|_| self.state.dependents(key).into_iter().next()) {
            let problem = format!("{} depends on this name, and a schedule never ends: choose another", waiting.name);
            return Err(invalid("metadata.name", &problem));
        }
        if let Some(cycle) = self.state.dependency_cycle(key, spec) {
            return Err(Refusal::Invalid(vec![dependency_cycle(&cycle)]));
        }
        check_companion(self.state, key, spec)?;
        if let Some((field, name)) = self.state.awaited_schedule(key, spec) {
            return Err(invalid(
                field,
                &format!("{name} is a schedule, which never runs itself: name one of its runs"),
            ));
        }
        Ok(())
    }

    /// Adds a checked workload behind all others.
    pub(super) fn enqueue(&mut self, mut workload: Workload) {
        let key = workload.key.clone();
        workload.order = self.state.submitted;
        self.state.submitted += 1;
        if workload.spec.schedule.is_some() {
            let mut runs = Runs::default();
            runs.start_from(self.now);
            return self.add(Workload { runs: Some(Arc::new(runs)), ..workload });
        }
        workload.awaits = self.state.dependencies_of_new(&key, &workload.spec);
        let is_array = workload.spec.array.is_some();
        self.add(workload);
        if is_array {
            self.start_tasks(&key);
            self.settle_parents();
        }
    }

    pub(super) fn take_contents(
        &mut self,
        key: &WorkloadKey,
        spec: &mut Arc<WorkloadSpec>,
        sent: &SentContents<'_>,
    ) -> Result<(), Refusal> {
        if spec.objects.is_empty() {
            return Ok(());
        }
        let stored = self.store_contents(&key.namespace, &mut Arc::make_mut(spec).objects, sent);
        stored.map_err(|problem| invalid("spec.objects", &problem))
    }

    /// Moves the contents of a workload's objects into the state, and checks that it has the others.
    fn store_contents(
        &mut self,
        namespace: &Namespace,
        objects: &mut [Companion],
        sent: &SentContents<'_>,
    ) -> Result<(), String> {
        let mut bytes = 0;
        for object in &mut *objects {
            let stored = self.state.contents.get(namespace, &object.digest);
            if stored.is_none() && object.content.is_none() {
                // The workload of the list that has it may have been rejected.
                object.content = sent.get(&(namespace, &*object.digest)).map(|text| Arc::clone(text));
            }
            let unknown = || format!("the content of {} is not stored any more: submit the object itself", object.name);
            bytes += object.content.as_ref().or(stored).ok_or_else(unknown)?.len();
        }
        companions_too_large(bytes).map_or(Ok(()), Err)?;
        self.state.contents.take(namespace, objects, self.now).map_err(|full| full.to_string())
    }

    /// Returns the pool that the workload names, or otherwise the one of its namespace.
    pub(super) fn pool_of(&self, key: &WorkloadKey, spec: &WorkloadSpec) -> Result<PoolName, Refusal> {
        let pools = &self.state.pools;
        let fault =
            |e: PoolError| Refusal::Invalid(vec![SpecError { field: "spec.pool".into(), problem: e.to_string() }]);
        let pool = match &spec.pool {
            Some(path) => {
                pools.check_accepts_workloads(path.name()).map_err(fault)?;
                pools.check_path(path).map_err(fault)?;
                path.name().clone()
            }
            None => pools.pool_of_owner(&key.namespace),
        };
        pools.check_may_submit(&pool, &key.namespace).map_err(fault)?;
        Ok(pool)
    }
}

/// Checks that a workload does not have to run beside itself, or beside an array.
pub(super) fn check_companion(state: &State, key: &WorkloadKey, spec: &WorkloadSpec) -> Result<(), Refusal> {
    let problem = if spec.placement.same_cluster_as.as_ref() == Some(&key.name) {
        "this is the workload itself, which could then never be placed: remove the field".into()
    } else if let Some(array) = state.followed_array(key, spec) {
        format!("{array} is an array, whose tasks run in any cluster: give both the same placement.clusters instead")
    } else {
        return Ok(());
    };
    Err(Refusal::Invalid(vec![SpecError { field: "spec.placement.sameClusterAs".into(), problem }]))
}

/// Returns the error for a workload that would wait for itself.
fn dependency_cycle(cycle: &[WorkloadName]) -> SpecError {
    let cycle = cycle.iter().map(ToString::to_string).collect::<Vec<_>>().join(" -> ");
    SpecError {
        field: "spec.dependsOn".into(),
        problem: format!("dependency cycle {cycle}: remove one of these dependencies"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::ids::{LogIndex, UnixMs, WorkloadName};
    use protocol::resources::{Cpu, Gpus, Memory};
    use protocol::workload::{BatchSpec, GroupSpec};

    use super::*;
    use crate::commands::Command;
    use crate::state::State;

    // Covers: invariant 3.
    #[test]
    fn late_duplicate_does_not_revive_deleted_workload() {
        let key = WorkloadKey { namespace: Namespace::new("a").unwrap(), name: WorkloadName::new("late").unwrap() };
        let group = GroupSpec {
            name: protocol::ids::GroupName::new("workers").unwrap(),
            count: Some(1),
            min: None,
            max: None,
            cpu: Cpu(1000),
            memory: Memory(1),
            gpus: Gpus(0),
            gpu: vec![],
        };
        let batch = BatchSpec { command: vec!["true".into()], image: None, groups: vec![group], launcher: None };
        let spec = Arc::new(WorkloadSpec { batch: Some(batch), ..WorkloadSpec::default() });
        let submit = Command::Submit { key: key.clone(), uid: Uid(7), spec: spec.clone() };
        let mut state = State::default();
        state.apply(LogIndex(1), &submit, UnixMs(1)).outcome.unwrap();
        state.apply(LogIndex(2), &Command::Delete { key: key.clone() }, UnixMs(2)).outcome.unwrap();
        let copy = state.apply(LogIndex(3), &submit, UnixMs(3));
        assert_eq!(copy.outcome, Ok(Outcome::Submitted { version: LogIndex(3), existed: true }));
        assert!(state.workloads.is_empty());
        // The name can be used again.
        let other = Command::Submit { key, uid: Uid(8), spec };
        let outcome = state.apply(LogIndex(4), &other, UnixMs(4)).outcome;
        assert_eq!(outcome, Ok(Outcome::Submitted { version: LogIndex(4), existed: false }));
    }
}
