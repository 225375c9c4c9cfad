//! Connects to the dashboards of attempts, through the API server to the pod that serves them, as
//! `kubectl port-forward` does. [`enter`] does the same for commands and other ports.

pub(super) mod enter;
#[cfg(test)]
pub(super) mod tests;

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use agent_runtime::page::{Page, PageError, REACH, name_of};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::Portforwarder;
use protocol::control::AttemptState;
use protocol::ids::{AttemptId, GroupName};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::api_client::{ApiClient, RequestError};
use super::context::shared::Shared;
use super::kinds;
use super::kinds::hook::Dashboard;
use super::objects::pods::{group_of, is_terminating, name_of as name_of_pod, phase};

/// How long a connection stays open after the client has closed its side. Port forwarding can't
/// tell the pod about that. Browsers often close connections, while clients that still read
/// afterwards are rare.
const LINGER: Duration = Duration::from_secs(2);

/// Connects to the page that a live attempt serves.
pub(crate) async fn open(shared: &Shared, attempt: AttemptId) -> Result<Page, PageError> {
    let state = shared.lock_attempts().get(&attempt).map(|handle| handle.state.borrow().clone());
    let state = state.filter(|state| !state.is_final()).ok_or(PageError::NoAttempt)?;
    let record = shared.records.get(attempt).ok_or(PageError::NoAttempt)?;
    let launch = record.launch_context();
    let order = record.order.ok_or(PageError::NoAttempt)?;
    let framework = order.spec.framework_of_page().map_err(|error| PageError::Record(error.to_string()))?;
    let whose = name_of(framework)?;
    let dashboard = kinds::hook_for(&order.spec).dashboard(&order.spec, &launch);
    let Dashboard { group, port, token } = dashboard.ok_or(PageError::NoPage(framework))?;
    let objects = shared.seen.objects(attempt);
    // Each revision of a RayService's head template has a group of its own.
    let renamed = GroupName::new(group)
        .ok()
        .zip(order.spec.manifest.as_ref())
        .map(|(name, own)| own.group_name(&name).to_string());
    let Some(pod) = objects.pods.values().find(|pod| serves(pod, renamed.as_deref().unwrap_or(group))) else {
        let missing = match state {
            AttemptState::Starting { waiting_for } => format!("the attempt waits for {waiting_for}"),
            _ => format!("no {group} pod runs"),
        };
        return Err(PageError::NotYet { whose, missing });
    };
    let unreachable = |cause: String| PageError::Unreachable { whose, cause };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let opening = PodPort::open(&shared.api, namespace, name_of_pod(pod), port);
    match tokio::time::timeout(REACH, opening).await {
        Ok(Ok(port)) => Ok(Page::new(port, token, LINGER)),
        Ok(Err(error)) => Err(unreachable(error.to_string())),
        Err(_) => Err(unreachable(format!("the API server takes longer than {} s", REACH.as_secs()))),
    }
}

fn serves(pod: &Pod, group: &str) -> bool {
    group_of(pod) == Some(group) && phase(pod) == "Running" && !is_terminating(pod)
}

/// A connection to a port of a pod.
struct PodPort {
    bytes: DuplexStream,
    /// The error between the API server and the pod, if there is one.
    error: Option<BoxFuture<'static, Option<String>>>,
    forwarder: Portforwarder,
}

impl PodPort {
    async fn open(api: &ApiClient, namespace: &str, pod: &str, port: u16) -> Result<Self, RequestError> {
        let pods: Api<Pod> = Api::namespaced(api.client(), namespace);
        let mut forwarder = api.send(pods.portforward(pod, &[port])).await?;
        let error = forwarder.take_error(port).map(FutureExt::boxed);
        let bytes = forwarder.take_stream(port);
        let bytes = bytes.ok_or_else(|| RequestError::NoResponse(format!("it has no port {port}")))?;
        Ok(Self { bytes, error, forwarder })
    }
}

impl AsyncRead for PodPort {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        // The error comes first, because the end of the bytes follows it immediately.
        if let Some(error) = &mut self.error
            && let Poll::Ready(said) = error.poll_unpin(cx)
        {
            self.error = None;
            if let Some(said) = said {
                return Poll::Ready(Err(std::io::Error::other(said)));
            }
        }
        Pin::new(&mut self.bytes).poll_read(cx, buf)
    }
}

impl AsyncWrite for PodPort {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    /// Does nothing: the API server can't close one direction alone, and would close both.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for PodPort {
    fn drop(&mut self) {
        // Otherwise the forwarder would wait until the API server closes the connection.
        self.forwarder.abort();
    }
}
