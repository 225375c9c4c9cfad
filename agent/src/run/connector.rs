//! Connects an agent to one coordinator replica, and records in [`Health`] how that goes.

use std::convert::Infallible;
use std::time::Duration;

use protocol::ids::ReplicaId;
use protocol::quic::{Address, ConnectFailed, Credentials, replica_server_name};
use quinn::{ClientConfig, Connection, Endpoint};
use tokio::time::Instant;

use super::certificates::Certificates;
use super::core::unix_now;
use super::dial;
use super::fault::Fault;
use super::health::Health;

/// The first and the longest time between two attempts to connect.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// How long a connection must last to count as established. In TLS 1.3, a client learns only after its handshake
/// whether the server accepts it.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(1);
/// How long a standby waits for its renewed certificate before it connects with the one that it has.
const CERTIFICATE_WAIT: Duration = Duration::from_secs(2);
/// The interval at which a standby looks for a renewed certificate.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(300);

/// The settings for connecting to a replica.
#[derive(Clone)]
pub struct Connector {
    /// The socket.
    pub endpoint: Endpoint,
    /// The TLS configuration.
    pub config: ClientConfig,
    /// The agent's certificate.
    pub credentials: Credentials,
    /// The replica.
    pub replica: ReplicaId,
    /// Its address.
    pub address: Address,
    /// Where the outcome is recorded.
    pub health: Health,
}

impl Connector {
    /// Connects, passes the connection to `serve`, and reconnects forever.
    pub async fn run<F: Future<Output = Fault>>(&self, serve: impl Fn(Connection) -> F) -> Infallible {
        let mut wait = RETRY.0;
        let mut failures = 0;
        loop {
            let fault = match self.connect(failures).await {
                Ok(connection) => {
                    let began = Instant::now();
                    let fault = tokio::select! {
                        fault = serve(connection.clone()) => fault,
                        never = self.watch(&connection) => match never {},
                    };
                    // A connection that ended at once was rejected, and probably will be again.
                    if began.elapsed() > RETRY.1 {
                        wait = RETRY.0;
                    }
                    fault
                }
                Err(error) => {
                    failures += 1;
                    self.explain(error)
                }
            };
            self.health.record_link(self.replica, Err(fault));
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RETRY.1);
        }
    }

    /// Explains an error of one of its connections.
    pub fn explain(&self, error: impl Into<ConnectFailed>) -> Fault {
        Fault::of(&error.into(), self.credentials.holder().ok().as_ref(), unix_now())
    }

    async fn connect(&self, turn: usize) -> Result<Connection, ConnectFailed> {
        let report = |fault| self.health.record_link(self.replica, Err(fault));
        let address = dial::resolve(&self.address, turn, report).await?;
        let name = replica_server_name(self.replica);
        dial::handshake(self.endpoint.connect_with(self.config.clone(), address, &name)?, report).await
    }

    async fn watch(&self, connection: &Connection) -> Infallible {
        tokio::time::sleep(ESTABLISHED_AFTER + connection.rtt()).await;
        if connection.close_reason().is_none() {
            self.health.record_link(self.replica, Ok(()));
        }
        dial::watch_silence(connection, |outcome| self.health.record_link(self.replica, outcome)).await
    }
}

/// Keeps an idle connection to each replica, so that faults show before the agent has to take over. A session begins
/// with its first stream, so these connections don't replace those of the active agent.
pub async fn stand_by(connectors: Vec<Connector>, certificates: Certificates) {
    let loaded = tokio::sync::Notify::new();
    let follow_renewals = async {
        loop {
            certificates.load().await;
            loaded.notify_one();
            tokio::time::sleep(CERTIFICATE_INTERVAL).await;
        }
    };
    let connect = async {
        let _ = tokio::time::timeout(CERTIFICATE_WAIT, loaded.notified()).await;
        futures_util::future::join_all(connectors.into_iter().map(stay_connected)).await
    };
    tokio::select! {
        () = follow_renewals => {}
        _ = connect => {}
    }
}

async fn stay_connected(connector: Connector) -> Infallible {
    let connector = &connector;
    connector.run(|connection| async move { connector.explain(connection.closed().await) }).await
}
