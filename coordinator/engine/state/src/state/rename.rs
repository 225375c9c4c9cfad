//! Moves an ended workload to another name, so that a rerun can take its own. Its UID stays, and with it its logs and
//! its usage.

use std::sync::Arc;

use protocol::ids::{WorkloadKey, WorkloadName};

use super::State;

/// The characters of a name that leave room for the suffix of an earlier run.
const KEPT_OF_NAME: usize = 52;

impl State {
    /// Returns the first unused name for an earlier run of a workload, such as `train-run1`.
    pub(crate) fn name_for_earlier_run(&self, key: &WorkloadKey) -> WorkloadKey {
        let stem: String = key.name.as_str().chars().take(KEPT_OF_NAME).collect();
        let stem = stem.trim_end_matches(['.', '-']);
        let names = (1u64..).filter_map(|run| WorkloadName::new(format!("{stem}-run{run}")).ok());
        let is_unused = |key: &WorkloadKey| self.find(key).is_none() && !self.indices.dependents.contains_key(key);
        names.map(|name| key.sibling(&name)).find(is_unused).expect("there are more names than workloads")
    }

    /// Renames an ended workload within its namespace. No workload may have the new name.
    pub(crate) fn rename(&mut self, from: &WorkloadKey, to: &WorkloadKey) {
        let Some(mut shared) = self.workloads.remove(from) else { return self.rename_archived(from, to) };
        self.indices.remove(&shared);
        let workload = Arc::make_mut(&mut shared);
        workload.key = to.clone();
        // To watchers, it is a new object.
        workload.created = self.applied;
        workload.version = self.applied;
        self.indices.insert(workload);
        self.by_uid.insert(workload.uid, to.clone());
        let tasks = workload.task_keys().into_iter().flat_map(|keys| self.workloads.range(keys));
        for key in Vec::from_iter(tasks.map(|(key, _)| key.clone())) {
            if let Some(task) = &mut Arc::make_mut(&mut self.workloads[&key]).task {
                Arc::make_mut(task).parent = to.name.clone();
            }
        }
        self.workloads.insert(to.clone(), shared);
    }
}
