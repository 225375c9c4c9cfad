//! Uploads of code. No route reads it back, and each namespace has its own, so tenants learn nothing of each other's.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::Path;
use axum::extract::rejection::BytesRejection;
use axum::http::StatusCode;
use code_archive::{Digest, Index, MAX_CHUNK};
use coordinator::code::{CodeError, CodeStore};
use engine::access::Target;
use engine::commands::Command;
use protocol::access::Role;
use protocol::code::Upload;
use protocol::ids::{Namespace, WorkloadKey};
use protocol::workload::{SpecError, WorkloadSpec};

use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;

/// The beginning of the paths for uploads.
pub const PATH: &str = "/code/";
/// The time limit of their requests, which may come over a slow link.
pub const TIME_LIMIT: Duration = Duration::from_secs(120);

impl From<CodeError> for ApiError {
    fn from(error: CodeError) -> Self {
        match error {
            CodeError::Index(_) => Self::Malformed(error.to_string()),
            CodeError::Full { .. } => Self::TooLarge(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

pub(crate) fn store(api: &Api) -> Result<&CodeStore, ApiError> {
    api.settings().code.as_ref().ok_or_else(|| ApiError::Conflict("this coordinator stores no code".into()))
}

fn content(body: Result<Bytes, BytesRejection>, dry_run: DryRun) -> Result<Bytes, ApiError> {
    let content = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => ApiError::TooLarge(format!("a part of code may have {MAX_CHUNK} bytes")),
        _ => ApiError::Malformed(rejection.body_text()),
    })?;
    dry_run.refuse_for("uploads").map(|()| content)
}

/// `POST /code/{namespace}` with an index: says which of its chunks are missing.
pub async fn register(
    api: Api,
    Path(namespace): Path<String>,
    dry_run: DryRun,
    body: Result<Bytes, BytesRejection>,
) -> Result<Json<Upload>, ApiError> {
    let namespace = Namespace::new(namespace)?;
    let index = Index::parse(&content(body, dry_run)?).map_err(CodeError::from)?;
    let digest = index.digest().to_string();
    api.note_objects([(format!("{namespace}/{digest}"), None)]);
    let missing = Box::pin(store(&api)?.register(&namespace, &index)).await?;
    Ok(Json(Upload { digest, missing: missing.iter().map(|chunk| chunk.digest.to_string()).collect() }))
}

/// `PUT /code/{namespace}/{name}` with the chunk that has this digest.
pub async fn put(
    api: Api,
    Path((namespace, digest)): Path<(String, String)>,
    dry_run: DryRun,
    body: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let chunk = content(body, dry_run)?;
    if digest.parse() != Ok(Digest::of(&chunk)) {
        return Err(ApiError::Malformed(format!(
            "the body has the digest {}: put that in the path",
            Digest::of(&chunk)
        )));
    }
    Box::pin(store(&api)?.put(&Namespace::new(namespace)?, chunk)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the error for a `spec.code` that is still a path.
pub(super) fn problem(spec: &WorkloadSpec) -> Option<SpecError> {
    spec.code.as_ref()?.parse::<Digest>().err()?;
    let problem = "it is no digest, and the server can't read your directory: use `tidewater submit`, which uploads it";
    Some(SpecError { field: "spec.code".into(), problem: problem.into() })
}

/// Returns the workloads with code that a command submits.
pub(super) fn submitted_by(command: &Command) -> Vec<(&WorkloadKey, Digest)> {
    let digest = |spec: &WorkloadSpec| spec.code.as_ref()?.parse().ok();
    match command {
        Command::WithMetadata { command, .. } | Command::InPlaceOf { command, .. } => submitted_by(command),
        Command::Submit { key, spec, .. } => Vec::from_iter(Some(key).zip(digest(spec))),
        Command::SubmitList { items, .. } => {
            items.iter().filter_map(|one| Some((&one.key, digest(&one.spec)?))).collect()
        }
        Command::Reschedule(change) => Vec::from_iter(Some(&change.key).zip(digest(&change.spec))),
        _ => vec![],
    }
}

/// Checks that the code of these workloads is stored, and keeps it from expiring meanwhile.
pub(super) async fn confirm(api: &Api, workloads: Vec<(&WorkloadKey, Digest)>) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    for (key, digest) in workloads {
        // The engine refuses these users, who must not learn what the namespace has.
        let is_stranger = api.session().is_some_and(|session| {
            !session
                .with_state(|state| session.rights.allow(Role::Submitter, Target::PartOf(&key.namespace), &state.pools))
        });
        if is_stranger || !seen.insert((&key.namespace, digest)) {
            continue;
        }
        match store(api)?.confirm(&key.namespace, digest).await {
            Err(CodeError::Gone) => {
                let problem =
                    format!("namespace {} lacks this code, or it has expired: upload it with --code", key.namespace);
                let faults = vec![SpecError { field: "spec.code".into(), problem }];
                return Err(ApiError::Invalid { kind: "Workload", name: key.to_string(), faults });
            }
            confirmed => confirmed?,
        }
    }
    Ok(())
}
