//! Objects as Kubernetes clients get them, and access to the fields that all have.

use protocol::api::{ClientMetadata, Metadata};
use protocol::ids::LogIndex;
use protocol::nesting::can_be_shown;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// An object. Parts that are stored as JSON are copied into responses as they are.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Object<'a, Spec, Status> {
    api_version: &'static str,
    kind: &'static str,
    metadata: ObjectMetadata<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spec: Option<ShownSpec<'a, Spec>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ObjectMetadata<'a> {
    #[serde(flatten)]
    common: Metadata,
    #[serde(skip_serializing_if = "str::is_empty")]
    generate_name: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    finalizers: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    owner_references: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_fields: Option<&'a RawValue>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ShownSpec<'a, Spec> {
    Written(&'a RawValue),
    Amended(Value),
    Stored(Spec),
}

impl<'a, Spec, Status> Object<'a, Spec, Status> {
    /// Makes an object. It has the specification that a client wrote for this kind, or else that of `spec`.
    pub fn new(
        (api_version, kind): (&'static str, &'static str),
        mut common: Metadata,
        client: Option<&'a ClientMetadata>,
        spec: impl FnOnce() -> Option<Spec>,
        status: Option<Status>,
    ) -> Self {
        let raw = |text: &'a str| {
            if text.is_empty() || !can_be_shown(text) { None } else { serde_json::from_str::<&RawValue>(text).ok() }
        };
        common.creation_timestamp = common.creation_timestamp.as_deref().map(in_seconds);
        common.deletion_timestamp = common.deletion_timestamp.as_deref().map(in_seconds);
        let metadata = ObjectMetadata {
            common,
            generate_name: client.map_or("", |client| &client.generate_name),
            finalizers: client.map_or(&[], |client| &client.finalizers),
            owner_references: client.and_then(|client| raw(&client.owner_references)),
            managed_fields: client.and_then(|client| raw(&client.managed_fields)),
        };
        let written = client.filter(|client| client.written_kind == kind).and_then(|client| raw(&client.written_spec));
        let spec = written.map(ShownSpec::Written).or_else(|| spec().map(ShownSpec::Stored));
        Self { api_version, kind, metadata, spec, status }
    }

    /// Shows the current value of a flag that may have changed since the specification was written.
    pub fn with_flag(mut self, name: &str, value: Option<bool>) -> Self {
        if let (Some(ShownSpec::Written(text)), Some(value)) = (&self.spec, value)
            && let Ok(mut spec) = serde_json::from_str(text.get())
        {
            set_flag(&mut spec, name, value);
            self.spec = Some(ShownSpec::Amended(spec));
        }
        self
    }
}

/// Sets a flag of a specification. One that is false may stay omitted.
pub fn set_flag(spec: &mut Value, name: &str, value: bool) {
    if let Some(fields) = spec.as_object_mut().filter(|fields| value || fields.contains_key(name)) {
        fields.insert(name.to_owned(), value.into());
    }
}

/// Removes the fraction of a second from a timestamp, which Kubernetes' don't have.
pub fn in_seconds(timestamp: &str) -> String {
    timestamp.split_once('.').map_or_else(|| timestamp.to_owned(), |(seconds, _)| [seconds, "Z"].concat())
}

/// Converts an object of the API.
pub fn to_json(object: &impl Serialize) -> Value {
    serde_json::to_value(object).expect("the API's objects have text keys only, so they serialise")
}

/// Returns an object of the API as JSON text.
pub fn to_text(object: &impl Serialize) -> String {
    serde_json::to_string(object).expect("the API's objects have text keys only, so they serialise")
}

/// Returns a field of an object's metadata; empty if it has none.
pub fn metadata_text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Returns an object's name.
pub fn name_of(object: &Value) -> &str {
    metadata_text(object, "name")
}

/// Returns an object's `resourceVersion`.
pub fn version_of(object: &Value) -> LogIndex {
    LogIndex(metadata_text(object, "resourceVersion").parse().unwrap_or(0))
}
