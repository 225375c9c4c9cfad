//! Submits an ended workload again, with corrections, and optionally in its place.

use std::sync::Arc;

use axum::extract::Path;
use axum::response::Response;
use coordinator::handle::{Consistency, View};
use engine::Command;
use manifest::Entry;
use protocol::api::{CopyRequest, REPLACED_ANNOTATION};
use protocol::ids::WorkloadKey;
use protocol::workload::{SpecChanges, SpecError, WorkloadSpec};

use super::{Created, create_wrapped, created_response, key, look_up, no_workload};
use crate::Api;
use crate::body::RequestBody;
use crate::dry_run::DryRun;
use crate::errors::ApiError;

/// `POST …/namespaces/{ns}/workloads/{name}/copy`
pub async fn submit_copy(
    api: Api,
    Path(path): Path<(String, String)>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Response, ApiError> {
    let key = key(path)?;
    let CopyRequest { changes, replace, uid } = body.parse_or_default()?;
    let found = look_up(&api, key.clone(), Consistency::Linearizable).await?.ok_or_else(|| no_workload(&key))?;
    let earlier = found.workload.clone();
    // The request is repeated, and has found its own copy.
    if uid == Some(earlier.uid) {
        return Ok(created_response(Created { shown: Ok(found), is_new: false, warnings: vec![] }, dry_run));
    }
    if !earlier.phase.is_terminal() {
        let phase = earlier.phase;
        return Err(ApiError::Conflict(format!(
            "{key} has not ended ({phase}): cancel it, or wait for it, and try again"
        )));
    }
    let mut entry = Box::new(Entry::rerun_of(found.object()));
    apply(&changes, &key, &mut entry.workload.spec)?;
    entry.workload.metadata.uid = uid;
    entry.workload.metadata.note_commit(&changes);
    if replace {
        entry.prefix = None;
    }
    let metadata = entry.workload.metadata.of_client();
    let wrap = |submission: Command| {
        let command = submission.with_metadata(metadata);
        if !replace {
            return command;
        }
        let mut metadata = earlier.metadata.clone().unwrap_or_default();
        Arc::make_mut(&mut metadata).annotations.insert(REPLACED_ANNOTATION.into(), key.name.to_string());
        Command::InPlaceOf { earlier: earlier.uid, metadata, command: Box::new(command) }
    };
    let created = Box::pin(create_wrapped(&api, entry, key.namespace.clone(), dry_run, wrap)).await?;
    Ok(created_response(created, dry_run))
}

fn apply(changes: &SpecChanges, key: &WorkloadKey, spec: &mut WorkloadSpec) -> Result<(), ApiError> {
    changes
        .apply_to_copy(spec)
        .map_err(|error| invalid(key, SpecError { field: "changes".into(), problem: error.to_string() }))
}

fn invalid(key: &WorkloadKey, fault: SpecError) -> ApiError {
    ApiError::Invalid { kind: "Workload", name: key.to_string(), faults: vec![fault] }
}

/// Checks what the engine can't know about tasks that run again with these specifications, and spells GPU models as the
/// fleet does. Returns warnings.
pub(super) async fn admit_tasks(
    api: &Api,
    key: &WorkloadKey,
    specs: Vec<Arc<WorkloadSpec>>,
    changes: &mut SpecChanges,
) -> Result<Vec<String>, ApiError> {
    if let Some(models) = &mut changes.gpu {
        let fleet = api.read_aside(Consistency::Stale, |view: &View<'_>| view.capacity.models()).await?;
        for model in models {
            *model = model.in_fleet(&fleet).map_err(|unknown| ApiError::Malformed(unknown.to_string()))?;
        }
    }
    let mut changed = Vec::from_iter(specs.into_iter().map(Arc::unwrap_or_clone));
    for spec in &mut changed {
        apply(changes, key, spec)?;
        if let Some(fault) = super::code::problem(spec).or_else(|| spec.problems().into_iter().next()) {
            return Err(invalid(key, fault));
        }
    }
    let code = changed.iter().filter_map(|spec| Some((key, spec.code.as_ref()?.parse().ok()?))).collect();
    super::code::confirm(api, code).await?;
    let Some(spec) = changed.pop().filter(|_| !changes.is_empty()) else { return Ok(vec![]) };
    let check = move |view: &View<'_>| {
        let mut warnings = engine::plan::warnings(view.state, view.capacity, &spec);
        warnings.extend(manifest::warnings(&spec).iter().map(SpecError::to_string));
        warnings
    };
    api.read_aside(Consistency::Stale, check).await
}
