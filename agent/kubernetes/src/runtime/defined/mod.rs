//! Follows objects whose kind is described by a definition. Pure.
//!
//! Their operators create, replace and restart pods within the attempt. The gate gives each pod a member, so there are
//! never more than the attempt holds.

pub(super) mod lineage;
pub(super) mod outcome;
pub(super) mod report;
#[cfg(test)]
mod tests;
pub(super) mod waits;

use std::collections::BTreeSet;

use protocol::ids::GroupName;
use protocol::kinds::KindSpec;
use serde_json::{Value, json};

use super::kinds::{Kind, Manifest};
use super::manifests::Manifests;
use super::observed::AttemptObjects;

/// The parts of its definition that an attempt keeps.
#[derive(Debug, Clone, PartialEq)]
pub struct Defined {
    pub kind: KindSpec,
    /// The groups whose pods are created only after others.
    pub later_groups: BTreeSet<GroupName>,
}

impl Defined {
    pub(super) fn is_serving(&self) -> bool {
        self.kind.serving.is_some()
    }

    /// Returns the kind of an owner that may stand between the object and its pods.
    pub(super) fn child(&self, api_version: &str, kind: &str) -> Option<Kind> {
        self.kind.children.iter().find(|child| child.api_version == api_version && child.kind == kind).map(Kind::named)
    }
}

/// Returns an attempt's object with only its status, or `null` if no watch has reported it.
pub(super) fn observed_root(manifests: &Manifests, objects: &AttemptObjects) -> Value {
    match manifests.root() {
        Some(Manifest { kind: Kind::Pod, name, .. }) => objects.pods.get(name).map(|pod| json!({"status": pod.status})),
        Some(root) => objects.owner(root.kind, &root.name).cloned(),
        None => None,
    }
    .unwrap_or_default()
}
