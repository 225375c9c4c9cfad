//! The GPU models that a specification names. New hardware has names that only the fleet knows.

use std::collections::BTreeSet;

use super::{GroupSpec, SpecError, WorkloadSpec};
use crate::sku::Sku;

impl WorkloadSpec {
    /// Returns true if it names a model whose meaning depends on the fleet.
    pub fn names_unlisted_model(&self) -> bool {
        let workers = self.ray.iter().flat_map(|ray| &ray.workers);
        let groups = workers.chain(self.batch.iter().flat_map(|batch| &batch.groups));
        let mut groups = groups.chain(self.spark.iter().map(|spark| &spark.executors));
        groups.any(|group| !group.gpu.iter().all(Sku::is_listed))
    }

    /// Replaces the names of models by those that the fleet uses. Returns an error for each unknown one.
    pub fn resolve_models(&mut self, fleet: &BTreeSet<Sku>) -> Vec<SpecError> {
        let mut unknown = vec![];
        let mut resolve = |path: String, group: &mut GroupSpec| {
            for (index, model) in group.gpu.iter_mut().enumerate() {
                match model.in_fleet(fleet) {
                    Ok(found) => *model = found,
                    Err(e) => unknown.push(SpecError { field: format!("{path}.gpu[{index}]"), problem: e.to_string() }),
                }
            }
        };
        for (index, group) in self.ray.iter_mut().flat_map(|ray| &mut ray.workers).enumerate() {
            resolve(format!("spec.ray.workers[{index}]"), group);
        }
        for (index, group) in self.batch.iter_mut().flat_map(|batch| &mut batch.groups).enumerate() {
            resolve(format!("spec.batch.groups[{index}]"), group);
        }
        if let Some(spark) = &mut self.spark {
            resolve("spec.spark.executors".into(), &mut spark.executors);
        }
        unknown
    }
}
