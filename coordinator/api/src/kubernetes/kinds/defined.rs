//! The kinds that are made from definitions: the built-in ones, and those that administrators have added.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use coordinator::handle::Consistency;
use engine::definitions::Definitions;
use protocol::kinds::{Hook, KindColumn, KindSpec, group_of, is_custom_group};

use super::super::format::{Cell, Column};
use super::super::views::{PHASE_FIELD, Projection, job_phase};
use super::table::NATIVE;
use super::{KINDS, Kind, Store, Verb};
use crate::Api;
use crate::errors::ApiError;

const OF_SCALE: [Verb; 3] = [Verb::GetScale, Verb::UpdateScale, Verb::PatchScale];

/// Stands for all added kinds in routes.
pub static ADDED: LazyLock<Kind> = LazyLock::new(|| Kind {
    api_version: "{group}/{version}",
    plural: "{plural}",
    verbs: [NATIVE.verbs, &OF_SCALE].concat().leak(),
    ..NATIVE
});

impl Kind {
    /// Makes the kind of a definition. It is never freed.
    pub(super) fn of(definition: &'static KindSpec) -> &'static Self {
        let column = |column: &'static KindColumn| {
            let cell = match &column.field {
                Some(field) if column.number => Cell::Integer(field.as_str()),
                Some(field) => Cell::Text(field.as_str()),
                None if definition.hook == Some(Hook::Job) => Cell::Of(|job| job_phase(job).into()),
                None => Cell::Text(PHASE_FIELD),
            };
            Column { name: &column.name, cell, is_wide: column.wide }
        };
        let can_scale = definition.serving.as_ref().is_some_and(|serving| serving.replicas.is_some());
        Box::leak(Box::new(Self {
            api_version: &definition.api_version,
            name: &definition.kind,
            plural: &definition.plural,
            short_names: Vec::from_iter(definition.short_names.iter().map(String::as_str)).leak(),
            verbs: if can_scale { ADDED.verbs } else { NATIVE.verbs },
            store: Store::Workloads(Projection::Native(definition)),
            columns: match definition.columns.is_empty() {
                true => &[Column { name: "State", cell: Cell::Text(PHASE_FIELD), is_wide: false }],
                false => Vec::from_iter(definition.columns.iter().map(column)).leak(),
            },
            ..NATIVE
        }))
    }
}

/// Returns the kind of an added definition. Watches and errors outlive a change of it, so each distinct definition stays
/// in memory, which costs a few kilobytes for each change that an administrator makes.
fn intern(definition: &KindSpec) -> &'static Kind {
    type Interned = (&'static KindSpec, &'static Kind);
    static KNOWN: LazyLock<Mutex<HashMap<String, Vec<Interned>>>> = LazyLock::new(Mutex::default);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let versions = known.entry(definition.name()).or_default();
    if let Some((_, kind)) = versions.iter().rev().find(|(spec, _)| *spec == definition) {
        return kind;
    }
    let spec = &*Box::leak(Box::new(definition.clone()));
    let kind = Kind::of(spec);
    versions.push((spec, kind));
    kind
}

async fn definitions(api: &Api, consistency: Consistency) -> Result<Arc<Definitions>, ApiError> {
    api.read(consistency, |view| view.state.definitions.clone()).await
}

/// Returns all kinds that this replica serves.
pub async fn all_kinds(api: &Api) -> Result<Vec<&'static Kind>, ApiError> {
    let added = definitions(api, Consistency::Stale).await?;
    Ok(KINDS.iter().copied().chain(added.kinds.values().map(|kind| intern(&kind.spec))).collect())
}

/// Finds an added kind by its names in a path.
pub async fn added_kind(api: &Api, api_version: &str, plural: &str) -> Result<Option<&'static Kind>, ApiError> {
    if !is_custom_group(group_of(api_version)) {
        return Ok(None);
    }
    // It may just have been added through another replica.
    for consistency in [Consistency::Stale, Consistency::Linearizable] {
        let added = definitions(api, consistency).await?;
        let mut all = added.kinds.values().map(|kind| &kind.spec);
        if let Some(found) = all.find(|spec| spec.api_version == api_version && spec.plural == plural) {
            return Ok(Some(intern(found)));
        }
    }
    Ok(None)
}
