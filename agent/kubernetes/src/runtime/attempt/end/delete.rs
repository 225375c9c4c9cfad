//! Records how an attempt ended, deletes its objects, and verifies that they are gone. Only then is
//! the final state reported.

use std::time::Duration;

use futures_util::future::join_all;
use kube::api::{DeleteParams, ListParams};
use kube::core::DynamicObject;
use tokio::time::Instant;

use super::scope::ObjectScope;
use super::secrets::SecretDeletion;
use crate::kube::Backoff;
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::layout::pod::grace::grace_seconds;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::Outcome;

/// The time after which the deletion of remaining objects is requested again.
const DELETE_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time between two lists of remaining objects.
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(50);
/// The number of objects that are deleted in parallel.
const PARALLEL_DELETES: usize = 16;

/// Records how an attempt ended, because the objects that show it are deleted next. Returns the
/// recorded outcome: the first one counts.
pub(crate) async fn record_outcome(context: &AttemptContext, outcome: &Outcome) -> Outcome {
    let mut backoff = Backoff::new();
    loop {
        match context.shared.records.conclude(context.attempt, outcome).await {
            Ok(outcome) => return outcome,
            Err(error) if error.is_conflict() => {}
            Err(error) => {
                tracing::warn!(attempt = %context.attempt, %error, "the outcome of an attempt is not recorded yet");
            }
        }
        backoff.wait().await;
    }
}

/// Deletes all objects of an attempt, and returns once the API server's store has none. With
/// `expects_late_objects` they must stay away for as long as an unanswered create request may take
/// effect.
pub(super) async fn delete_objects(
    context: &AttemptContext,
    scope: &ObjectScope,
    grace_ms: u64,
    expects_late_objects: bool,
) {
    let seen = &context.shared.seen;
    let mut changes = seen.changes(context.attempt);
    let mut secrets = SecretDeletion::new(context.attempt, scope);
    let mut last_delete: Option<Instant> = None;
    let mut empty_since: Option<Instant> = None;
    let mut backoff = Backoff::new();
    loop {
        changes.borrow_and_update();
        let remaining = match list_remaining(context, scope).await {
            Ok(remaining) => remaining,
            Err(error) => {
                tracing::warn!(attempt = %context.attempt, %error, "the objects of an ended attempt can't be listed");
                backoff.wait().await;
                continue;
            }
        };
        backoff = Backoff::new();
        if expects_late_objects {
            secrets.restart();
        }
        // Secrets go first: if there is no record, only the other objects tell which Secrets there
        // may be.
        let held = secrets.proceed(context.api(), remaining.iter().map(|r| &r.object.metadata)).await;
        let pause = if remaining.is_empty() && held.as_ref().is_ok_and(Vec::is_empty) {
            let since = *empty_since.get_or_insert_with(Instant::now);
            let late_create = context.shared.settings.late_create;
            if !expects_late_objects || since.elapsed() >= late_create {
                return;
            }
            LIST_INTERVAL.min(late_create.saturating_sub(since.elapsed()))
        } else {
            empty_since = None;
            if last_delete.is_none_or(|at| at.elapsed() >= DELETE_INTERVAL) {
                if last_delete.is_some() {
                    warn_of_remaining(context, &remaining, held.as_deref().unwrap_or_default());
                }
                last_delete = Some(Instant::now());
                if let Err(error) = &held {
                    tracing::warn!(attempt = %context.attempt, %error, "tokens of an ended attempt can't be deleted yet");
                }
                if held.is_ok() || scope.namespace.is_some() {
                    tracing::debug!(objects = remaining.len(), grace_ms, "deleting the remaining objects");
                    delete(context, &remaining, grace_ms).await;
                }
            }
            LIST_INTERVAL
        };
        // The objects disappear one by one. A list of each kind pays off only once the watches know
        // of none any more, or if one appears late.
        let is_deleting = !remaining.is_empty();
        let changed =
            async { while changes.changed().await.is_ok() && is_deleting && !seen.has_none(context.attempt) {} };
        let _ = tokio::time::timeout(pause, changed).await;
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

/// An object that still exists.
struct RemainingObject {
    kind: Kind,
    object: DynamicObject,
}

impl RemainingObject {
    fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.object.metadata.namespace.as_deref().unwrap_or_default()
    }

    fn is_terminating(&self) -> bool {
        self.object.metadata.deletion_timestamp.is_some()
    }

    /// Returns true if it still waits for what is below it. That never ends if its operator creates that again, or if
    /// a webhook refuses the removal of the finalizer, as can happen with Kubeflow Trainer.
    fn may_wait_for_ever(&self) -> bool {
        let mut finalizers = self.object.metadata.finalizers.iter().flatten();
        matches!(self.kind, Kind::Other(_)) && finalizers.any(|finalizer| finalizer == "foregroundDeletion")
    }
}

/// Lists the remaining objects but Secrets, from the API server's store and not from its cache.
async fn list_remaining(context: &AttemptContext, scope: &ObjectScope) -> Result<Vec<RemainingObject>, RequestError> {
    let labels = attempt_selector(context.attempt);
    let mut remaining = vec![];
    for kind in scope.kinds(context) {
        let objects = context.api().list(kind, scope.namespace.as_deref(), &labels).await?;
        remaining.extend(objects.into_iter().map(|object| RemainingObject { kind, object }));
    }
    Ok(remaining)
}

fn warn_of_remaining(context: &AttemptContext, remaining: &[RemainingObject], secrets: &[String]) {
    let names = remaining.iter().map(|r| format!("{} {}", r.kind, r.name())).chain(secrets.iter().cloned());
    let names = names.take(4).collect::<Vec<_>>();
    let count = remaining.len() + secrets.len();
    tracing::warn!(attempt = %context.attempt, count, ?names, "an ended attempt still has objects");
}

/// Deletes owners first, so that they create nothing again, and then pods, because only their own
/// deletion can carry the grace period. Kubernetes deletes resource claims with their pods: a claim
/// that was deleted earlier would be created again for a pod that still waits.
async fn delete(context: &AttemptContext, remaining: &[RemainingObject], grace_ms: u64) {
    delete_owners(context, remaining).await;
    delete_pods(context, remaining, grace_ms).await;
}

async fn delete_owners(context: &AttemptContext, remaining: &[RemainingObject]) {
    let is_owner = |r: &&RemainingObject| {
        !matches!(r.kind, Kind::Pod | Kind::ResourceClaim) && (!r.is_terminating() || r.may_wait_for_ever())
    };
    let owners: Vec<&RemainingObject> = remaining.iter().filter(is_owner).collect();
    for chunk in owners.chunks(PARALLEL_DELETES) {
        join_all(chunk.iter().map(|owner| delete_owner(context, owner))).await;
    }
}

/// Deletes the Jobs of an attempt, so that they create no more pods.
pub(super) async fn delete_jobs(context: &AttemptContext, namespace: &str) -> Result<(), RequestError> {
    let jobs = context.api().list(Kind::Job, Some(namespace), &attempt_selector(context.attempt)).await?;
    let jobs: Vec<_> = jobs.into_iter().map(|object| RemainingObject { kind: Kind::Job, object }).collect();
    delete_owners(context, &jobs).await;
    Ok(())
}

/// Deletes an owner in the foreground, so that nothing below it remains once it is gone.
async fn delete_owner(context: &AttemptContext, owner: &RemainingObject) {
    // Below a Job that is deleted in the foreground, a pod stays until its claims are gone, and
    // these stay until its kubelet has reported its end. If the kubelet is silent, neither would
    // ever go. A Job that is gone creates no pods, and those of other kinds stay at the gate, so nothing is lost
    // by not waiting.
    let has_claims = matches!(owner.kind, Kind::Job | Kind::Other(_)) && context.uses_claims();
    let parameters =
        if has_claims || owner.may_wait_for_ever() { DeleteParams::background() } else { DeleteParams::foreground() };
    if let Err(error) = context.api().delete_exact(owner.kind, &owner.object.metadata, parameters).await {
        warn_not_deleted(context, owner.name(), &error);
    }
}

/// Deletes the pods with the grace period, unless they are being deleted with one that is no
/// longer.
async fn delete_pods(context: &AttemptContext, remaining: &[RemainingObject], grace_ms: u64) {
    let grace = grace_seconds(grace_ms);
    let needs_deletion = |r: &&RemainingObject| {
        let current = r.object.metadata.deletion_grace_period_seconds;
        r.kind == Kind::Pod && (!r.is_terminating() || current.is_some_and(|current| current > i64::from(grace)))
    };
    let mut namespaces: Vec<&str> = remaining.iter().filter(needs_deletion).map(RemainingObject::namespace).collect();
    namespaces.dedup();
    for namespace in namespaces {
        let pods = context.api().objects(Kind::Pod, Some(namespace));
        let of_attempt = ListParams::default().labels(&attempt_selector(context.attempt));
        let parameters = DeleteParams::default().grace_period(grace);
        if let Err(error) = context.api().send(pods.delete_collection(&parameters, &of_attempt)).await {
            warn_not_deleted(context, "pods", &error);
        }
    }
}

fn warn_not_deleted(context: &AttemptContext, what: &str, error: &RequestError) {
    tracing::warn!(attempt = %context.attempt, what, %error, "cannot be deleted yet");
}
