//! Tells an object's pods by the chain of their owners. Names can be used again and labels can be copied, but UIDs can't.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::runtime::layout::definition::Defined;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pods::has_gate;
use crate::runtime::observe::ancestry::{Ancestry, Lineage};
use crate::runtime::observe::store::AttemptObjects;

/// The longest chain of owners. That of a LeaderWorkerSet's workers has three objects below it.
pub(crate) const MAX_DEPTH: usize = 8;

/// Returns the owner that has created an object.
fn controller_of(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    let owners = metadata.owner_references.as_deref()?;
    owners.iter().find(|owner| owner.controller == Some(true)).or(owners.first())
}

/// Returns true if a pod is the attempt's object, or descends from it.
pub(crate) fn is_own(manifests: &Manifests, lineage: &Lineage, pod: &Pod) -> bool {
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
pub(crate) fn owners(objects: &AttemptObjects) -> impl Iterator<Item = &OwnerReference> {
    let pods = objects.pods.values().chain(objects.incidents.iter().map(|incident| &incident.pod));
    pods.filter_map(|pod| controller_of(&pod.metadata))
}

/// Follows the chain that begins at `first` up to the object with the UID `root`. `get` reads an owner by its name.
pub(crate) async fn trace<E, F: Future<Output = Result<Option<ObjectMeta>, E>>>(
    defined: &Defined,
    first: &OwnerReference,
    root: &str,
    get: impl Fn(Kind, String) -> F,
) -> Result<Ancestry, E> {
    let mut owner = first.clone();
    let mut first_kind = None;
    for _ in 0..MAX_DEPTH {
        let Some(kind) = defined.child(&owner.api_version, &owner.kind) else {
            let is_unlisted = owner.kind != defined.kind.kind;
            return Ok(Ancestry::Foreign(is_unlisted.then(|| format!("{} ({})", owner.kind, owner.api_version))));
        };
        let first_kind = *first_kind.get_or_insert(kind);
        let Some(found) = get(kind, owner.name).await?.filter(|found| found.uid == Some(owner.uid)) else {
            return Ok(Ancestry::Gone);
        };
        match controller_of(&found) {
            Some(next) if next.uid == root => return Ok(Ancestry::Own(first_kind)),
            Some(next) => owner = next.clone(),
            None => break,
        }
    }
    Ok(Ancestry::Foreign(None))
}
