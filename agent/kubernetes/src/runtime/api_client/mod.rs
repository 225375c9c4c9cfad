//! Sends requests to the API server: each with a timeout, within a limit on the requests in flight
//! ([`request_limit`]), and with errors that say whether a retry may help.

pub(super) mod launch_cache;
pub(super) mod protobuf;
pub(super) mod request_limit;
pub(super) mod response_cache;
pub(super) mod served_kinds;
pub(super) mod writes;

use std::fmt::Debug;
use std::time::Duration;

use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::core::{DynamicObject, ObjectMeta, Status};
use kube::{Api, Client};
use protocol::errors::FailureClass;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::request_limit::{RequestLimit, RequestPermit};
use super::objects::failure::{is_denied_admission, is_failed_admission, names_missing_object};
use super::objects::kind::Kind;
use crate::kube::{with_causes, with_retry_after};

/// The number of objects in one page of a list.
const PAGE_SIZE: u32 = 500;

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum RequestError {
    /// The API server responded with an error.
    #[error("the API server said {}: {}", .0.code, .0.message)]
    Rejected(Box<Status>),
    /// No response came. The request may be carried out all the same.
    #[error("the API server does not respond: {0}")]
    NoResponse(String),
}

/// The meaning of an error for a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// A retry may succeed.
    Transient,
    /// A retry may succeed shortly after the API server started or the namespace was created. Later
    /// the error is permanent.
    TransientAtStart(FailureClass),
    /// An object with this name exists.
    AlreadyExists,
    /// The object uses another that this cluster doesn't have.
    MissingObject,
    /// No retry will succeed.
    Permanent(FailureClass),
}

impl RequestError {
    /// Classifies the error for retries.
    pub(crate) fn kind(&self) -> ErrorKind {
        let status = match self {
            RequestError::NoResponse(_) => return ErrorKind::Transient,
            RequestError::Rejected(status) => status,
        };
        let says = |text: &str| status.message.contains(text);
        let has_cause = |reason: &str| {
            status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == reason)
        };
        match status.code {
            408 | 410 | 429 | 500.. | 0 => ErrorKind::Transient,
            409 if status.reason == "AlreadyExists" => ErrorKind::AlreadyExists,
            409 => ErrorKind::Transient,
            401 => ErrorKind::TransientAtStart(FailureClass::Infrastructure),
            // Kubeflow Trainer's webhook has not seen the runtime yet that was created a moment ago.
            _ if says("must be created before the TrainJob") => {
                ErrorKind::TransientAtStart(FailureClass::Infrastructure)
            }
            403 if says("exceeded quota") => ErrorKind::Permanent(FailureClass::Capacity),
            // The namespace or its quota is not ready, or the namespace is being deleted.
            403 if says("serviceaccount \"default\" not found")
                || says("status unknown for quota")
                || has_cause("NamespaceTerminating") =>
            {
                ErrorKind::TransientAtStart(FailureClass::Infrastructure)
            }
            403 if names_missing_object(&status.message) => ErrorKind::MissingObject,
            403 if is_denied_admission(&status.message) => ErrorKind::Permanent(FailureClass::User),
            403 if is_failed_admission(&status.message) => ErrorKind::Transient,
            403 => ErrorKind::TransientAtStart(FailureClass::Infrastructure),
            404 => ErrorKind::TransientAtStart(FailureClass::Infrastructure),
            _ => ErrorKind::Permanent(FailureClass::User),
        }
    }

    /// Returns whether the request may still be carried out. That is also so if the API server
    /// reports a timeout of its own or of its store.
    pub(crate) fn may_take_effect(&self) -> bool {
        match self {
            RequestError::NoResponse(_) => true,
            RequestError::Rejected(status) => status.code >= 500,
        }
    }

    /// Returns whether the agent lacks a right or the API server lacks the resource, so that
    /// retries at the agent's start are useless.
    pub(crate) fn is_misconfiguration(&self) -> bool {
        matches!(self, RequestError::Rejected(status) if matches!(status.code, 401 | 403 | 404))
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, RequestError::Rejected(status) if status.code == 403)
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, RequestError::Rejected(status) if status.code == 404)
    }

    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, RequestError::Rejected(status) if status.code == 409)
    }
}

/// A client of the API server. All clones share one limit on requests.
#[derive(Clone)]
pub(crate) struct ApiClient {
    client: Client,
    timeout: Duration,
    limit: RequestLimit,
}

impl ApiClient {
    pub(crate) fn new(client: Client, timeout: Duration) -> Self {
        Self { client, timeout, limit: RequestLimit::new() }
    }

    /// Returns the underlying client. Its requests count only if they are sent by [`Self::send`].
    pub(crate) fn client(&self) -> Client {
        self.client.clone()
    }

    /// Waits until another request may be sent.
    pub(crate) async fn permit(&self) -> RequestPermit {
        self.limit.acquire().await
    }

    /// Sends a request once the limit allows it. The timeout starts then.
    pub(crate) async fn send<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, RequestError> {
        self.send_with(self.permit().await, request).await
    }

    /// Sends a request with a permit that the caller has acquired. An error is returned only after the
    /// delay that the server asks for, so that no caller retries earlier.
    pub(crate) async fn send_with<T>(
        &self,
        permit: RequestPermit,
        request: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, RequestError> {
        let sent = Instant::now();
        let (response, delay) = with_retry_after(tokio::time::timeout(self.timeout, request)).await;
        permit.release(sent.elapsed());
        if let (Ok(Err(_)), Some(delay)) = (&response, delay) {
            tokio::time::sleep(delay).await;
        }
        match response {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(kube::Error::Api(status))) => Err(RequestError::Rejected(status)),
            Ok(Err(error)) => Err(RequestError::NoResponse(with_causes(&error))),
            Err(_) => Err(RequestError::NoResponse(format!("not within {} s", self.timeout.as_secs()))),
        }
    }

    /// Returns the API of a kind in one namespace, or in all.
    pub(crate) fn objects(&self, kind: Kind, namespace: Option<&str>) -> Api<DynamicObject> {
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client(), namespace, &kind.resource()),
            None => Api::all_with(self.client(), &kind.resource()),
        }
    }

    /// Lists the objects of a kind that match a label selector. The list is empty if the cluster
    /// does not know the kind.
    pub(crate) async fn list(
        &self,
        kind: Kind,
        namespace: Option<&str>,
        labels: &str,
    ) -> Result<Vec<DynamicObject>, RequestError> {
        match self.pages(&self.objects(kind, namespace), labels).await {
            Err(error) if error.is_not_found() => Ok(vec![]),
            // An agent with the rights of an earlier version has created none.
            Err(error) if error.is_forbidden() && kind == Kind::NetworkPolicy => Ok(vec![]),
            listed => listed.map(|(found, _)| found),
        }
    }

    /// Lists all objects that match a label selector, page by page. Returns the resource version of
    /// the list, too.
    pub(crate) async fn pages<K>(&self, api: &Api<K>, labels: &str) -> Result<(Vec<K>, String), RequestError>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        self.pages_with(api, ListParams::default().labels(labels)).await
    }

    /// Lists all objects that match the parameters, page by page. Returns the resource version of
    /// the list, too.
    pub(crate) async fn pages_with<K>(
        &self,
        api: &Api<K>,
        parameters: ListParams,
    ) -> Result<(Vec<K>, String), RequestError>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        let mut found = vec![];
        let mut page = parameters.limit(PAGE_SIZE);
        loop {
            let listed = self.send(api.list(&page)).await?;
            found.extend(listed.items);
            match listed.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page = page.continue_token(&token),
                None => return Ok((found, listed.metadata.resource_version.unwrap_or_default())),
            }
        }
    }

    /// Deletes an object by its UID, so that a successor with the same name stays.
    pub(crate) async fn delete_exact(
        &self,
        kind: Kind,
        metadata: &ObjectMeta,
        parameters: DeleteParams,
    ) -> Result<(), RequestError> {
        let parameters = parameters.preconditions(Preconditions { uid: metadata.uid.clone(), resource_version: None });
        let namespace = metadata.namespace.as_deref().unwrap_or_default();
        match self.delete(kind, namespace, metadata.name.as_deref().unwrap_or_default(), &parameters).await {
            Err(error) if !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes an object. Returns false if it did not exist; one that existed may take time to
    /// disappear.
    pub(crate) async fn delete(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        parameters: &DeleteParams,
    ) -> Result<bool, RequestError> {
        match self.send(self.objects(kind, Some(namespace)).delete(name, parameters)).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }
}
