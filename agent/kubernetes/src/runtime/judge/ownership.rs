//! Tells the pods of an attempt from others with its labels: whoever can create Jobs or pods chooses
//! their labels, but a pod's controller is the one that created it. Pure.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::lineage;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pods::name_of;
use crate::runtime::observe::ancestry::Ancestry;
use crate::runtime::observe::store::AttemptObjects;

/// Keeps the pods whose chain of owners leads to the submitted object.
pub(super) fn retain_descendants(manifests: &Manifests, objects: &mut AttemptObjects) {
    let AttemptObjects { pods, incidents, lineage, .. } = objects;
    pods.retain(|_, pod| lineage::is_own(manifests, lineage, pod));
    incidents.retain(|pod| lineage::is_own(manifests, lineage, pod));
}

/// Keeps the pods that one of the attempt's objects or of these other `creators` has created. A pod that is a creator
/// stays too.
pub(crate) fn retain_created_by(
    manifests: &Manifests,
    objects: &mut AttemptObjects,
    mut creators: Vec<(Kind, String)>,
) {
    creators.extend(manifests.owners().map(|owner| (owner.kind, owner.name.clone())));
    let find_creator =
        |kind: &str, name: &str| creators.iter().find(|creator| creator.0.name() == kind && creator.1 == name);
    let is_creator = |owner: &OwnerReference| match find_creator(&owner.kind, &owner.name) {
        Some((kind, name)) => !manifests.is_copy(*kind, name, Some(&owner.uid)),
        None => false,
    };
    let is_own = |pod: &Pod| {
        find_creator(Kind::Pod.name(), name_of(pod)).is_some()
            || pod.metadata.owner_references.iter().flatten().any(is_creator)
    };
    objects.pods.retain(|_, pod| is_own(pod));
    objects.incidents.retain(is_own);
}

/// Returns the submitted object by its name, and the known owners below it by their UIDs.
pub(super) fn root_and_children(manifests: &Manifests, objects: &AttemptObjects) -> Vec<(Kind, String)> {
    let mut owners = Vec::from_iter(manifests.root().map(|root| (root.kind, root.name.clone())));
    for (uid, ancestry) in &objects.lineage {
        if let Ancestry::Own(kind) = ancestry {
            owners.push((*kind, uid.clone()));
        }
    }
    owners
}
