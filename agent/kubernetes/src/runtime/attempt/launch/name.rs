//! Decides whether a submitted object gets the name of its workload.
//!
//! If a stranger takes the name between this check and the creation, the attempt fails without having run, and its
//! free retry finds the stranger here.

use kube::core::ObjectMeta;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use tokio::time::Instant;

use super::create;
use crate::kube::Backoff;
use crate::kube::federation::FederationId;
use crate::kube::labels::{Owner, attempt_of, workload_of};
use crate::runtime::context::attempt::{AttemptContext, START_TIME};
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::{failed, infrastructure};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The owner of an object whose name an attempt needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    ThisAttempt,
    /// Another attempt of the workload. Its own task or the search for orphans deletes the object.
    EarlierAttempt,
    /// Somebody whose object is about to go, such as a deleted workload of the same name.
    Leaving,
    Stranger,
}

impl Holder {
    fn identify(found: &ObjectMeta, order: &LaunchOrder, main: &Manifest, federation: &FederationId) -> Self {
        let labels = found.labels.as_ref();
        let owner = Owner::of(labels, federation);
        let parent = order.task.as_ref().map(|task| task.parent_uid);
        // No object has the main name, or this one would not have been looked up.
        let is_garbage =
            || found.owner_references.iter().flatten().any(|of| of.kind == main.kind.name() && of.name == main.name);
        match attempt_of(labels).filter(|_| owner != Owner::Others) {
            Some(attempt) if attempt == order.attempt => Holder::ThisAttempt,
            Some(attempt) if attempt.workload == order.attempt.workload || Some(attempt.workload) == parent => {
                Holder::EarlierAttempt
            }
            Some(_) if owner == Owner::Own && workload_of(found).as_ref() == Some(&order.key) => Holder::Leaving,
            _ if found.deletion_timestamp.is_some() || is_garbage() => Holder::Leaving,
            _ => Holder::Stranger,
        }
    }
}

/// Waits until the names that an object needs are free. If a stranger has one, it records and returns a generated name
/// for the object. The error is the state with which the attempt ends.
pub(super) async fn wait_or_rename(
    context: &AttemptContext,
    order: &LaunchOrder,
    manifests: &Manifests,
) -> Result<Option<String>, AttemptState> {
    let Some(main) = manifests.objects.last() else { return Ok(None) };
    let Some(conflict) = find_conflict(context, order, main, manifests.needed_names()).await? else { return Ok(None) };
    if order.spec.defined_kind().is_some() {
        // Its hosts and Services are named after it, and clients look them up.
        return Err(failed(
            FailureClass::Capacity,
            format!("{conflict}: it waits for that to go, or needs another name"),
        ));
    }
    let name = kinds::hook_for(&order.spec).naming(order).generated;
    context.read("recording its name", || context.shared.records.rename(context.attempt, &name)).await?;
    tracing::info!(attempt = %context.attempt, name, conflict, "an object gets a generated name");
    let notice = format!("{} {} runs as {name}, which changes its host names: {conflict}", main.kind, main.name);
    context.report(AttemptState::with_notice(&notice)).await;
    Ok(Some(name))
}

/// Describes the first needed name that a stranger has.
async fn find_conflict(
    context: &AttemptContext,
    order: &LaunchOrder,
    main: &Manifest,
    needed_names: Vec<(Kind, String)>,
) -> Result<Option<String>, AttemptState> {
    let settings = &context.shared.settings;
    let began = Instant::now();
    for (kind, name) in needed_names {
        let mut backoff = Backoff::new();
        while let Some(found) = create::get(context, order.key.namespace.as_str(), kind, &name).await? {
            let owner = create::owner(&found);
            let holder = Holder::identify(&found.metadata, order, main, &settings.federation);
            tracing::debug!(%kind, name, ?holder, "a needed name is taken");
            match holder {
                Holder::ThisAttempt => return Ok(None),
                Holder::EarlierAttempt if began.elapsed() < settings.start_patience => {}
                Holder::EarlierAttempt => {
                    let message = format!("{kind} {name} of an earlier attempt still exists: check its finalizers");
                    return Err(infrastructure(message));
                }
                Holder::Leaving if began.elapsed() < START_TIME.min(settings.start_patience) => {}
                Holder::Leaving | Holder::Stranger => {
                    return Ok(Some(format!("the {kind} name {name} is taken by {owner}")));
                }
            }
            context.report_waiting(format!("the removal of {kind} {name} ({owner})")).await;
            backoff.wait().await;
        }
    }
    Ok(None)
}
