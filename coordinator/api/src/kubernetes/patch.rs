//! JSON patches, merge patches and strategic merge patches.

use json_patch::PatchOperation;
use protocol::kubernetes::{MergeRules, Repetitive, StrategicMerge};
use protocol::nesting::{MAX_DEPTH, depth};
use serde_json::Value;

use super::call::Call;
use super::document::{parse_json, parse_yaml};
use crate::body::{MAX_BODY, RequestBody};
use crate::errors::ApiError;

/// The most operations of a JSON patch. Each may move all items of a list.
const MAX_OPERATIONS: usize = 1_000;
const MERGE_RULES: MergeRules =
    MergeRules { merge_key, replaces_item: |_| false, changes_last_item: false, max_indexed_bytes: MAX_BODY };

/// Why a patch can't be applied.
#[derive(Debug, thiserror::Error)]
pub enum PatchError {
    #[error("a patch may have {MAX_OPERATIONS} operations: send several")]
    TooManyOperations,
    #[error("operation {index}: the object would become too large or too deep")]
    TooLarge { index: usize },
    #[error("operation {index} at {}: {}", cause.path, cause.kind)]
    Operation { index: usize, cause: json_patch::PatchError },
    #[error(transparent)]
    Repetitive(#[from] Repetitive),
}

/// A change of an object.
pub enum Patch {
    Json(json_patch::Patch),
    Merge(Value),
    /// A merge patch that merges some lists by a key. kubectl sends it for Jobs and CronJobs.
    Strategic(Value),
    /// The fields that a manager wants the object to have.
    Apply(Value),
}

impl Patch {
    /// Parses the body of a request. As in Kubernetes, only built-in kinds have strategic merge patches.
    pub fn of(call: &Call, body: &RequestBody) -> Result<Self, ApiError> {
        let body = body.bytes()?;
        match call.content_type() {
            "application/json-patch+json" => parse_json(body).map(Self::Json),
            "application/merge-patch+json" => parse_json(body).map(Self::Merge),
            "application/strategic-merge-patch+json" if call.kind.is_built_in() => parse_json(body).map(Self::Strategic),
            "application/apply-patch+yaml" => parse_yaml(body).map(Self::Apply),
            _ => Err(ApiError::UnsupportedMediaType(
                "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, \
                 application/merge-patch+json, application/apply-patch+yaml"
                    .into(),
            )),
        }
    }

    /// Changes an object. Fields that a manager has stopped applying are not removed here.
    pub fn apply(&self, object: &mut Value) -> Result<(), PatchError> {
        match self {
            Self::Json(operations) => return apply_operations(object, operations),
            Self::Merge(patch) | Self::Apply(patch) => json_patch::merge(object, patch),
            Self::Strategic(patch) => StrategicMerge::new(MERGE_RULES).merge(object, patch)?,
        }
        Ok(())
    }
}

fn apply_operations(object: &mut Value, operations: &[PatchOperation]) -> Result<(), PatchError> {
    if operations.len() > MAX_OPERATIONS {
        return Err(PatchError::TooManyOperations);
    }
    let mut copied = 0;
    for (index, operation) in operations.iter().enumerate() {
        let value = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => object.pointer(copy.from.as_str()),
            PatchOperation::Move(moved) => object.pointer(moved.from.as_str()),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        // Each copy could double the object.
        copied += value.map_or(0, |value| value.to_string().len());
        if copied > MAX_BODY || operation.path().count() + value.map_or(0, depth) > MAX_DEPTH {
            return Err(PatchError::TooLarge { index });
        }
        json_patch::patch_unsafe(object, std::slice::from_ref(operation))
            .map_err(|cause| PatchError::Operation { index, cause })?;
    }
    Ok(())
}

/// Returns the field that identifies the items of a list in a built-in kind, if they are merged. `sent` are those of
/// the patch.
fn merge_key(list: &str, sent: &Value) -> Option<&'static str> {
    match list {
        "ports" if sent[0].get("port").is_some() => Some("port"),
        "containers" | "initContainers" | "env" | "volumes" | "imagePullSecrets" | "resourceClaims" => Some("name"),
        "ephemeralContainers" | "schedulingGates" => Some("name"),
        "hostAliases" => Some("ip"),
        "topologySpreadConstraints" => Some("topologyKey"),
        "volumeDevices" => Some("devicePath"),
        "volumeMounts" => Some("mountPath"),
        "ports" => Some("containerPort"),
        "ownerReferences" => Some("uid"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_strategic_patch_merges_containers_by_name() {
        let mut object =
            json!({"containers": [{"name": "a", "image": "1"}, {"name": "b"}, {"name": "c"}], "args": [1, 2]});
        let containers = json!([{"name": "a", "args": []}, {"name": "b", "$patch": "delete"}]);
        let patch = json!({"$setElementOrder/containers": [], "containers": containers, "args": [3]});
        Patch::Strategic(patch).apply(&mut object).unwrap();
        assert_eq!(
            object,
            json!({"containers": [{"name": "a", "image": "1", "args": []}, {"name": "c"}], "args": [3]})
        );
    }

    #[test]
    fn strategic_patch_orders_items_and_clears_alternatives() {
        let mut object = json!({"env": [{"name": "B"}, {"name": "X"}], "volumes": [{"name": "v", "emptyDir": {}}]});
        let patch = json!({
            "$setElementOrder/env": [{"name": "A"}, {"name": "B"}],
            "env": [{"name": "A"}],
            "volumes": [{"$retainKeys": ["name", "nfs"], "name": "v", "nfs": {}}],
        });
        Patch::Strategic(patch).apply(&mut object).unwrap();
        let env = json!([{"name": "A"}, {"name": "X"}, {"name": "B"}]);
        assert_eq!(object, json!({"env": env, "volumes": [{"name": "v", "nfs": {}}]}));
    }

    #[test]
    fn json_patch_rejects_oversized_result() {
        let copies: Value = (0..60).map(|n| json!({"op": "copy", "from": "/a", "path": format!("/a/{n}")})).collect();
        let patch = Patch::Json(serde_json::from_value(copies).unwrap());
        assert!(patch.apply(&mut json!({"a": {}})).unwrap_err().to_string().contains("too large"));
    }
}
