//! The definitions of kinds, and the fleet's training runtimes. Both decide what runs in every namespace.

use std::sync::Arc;

use engine::State;
use engine::commands::{Command, DeletionTarget, Expect, Refusal};
use protocol::access::Role;
use protocol::api::Metadata;
use protocol::ids::{DefinitionName, LogIndex, UnixMs};
use protocol::kinds::{KindObject, KindSpec, RUNTIME_API, RUNTIME_KIND, RuntimeObject, RuntimeSpec, WORKLOAD_KIND};
use protocol::workload::SpecError;

use super::{ConfigObject, ConfigView, Stored, object_fields};
use crate::routes::Needs;

impl ConfigObject for KindObject {
    const KIND: &'static str = WORKLOAD_KIND;
    const PATH: &'static str = "workloadkinds";
    const WRITERS: Needs = Needs::Everywhere(Role::Admin);
    type Name = DefinitionName;
    object_fields!(KindSpec, ());

    fn problems(spec: &KindSpec) -> Vec<SpecError> {
        // The engine compares the name.
        spec.problems(&spec.name())
    }

    fn all(state: &State) -> impl Iterator<Item = Stored<'_, Self>> {
        state.definitions.kinds.iter().map(|(name, kind)| stored(name, &*kind.spec, kind.created_at, kind.version))
    }

    fn find<'a>(state: &'a State, name: &'a DefinitionName) -> Result<Stored<'a, Self>, Refusal> {
        find(state, name)
    }

    fn status(_: &ConfigView<'_>, _: &Stored<'_, Self>) -> Option<()> {
        None
    }

    fn set(name: DefinitionName, spec: KindSpec, expect: Expect) -> Command {
        Command::SetKind { name, spec: Arc::new(spec), expect }
    }

    fn delete(name: DefinitionName) -> (DeletionTarget, Command) {
        delete(DeletionTarget::Kind(name))
    }

    fn describe(name: &DefinitionName) -> String {
        format!("kind {name}")
    }
}

impl ConfigObject for RuntimeObject {
    const KIND: &'static str = RUNTIME_KIND;
    const API_VERSION: &'static str = RUNTIME_API;
    const PATH: &'static str = "clustertrainingruntimes";
    const WRITERS: Needs = Needs::Everywhere(Role::Admin);
    type Name = DefinitionName;
    object_fields!(RuntimeSpec, ());

    fn problems(spec: &RuntimeSpec) -> Vec<SpecError> {
        spec.problems()
    }

    fn all(state: &State) -> impl Iterator<Item = Stored<'_, Self>> {
        state.definitions.runtimes.iter().map(|(name, one)| stored(name, &*one.spec, one.created_at, one.version))
    }

    fn find<'a>(state: &'a State, name: &'a DefinitionName) -> Result<Stored<'a, Self>, Refusal> {
        find(state, name)
    }

    fn status(_: &ConfigView<'_>, _: &Stored<'_, Self>) -> Option<()> {
        None
    }

    fn set(name: DefinitionName, spec: RuntimeSpec, expect: Expect) -> Command {
        Command::SetRuntime { name, spec: Arc::new(spec), expect }
    }

    fn delete(name: DefinitionName) -> (DeletionTarget, Command) {
        delete(DeletionTarget::Runtime(name))
    }

    fn describe(name: &DefinitionName) -> String {
        format!("training runtime {name}")
    }
}

fn stored<'a, T: ConfigObject>(name: &'a T::Name, spec: &'a T::Spec, at: UnixMs, version: LogIndex) -> Stored<'a, T> {
    Stored { name, spec, created_at: Some(at), version }
}

fn find<'a, T>(state: &'a State, name: &DefinitionName) -> Result<Stored<'a, T>, Refusal>
where
    T: ConfigObject<Name = DefinitionName>,
{
    T::all(state).find(|stored| stored.name == name).ok_or_else(|| Refusal::Missing { what: T::describe(name) })
}

fn delete(what: DeletionTarget) -> (DeletionTarget, Command) {
    (what.clone(), Command::DeleteExactly { what, version: None })
}
