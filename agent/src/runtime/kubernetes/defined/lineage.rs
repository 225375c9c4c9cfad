//! Tells an object's pods by the chain of their owners. Names can be used again and labels can be copied, but UIDs can't.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::super::kinds::Kind;
use super::super::manifests::Manifests;
use super::super::observed::AttemptObjects;
use super::super::pods::has_gate;

/// The known owners of an attempt's pods, by UID.
pub type Lineage = BTreeMap<String, Ancestry>;

/// The relation of a pod's owner to the attempt's object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ancestry {
    /// It descends from that object.
    Own(Kind),
    /// Its chain ends elsewhere, or leads through this kind, which the definition does not list.
    Foreign(Option<String>),
    /// It was deleted before its chain could be followed.
    Gone,
}

/// Returns the owner that has created an object.
pub(in super::super) fn controller_of(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    let owners = metadata.owner_references.as_deref()?;
    owners.iter().find(|owner| owner.controller == Some(true)).or(owners.first())
}

/// Returns true if a pod is the attempt's object, or descends from it.
pub(in super::super) fn is_own(manifests: &Manifests, lineage: &Lineage, pod: &Pod) -> bool {
    let Some(root) = manifests.uid.as_deref() else { return false };
    let Some(owner) = controller_of(&pod.metadata) else { return pod.metadata.uid.as_deref() == Some(root) };
    match lineage.get(&owner.uid) {
        Some(Ancestry::Own(_)) => true,
        // It may still use a member, but it never gets one.
        Some(Ancestry::Gone) => !has_gate(pod),
        Some(Ancestry::Foreign(_)) | None => owner.uid == root,
    }
}

/// Returns the owners of all pods that have the attempt's label, or had it.
pub(in super::super) fn owners(objects: &AttemptObjects) -> impl Iterator<Item = &OwnerReference> {
    let pods = objects.pods.values().chain(objects.incidents.iter().map(|incident| &incident.pod));
    pods.filter_map(|pod| controller_of(&pod.metadata))
}
