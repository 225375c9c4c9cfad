//! Opens connections to one coordinator replica: over UDP, or else over a WebSocket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agent_runtime::code::CodeSource;
use futures_util::future::BoxFuture;
use protocol::control::Transport;
use protocol::ids::ReplicaId;
use protocol::quic::{Address, ConnectFailed, Credentials, replica_server_name};
use quinn::{ClientConfig, Connection, Endpoint};

use super::core::unix_now;
use super::dial;
use super::fault::{Cause, Fault};
use super::websocket::{WebSocketError, WebSockets};

/// How long UDP is tried alone. That covers the loss of its first packet.
const HEAD_START: Duration = Duration::from_millis(1_500);
/// The time between two attempts to return to UDP.
const UDP_INTERVAL: Duration = Duration::from_secs(10);
/// How long a connection on UDP is observed before it replaces a WebSocket. That is longer than the interval of
/// keep-alives. Some firewalls pass only the first packets of a flow.
const UDP_TRIAL: Duration = Duration::from_secs(4);

/// The ways to a replica.
#[derive(Clone)]
pub struct Dialer {
    /// The replica.
    pub replica: ReplicaId,
    /// Its UDP address.
    pub address: Address,
    /// The addresses for WebSockets, if there are any.
    pub websockets: Option<WebSockets>,
    /// The TLS configuration.
    pub config: ClientConfig,
    /// The agent's certificate.
    pub credentials: Credentials,
    /// The number of failed attempts on UDP, which selects one of the name's addresses.
    pub failures: Arc<AtomicUsize>,
}

/// An open connection.
pub struct Dialed {
    /// The connection.
    pub connection: Connection,
    /// The connection's transport.
    pub transport: Transport,
}

impl Dialer {
    /// Connects. `report` gets the fault of a step that hangs.
    pub async fn connect(&self, report: impl Fn(Fault)) -> Result<Dialed, Fault> {
        let on_udp = |connection| Dialed { connection, transport: Transport::Udp };
        let Some(websockets) = &self.websockets else { return self.over_udp(report).await.map(on_udp) };
        let mut udp = Box::pin(self.over_udp(|_| ()));
        let early_fault = match tokio::time::timeout(HEAD_START, &mut udp).await {
            Ok(Ok(connection)) => return Ok(on_udp(connection)),
            Ok(Err(fault)) if !fault.cause.is_of_path() => return Err(fault),
            Ok(Err(fault)) => Some(fault),
            Err(_) => None,
        };
        let error = tokio::select! {
            biased;
            Ok(connection) = &mut udp, if early_fault.is_none() => return Ok(on_udp(connection)),
            outcome = Box::pin(websockets.connect(self.replica, &self.config)) => match outcome {
                Ok(connection) => return Ok(Dialed { connection, transport: Transport::WebSocket }),
                Err(error) => error,
            },
        };
        if let WebSocketError::Quic(error) = error {
            return Err(self.explain(error));
        }
        let of_udp = early_fault.clone().unwrap_or_else(Fault::no_answer).problem;
        let fault =
            Fault::new(Cause::NoWebSocket, format!("{of_udp}, and no WebSocket at {} ({error})", websockets.urls()));
        if early_fault.is_none() {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        Err(fault)
    }

    /// Waits until UDP works.
    pub async fn return_to_udp(&self) -> Connection {
        loop {
            tokio::time::sleep(UDP_INTERVAL).await;
            let Ok(connection) = self.over_udp(|_| ()).await else { continue };
            tokio::time::sleep(UDP_TRIAL).await;
            let received = connection.stats().udp_rx.datagrams;
            tokio::time::sleep(UDP_TRIAL).await;
            if connection.close_reason().is_none() && connection.stats().udp_rx.datagrams > received {
                return connection;
            }
        }
    }

    /// Explains an error of one of its connections.
    pub fn explain(&self, error: impl Into<ConnectFailed>) -> Fault {
        Fault::of(&error.into(), self.credentials.holder().ok().as_ref(), unix_now())
    }

    async fn over_udp(&self, report: impl Fn(Fault)) -> Result<Connection, Fault> {
        let connecting = async {
            let turn = self.failures.load(Ordering::Relaxed);
            let address = dial::resolve(&self.address, turn, &report).await.map_err(|error| self.explain(error))?;
            // Load balancers and NATs tie a source port to one target, even after that target is gone.
            let endpoint = Endpoint::client(dial::local_address(address))
                .map_err(|error| Fault::new(Cause::Interrupted, format!("no UDP socket can be opened ({error})")))?;
            let begun = endpoint.connect_with(self.config.clone(), address, &replica_server_name(self.replica));
            dial::handshake(begun.map_err(|error| self.explain(error))?, &report)
                .await
                .map_err(|error| self.explain(error))
        };
        connecting.await.inspect_err(|_| _ = self.failures.fetch_add(1, Ordering::Relaxed))
    }
}

impl CodeSource for Dialer {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async { Ok(Dialer::connect(self, |_| ()).await?.connection) })
    }
}
