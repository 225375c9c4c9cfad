//! Parsing of request bodies in JSON or YAML, and serialisation of the most frequent response.
//! Errors name line, column and field.

use std::convert::Infallible;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use manifest::Budget;
use protocol::api::{MAX_LIST_BYTES, WorkloadObject};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::parse;
use crate::errors::ApiError;

/// The maximum size of a request body, in bytes, unless it is a list of workloads.
pub const MAX_BODY: usize = 1024 * 1024;

/// The size up to which a body is handled on the API's own threads, in bytes.
const SMALL_BODY: usize = 32 * 1024;

/// The size of a typical response to a submission, in bytes.
const TYPICAL_RESPONSE_SIZE: usize = 2048;

/// A JSON response whose buffer is large enough from the start. The buffer of axum's `Json` begins
/// with 128 bytes, and is copied each time that it grows.
pub struct JsonResponse<'a, T>(pub &'a T);

impl<T: Serialize> IntoResponse for JsonResponse<'_, T> {
    fn into_response(self) -> Response {
        let mut text = Vec::with_capacity(TYPICAL_RESPONSE_SIZE);
        match serde_json::to_writer(&mut text, self.0) {
            Ok(()) => {
                let json = HeaderValue::from_static("application/json");
                ([(header::CONTENT_TYPE, json)], text).into_response()
            }
            Err(e) => ApiError::Unavailable(format!("the response could not be serialised: {e}")).into_response(),
        }
    }
}

/// The format of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyFormat {
    /// `application/json`.
    Json,
    /// `application/yaml` and its older names.
    Yaml,
}

/// Returns the format that the content type names, or JSON if there is none.
fn format(headers: &HeaderMap) -> Result<BodyFormat, ApiError> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(BodyFormat::Json) };
    let text = value.to_str().unwrap_or("(not text)");
    match text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/json" => Ok(BodyFormat::Json),
        "application/yaml" | "application/x-yaml" | "text/yaml" | "text/x-yaml" => Ok(BodyFormat::Yaml),
        _ => Err(ApiError::UnsupportedMediaType(format!(
            "content type {text:?} is not supported: send application/json or application/yaml"
        ))),
    }
}

/// A request body that has not been parsed yet.
pub struct RequestBody {
    format: Result<BodyFormat, ApiError>,
    bytes: Result<Bytes, BytesRejection>,
}

impl<S: Send + Sync> FromRequest<S> for RequestBody {
    type Rejection = Infallible;

    async fn from_request(request: Request, state: &S) -> Result<Self, Infallible> {
        Ok(Self { format: format(request.headers()), bytes: Bytes::from_request(request, state).await })
    }
}

impl RequestBody {
    /// Parses the body.
    ///
    /// # Errors
    /// The body is invalid. The message names the position and the field.
    pub fn parse<T: DeserializeOwned>(self) -> Result<T, ApiError> {
        self.check(MAX_BODY, Budget::OBJECT)?;
        parse(self.format.clone()?, self.up_to(MAX_BODY)?)
    }

    pub(crate) fn parse_workload(&self) -> Result<WorkloadObject, ApiError> {
        self.check(MAX_BODY, Budget::OBJECT)?;
        parse_workloads(self.format.clone()?, self.up_to(MAX_BODY)?)
    }

    /// Parses like [`Self::parse_list`], but faster, at the cost of compiling a second parser for `T`.
    pub(crate) fn parse_workloads<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        parse_workloads(self.format.clone()?, self.list_bytes()?)
    }

    /// Returns a body that is within the size and the budget of a list of workloads.
    pub(crate) fn list_bytes(&self) -> Result<&[u8], ApiError> {
        self.check(MAX_LIST_BYTES, Budget::LIST)?;
        self.up_to(MAX_LIST_BYTES)
    }

    fn check(&self, limit: usize, budget: Budget) -> Result<(), ApiError> {
        Ok(match (self.format.clone()?, self.up_to(limit)?) {
            (BodyFormat::Json, bytes) => budget.check_json(bytes),
            (BodyFormat::Yaml, _) => budget.check_yaml(self.text().unwrap_or_default()),
        }?)
    }

    /// Returns true if handling it could keep other requests waiting.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes.as_ref().is_ok_and(|bytes| bytes.len() > SMALL_BODY)
    }

    /// Parses a body that may be as large as a list of workloads.
    ///
    /// # Errors
    /// The body is invalid. The message names the position and the field.
    pub fn parse_list<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        parse(self.format.clone()?, self.list_bytes()?)
    }

    /// Returns the body, whatever its content type.
    pub(crate) fn bytes(&self) -> Result<&[u8], ApiError> {
        self.up_to(MAX_BODY)
    }

    /// Returns the text of a body in YAML.
    pub(crate) fn yaml(&self) -> Option<&str> {
        (self.format == Ok(BodyFormat::Yaml)).then(|| self.text()).flatten()
    }

    pub(crate) fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.bytes.as_ref().ok()?).ok()
    }

    fn up_to(&self, limit: usize) -> Result<&[u8], ApiError> {
        match &self.bytes {
            Ok(bytes) if bytes.len() <= limit => Ok(bytes),
            Err(e) if e.status() != StatusCode::PAYLOAD_TOO_LARGE => {
                Err(ApiError::Malformed(format!("the body could not be read: {}", e.body_text())))
            }
            _ => Err(ApiError::TooLarge(format!(
                "the body is larger than {MAX_BODY} bytes, or {MAX_LIST_BYTES} for a list of workloads: send less at once"
            ))),
        }
    }

    /// Parses the body, or returns the default if it is empty.
    ///
    /// # Errors
    /// The body is invalid. The message names the position and the field.
    pub fn parse_or_default<T: DeserializeOwned + Default>(self) -> Result<T, ApiError> {
        if self.up_to(MAX_BODY)?.trim_ascii().is_empty() { Ok(T::default()) } else { self.parse() }
    }
}

fn parse<T: DeserializeOwned>(format: BodyFormat, body: &[u8]) -> Result<T, ApiError> {
    match format {
        BodyFormat::Json => parse::json(body),
        BodyFormat::Yaml => parse::yaml(body),
    }
}

/// Parses workloads, which are submitted at high rates. Valid JSON has a parser of its own, which is
/// faster than the general one.
fn parse_workloads<T: DeserializeOwned>(format: BodyFormat, body: &[u8]) -> Result<T, ApiError> {
    if format == BodyFormat::Json
        && let Ok(value) = serde_json::from_slice(body)
    {
        return Ok(value);
    }
    parse(format, body)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {name: a}\nspec:\n  batch:\n    command: [x]\n    groups:\n";

    fn fault(format: BodyFormat, text: &str) -> String {
        parse::<WorkloadObject>(format, text.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn yaml_errors_name_line_and_field() {
        let text = fault(BodyFormat::Yaml, &format!("{HEAD}    - {{count: lots, cpu: 1, memory: 1Gi}}\n"));
        assert!(text.contains("spec.batch.groups[0].count"), "{text}");
        assert!(text.contains("line 8"), "{text}");
    }

    #[test]
    fn unknown_yaml_field_lists_expected_fields() {
        let text = fault(BodyFormat::Yaml, &format!("{HEAD}    - {{cpuu: 1, cpu: 1, memory: 1Gi}}\n"));
        assert!(text.contains("unknown field `cpuu`") && text.contains("memory") && text.contains("line 8"), "{text}");
    }

    #[test]
    fn json_errors_name_line_and_field() {
        let text = fault(
            BodyFormat::Json,
            "{\"apiVersion\":\"tidewater.dev/v1\",\"kind\":\"Workload\",\n\"metadata\":{\"name\":\"A_\"},\"spec\":{}}",
        );
        assert!(text.contains("metadata.name") && text.contains("line 2"), "{text}");
    }

    #[test]
    fn json_with_trailing_data_is_rejected() {
        assert!(parse::<u32>(BodyFormat::Json, b"1 2").is_err());
        assert_eq!(parse::<u32>(BodyFormat::Json, b" 1 "), Ok(1));
    }

    #[test]
    fn two_yaml_documents_are_refused() {
        assert!(parse::<u32>(BodyFormat::Yaml, b"1\n---\n2\n").is_err());
    }

    #[test]
    fn form_content_type_error_suggests_yaml() {
        let mut headers = HeaderMap::new();
        assert_eq!(format(&headers), Ok(BodyFormat::Json));
        headers.insert(header::CONTENT_TYPE, "application/yaml; charset=utf-8".parse().unwrap());
        assert_eq!(format(&headers), Ok(BodyFormat::Yaml));
        headers.insert(header::CONTENT_TYPE, "application/x-www-form-urlencoded".parse().unwrap());
        assert!(format(&headers).unwrap_err().to_string().contains("application/yaml"));
    }
}
