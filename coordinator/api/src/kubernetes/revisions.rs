//! Changes the manifests of serving workloads, which their clusters then roll out.

use std::sync::Arc;

use engine::commands::{Command, EditableFields, Revise};
use engine::state::Workload;
use protocol::api::ClientMetadata;
use protocol::ids::LogIndex;
use protocol::kinds::KindSpec;
use protocol::workload::{Controls, DEFAULT_REQUESTS_ANNOTATION, NativeManifest, SpecError, WorkloadSpec, field_path};
use serde_json::{Value, json};

use super::call::Call;
use super::kinds::Store;
use super::views::Projection;
use super::workloads::comparable;
use crate::errors::ApiError;
use crate::objects::without_status;
use crate::workloads::admit;

/// Returns the new manifest of a serving workload, or `None` if it asks for the same as the old one.
pub(super) fn changed_manifest(
    call: &Call,
    stored: &Workload,
    [before, after]: [&WorkloadSpec; 2],
) -> Result<Option<NativeManifest>, ApiError> {
    let Some((kind, serving)) = stored.spec.defined_kind().and_then(|kind| Some((kind, kind.serving.as_ref()?))) else {
        return Ok(None);
    };
    let invalid = |faults| ApiError::Invalid { kind: call.kind.name, name: call.name.clone(), faults };
    let fault = |pointer: &str| SpecError {
        field: field_path("spec.manifest", pointer),
        problem: format!("field is immutable: delete the {} and create it again", kind.kind),
    };
    let (Some(old), Some(new)) = (&before.manifest, &after.manifest) else { return Err(invalid(vec![fault("")])) };
    let [old, mut new] = [old, new].map(NativeManifest::object);
    if !kind.matches(&new) {
        return Err(invalid(vec![fault("/kind")]));
    }
    let [old_spec, new_spec] = [&old, &new].map(|object| json!({"spec": comparable(Some(kind), object)}));
    let fixed = serving.immutable.iter().filter(|field| field.get(&old_spec, "") != field.get(&new_spec, ""));
    let mut faults: Vec<_> = fixed.map(|field| fault(field.as_str())).collect();
    // Only in the object's own kind do its metadata and its `suspend` stand for those of the workload.
    let is_wrapped = matches!(call.kind.store, Store::Workloads(Projection::Workload));
    let [was_suspended, is_suspended] = [&old, &new].map(|object| Controls::of_kind(Some(kind), object).suspend);
    if let Some(field) = kind.suspend.as_ref().filter(|_| is_wrapped && was_suspended != is_suspended) {
        faults.push(SpecError { problem: "it can't be changed here: set spec.hold".into(), ..fault(field.as_str()) });
    }
    if !faults.is_empty() {
        return Err(invalid(faults));
    }
    let has_changed = old_spec != new_spec || (is_wrapped && old["metadata"] != new["metadata"]);
    keep_changed_requests(kind, &old, &mut new);
    Ok(has_changed.then(|| NativeManifest::new(&new)))
}

/// Unmarks default requests that the author has changed. The defaults of the namespace would replace them otherwise.
fn keep_changed_requests(kind: &KindSpec, old: &Value, new: &mut Value) {
    for template in kind.templates(new) {
        let resources = |object: &Value| {
            let containers = object.pointer(&format!("{template}/spec/containers")).and_then(Value::as_array);
            Vec::from_iter(containers.into_iter().flatten().map(|container| container["resources"].clone()))
        };
        if resources(old) != resources(new) {
            let annotations = new.pointer_mut(&format!("{template}/metadata/annotations"));
            annotations.and_then(Value::as_object_mut).and_then(|all| all.remove(DEFAULT_REQUESTS_ANNOTATION));
        }
    }
}

/// Admits a new manifest, and returns the command that stores it.
pub(super) async fn command(
    call: &Call,
    (stored, version): (&Workload, LogIndex),
    (manifest, fields): (NativeManifest, EditableFields),
    metadata: ClientMetadata,
    warnings: &mut Vec<String>,
) -> Result<Command, ApiError> {
    // An added kind is read by its current definition, as in a submission.
    let spec = WorkloadSpec { manifest: Some(manifest.clone()), ..stored.spec.as_ref().clone() };
    let entry = Box::new(without_status(&stored.key, stored.uid, &spec).into());
    let (mut entry, key, uid) = admit(&call.api, entry, stored.key.namespace.clone()).await?;
    warnings.append(&mut entry.warnings);
    let manifest = entry.workload.spec.manifest.unwrap_or(manifest);
    Ok(Command::Revise(Box::new(Revise { key, uid, version, manifest, fields, metadata: Arc::new(metadata) })))
}
