//! Applies new revisions of a manifest to the attempt's object. Its operator then rolls them out.

use std::convert::Infallible;
use std::time::Duration;

use protocol::control::{AttemptState, GroupPlacement, LaunchOrder};
use protocol::placement::{all_members, members};
use protocol::workload::NativeManifest;
use serde_json::Value;

use crate::kube::labels::REVISION;
use crate::runtime::api_client::writes::UnknownFields;
use crate::runtime::attempt::launch::{self, create};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::context::layout_inputs;
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::revision::{revised, revision_mark};
use crate::runtime::objects::failure::{infrastructure, message_of};
use crate::runtime::objects::kind::Manifest;
use crate::runtime::records::AttemptRecord;

/// The time after which a revision that was refused is tried again. Rights and quotas may have changed.
const RETRY_TIME: Duration = Duration::from_secs(30);

/// Runs for as long as the attempt lives.
pub(crate) async fn run(context: &AttemptContext, manifests: &Manifests) -> Infallible {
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
    create::try_pods(context, &new).await?;
    // A new group may have a template for its claims.
    for other in new.objects.iter().filter(|other| other.kind != root.kind) {
        create::create_one(context, &new, other).await?;
    }
    kinds::hook_for(&order.spec).prepare_revision(context, &new).await?;
    let api = context.api();
    let replace = || async {
        // The operator may have written the status since.
        let live = api.send(api.objects(root.kind, Some(&new.namespace)).get(&root.name)).await?;
        let mut object = revised(serde_json::to_value(live).unwrap_or_default(), wanted.object.clone());
        object["metadata"]["uid"] = launched.uid.clone().into();
        api.replace(&new.namespace, &Manifest { object, ..root.clone() }, UnknownFields::Reject).await
    };
    context.update(&format!("{} {} can't be updated", root.kind, root.name), replace).await?;
    tracing::info!(attempt = %context.attempt, revision = manifest.revision(), "an object gets a new revision");
    read(context, launched, root).await.map(drop)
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

/// Lays out a revision for the nodes and the namespace as they are now.
async fn lay_out(
    context: &AttemptContext,
    record: &AttemptRecord,
    order: &LaunchOrder,
) -> Result<Manifests, AttemptState> {
    let mut launch_context = record.launch_context();
    launch::read_nodes(context, order, &mut launch_context).await?;
    let (_, rules) = launch::read_namespace(context, order).await?;
    layout_inputs::lay_out(kinds::hook_for(&order.spec), context, order, &launch_context, rules).await
}

/// Reads the object, and notes which revision it has.
async fn read(context: &AttemptContext, manifests: &Manifests, root: &Manifest) -> Result<Value, AttemptState> {
    let found = create::find(context, manifests, root).await?.ok_or_else(|| create::deleted_by_others(root))?;
    let mark = found.metadata.annotations.as_ref().and_then(|annotations| annotations.get(REVISION));
    let revision = mark.and_then(|mark| mark.split_once('-')?.0.parse().ok()).unwrap_or_default();
    context.rollout.send_modify(|rollout| {
        if rollout.revision.replace(revision) != Some(revision) {
            rollout.generation = found.metadata.generation.unwrap_or_default();
        }
    });
    serde_json::to_value(found).map_err(|error| infrastructure(error.to_string()))
}
