//! The GPU models that a specification names. New hardware has names that only the fleet knows.

use std::collections::BTreeSet;

use super::{SpecError, WorkloadSpec};
use crate::sku::Sku;

impl WorkloadSpec {
    /// Returns true if it names a model whose meaning depends on the fleet.
    pub fn names_unlisted_model(&self) -> bool {
        let mut groups = self.section().into_iter().flat_map(|section| section.groups);
        groups.any(|group| !group.gpu.iter().all(Sku::is_listed))
    }

    /// Replaces the names of models by those that the fleet uses. Returns an error for each unknown one.
    pub fn resolve_models(&mut self, fleet: &BTreeSet<Sku>) -> Vec<SpecError> {
        let Some((hook, section)) = self.section_hook().zip(self.section()) else { return vec![] };
        let field = section.groups_field;
        let mut unknown = vec![];
        for (position, group) in hook.section_mut(self).into_iter().flat_map(|section| section.groups).enumerate() {
            let path = field.entry(position);
            for (index, model) in group.gpu.iter_mut().enumerate() {
                match model.in_fleet(fleet) {
                    Ok(found) => *model = found,
                    Err(e) => unknown.push(SpecError { field: format!("{path}.gpu[{index}]"), problem: e.to_string() }),
                }
            }
        }
        unknown
    }
}
