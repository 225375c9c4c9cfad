//! Creates the objects of an attempt, and checks those that exist.
//!
//! All objects but the first are tried as dry runs before any is created, so that an attempt that
//! can never succeed leaves nothing behind but its namespace. Creating the first object is its own
//! trial.

use kube::core::DynamicObject;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;

use super::super::api_client::RequestError;
use super::super::api_client::request_limit::RequestPermit;
use super::super::api_client::writes::{UnknownFields, WriteMode};
use super::super::failure::{failed, infrastructure};
use super::super::kinds::{Kind, Manifest};
use super::super::labels::{MANAGED_BY, attempt_of};
use super::super::launch_cache::PodClass;
use super::super::manifests::Manifests;
use super::context::{AttemptContext, RetryError};
use super::token_secrets::TokenSecrets;
use crate::runtime::tokens::AttemptTokens;

/// Tries the objects and their pods as dry runs. The error is the state with which the attempt ends.
pub(super) async fn try_all(context: &AttemptContext, manifests: &Manifests) -> Result<(), AttemptState> {
    for manifest in manifests.companions.iter().chain(&manifests.objects).skip(1) {
        let (api, namespace) = (context.api(), manifests.namespace.as_str());
        let try_create =
            || async { dry_run(context, api.permit().await, namespace, manifest, fields(manifests)).await };
        accepted(context.retry(&cannot_create(manifest, namespace), try_create).await)?;
    }
    for pod in &manifests.samples {
        try_pod(context, manifests, pod).await?;
    }
    Ok(())
}

/// Creates all objects, once they were tried. The error is the state with which the attempt ends.
pub(super) async fn create(
    context: &AttemptContext,
    manifests: &Manifests,
    tokens: &mut AttemptTokens,
) -> Result<(), AttemptState> {
    // Tokens are issued only now: an attempt that can never succeed needs none.
    TokenSecrets::of(context, manifests).create(tokens).await?;
    for manifest in manifests.companions.iter().chain(&manifests.objects) {
        create_one(context, manifests, manifest).await?;
    }
    Ok(())
}

/// Returns how unknown fields are treated. Only those in a manifest that a person wrote are errors.
fn fields(manifests: &Manifests) -> UnknownFields {
    if manifests.is_given { UnknownFields::Reject } else { UnknownFields::Ignore }
}

fn cannot_create(manifest: &Manifest, namespace: &str) -> String {
    format!("{} {} can't be created in namespace {namespace}", manifest.kind, manifest.name)
}

async fn dry_run(
    context: &AttemptContext,
    permit: RequestPermit,
    namespace: &str,
    manifest: &Manifest,
    fields: UnknownFields,
) -> Result<(), RequestError> {
    context.api().create(permit, namespace, manifest, fields, WriteMode::DryRun).await.map(drop)
}

/// Tries a pod as a dry run, unless one of the same class was accepted a moment ago.
async fn try_pod(context: &AttemptContext, manifests: &Manifests, pod: &Manifest) -> Result<(), AttemptState> {
    let (cache, namespace) = (&context.shared.launch_cache.accepted_pods, manifests.namespace.as_str());
    let class = PodClass::of(namespace, pod);
    let try_create = || {
        cache.get_or_send(&class, context.api().permit(), |permit| async {
            dry_run(context, permit, namespace, pod, fields(manifests)).await.map(Some)
        })
    };
    accepted(context.retry(&cannot_create(pod, namespace), try_create).await)
}

/// Accepts a dry run whose object exists: its owner is checked when it is created.
fn accepted<T>(dry_run: Result<T, RetryError>) -> Result<(), AttemptState> {
    match dry_run {
        Ok(_) | Err(RetryError::AlreadyExists) => Ok(()),
        Err(RetryError::Failed(state)) => Err(state),
    }
}

async fn create_one(context: &AttemptContext, manifests: &Manifests, manifest: &Manifest) -> Result<(), AttemptState> {
    let (api, namespace) = (context.api(), manifests.namespace.as_str());
    let create = || async {
        // The permit comes first: a request that was not sent can't take effect later.
        let permit = api.permit().await;
        context.track_create(api.create(permit, namespace, manifest, fields(manifests), WriteMode::Persist)).await
    };
    match context.retry(&cannot_create(manifest, namespace), create).await {
        Ok(_) => Ok(()),
        Err(RetryError::Failed(state)) => Err(state),
        Err(RetryError::AlreadyExists) => match find(context, namespace, manifest).await? {
            // An earlier request created it without a response.
            Some(found) if is_own(context, &found) => Ok(()),
            Some(found) if manifest.kind == Kind::Service && manifests.companions.contains(manifest) => {
                match attempt_of(found.metadata.labels.as_ref()) {
                    // Its owner has created what the job's file describes.
                    None => Ok(()),
                    Some(_) => Err(failed(
                        FailureClass::Capacity,
                        format!(
                            "Service {} selects the pods of {}: it waits for that to end, unless it gets a Service of another name",
                            manifest.name,
                            owner(&found)
                        ),
                    )),
                }
            }
            Some(found) => Err(infrastructure(format!(
                "the name {} of a {} in namespace {namespace} is taken by {}; it is left alone",
                manifest.name,
                manifest.kind,
                owner(&found)
            ))),
            None => Err(deleted_by_others(manifest)),
        },
    }
}

/// Returns the final state of an attempt whose object is gone, although the agent did not delete
/// it.
pub(super) fn deleted_by_others(manifest: &Manifest) -> AttemptState {
    infrastructure(format!("{} {} was deleted by somebody else", manifest.kind, manifest.name))
}

/// Checks that all objects of a launched attempt exist. The error is the state with which the
/// attempt ends.
pub(super) async fn check_all_exist(context: &AttemptContext, manifests: &Manifests) -> Result<(), AttemptState> {
    for manifest in &manifests.objects {
        let found = find(context, &manifests.namespace, manifest).await?;
        if !found.is_some_and(|found| is_own(context, &found)) {
            context.expect_late_objects();
            return Err(infrastructure(format!(
                "the agent was restarted, and {} {} does not exist: it was not created yet, or somebody deleted it",
                manifest.kind, manifest.name
            )));
        }
    }
    Ok(())
}

/// Returns the object with the name of a manifest, if there is one.
pub(super) async fn find(
    context: &AttemptContext,
    namespace: &str,
    manifest: &Manifest,
) -> Result<Option<DynamicObject>, AttemptState> {
    let api = context.api();
    let objects = api.objects(manifest.kind, Some(namespace));
    let what = format!("reading {} {}", manifest.kind, manifest.name);
    context.read(&what, || api.send(objects.get_opt(&manifest.name))).await
}

fn is_own(context: &AttemptContext, found: &DynamicObject) -> bool {
    attempt_of(found.metadata.labels.as_ref()) == Some(context.attempt) && found.metadata.deletion_timestamp.is_none()
}

/// Returns who owns an object, for people.
fn owner(found: &DynamicObject) -> String {
    if let Some(attempt) = attempt_of(found.metadata.labels.as_ref()) {
        return match found.metadata.deletion_timestamp {
            Some(_) => format!("attempt {attempt}, which is being deleted"),
            None => format!("attempt {attempt}"),
        };
    }
    let label = found.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY));
    let manager = || found.metadata.managed_fields.as_ref()?.first()?.manager.as_ref();
    match label.or_else(manager) {
        Some(name) => format!("an object of {name}"),
        None => "an object that is not Tidewater's".to_owned(),
    }
}
