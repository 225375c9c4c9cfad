//! The subresource `scale`, which `kubectl scale` uses. A write changes the object's own field.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::kinds::{Pointer, set_at};
use serde_json::{Value, json};

use super::call::Call;
use super::checks::{MODIFIED, check_name, check_preconditions};
use super::document::parse_object;
use super::format::json_response;
use super::kinds::Store;
use super::object::{metadata_text, name_of};
use super::patch::{Patch, PatchError};
use super::read::existing;
use super::write::{ROUNDS, lost_race, store};
use crate::body::RequestBody;
use crate::errors::ApiError;
use crate::workloads::warning_headers;

pub async fn get(call: &Call) -> Result<Response, ApiError> {
    let (object, _) = existing(call).await?;
    Ok(json_response(StatusCode::OK, scale_of(call, &object)?.to_string()))
}

pub async fn update(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    let sent = Value::from(parse_object(call, body)?);
    check_name(call, name_of(&sent))?;
    change(call, |_| Ok(sent.clone())).await
}

pub async fn patch(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    let patch = Patch::of(call, body)?;
    change(call, |mut scale| patch.apply(&mut scale).map(|()| scale)).await
}

async fn change(call: &Call, edit: impl Fn(Value) -> Result<Value, PatchError>) -> Result<Response, ApiError> {
    let invalid = |field, problem| call.kind.invalid_field(&call.name, field, problem);
    for _ in 0..ROUNDS {
        let current = existing(call).await?;
        let sent = edit(scale_of(call, &current.0)?).map_err(|problem| invalid("patch", problem.to_string()))?;
        check_preconditions(call, &current.0, metadata_text(&sent, "uid"), metadata_text(&sent, "resourceVersion"))?;
        // Typed clients omit 0.
        let replicas = Some(&sent["spec"]["replicas"]).filter(|count| !count.is_null()).map_or(Some(0), Value::as_u64);
        let replicas = replicas.ok_or_else(|| invalid("spec.replicas", "write a whole number, 0 or more".into()))?;
        let mut new = current.0.clone();
        set_at(&mut new, field(call)?.as_str(), replicas.into());
        match store(call, Some(&current), new, None).await {
            Err(error) if lost_race(call, Some(&current), &error).await? => {}
            result => {
                let (object, warnings) = result?;
                let scale = json_response(StatusCode::OK, scale_of(call, &object.into_json())?.to_string());
                return Ok((warning_headers(&warnings), scale).into_response());
            }
        }
    }
    Err(call.kind.conflict(&call.name, MODIFIED))
}

fn field(call: &Call) -> Result<&'static Pointer, ApiError> {
    let Store::Workloads(projection) = call.kind.store else { return Err(call.kind.not_found(&call.name)) };
    let field = projection.definition().and_then(|kind| kind.serving.as_ref()?.replicas.as_ref());
    field.ok_or_else(|| call.kind.not_found(&call.name))
}

fn scale_of(call: &Call, object: &Value) -> Result<Value, ApiError> {
    let names = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    Ok(json!({
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": Value::from_iter(names.map(|name| (name, metadata_text(object, name)))),
        "spec": {"replicas": field(call)?.get(object, "").unwrap_or(&json!(1))},
        "status": {"replicas": object["status"]["replicas"].as_u64().unwrap_or(0)},
    }))
}
