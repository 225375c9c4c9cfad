//! Replaces the API server and the end of the process inside a simulation. Only test builds have
//! this file. `agent::simulated` adds the connections to coordinators.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Method;
use hyper::body::{Body as HttpBody, Bytes, Frame};
use kube::Client;
use kube::client::Body;
use tokio::sync::{mpsc, oneshot};
use tower::{BoxError, service_fn};

use crate::kube::leadership::{Gate, GateShut, GatedBody};
use crate::planted;

/// How long a request waits for a silent server, as in [`crate::kube::connect`].
const SILENCE: Duration = Duration::from_secs(30);

/// A request to the API server.
#[derive(Debug)]
pub struct ApiRequest {
    /// The HTTP method.
    pub method: Method,
    /// Path and query.
    pub uri: String,
    /// The body. Empty if there is none.
    pub body: Vec<u8>,
    /// True if the response is to be in protobuf.
    pub wants_protobuf: bool,
    /// Receives the response. Dropping it breaks the connection.
    pub response: oneshot::Sender<ApiResponse>,
}

/// A response of the API server.
#[derive(Debug)]
pub struct ApiResponse {
    /// The HTTP status code.
    pub code: u16,
    /// The body.
    pub body: ApiBody,
}

/// The body of a response.
#[derive(Debug)]
pub enum ApiBody {
    /// All of it.
    Whole(Vec<u8>),
    /// The pieces of a watch. An error breaks the connection.
    Pieces(mpsc::UnboundedReceiver<Result<Vec<u8>, BrokenConnection>>),
}

/// The error of a connection that broke.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the connection broke")]
pub struct BrokenConnection;

impl HttpBody for ApiBody {
    type Data = Bytes;
    type Error = BrokenConnection;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenConnection>>> {
        match &mut *self {
            ApiBody::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            ApiBody::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes).into())))),
            ApiBody::Pieces(pieces) => {
                pieces.poll_recv(cx).map(|piece| Some(piece?.map(|bytes| Frame::data(bytes.into()))))
            }
        }
    }
}

/// The requests of a simulated process to its API server, and the end of that process.
#[derive(Default)]
pub struct SimulatedClient {
    surroundings: Mutex<Surroundings>,
}

#[derive(Default)]
struct Surroundings {
    requests: Vec<ApiRequest>,
    ended: Option<String>,
}

thread_local! {
    /// The process whose tasks run on this thread now.
    static CURRENT: RefCell<Option<Arc<SimulatedClient>>> = const { RefCell::new(None) };
}

/// Makes all code that this thread runs from now on that of a process, or of none.
pub fn enter(process: Option<Arc<SimulatedClient>>) {
    CURRENT.set(process);
}

fn current() -> Option<Arc<SimulatedClient>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Returns a client of the simulated API server, if this thread runs a simulated process.
pub(crate) fn client(gate: Option<Arc<Gate>>) -> Option<Client> {
    let process = current()?;
    let send = move |request| process.clone().send(request, gate.clone());
    Some(Client::new(service_fn(send), "default"))
}

/// Ends the current process, if it is a simulated one.
pub fn end(reason: &str) {
    if let Some(process) = current() {
        process.lock().ended.get_or_insert_with(|| reason.to_owned());
        // Ends the calling task without a message. The simulation drops the others.
        std::panic::resume_unwind(Box::new("the process has ended"));
    }
}

impl SimulatedClient {
    fn lock(&self) -> MutexGuard<'_, Surroundings> {
        self.surroundings.lock().expect("no holder of this lock panics")
    }

    /// Takes the requests that were sent since the last call.
    pub fn take_requests(&self) -> Vec<ApiRequest> {
        std::mem::take(&mut self.lock().requests)
    }

    /// Returns why the process has ended, if it has.
    pub fn ended(&self) -> Option<String> {
        self.lock().ended.clone()
    }

    /// Sends a request as the real client does: changes need an open gate, when the request begins
    /// and when its body is written.
    async fn send(
        self: Arc<Self>,
        request: http::Request<Body>,
        gate: Option<Arc<Gate>>,
    ) -> Result<http::Response<ApiBody>, BoxError> {
        let (head, body) = request.into_parts();
        if head.method != Method::GET && gate.as_ref().is_some_and(|gate| !gate.is_open()) {
            return Err(GateShut.into());
        }
        let body = written(GatedBody::new(body, gate)).await?;
        let accepts = head.headers.get(http::header::ACCEPT).map(|kinds| kinds.as_bytes());
        let wants_protobuf = accepts.is_some_and(|kinds| kinds.ends_with(b"protobuf;stream=watch"));
        let (response, responded) = oneshot::channel();
        let uri = head.uri.to_string();
        let request = ApiRequest { method: head.method, uri, body, wants_protobuf, response };
        let request = match planted::api_request(request) {
            Ok(request) => request,
            Err(response) => return Ok(http::Response::builder().status(200).body(ApiBody::Whole(response.into()))?),
        };
        {
            let mut surroundings = self.lock();
            if surroundings.ended.is_none() {
                surroundings.requests.push(request);
            }
        }
        let ApiResponse { code, body } =
            tokio::time::timeout(SILENCE, responded).await?.map_err(|_| BrokenConnection)?;
        Ok(http::Response::builder().status(code).body(body)?)
    }
}

async fn written(mut body: GatedBody) -> Result<Vec<u8>, BoxError> {
    let mut bytes = vec![];
    while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        if let Ok(data) = frame?.into_data() {
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes)
}
