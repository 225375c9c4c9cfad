//! Checks that an object which a client has sent is the one in the request's path, and that it has seen the stored one.

use serde_json::Value;

use super::call::Call;
use super::document::SentMetadata;
use super::kinds::Store;
use super::object::metadata_text;
use crate::errors::ApiError;

pub const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

pub fn check_type(call: &Call, object: &Value) -> Result<(), ApiError> {
    for (field, expected) in [("apiVersion", call.kind.api_version), ("kind", call.kind.name)] {
        if object[field] != expected {
            return Err(ApiError::Malformed(format!("{field} is {}, but this path has {expected}", object[field])));
        }
    }
    Ok(())
}

pub fn check_name(call: &Call, name: &str) -> Result<(), ApiError> {
    if call.name.is_empty() || name == call.name {
        return Ok(());
    }
    Err(ApiError::Malformed(format!(
        "the name of the object ({name}) does not match the name on the URL ({})",
        call.name
    )))
}

/// Checks the metadata of an object that is to replace `before`, which is null for a creation.
pub fn check_identity(call: &Call, before: &Value, sent: &SentMetadata) -> Result<(), ApiError> {
    let (kind, name) = (call.kind, &sent.name);
    check_name(call, name)?;
    if call
        .namespace
        .as_ref()
        .is_some_and(|namespace| !sent.namespace.is_empty() && sent.namespace != namespace.as_str())
    {
        return Err(ApiError::Malformed(
            "the namespace of the provided object does not match the namespace sent on the request".into(),
        ));
    }
    if !sent.finalizers.is_empty() && !matches!(kind.store, Store::Workloads(_)) {
        return Err(kind.invalid_field(name, "metadata.finalizers", "only jobs can have them: leave them out"));
    }
    if sent.owner_references.iter().any(|owner| owner.uid.is_empty()) {
        return Err(kind.invalid_field(name, "metadata.ownerReferences.uid", "uid must not be empty"));
    }
    if before.is_null() {
        return match sent.resource_version.is_empty() {
            true => Ok(()),
            false => Err(ApiError::Malformed("resourceVersion should not be set on objects to be created".into())),
        };
    }
    check_preconditions(call, before, &sent.uid, &sent.resource_version)
}

/// Checks that a stored object has this UID and version, as far as they are not empty.
pub fn check_preconditions(call: &Call, stored: &Value, uid: &str, version: &str) -> Result<(), ApiError> {
    let differs = |sent: &str, field| !sent.is_empty() && sent != metadata_text(stored, field);
    if differs(uid, "uid") {
        return Err(call.kind.conflict(&call.name, "Precondition failed: another object has this name now"));
    }
    if differs(version, "resourceVersion") {
        return Err(call.kind.conflict(&call.name, MODIFIED));
    }
    Ok(())
}

pub fn require_version(call: &Call, object: &Value) -> Result<(), ApiError> {
    if metadata_text(object, "resourceVersion").is_empty() {
        return Err(call.kind.invalid_field(&call.name, "metadata.resourceVersion", "must be specified for an update"));
    }
    Ok(())
}
