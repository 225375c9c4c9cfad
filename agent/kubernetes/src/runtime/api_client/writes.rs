//! Creates and replaces objects.
//!
//! By default an API server responds with the complete object in JSON, and searches requests for
//! unknown fields, which is an eighth of the work for a small Job. So the agent requests only the
//! metadata, in protobuf if possible, and has fields validated only in manifests that a person
//! wrote.

use std::fmt::Display;

use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{Response, Uri};
use hyper::body::Bytes;
use kube::api::PostParams;
use kube::client::Body;
use kube::core::{Request, Status};
use kube::{Api, Resource};
use serde::{Deserialize, Serialize};

use super::protobuf::{DecodeError, MetadataOnly, parse_status, read};
use super::request_limit::RequestPermit;
use super::{ApiClient, RequestError};
use crate::kube::labels::MANAGER;
use crate::runtime::objects::kind::Manifest;

/// Accepted content types in order of preference. Older API servers have the second for custom
/// resources, and all of them have the last.
const METADATA: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,\
    application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const PROTOBUF: &[u8] = b"application/vnd.kubernetes.protobuf";

/// How the API server treats fields that it does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    /// It drops them without a search. For objects that the agent lays out itself.
    Ignore,
    /// It rejects the object and names them. For manifests that a person wrote, where a misspelt
    /// field must not be lost silently.
    Reject,
}

impl UnknownFields {
    /// Returns the value of the API server's parameter `fieldValidation`.
    fn validation(self) -> &'static str {
        match self {
            UnknownFields::Ignore => "Ignore",
            UnknownFields::Reject => "Strict",
        }
    }
}

/// Whether a request changes anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteMode {
    /// The API server only validates the object.
    DryRun,
    /// The API server stores the object.
    Persist,
}

impl ApiClient {
    /// Creates an object of an attempt.
    pub(crate) async fn create(
        &self,
        permit: RequestPermit,
        namespace: &str,
        manifest: &Manifest,
        fields: UnknownFields,
        mode: WriteMode,
    ) -> Result<Written, RequestError> {
        let api = self.objects(manifest.kind, Some(namespace));
        let request = Request::new(api.resource_url()).create(&parameters(mode), to_json(&manifest.object)?);
        self.write(permit, request, fields).await
    }

    /// Creates an object of the agent's own.
    pub(crate) async fn post<K: Resource>(
        &self,
        permit: RequestPermit,
        api: &Api<K>,
        object: &impl Serialize,
    ) -> Result<Written, RequestError> {
        let request = Request::new(api.resource_url()).create(&parameters(WriteMode::Persist), to_json(object)?);
        self.write(permit, request, UnknownFields::Ignore).await
    }

    /// Replaces an object of an attempt. It must exist, and have the manifest's uid if that has
    /// one.
    pub(crate) async fn replace(
        &self,
        namespace: &str,
        manifest: &Manifest,
        fields: UnknownFields,
    ) -> Result<Written, RequestError> {
        let url = self.objects(manifest.kind, Some(namespace)).resource_url().to_owned();
        let request =
            Request::new(url).replace(&manifest.name, &parameters(WriteMode::Persist), to_json(&manifest.object)?);
        self.write(self.permit().await, request, fields).await
    }

    /// Replaces an object, which must exist.
    pub(crate) async fn put<K: Resource>(
        &self,
        permit: RequestPermit,
        api: &Api<K>,
        name: &str,
        object: &impl Serialize,
    ) -> Result<Written, RequestError> {
        let request = Request::new(api.resource_url()).replace(name, &parameters(WriteMode::Persist), to_json(object)?);
        self.write(permit, request, UnknownFields::Ignore).await
    }

    async fn write(
        &self,
        permit: RequestPermit,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
        fields: UnknownFields,
    ) -> Result<Written, RequestError> {
        let mut request = request.map_err(not_sent)?;
        *request.uri_mut() = with_validation(request.uri(), fields).map_err(not_sent)?;
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static(METADATA));
        let client = self.client();
        let response = async {
            let (head, body) = client.send(request.map(Body::from)).await?.into_parts();
            let body = body.collect_bytes().await?;
            parse(&Response::from_parts(head, body))
        };
        self.send_with(permit, response).await
    }
}

fn parameters(mode: WriteMode) -> PostParams {
    PostParams { dry_run: mode == WriteMode::DryRun, field_manager: Some(MANAGER.to_owned()) }
}

/// Appends the treatment of unknown fields to a URI that has parameters already.
fn with_validation(uri: &Uri, fields: UnknownFields) -> Result<Uri, http::uri::InvalidUri> {
    format!("{uri}&fieldValidation={}", fields.validation()).parse()
}

fn to_json(object: &impl Serialize) -> Result<Vec<u8>, RequestError> {
    serde_json::to_vec(object).map_err(not_sent)
}

fn not_sent(error: impl Display) -> RequestError {
    RequestError::NoResponse(format!("the request can't be written: {error}"))
}

/// The part of a response to a write that the agent reads.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(crate) struct Written {
    metadata: WrittenMetadata,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenMetadata {
    uid: Option<String>,
    resource_version: Option<String>,
}

impl Written {
    /// Returns the object's uid.
    pub(crate) fn uid(self) -> Option<String> {
        self.metadata.uid
    }

    /// Returns the object's new resource version.
    pub(crate) fn version(self) -> Option<String> {
        self.metadata.resource_version
    }
}

fn parse(response: &Response<Bytes>) -> kube::Result<Written> {
    let code = response.status();
    let body = response.body();
    let is_protobuf = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(PROTOBUF));
    if code.is_success() {
        return if is_protobuf {
            parse_protobuf(body).map_err(kube::Error::Service)
        } else {
            serde_json::from_slice(body).map_err(kube::Error::SerdeError)
        };
    }
    let status = if is_protobuf { parse_status(body).ok() } else { serde_json::from_slice::<Status>(body).ok() };
    // Proxies respond with plain text, and so does an overloaded API server.
    let from_text = || Status::failure(String::from_utf8_lossy(body).trim(), "");
    Err(kube::Error::Api(status.unwrap_or_else(from_text).with_code(code.as_u16()).boxed()))
}

fn parse_protobuf(body: &[u8]) -> Result<Written, DecodeError> {
    let metadata = read::<MetadataOnly>(body)?.metadata.unwrap_or_default();
    let non_empty = |text: String| (!text.is_empty()).then_some(text);
    let uid = non_empty(metadata.uid);
    let resource_version = non_empty(metadata.resource_version);
    Ok(Written { metadata: WrittenMetadata { uid, resource_version } })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::runtime::api_client::protobuf::{Metadata, Refusal, encoded};

    const IN_JSON: &str = "application/json";
    const IN_PROTOBUF: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

    fn response(code: u16, kind: &str, body: impl Into<Bytes>) -> kube::Result<Written> {
        parse(&Response::builder().status(code).header(CONTENT_TYPE, kind).body(body.into()).unwrap())
    }

    #[test]
    fn write_response_decodes_from_protobuf_and_json() {
        let metadata = Metadata { uid: "u-1".into(), resource_version: "7".into(), ..Metadata::default() };
        let in_protobuf = response(201, IN_PROTOBUF, encoded(&MetadataOnly { metadata: Some(metadata) })).unwrap();
        let in_json = response(200, IN_JSON, r#"{"metadata": {"uid": "u-1", "resourceVersion": "7"}}"#).unwrap();
        assert_eq!(in_protobuf, in_json);
        assert_eq!((in_json.clone().uid(), in_json.version()), (Some("u-1".into()), Some("7".into())));
        assert!(response(201, IN_PROTOBUF, "{}").is_err());
    }

    #[test]
    fn error_status_decodes_from_every_encoding() {
        let refusal = Refusal { message: "it is there".into(), reason: "AlreadyExists".into(), code: 409 };
        let in_json = r#"{"status": "Failure", "message": "it is there", "reason": "AlreadyExists", "code": 409}"#;
        let status = |response: kube::Result<Written>| match response {
            Err(kube::Error::Api(status)) => (status.code, status.reason, status.message),
            other => panic!("{other:?}"),
        };
        let expected = (409, "AlreadyExists".to_owned(), "it is there".to_owned());
        assert_eq!(status(response(409, IN_PROTOBUF, encoded(&refusal))), expected);
        assert_eq!(status(response(409, IN_JSON, in_json)), expected);
        let words = status(response(429, "text/plain", "Too many requests, please try again later.\n"));
        assert_eq!(words, (429, String::new(), "Too many requests, please try again later.".to_owned()));
    }

    #[test]
    fn field_validation_is_strict_or_ignore() {
        let uri = Uri::from_static("/apis/batch/v1/namespaces/a/jobs?&fieldManager=tidewater");
        let checked = |fields| with_validation(&uri, fields).unwrap().to_string();
        assert_eq!(checked(UnknownFields::Reject), format!("{uri}&fieldValidation=Strict"));
        assert_eq!(checked(UnknownFields::Ignore), format!("{uri}&fieldValidation=Ignore"));
    }
}
