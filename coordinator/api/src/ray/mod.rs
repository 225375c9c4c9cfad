//! Ray's Jobs API, for `ray job` and `JobSubmissionClient`. Each job is a workload with a Ray cluster of its own.
//!
//! The client appends its paths to the address that it is given, so a prefix can name a namespace and a shape. It takes
//! only status 200 for a success, fails on unknown keys in most responses, and prints the body of an error as it is.

mod jobs;
mod logs;
mod packages;
mod shape;
mod submission;
mod tail;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::{Json, RequestPartsExt};
use protocol::access::Role::{Submitter, Viewer};
use protocol::api::Status;
use protocol::ids::Namespace;
use serde_json::{Value, json};

use crate::Api;
use crate::errors::ApiError;
use crate::routes::Needs::{InNamespace, SignIn};
use crate::routes::Routes;

/// The version of Ray whose API this is, and that jobs get by default.
const RAY_VERSION: &str = "2.52.1";
/// The namespace of an address without a prefix.
pub(crate) const DEFAULT_NAMESPACE: &str = "default";
/// The kind of jobs in `auth can-i` and the audit log.
const JOBS: &str = "raysubmissions";
const PACKAGES: &str = "raypackages";
/// The time limit of a request. The steps of a submission have shorter ones, whose errors say what became of the job.
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The time limit of an upload, which may come over a slow link.
const UPLOAD_TIME_LIMIT: Duration = Duration::from_secs(600);

pub(crate) fn routes(routes: Routes) -> Routes {
    let at = |method: &str, path: &str| {
        ["", "/ray/{namespace}", "/ray/{namespace}/{shape}"].map(|prefix| format!("{method} {prefix}/api/{path}"))
    };
    routes
        .on_all(at("GET", "version"), ("get", "rayversions"), SignIn, version)
        .on_all(at("GET", "packages/gcs/{name}"), ("get", PACKAGES), InNamespace(Submitter), packages::get)
        .on_all(at("PUT", "packages/gcs/{name}"), ("upload", PACKAGES), InNamespace(Submitter), packages::put)
        .on_all(at("POST", "jobs/"), ("create", JOBS), InNamespace(Submitter), submission::post)
        .on_all(at("GET", "jobs/"), ("list", JOBS), InNamespace(Viewer), jobs::list)
        .on_all(at("GET", "jobs/{name}"), ("get", JOBS), InNamespace(Viewer), jobs::get)
        .on_all(at("DELETE", "jobs/{name}"), ("delete", JOBS), InNamespace(Submitter), jobs::delete)
        .on_all(at("POST", "jobs/{name}/stop"), ("cancel", JOBS), InNamespace(Submitter), jobs::stop)
        .on_all(at("GET", "jobs/{name}/logs"), ("get", "raylogs"), InNamespace(Viewer), logs::get)
        .on_all(at("GET", "jobs/{name}/logs/tail"), ("watch", "raylogs"), InNamespace(Viewer), tail::get)
}

/// Returns true if a path belongs to this API.
pub(crate) fn has_path(path: &str) -> bool {
    path == "/api/version" || ["/ray/", "/api/jobs", "/api/packages/"].iter().any(|start| path.starts_with(start))
}

pub(crate) fn time_limit(path: &str) -> Duration {
    if path.contains("/api/packages/") { UPLOAD_TIME_LIMIT } else { TIME_LIMIT }
}

/// Replaces the `Status` of an error by its message. This includes the errors of sign-in, which precede the handlers.
pub(crate) async fn with_plain_error(response: Response) -> Response {
    if !response.status().is_client_error() && !response.status().is_server_error() {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    let Ok(status) = serde_json::from_slice::<Status>(&bytes) else { return Response::from_parts(parts, bytes.into()) };
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    parts.headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Response::from_parts(parts, status.message.into())
}

/// The placeholders of a path. Those that it lacks are empty.
struct Address {
    namespace: Namespace,
    shape: String,
    /// The ID of a job, or the name of a package.
    name: String,
}

impl FromRequestParts<Api> for Address {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, ApiError> {
        let found = parts.extract::<Path<BTreeMap<String, String>>>().await;
        let Path(mut names) = found.map_err(|rejection| ApiError::Malformed(rejection.body_text()))?;
        Ok(Self {
            namespace: Namespace::new(names.get("namespace").map_or(DEFAULT_NAMESPACE, String::as_str))?,
            shape: names.remove("shape").unwrap_or_default(),
            name: names.remove("name").unwrap_or_default(),
        })
    }
}

/// `GET /api/version`. It accepts any prefix, because the client would not show the text of its error.
async fn version() -> Json<Value> {
    Json(json!({"version": "4", "ray_version": RAY_VERSION, "ray_commit": "", "session_name": "tidewater"}))
}

/// Shortens a text of the request for an error.
fn quoted(text: &str) -> String {
    const MAX_CHARACTERS: usize = 80;
    match text.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
