//! OpenAPI documents, from which `kubectl explain` describes fields, and clients learn that the server validates.

mod protobuf;
mod schema;

use axum::Json;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Map, Value, json};

use super::call::text;
use super::discovery::{api_versions, is_offered};
use super::kinds::{ADDED, KINDS, Kind, Verb, all_kinds, group_and_version, root};
use crate::Api;
use crate::errors::ApiError;
use crate::routes::{Needs, Routes};

pub use schema::{Schemas, any_schemas, schemas_of};

const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const PATCH_TYPES: [&str; 3] =
    ["application/apply-patch+yaml", "application/json-patch+json", "application/merge-patch+json"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V2,
    V3,
}

pub fn routes(routes: Routes) -> Routes {
    let action = ("get", "discovery");
    let routes =
        routes.on("GET /openapi/v2", action, Needs::SignIn, v2).on("GET /openapi/v3", action, Needs::SignIn, v3_index);
    let kinds = [&KINDS[..], &[&*ADDED]].concat();
    let requests = described(&kinds).map(|api_version| format!("GET /openapi/v3{}", root(api_version)));
    routes.on_all(requests, action, Needs::SignIn, v3_part)
}

/// Returns each `apiVersion` of these kinds.
fn described<'a>(kinds: &'a [&'static Kind]) -> impl Iterator<Item = &'static str> + 'a {
    api_versions(kinds).into_iter().filter(|api_version| kinds.iter().any(|kind| kind.api_version == *api_version))
}

fn info() -> Value {
    json!({"title": "Tidewater", "version": env!("CARGO_PKG_VERSION")})
}

async fn v2(api: Api, headers: HeaderMap) -> Result<Response, ApiError> {
    let kinds = all_kinds(&api).await?.into_iter().filter(|kind| is_offered(&api, kind.api_version));
    let (paths, definitions) = describe(kinds, Version::V2);
    let document = json!({"swagger": "2.0", "info": info(), "paths": paths, "definitions": definitions});
    Ok(match text(&headers, header::ACCEPT).contains("protobuf") {
        true => ([(header::CONTENT_TYPE, PROTOBUF)], protobuf::document(&document)).into_response(),
        false => Json(document).into_response(),
    })
}

async fn v3_index(api: Api) -> Result<Json<Value>, ApiError> {
    let kinds = all_kinds(&api).await?;
    let paths = described(&kinds).filter(|api_version| is_offered(&api, api_version)).map(|api_version| {
        // Clients cache a document for as long as its URL stays the same.
        let root = root(api_version);
        let hash = crc32fast::hash(v3(&kinds, api_version).to_string().as_bytes());
        (root[1..].to_owned(), json!({"serverRelativeURL": format!("/openapi/v3{root}?hash={hash:08X}")}))
    });
    Ok(Json(json!({"paths": paths.collect::<Map<_, _>>()})))
}

async fn v3_part(api: Api, uri: Uri) -> Result<Json<Value>, ApiError> {
    let kinds = all_kinds(&api).await?;
    let named = described(&kinds).find(|one| uri.path().strip_prefix("/openapi/v3") == Some(&root(one)));
    match named {
        Some(api_version) => Ok(Json(v3(&kinds, api_version))),
        None => Err(crate::unknown_path(uri).await),
    }
}

fn v3(kinds: &[&Kind], api_version: &str) -> Value {
    let (paths, mut schemas) =
        describe(kinds.iter().copied().filter(|kind| kind.api_version == api_version), Version::V3);
    if api_version == protocol::api::API_VERSION {
        // The response of `GET /capacity`, for clients that generate their types.
        schemas["dev.tidewater.v1.Capacity"] = schema::schema::<protocol::api::CapacityAnswer>();
    }
    json!({"openapi": "3.0.0", "info": info(), "paths": paths, "components": {"schemas": schemas}})
}

/// Returns the paths and the schemas of kinds.
fn describe<'a>(kinds: impl Iterator<Item = &'a Kind>, version: Version) -> (Value, Value) {
    let (mut paths, mut schemas) = (json!({}), json!({}));
    for kind in kinds {
        let (group, own_version) = group_and_version(kind.api_version);
        let id = json!({"group": group, "version": own_version, "kind": kind.name});
        let domain = if group.is_empty() { "core".to_owned() } else { group.rsplit('.').collect::<Vec<_>>().join(".") };
        let name = format!("{domain}.{own_version}.{}", kind.name);
        schemas[&name] = schema::of_kind(kind, version == Version::V2);
        schemas[&name]["x-kubernetes-group-version-kind"] = json!([id]);
        for verb in kind.verbs.iter().copied().filter(|verb| matches!(verb.subresource(), None | Some("status"))) {
            let (path, method) = (kind.path(verb), verb.method().as_str().to_lowercase());
            let mut operation = operation(verb, &path, &name, version);
            operation["operationId"] = json!(format!("{verb:?}.{name}"));
            operation["x-kubernetes-group-version-kind"] = id.clone();
            operation["x-kubernetes-action"] =
                json!(if verb.name() == "list" || verb.name() == "deletecollection" { verb.name() } else { &method });
            paths[path][method] = operation;
        }
    }
    (paths, schemas)
}

fn operation(verb: Verb, path: &str, schema: &str, version: Version) -> Value {
    let (in_query, body): (&[&str], &[&str]) = match verb {
        Verb::List | Verb::ListAll => {
            (&["labelSelector", "fieldSelector", "limit", "continue", "watch", "resourceVersion"], &[])
        }
        Verb::Create | Verb::Update | Verb::UpdateStatus | Verb::UpdateScale => {
            (&["dryRun", "fieldManager", "fieldValidation"], &["application/json"])
        }
        Verb::Patch | Verb::PatchStatus | Verb::PatchScale => {
            (&["dryRun", "fieldManager", "fieldValidation", "force"], &PATCH_TYPES)
        }
        Verb::Delete => (&["dryRun"], &[]),
        Verb::DeleteCollection => (&["dryRun", "labelSelector", "fieldSelector"], &[]),
        Verb::Get | Verb::GetStatus | Verb::GetLog | Verb::GetScale => (&[], &[]),
    };
    let in_path =
        path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')).map(|name| (name, "path"));
    let parameters = in_path.chain(in_query.iter().map(|name| (*name, "query"))).map(|(name, place)| match version {
        Version::V2 => json!({"name": name, "in": place, "required": place == "path", "type": "string"}),
        Version::V3 => json!({"name": name, "in": place, "required": place == "path", "schema": {"type": "string"}}),
    });
    let object = json!({"$ref": format!("#/{}/{schema}", if version == Version::V2 { "definitions" } else { "components/schemas" })});
    let result = match verb {
        Verb::List | Verb::ListAll | Verb::DeleteCollection => {
            json!({"type": "object", "properties": {"items": {"type": "array", "items": object}}})
        }
        _ => object.clone(),
    };
    let mut operation = json!({"parameters": parameters.collect::<Value>()});
    if version == Version::V2 {
        operation["consumes"] = json!(body);
        operation["responses"] = json!({"200": {"description": "OK", "schema": result}});
    } else {
        operation["responses"] =
            json!({"200": {"description": "OK", "content": {"application/json": {"schema": result}}}});
        for media_type in body {
            operation["requestBody"]["content"][media_type] =
                json!({"schema": if verb.name() == "patch" { &Value::Null } else { &object }});
        }
    }
    protocol::kubernetes::remove_nulls(&mut operation);
    operation
}
