//! Creates the objects of an attempt, and checks those that exist.
//!
//! All objects but the first are tried as dry runs before any is created, so that an attempt that
//! can never succeed leaves nothing behind but its namespace. Creating the first object is its own
//! trial.

use agent_runtime::tokens::AttemptTokens;
use kube::ResourceExt;
use kube::core::DynamicObject;
use protocol::control::{AttemptState, NOT_CREATED};
use protocol::errors::FailureClass;
use tokio::time::Instant;

use super::token_secrets::TokenSecrets;
use crate::kube::Backoff;
use crate::kube::labels::{ATTEMPT, MANAGED_BY, SHARED, attempt_of};
use crate::runtime::api_client::RequestError;
use crate::runtime::api_client::launch_cache::PodClass;
use crate::runtime::api_client::request_limit::RequestPermit;
use crate::runtime::api_client::writes::{UnknownFields, WriteMode};
use crate::runtime::context::attempt::{AttemptContext, RetryError};
use crate::runtime::context::shared_services::Acquired;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::{failed, infrastructure};
use crate::runtime::objects::kind::{Kind, Manifest};

/// Tries the objects and their pods as dry runs. The error is the state with which the attempt ends.
pub(super) async fn try_all(context: &AttemptContext, manifests: &Manifests) -> Result<(), AttemptState> {
    // A TrainJob is refused while its runtime does not exist.
    let has_runtime = manifests.objects.iter().any(|one| one.kind == Kind::TrainingRuntime);
    let needs_runtime = |one: &Manifest| has_runtime && manifests.root() == Some(one);
    let can_be_tried = |one: &&Manifest| !is_shared(one) && !needs_runtime(one);
    for manifest in manifests.companions.iter().chain(&manifests.objects).skip(1).filter(can_be_tried) {
        let api = context.api();
        let namespace = manifests.namespace.as_str();
        let try_create =
            || async { dry_run(context, api.permit().await, namespace, manifest, fields(manifests)).await };
        accepted(context.retry(&cannot_create(manifest, namespace), try_create).await)?;
    }
    try_pods(context, manifests).await
}

/// Tries only the pods.
pub(crate) async fn try_pods(context: &AttemptContext, manifests: &Manifests) -> Result<(), AttemptState> {
    for pod in &manifests.samples {
        try_pod(context, manifests, pod).await?;
    }
    Ok(())
}

/// Creates all objects, once they were tried, and returns the UID of the last. The error is the state with which the
/// attempt ends.
pub(crate) async fn create(
    context: &AttemptContext,
    manifests: &Manifests,
    tokens: &mut AttemptTokens,
) -> Result<Option<String>, AttemptState> {
    // Tokens are issued only now: an attempt that can never succeed needs none.
    TokenSecrets::new(context, manifests).create(tokens).await?;
    let mut uid = None;
    for manifest in manifests.companions.iter().chain(&manifests.objects) {
        if is_shared(manifest) {
            share_service(context, &manifests.namespace, manifest).await?;
        } else {
            uid = create_one(context, manifests, manifest).await?;
        }
    }
    Ok(uid)
}

/// Returns true for a Service that attempts share. It may exist already, so a dry run could exceed a quota in vain.
fn is_shared(manifest: &Manifest) -> bool {
    manifest.kind == Kind::Service && manifest.object["metadata"]["labels"][ATTEMPT].is_null()
}

/// Returns how unknown fields are treated. Only those in a manifest that a person wrote are errors.
fn fields(manifests: &Manifests) -> UnknownFields {
    if manifests.is_submitted_manifest { UnknownFields::Reject } else { UnknownFields::Ignore }
}

fn cannot_create(manifest: &Manifest, namespace: &str) -> String {
    format!("{} {}{NOT_CREATED}{namespace}", manifest.kind, manifest.name)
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
    let cache = &context.shared.launch_cache.accepted_pods;
    let namespace = manifests.namespace.as_str();
    let class = PodClass::for_pod(namespace, pod);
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

/// Creates a Service that attempts share, or joins its users.
async fn share_service(context: &AttemptContext, namespace: &str, manifest: &Manifest) -> Result<(), AttemptState> {
    let began = Instant::now();
    let mut backoff = Backoff::new();
    while began.elapsed() < context.shared.settings.start_patience {
        let acquire = || context.shared.services.acquire(context.attempt, namespace, manifest);
        match context.read(&cannot_create(manifest, namespace), acquire).await? {
            Acquired::Ready => return Ok(()),
            Acquired::Other(found) => return use_existing_service(manifest, &found),
            Acquired::BeingDeleted => {
                context.report_waiting(format!("the removal of an earlier Service {}", manifest.name)).await;
            }
        }
        backoff.wait().await;
    }
    Err(infrastructure(format!("an earlier Service {} is still being deleted: check its finalizers", manifest.name)))
}

/// Accepts a Service that somebody has created for the job. One that serves other runs would go with them.
fn use_existing_service(manifest: &Manifest, found: &DynamicObject) -> Result<(), AttemptState> {
    let user = match attempt_of(found.metadata.labels.as_ref()) {
        Some(_) => format!("selects the pods of {}", owner(found)),
        None if found.labels().contains_key(SHARED) => "is defined differently by another run".to_owned(),
        None => return Ok(()),
    };
    let remedy = "it waits for that to end, unless it gets a Service of another name";
    Err(failed(FailureClass::Capacity, format!("Service {} {user}: {remedy}", manifest.name)))
}

/// Creates an object and returns its UID.
pub(crate) async fn create_one(
    context: &AttemptContext,
    manifests: &Manifests,
    manifest: &Manifest,
) -> Result<Option<String>, AttemptState> {
    let api = context.api();
    let namespace = manifests.namespace.as_str();
    tracing::debug!(kind = %manifest.kind, name = manifest.name, namespace, "creating an object");
    let create = || async {
        // The permit comes first: a request that was not sent can't take effect later.
        let permit = api.permit().await;
        context.track_create(api.create(permit, namespace, manifest, fields(manifests), WriteMode::Persist)).await
    };
    match context.retry(&cannot_create(manifest, namespace), create).await {
        Ok(written) => Ok(written.uid()),
        Err(RetryError::Failed(state)) => Err(state),
        Err(RetryError::AlreadyExists) => match get(context, namespace, manifest.kind, &manifest.name).await? {
            // An earlier request created it without a response.
            Some(found) if is_own(context, &found) => Ok(found.metadata.uid),
            Some(found) if manifest.kind == Kind::Service && manifests.companions.contains(manifest) => {
                use_existing_service(manifest, &found).map(|()| None)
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
pub(crate) fn deleted_by_others(manifest: &Manifest) -> AttemptState {
    infrastructure(format!("{} {} was deleted by somebody else", manifest.kind, manifest.name))
}

/// Checks that all objects of a launched attempt exist, and returns the UID of the last. The error is the state with
/// which the attempt ends.
pub(super) async fn check_all_exist(
    context: &AttemptContext,
    manifests: &Manifests,
) -> Result<Option<String>, AttemptState> {
    let mut uid = None;
    let vital = manifests.companions.iter().filter(|one| Kind::VITAL_COMPANIONS.contains(&one.kind));
    for manifest in vital.chain(&manifests.objects) {
        let found = get(context, &manifests.namespace, manifest.kind, &manifest.name).await?;
        let Some(found) = found.filter(|found| is_own(context, found)) else {
            context.expect_late_objects();
            return Err(infrastructure(format!(
                "the agent was restarted, and {} {} does not exist: it was not created yet, or somebody deleted it",
                manifest.kind, manifest.name
            )));
        };
        uid = found.metadata.uid;
    }
    Ok(uid)
}

/// Returns the attempt's object for a manifest, if it exists.
pub(crate) async fn find(
    context: &AttemptContext,
    manifests: &Manifests,
    manifest: &Manifest,
) -> Result<Option<DynamicObject>, AttemptState> {
    let found = get(context, &manifests.namespace, manifest.kind, &manifest.name).await?;
    let found = found.filter(|found| !manifests.is_copy(manifest.kind, &manifest.name, found.metadata.uid.as_deref()));
    Ok(found.filter(|found| attempt_of(found.metadata.labels.as_ref()) == Some(context.attempt)))
}

/// Returns the object with a name, whoever owns it.
pub(crate) async fn get(
    context: &AttemptContext,
    namespace: &str,
    kind: Kind,
    name: &str,
) -> Result<Option<DynamicObject>, AttemptState> {
    let api = context.api();
    let objects = api.objects(kind, Some(namespace));
    context.read(&format!("reading {kind} {name}"), || api.send(objects.get_opt(name))).await
}

fn is_own(context: &AttemptContext, found: &DynamicObject) -> bool {
    attempt_of(found.metadata.labels.as_ref()) == Some(context.attempt) && found.metadata.deletion_timestamp.is_none()
}

/// Returns who owns an object, for people.
pub(crate) fn owner(found: &DynamicObject) -> String {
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
