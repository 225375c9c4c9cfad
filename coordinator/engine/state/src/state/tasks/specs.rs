//! The specification that the tasks of a parent share. It is derived from the parent's, and never stored.

use std::sync::Arc;

use protocol::ids::WorkloadKey;
use protocol::workload::WorkloadSpec;
use record::{Fault, Reader, Record, Schema, Writer};

use crate::state::{State, Workload};

/// Stores the specification of a workload, or an empty one for a task.
pub fn write(spec: &Arc<WorkloadSpec>, to: &mut Writer) {
    if spec.is_of_task { WorkloadSpec::default().write(to) } else { spec.write(to) }
}

pub fn read(from: &mut Reader<'_>) -> Result<Arc<WorkloadSpec>, Fault> {
    Record::read(from)
}

pub fn describe(schema: &mut Schema) -> String {
    <Arc<WorkloadSpec>>::describe(schema)
}

impl Workload {
    /// Derives the specification of its tasks from its own.
    pub(crate) fn derive_task_spec(&mut self) {
        if let Some(tasks) = &mut self.tasks {
            let tasks = Arc::make_mut(tasks);
            tasks.spec = Arc::new(self.spec.for_tasks());
            tasks.derive_variants();
        }
    }

    /// Gives a task the specification that [`State::task_spec`] returns.
    pub fn inherit(&mut self, spec: Arc<WorkloadSpec>) {
        self.spec = spec;
        self.fit_gang_to_remainder();
    }

    /// Completes the record of an archived task, which lacks its specification. Its parent may have been renamed since.
    pub fn inherit_from(&mut self, parent: &Workload) {
        let Some((tasks, task)) = parent.tasks.as_ref().zip(self.task.as_mut()) else { return };
        Arc::make_mut(task).parent = parent.key.name.clone();
        self.inherit(tasks.spec_of(self.variant));
    }
}

impl State {
    /// Returns the specification of the task with this name, if it is in memory.
    pub fn task_spec(&self, task: &WorkloadKey) -> Option<Arc<WorkloadSpec>> {
        let variant = self.workload(task).and_then(|task| task.variant);
        Some(self.parent_of(task)?.tasks.as_ref()?.spec_of(variant))
    }

    /// Gives the tasks of a decoded state their specifications. Returns a task that has no parent, if there is one.
    pub(in crate::state) fn restore_task_specs(&mut self) -> Result<(), WorkloadKey> {
        let parents: Vec<_> = self.workloads().filter(|w| w.tasks.is_some()).map(|w| w.key.clone()).collect();
        for key in parents {
            Arc::make_mut(&mut self.workloads[&key]).derive_task_spec();
        }
        let tasks: Vec<_> =
            self.workloads().filter_map(|w| w.parent_key().map(|parent| (w.key.clone(), parent))).collect();
        for (key, parent) in tasks {
            let Some(tasks) = self.workload(&parent).and_then(|parent| parent.tasks.as_ref()) else { return Err(key) };
            let spec = tasks.spec_of(self.workloads[&key].variant);
            Arc::make_mut(&mut self.workloads[&key]).inherit(spec);
        }
        Ok(())
    }
}
