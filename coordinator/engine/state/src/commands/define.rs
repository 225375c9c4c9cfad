//! Adds, changes and deletes the definitions of kinds, and training runtimes.

use std::sync::Arc;

use protocol::ids::DefinitionName;
use protocol::kinds::{KindSpec, RUNTIME_KIND, RuntimeSpec, WORKLOAD_KIND, group_of};

use super::context::CommandContext;
use super::edit::invalid;
use super::set_pool::check_expected;
use super::{Expect, Outcome, Refusal};
use crate::definitions::{Definitions, MAX_DEFINITIONS, StoredKind, StoredRuntime};

impl CommandContext<'_> {
    pub(super) fn set_kind(
        &mut self,
        name: &DefinitionName,
        spec: &Arc<KindSpec>,
        expect: Expect,
    ) -> Result<Outcome, Refusal> {
        let all = &self.state.definitions.kinds;
        let before = all.get(name).map(|kind| (kind.spec == *spec, kind.version, kind.created_at));
        let current =
            before.map(|(is_same, version, _)| (is_same && self.keeps_metadata(WORKLOAD_KIND, name.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("kind {name}"))? {
            return Ok(Outcome::Set { version });
        }
        if name.as_str() != spec.name() {
            return Err(invalid("metadata.name", &format!("write {}, the name of the kind's CRD", spec.name())));
        }
        let is_twin = |other: &StoredKind| {
            other.spec.kind == spec.kind && group_of(&other.spec.api_version) == group_of(&spec.api_version)
        };
        if let Some((twin, _)) = all.iter().find(|(other, stored)| *other != name && is_twin(stored)) {
            return Err(invalid("spec.kind", &format!("{twin} already defines it: change or delete that")));
        }
        check_room(all.len(), before.is_some())?;
        let created_at = before.map_or(self.now, |(.., created_at)| created_at);
        let stored = StoredKind { spec: spec.clone(), created_at, version: self.index };
        self.definitions().kinds.insert(name.clone(), stored);
        self.store_metadata(WORKLOAD_KIND, name.as_str(), before.map(|(is_same, ..)| is_same));
        Ok(Outcome::Set { version: self.index })
    }

    pub(super) fn set_runtime(
        &mut self,
        name: &DefinitionName,
        spec: &Arc<RuntimeSpec>,
        expect: Expect,
    ) -> Result<Outcome, Refusal> {
        let all = &self.state.definitions.runtimes;
        let before = all.get(name).map(|runtime| (runtime.spec == *spec, runtime.version, runtime.created_at));
        let current =
            before.map(|(is_same, version, _)| (is_same && self.keeps_metadata(RUNTIME_KIND, name.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("training runtime {name}"))? {
            return Ok(Outcome::Set { version });
        }
        check_room(all.len(), before.is_some())?;
        let created_at = before.map_or(self.now, |(.., created_at)| created_at);
        let stored = StoredRuntime { spec: spec.clone(), created_at, version: self.index };
        self.definitions().runtimes.insert(name.clone(), stored);
        self.store_metadata(RUNTIME_KIND, name.as_str(), before.map(|(is_same, ..)| is_same));
        Ok(Outcome::Set { version: self.index })
    }

    pub(super) fn delete_kind(&mut self, name: &DefinitionName) -> Result<Outcome, Refusal> {
        if !self.state.definitions.kinds.contains_key(name) {
            return Err(Refusal::Missing { what: format!("kind {name}") });
        }
        self.definitions().kinds.remove(name);
        self.remove_metadata(WORKLOAD_KIND, name.as_str());
        Ok(Outcome::Done)
    }

    pub(super) fn delete_runtime(&mut self, name: &DefinitionName) -> Result<Outcome, Refusal> {
        if !self.state.definitions.runtimes.contains_key(name) {
            return Err(Refusal::Missing { what: format!("training runtime {name}") });
        }
        self.definitions().runtimes.remove(name);
        self.remove_metadata(RUNTIME_KIND, name.as_str());
        Ok(Outcome::Done)
    }

    /// Returns the definitions for a change.
    fn definitions(&mut self) -> &mut Definitions {
        self.definitions_changed();
        let definitions = Arc::make_mut(&mut self.state.definitions);
        definitions.version = self.index;
        definitions
    }
}

fn check_room(count: usize, exists: bool) -> Result<(), Refusal> {
    match exists || count < MAX_DEFINITIONS {
        true => Ok(()),
        false => Err(invalid("metadata.name", &format!("the limit of {MAX_DEFINITIONS} is reached: delete some"))),
    }
}
