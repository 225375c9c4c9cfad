//! Connects to a port or to a streaming subresource of an attempt's pod. The agent chooses the pod and builds the
//! request itself, so that nothing a client sends can lead to another one.

use agent_runtime::page::{Page, PageError, REACH};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use protocol::ids::AttemptId;
use protocol::tunnel::{Service, Stream, Subresource, Target};
use tokio_tungstenite::tungstenite::handshake::client::generate_key;

use super::{LINGER, PodPort};
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::ApiClient;
use crate::runtime::context::shared::Shared;
use crate::runtime::logs::selection::pods_of_worker;
use crate::runtime::objects::pods::{main_container, name_of, phase};

/// The name of the only container in the coordinator's view of a member.
const MAIN: &str = "main";

pub(crate) async fn open(shared: &Shared, attempt: AttemptId, target: Target) -> Result<Page, PageError> {
    let order = shared.records.get(attempt).and_then(|record| record.current_order()).ok_or(PageError::NoAttempt)?;
    let namespace = order.key.namespace.as_str();
    let opening = async {
        let pods: Api<Pod> = Api::namespaced(shared.api.client(), namespace);
        let (all, _) = shared.api.pages(&pods, &attempt_selector(attempt)).await.map_err(refused)?;
        let pod = pods_of_worker(all, &order, target.worker).into_iter().find(|pod| phase(pod) == "Running");
        let pod = pod.ok_or_else(|| refused("its pod is not running: it has not started yet, or has ended"))?;
        match target.service {
            Service::Port(port) => {
                let port = PodPort::open(&shared.api, namespace, name_of(&pod), port.try_into().map_err(refused)?);
                Ok(Page::new(port.await.map_err(refused)?, None, LINGER))
            }
            Service::Stream(stream) => connect(&shared.api, namespace, &pod, &stream).await,
        }
    };
    let too_late = |_| Err(refused(format!("the API server takes longer than {} s", REACH.as_secs())));
    tokio::time::timeout(REACH, opening).await.unwrap_or_else(too_late)
}

fn refused(reason: impl ToString) -> PageError {
    PageError::Refused(reason.to_string())
}

async fn connect(api: &ApiClient, namespace: &str, pod: &Pod, stream: &Stream) -> Result<Page, PageError> {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{}/{}", name_of(pod), stream.subresource.name());
    let mut request = Request::builder()
        .method(if stream.is_spdy { Method::POST } else { Method::GET })
        .uri(format!("{path}?{}", query(pod, stream)?))
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, stream.upgrade());
    if stream.is_spdy {
        request = stream.protocols.iter().fold(request, |request, one| request.header(stream.protocol_header(), one));
    } else {
        request = request.header(header::SEC_WEBSOCKET_VERSION, "13").header(header::SEC_WEBSOCKET_KEY, generate_key());
        if !stream.protocols.is_empty() {
            request = request.header(stream.protocol_header(), stream.protocols.join(", "));
        }
    }
    let request = request.body(kube::client::Body::empty()).map_err(refused)?;
    let response = api.send(api.client().send(request)).await.map_err(refused)?;
    let status = response.status();
    if status != StatusCode::SWITCHING_PROTOCOLS {
        let body = response.into_body().collect_bytes().await.unwrap_or_default();
        let answer: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = answer["message"].as_str().map_or_else(|| String::from_utf8_lossy(&body), Into::into);
        return Err(refused(format!("its API server responds with status {}: {}", status.as_u16(), message.trim())));
    }
    let protocol = response.headers().get(stream.protocol_header()).and_then(|value| value.to_str().ok());
    let protocol = protocol.map(str::to_owned);
    let mut page = Page::new(TokioIo::new(hyper::upgrade::on(response).await.map_err(refused)?), None, LINGER);
    page.protocol = protocol;
    Ok(page)
}

fn query(pod: &Pod, stream: &Stream) -> Result<String, PageError> {
    let mut query = form_urlencoded::Serializer::new(String::new());
    if stream.subresource == Subresource::PortForward {
        return Ok(query.extend_pairs(stream.ports.iter().map(|port| ("ports", port.to_string()))).finish());
    }
    query.append_pair("container", container(pod, stream.container.as_deref())?);
    let switches = [("stdin", stream.stdin), ("stdout", stream.stdout), ("stderr", stream.stderr), ("tty", stream.tty)];
    query.extend_pairs(switches.iter().filter(|(_, is_on)| *is_on).map(|(name, _)| (name, "true")));
    Ok(query.extend_pairs(stream.command.iter().map(|word| ("command", word))).finish())
}

/// Returns the container that a client means. Ephemeral containers are an administrator's, and may be privileged.
fn container<'a>(pod: &'a Pod, wanted: Option<&str>) -> Result<&'a str, PageError> {
    let own = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let names: Vec<&str> = own.map(|container| container.name.as_str()).collect();
    match (names.iter().find(|name| Some(**name) == wanted), wanted) {
        (Some(name), _) => Ok(name),
        (None, None | Some(MAIN)) => Ok(main_container(pod).or(names.first().copied()).unwrap_or(MAIN)),
        (None, Some(other)) => Err(refused(format!("its pod has no container {other:?}, only {}", names.join(", ")))),
    }
}
