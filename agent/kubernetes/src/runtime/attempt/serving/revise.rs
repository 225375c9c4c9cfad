//! Applies new revisions of a manifest to the attempt's object. Its operator then rolls them out.

use std::convert::Infallible;
use std::time::Duration;

use protocol::control::{AttemptState, GroupPlacement, LaunchOrder};
use protocol::placement::{all_members, members};
use protocol::workload::NativeManifest;
use serde_json::Value;

use super::super::super::api_client::RequestError;
use super::super::super::api_client::writes::UnknownFields;
use super::super::super::failure::{infrastructure, message_of};
use super::super::super::kinds::{Kind, Manifest};
use super::super::super::labels::{REVISION, attempt_selector};
use super::super::super::manifests::{Manifests, revised, revision_mark, with_counts_of};
use super::super::super::records::AttemptRecord;
use super::super::context::AttemptContext;
use super::super::{launch, objects};

/// The time after which a revision that was refused is tried again. Rights and quotas may have changed.
const RETRY_TIME: Duration = Duration::from_secs(30);
/// How often an update is repeated at once after a conflict.
const QUIET_CONFLICTS: u32 = 5;

/// Runs for as long as the attempt lives.
pub(in super::super) async fn run(context: &AttemptContext, manifests: &Manifests) -> Infallible {
    let mut rollouts = context.rollout.subscribe();
    loop {
        let sized_by = rollouts.borrow_and_update().sized_by;
        let problem = Box::pin(step(context, manifests)).await.err().map(|state| message_of(&state).to_owned());
        let pause = if problem.is_some() { RETRY_TIME } else { Duration::MAX };
        if let Some(problem) = &problem {
            tracing::warn!(attempt = %context.attempt, problem, "an object does not have its latest revision");
        }
        context.rollout.send_modify(|rollout| rollout.problem = problem);
        let _ =
            tokio::time::timeout(pause, async { drop(rollouts.wait_for(|now| now.sized_by != sized_by).await) }).await;
    }
}

async fn step(context: &AttemptContext, launched: &Manifests) -> Result<(), AttemptState> {
    let Some(record) = context.shared.records.get(context.attempt) else { return Ok(()) };
    let Some(order) = record.current_order() else { return Ok(()) };
    let Some((manifest, root)) = order.spec.manifest.as_ref().zip(launched.root()) else { return Ok(()) };
    let live = read(context, launched, root).await?;
    if live["metadata"]["annotations"][REVISION] == revision_mark(manifest) {
        return Ok(());
    }
    let Some(placement) = placement_for_layout(manifest, &order.placement) else { return Ok(()) };
    let order = LaunchOrder { placement, ..order.clone() };
    let new = lay_out(context, &record, &order).await?;
    let Some(wanted) = new.root() else { return Ok(()) };
    objects::try_pods(context, &new).await?;
    // A new group may have a template for its claims.
    for other in new.objects.iter().filter(|other| other.kind != root.kind) {
        objects::create_one(context, &new, other).await?;
    }
    if new.defined.as_ref().is_some_and(|defined| defined.child("ray.io/v1", Kind::RayCluster.name()).is_some()) {
        update(context, "its RayCluster can't be resized", || resize_ray_clusters(context, &new.namespace, wanted))
            .await?;
    }
    let api = context.api();
    let replace = || async {
        // The operator may have written the status since.
        let live = api.send(api.objects(root.kind, Some(&new.namespace)).get(&root.name)).await?;
        let mut object = revised(serde_json::to_value(live).unwrap_or_default(), wanted.object.clone());
        object["metadata"]["uid"] = launched.uid.clone().into();
        api.replace(&new.namespace, &Manifest { object, ..root.clone() }, UnknownFields::Reject).await
    };
    update(context, &format!("{} {} can't be updated", root.kind, root.name), replace).await?;
    tracing::info!(attempt = %context.attempt, revision = manifest.revision(), "an object gets a new revision");
    read(context, launched, root).await.map(drop)
}

async fn resize_ray_clusters(
    context: &AttemptContext,
    namespace: &str,
    service: &Manifest,
) -> Result<(), RequestError> {
    let api = context.api();
    for listed in api.list(Kind::RayCluster, Some(namespace), &attempt_selector(context.attempt)).await? {
        let name = listed.metadata.name.unwrap_or_default();
        let cluster = api.send(api.objects(Kind::RayCluster, Some(namespace)).get(&name)).await?;
        if let Some(object) = with_counts_of(&service.object, serde_json::to_value(cluster).unwrap_or_default()) {
            api.replace(namespace, &Manifest { kind: Kind::RayCluster, name, object }, UnknownFields::Reject).await?;
        }
    }
    Ok(())
}

/// Returns a placement with nodes for each group, or `None` while a new group waits for its first member: until then its GPU
/// model is unknown, and no old pod may have to go. A group that fits into the place of its predecessor need not wait,
/// unless that is the attempt's only member, which is never given back.
fn placement_for_layout(manifest: &NativeManifest, placement: &[GroupPlacement]) -> Option<Vec<GroupPlacement>> {
    let mut all = placement.to_vec();
    for need in manifest.gang().into_iter().flat_map(|gang| &gang.groups) {
        if !placement.iter().any(|placed| placed.group == need.name && members(placed) > 0) {
            let old =
                manifest.predecessor(need, placement).filter(|old| members(old) > 0 && all_members(placement) > 1)?;
            all.retain(|placed| placed.group != need.name);
            all.push(GroupPlacement { group: need.name.clone(), each: need.each, ..old.clone() });
        }
    }
    Some(all)
}

/// Repeats an update that an operator's own write has overtaken. That is too common to be reported as a wait.
async fn update<T, F>(context: &AttemptContext, what: &str, request: impl Fn() -> F) -> Result<T, AttemptState>
where
    F: Future<Output = Result<T, RequestError>>,
{
    let quietly = || async {
        for _ in 0..QUIET_CONFLICTS {
            match request().await {
                Err(error) if error.is_conflict() => {}
                result => return result,
            }
        }
        request().await
    };
    context.read(what, quietly).await
}

/// Lays out a revision for the nodes and the namespace as they are now.
async fn lay_out(
    context: &AttemptContext,
    record: &AttemptRecord,
    order: &LaunchOrder,
) -> Result<Manifests, AttemptState> {
    let mut launch_context = record.launch_context();
    launch::read_nodes(context, order, &mut launch_context).await?;
    let (_, rules) = launch::read_namespace(context, order).await?;
    super::super::layout::lay_out(context, order, &launch_context, rules).await
}

/// Reads the object, and notes which revision it has.
async fn read(context: &AttemptContext, manifests: &Manifests, root: &Manifest) -> Result<Value, AttemptState> {
    let found = objects::find(context, manifests, root).await?.ok_or_else(|| objects::deleted_by_others(root))?;
    let mark = found.metadata.annotations.as_ref().and_then(|annotations| annotations.get(REVISION));
    let revision = mark.and_then(|mark| mark.split_once('-')?.0.parse().ok()).unwrap_or_default();
    context.rollout.send_modify(|rollout| {
        if rollout.revision.replace(revision) != Some(revision) {
            rollout.generation = found.metadata.generation.unwrap_or_default();
        }
    });
    serde_json::to_value(found).map_err(|error| infrastructure(error.to_string()))
}
