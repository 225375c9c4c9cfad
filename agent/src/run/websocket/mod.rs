//! Carries a QUIC connection over a WebSocket, for networks that block UDP ([`protocol::quic::websocket`]).

mod https;
mod proxy;
mod socket;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use protocol::ids::ReplicaId;
use protocol::quic::websocket::Message;
use protocol::quic::{AGENT_STREAMS, ConnectFailed, replica_server_name, transport};
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, TokioRuntime};
use reqwest::{StatusCode, Upgraded};
use tokio::sync::mpsc;
use tokio_tungstenite::{WebSocketStream, tungstenite};
use tokio_util::sync::CancellationToken;

use https::Https;
pub use https::{BadUrl, CoordinatorUrl};
use socket::{FixedWindow, PEER, QUEUE, RELAY, Socket};

/// The time for opening a WebSocket, and the handshakes in it.
const CONNECT_TIME: Duration = Duration::from_secs(10);

/// The reason why there is no connection over a WebSocket.
#[derive(Debug, thiserror::Error)]
pub enum WebSocketError {
    /// The address, or a proxy, can't be reached.
    #[error("{0}")]
    Connection(String),
    /// A proxy's address would be misread.
    #[error("{0} is not a valid address: percent-encode the password, as in http://user:p%40ss@proxy:3128")]
    BadProxy(&'static str),
    /// The server did not upgrade the connection.
    #[error("status {status}: {message}")]
    Refused {
        /// The status of its response.
        status: StatusCode,
        /// Its explanation.
        message: String,
    },
    /// The WebSocket ended before the replica had answered.
    #[error("it was closed before the replica answered")]
    Closed,
    /// Nothing answered in time.
    #[error("no answer within {} s", CONNECT_TIME.as_secs())]
    TimedOut,
    /// A handshake inside it failed.
    #[error(transparent)]
    Quic(#[from] ConnectFailed),
}

/// The addresses at which the coordinators take WebSockets. Clones share them.
#[derive(Debug, Clone)]
pub struct WebSockets {
    servers: Arc<[Https]>,
    turn: Arc<AtomicUsize>,
}

impl WebSockets {
    /// Returns `None` without any address.
    pub fn new(urls: &[CoordinatorUrl]) -> Result<Option<Self>, WebSocketError> {
        let servers: Arc<[Https]> = urls.iter().cloned().map(Https::new).collect::<Result<_, _>>()?;
        Ok((!servers.is_empty()).then(|| Self { servers, turn: Arc::default() }))
    }

    /// Returns the addresses, for messages.
    pub fn urls(&self) -> String {
        Vec::from_iter(self.servers.iter().map(|server| server.url.to_string())).join(" or ")
    }

    /// Connects to a replica. It tries all addresses, beginning with another one each time.
    pub async fn connect(&self, replica: ReplicaId, config: &ClientConfig) -> Result<Connection, WebSocketError> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.servers.len();
        let mut outcome = Err(WebSocketError::TimedOut);
        for server in self.servers[first..].iter().chain(&self.servers[..first]) {
            let connecting = async { connect(server.open(replica).await?, replica, config.clone()).await };
            outcome = tokio::time::timeout(CONNECT_TIME, connecting).await.unwrap_or(Err(WebSocketError::TimedOut));
            if matches!(outcome, Ok(_) | Err(WebSocketError::Quic(_))) {
                break;
            }
        }
        outcome
    }
}

async fn connect(
    mut websocket: WebSocketStream<Upgraded>,
    replica: ReplicaId,
    mut config: ClientConfig,
) -> Result<Connection, WebSocketError> {
    let hello = websocket.next().await.and_then(Result::ok).ok_or(WebSocketError::Closed)?.into_data();
    let Some(Message::Hello(relay)) = Message::decode(&hello) else { return Err(WebSocketError::Closed) };
    let (outgoing, to_send) = mpsc::channel(QUEUE);
    let (received, incoming) = mpsc::channel(QUEUE);
    let socket = Arc::new(Socket { outgoing, incoming: Mutex::new(incoming) });
    let endpoint = Endpoint::new_with_abstract_socket(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime))
        .map_err(|error| WebSocketError::Connection(error.to_string()))?;
    let mut settings = transport();
    settings.max_concurrent_bidi_streams(AGENT_STREAMS.into()).congestion_controller_factory(Arc::new(FixedWindow));
    config.transport_config(Arc::new(settings));

    let admitted = CancellationToken::new();
    let mut carrying = Box::pin(carry(websocket, to_send, received, admitted.clone()));
    let handshake = async |address, replica| {
        Ok::<_, ConnectFailed>(endpoint.connect_with(config.clone(), address, &replica_server_name(replica))?.await?)
    };
    let handshakes = async {
        let proof = handshake(RELAY, relay).await?;
        if let Some(refusal) = admitted.run_until_cancelled(proof.closed()).await {
            return Err(refusal.into());
        }
        if relay == replica {
            return Ok(proof);
        }
        drop(proof);
        handshake(PEER, replica).await
    };
    let connection = tokio::select! {
        biased;
        connection = handshakes => connection?,
        () = &mut carrying => return Err(WebSocketError::Closed),
    };
    tokio::spawn(async move {
        tokio::select! {
            () = carrying => endpoint.close(0u32.into(), b"its WebSocket has ended"),
            () = endpoint.wait_idle() => {}
        }
    });
    Ok(connection)
}

/// Moves messages in both directions until the WebSocket ends.
async fn carry(
    websocket: WebSocketStream<Upgraded>,
    mut to_send: mpsc::Receiver<Vec<u8>>,
    received: mpsc::Sender<Bytes>,
    admitted: CancellationToken,
) {
    let (sink, mut messages) = websocket.split();
    let read = async {
        while let Some(Ok(message)) = messages.next().await {
            let tungstenite::Message::Binary(bytes) = message else { continue };
            if Message::decode(&bytes) == Some(Message::Admitted) {
                admitted.cancel();
            } else if received.send(bytes).await.is_err() {
                return;
            }
        }
    };
    let write =
        stream::poll_fn(|context| to_send.poll_recv(context)).map(|bytes| Ok(tungstenite::Message::binary(bytes)));
    tokio::select! {
        () = read => {}
        _ = write.forward(sink) => {}
    }
}
