//! Follows the owners of new pods up to the attempt's object. The objects in between lack its labels, so no watch shows
//! them.

use std::collections::BTreeSet;

use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::lineage::{owners, trace};
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::observe::store::AttemptObjects;

/// Returns the attempt's objects with only its own pods.
pub(super) async fn own_objects(
    context: &AttemptContext,
    manifests: &Manifests,
) -> Result<AttemptObjects, RequestError> {
    let seen = &context.shared.seen;
    let mut objects = seen.objects(context.attempt);
    if let Some((defined, root)) = manifests.defined.as_deref().zip(manifests.uid.as_deref()) {
        let api = context.api();
        let get = |kind, name: String| async move {
            let found = api.send(api.objects(kind, Some(&manifests.namespace)).get_metadata_opt(&name)).await?;
            Ok::<_, RequestError>(found.map(|found| found.metadata))
        };
        let mut lineage = objects.lineage.clone();
        for owner in owners(&objects).filter(|owner| owner.uid != root) {
            if !lineage.contains_key(&owner.uid) {
                let ancestry = Box::pin(trace(defined, owner, root, get)).await?;
                // Recorded at once: this future may be dropped, and a large gang has many owners.
                seen.note_owner(context.attempt, &owner.uid, ancestry.clone());
                lineage.insert(owner.uid.clone(), ancestry);
            }
        }
        let in_use: BTreeSet<&String> = owners(&objects).map(|owner| &owner.uid).collect();
        if lineage.len() > 2 * in_use.len() {
            seen.retain_owners(context.attempt, |uid| in_use.contains(uid));
        }
        objects.lineage = lineage;
    }
    retain_own_pods(manifests, &mut objects);
    Ok(objects)
}

/// Removes the pods that neither the agent nor a controller of the attempt's objects has created, and a copy that has
/// taken the place of its main object.
pub(crate) fn retain_own_pods(manifests: &Manifests, objects: &mut AttemptObjects) {
    objects.owners.retain(|(kind, name), owner| !manifests.is_copy(*kind, name, owner["uid"].as_str()));
    kinds::hook_named(manifests.hook_name).retain_own_pods(manifests, objects);
}
