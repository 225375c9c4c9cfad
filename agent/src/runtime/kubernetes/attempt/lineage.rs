//! Follows the owners of new pods up to the attempt's object. The objects in between lack its labels, so no watch shows
//! them.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::super::api_client::RequestError;
use super::super::defined::Defined;
use super::super::defined::lineage::{Ancestry, controller_of, owners};
use super::super::manifests::Manifests;
use super::super::observed::AttemptObjects;
use super::super::ownership::retain_own_pods;
use super::context::AttemptContext;

/// The longest chain of owners. That of a LeaderWorkerSet's workers has three objects below it.
const MAX_DEPTH: usize = 8;

/// Returns the attempt's objects with only its own pods.
pub(super) async fn own_objects(
    context: &AttemptContext,
    manifests: &Manifests,
) -> Result<AttemptObjects, RequestError> {
    let seen = &context.shared.seen;
    let mut objects = seen.objects(context.attempt);
    if let Some((defined, root)) = manifests.defined.as_deref().zip(manifests.uid.as_deref()) {
        let mut lineage = objects.lineage.clone();
        for owner in owners(&objects).filter(|owner| owner.uid != root) {
            if !lineage.contains_key(&owner.uid) {
                let ancestry = Box::pin(trace(context, (defined, manifests), owner, root)).await?;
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

async fn trace(
    context: &AttemptContext,
    (defined, manifests): (&Defined, &Manifests),
    first: &OwnerReference,
    root: &str,
) -> Result<Ancestry, RequestError> {
    let api = context.api();
    let mut owner = first.clone();
    let mut first_kind = None;
    for _ in 0..MAX_DEPTH {
        let Some(kind) = defined.child(&owner.api_version, &owner.kind) else {
            let is_unlisted = owner.kind != defined.kind.kind;
            return Ok(Ancestry::Foreign(is_unlisted.then(|| format!("{} ({})", owner.kind, owner.api_version))));
        };
        let first_kind = *first_kind.get_or_insert(kind);
        let found = api.send(api.objects(kind, Some(&manifests.namespace)).get_metadata_opt(&owner.name)).await?;
        let Some(found) = found.filter(|found| found.metadata.uid.as_ref() == Some(&owner.uid)) else {
            return Ok(Ancestry::Gone);
        };
        match controller_of(&found.metadata) {
            Some(next) if next.uid == root => return Ok(Ancestry::Own(first_kind)),
            Some(next) => owner = next.clone(),
            None => break,
        }
    }
    Ok(Ancestry::Foreign(None))
}
