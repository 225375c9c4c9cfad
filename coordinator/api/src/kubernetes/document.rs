//! Parses the objects that clients send, and finds their unknown fields.

use std::collections::BTreeMap;

use axum::response::Response;
use manifest::{Budget, Source};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

use super::call::Call;
use super::object::name_of;
use super::protobuf;
use crate::body::RequestBody;
use crate::errors::ApiError;
use crate::http::parse;
use crate::workloads::warning_headers;

/// The most unknown fields that are dropped. The object is read again after each.
const MAX_UNKNOWN: usize = 32;

/// The metadata of an object that a client has sent.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SentMetadata {
    pub name: String,
    pub generate_name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub finalizers: Vec<String>,
    pub owner_references: Vec<OwnerReference>,
    pub managed_fields: Vec<Value>,
    #[serde(rename = "generation")]
    _generation: IgnoredAny,
    #[serde(rename = "creationTimestamp")]
    _created: IgnoredAny,
    #[serde(rename = "deletionTimestamp")]
    _deleted: IgnoredAny,
    #[serde(rename = "deletionGracePeriodSeconds")]
    _grace_period: IgnoredAny,
    #[serde(rename = "selfLink")]
    _link: IgnoredAny,
}

/// An owner of an object. It is checked, because one malformed reference would break every client's list.
#[derive(Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OwnerReference {
    api_version: String,
    kind: String,
    name: String,
    pub uid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    controller: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    block_owner_deletion: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document<Spec> {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    #[serde(default)]
    metadata: SentMetadata,
    spec: Spec,
    #[serde(default, rename = "status")]
    _status: IgnoredAny,
}

/// Checks the fields of one kind's objects. Returns the metadata, and warnings.
pub type Decode = fn(&Call, &mut Value) -> Result<(SentMetadata, Vec<String>), ApiError>;

/// Checks an object's fields, and drops unknown ones if `fieldValidation` says so. Unlike in Kubernetes, that is
/// not the default: a job with a misspelt `gpus` would run without any.
pub fn decode<Spec: DeserializeOwned>(
    call: &Call,
    object: &mut Value,
) -> Result<(SentMetadata, Vec<String>), ApiError> {
    decode_with_spec::<Spec>(call, object).map(|(metadata, warnings, _)| (metadata, warnings))
}

/// Does the same as [`decode`], and returns the specification too.
pub fn decode_with_spec<Spec: DeserializeOwned>(
    call: &Call,
    object: &mut Value,
) -> Result<(SentMetadata, Vec<String>, Spec), ApiError> {
    let validation = call.params.text("fieldValidation").unwrap_or("Strict");
    if !["Ignore", "Warn", "Strict"].contains(&validation) {
        return Err(ApiError::Malformed("parameter fieldValidation: write Ignore, Warn or Strict".into()));
    }
    let mut unknown = vec![];
    loop {
        let error = match parse::value::<Document<Spec>>(object) {
            Ok(Document { metadata, spec, .. }) => {
                return Ok((metadata, if validation == "Warn" { unknown } else { vec![] }, spec));
            }
            Err(error) => error,
        };
        let path = error.path.to_string();
        let problem = error.problem;
        let Some(rest) = problem.strip_prefix("unknown field ") else {
            return Err(call.kind.invalid_field(name_of(object), &path, problem));
        };
        unknown.push(format!("unknown field {path:?}"));
        if validation == "Strict" || unknown.len() > MAX_UNKNOWN || remove(object, &error.path).is_none() {
            let (kind, known) = (call.kind.name, rest.split_once(", ").map_or("", |(_, known)| known));
            let version = super::kinds::group_and_version(call.kind.api_version).1;
            return Err(ApiError::Malformed(format!(
                "{kind} in version {version:?} cannot be handled as a {kind}: strict decoding error: unknown field {path:?}; {known}"
            )));
        }
    }
}

fn remove(mut value: &mut Value, path: &serde_path_to_error::Path) -> Option<Value> {
    let mut segments = path.iter();
    let Segment::Map { key: last } = segments.next_back()? else { return None };
    for segment in segments {
        value = match segment {
            Segment::Map { key } => value.get_mut(key)?,
            Segment::Seq { index } => value.get_mut(index)?,
            Segment::Enum { .. } | Segment::Unknown => return None,
        };
    }
    value.as_object_mut()?.remove(last)
}

/// Parses the body of a creation or an update.
pub fn parse_object(call: &Call, body: &RequestBody) -> Result<Map<String, Value>, ApiError> {
    let value = match call.content_type() {
        "" | "application/json" => parse_json(body.bytes()?)?,
        "application/yaml" => parse_yaml(body.bytes()?)?,
        protobuf::MEDIA_TYPE if protobuf::is_known(call.kind) => protobuf::parse(call.kind.name, body.bytes()?)?,
        other => {
            return Err(ApiError::UnsupportedMediaType(format!(
                "content type {other:?} is not supported: send application/json or application/yaml, as `kubectl create -f` does"
            )));
        }
    };
    let mut object = into_object(value)?;
    // The Python client's models leave these out unless they are set.
    if call.kind.is_built_in() {
        object.entry("apiVersion").or_insert(call.kind.api_version.into());
        object.entry("kind").or_insert(call.kind.name.into());
    }
    Ok(object)
}

pub fn into_object(value: Value) -> Result<Map<String, Value>, ApiError> {
    match value {
        Value::Object(fields)
            if fields.get("metadata").is_none_or(|metadata| metadata.is_object() || metadata.is_null()) =>
        {
            Ok(fields)
        }
        _ => Err(ApiError::Malformed("expected an object with apiVersion, kind, metadata and spec".into())),
    }
}

pub fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    Budget::OBJECT.check_json(body)?;
    serde_json::from_slice(body).map_err(|error| ApiError::Malformed(format!("JSON: {error}")))
}

/// Parses one document as kubectl would.
pub fn parse_yaml(body: &[u8]) -> Result<Value, ApiError> {
    let json = parse_json(body);
    if json.is_ok() || serde_json::from_slice::<IgnoredAny>(body).is_ok() {
        return json;
    }
    let malformed = |problems: Vec<manifest::Problem>| ApiError::Malformed(manifest::first_of(&problems).join("; "));
    let source =
        Source::within(Budget::OBJECT, "body", None, body.to_vec()).map_err(|problem| malformed(vec![problem]))?;
    let [document] = &source.documents[..] else {
        return Err(ApiError::Malformed("YAML: expected one document: send each object by itself".into()));
    };
    manifest::Object::new("body", document).and_then(|object| object.kubernetes()).map_err(malformed)
}

/// Adds the warnings about the text of a body that was accepted, such as repeated keys, to its response.
pub fn with_text_warnings(call: &Call, body: &RequestBody, mut response: Response) -> Response {
    let is_suspect = |text: &&str| match text.starts_with("{\"") {
        true => manifest::json_repeats_key(text.as_bytes()),
        false => call.content_type() != protobuf::MEDIA_TYPE,
    };
    let Some(text) = body.text().filter(is_suspect) else { return response };
    let Ok(source) = Source::within(Budget::OBJECT, "body", None, text.into()) else { return response };
    let Ok(object) = manifest::Object::new("body", &source.documents[0]) else { return response };
    for (name, value) in &warning_headers(&object.warnings()) {
        response.headers_mut().append(name, value.clone());
    }
    response
}
