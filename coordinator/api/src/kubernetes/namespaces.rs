//! Namespaces. Every one exists, and none is stored.
//!
//! kubectl asks for a namespace whenever an object in it is missing. Scripts create one before they use it, and folders
//! of manifests have one beside their jobs. So writes pass, with a warning that they have no effect.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use prost::Message;
use protocol::access::Role;
use protocol::ids::Namespace;
use serde_json::{Value, json};

use super::call::Call;
use super::checks::{check_name, check_type};
use super::configuration::{ConfigStore, Objects, uid_of};
use super::document::parse_object;
use super::format::json_response;
use super::object::name_of;
use super::patch::Patch;
use super::protobuf::from_protobuf;
use crate::body::RequestBody;
use crate::config::ConfigView;
use crate::errors::ApiError;
use crate::paging::Page;
use crate::routes::Needs;
use crate::workloads::warning_headers;

pub const KIND: &str = "Namespace";
pub const NAMESPACES: ConfigStore = ConfigStore::derived(Needs::Somewhere(Role::Submitter), read);

const NO_EFFECT: &str = "this has no effect: in Tidewater every namespace exists, and has no labels or annotations";

/// A namespace as typed clients send it.
#[derive(Message)]
struct Encoded {
    #[prost(message, optional, tag = 1)]
    metadata: Option<EncodedMetadata>,
}

#[derive(Message)]
struct EncodedMetadata {
    #[prost(string, tag = 1)]
    name: String,
}

fn object(name: &str) -> Value {
    let metadata = json!({"name": name, "uid": uid_of(name), "resourceVersion": "1"});
    json!({"apiVersion": "v1", "kind": KIND, "metadata": metadata, "status": {"phase": "Active"}})
}

fn read(view: &ConfigView<'_>, name: Option<&str>, page: &Page) -> Objects {
    let state = view.state();
    let sees = |namespace, pool| view.session.is_none_or(|session| session.sees_in(&state.pools, namespace, pool));
    let of_workloads = state.namespaces().filter(|namespace| sees(namespace, None));
    let visible = state.objects.scopes().filter(|(namespace, pool)| sees(namespace, pool.as_ref()));
    let of_objects = visible.map(|(namespace, _)| namespace);
    let mut names: Vec<&str> = match name {
        Some(name) => Vec::from_iter(Namespace::new(name).is_ok().then_some(name)),
        None => of_workloads.chain(of_objects).map(Namespace::as_str).chain(["default"]).collect(),
    };
    names.sort_unstable();
    names.dedup();
    page.select(names.into_iter().map(object), name_of)
}

pub fn create(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    respond(call, StatusCode::CREATED, &sent_name(call, body)?)
}

pub fn update(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    check_name(call, &sent_name(call, body)?)?;
    respond(call, StatusCode::OK, &call.name)
}

pub fn patch(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    Patch::of(call, body)?;
    respond(call, StatusCode::OK, &call.name)
}

fn sent_name(call: &Call, body: &RequestBody) -> Result<String, ApiError> {
    if let Some(encoded) = from_protobuf::<Encoded>(body.bytes()?) {
        return Ok(encoded?.metadata.unwrap_or_default().name);
    }
    let sent = Value::from(parse_object(call, body)?);
    check_type(call, &sent)?;
    Ok(name_of(&sent).to_owned())
}

fn respond(call: &Call, code: StatusCode, name: &str) -> Result<Response, ApiError> {
    Namespace::new(name).map_err(|error| call.kind.invalid_field(name, "metadata.name", error))?;
    call.api.note_objects([(name, None)]);
    let response = json_response(code, call.format.single(&object(name)));
    Ok((warning_headers(&[NO_EFFECT.to_owned()]), response).into_response())
}
