//! Connects an agent to one coordinator replica, and records in [`Health`] how that goes.

use std::convert::Infallible;
use std::time::Duration;

use protocol::control::Transport;
use quinn::Connection;
use tokio::time::Instant;

use super::certificates::Certificates;
use super::dial;
use super::dialer::{Dialed, Dialer};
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
    /// The replica, and the ways to it.
    pub dialer: Dialer,
    /// Where the outcome is recorded.
    pub health: Health,
}

impl Connector {
    /// Connects, passes the connection to `serve`, and reconnects forever. A connection over a WebSocket is replaced
    /// once UDP works, but not while `is_in_use` is true.
    pub async fn run<F: Future<Output = Fault>>(
        &self,
        serve: impl Fn(Connection, Transport) -> F,
        is_in_use: impl Fn() -> bool,
    ) -> Infallible {
        let record = |outcome| self.health.record_link(self.dialer.replica, outcome);
        let mut wait = RETRY.0;
        let mut replacement = None;
        loop {
            let dialed = match replacement.take() {
                Some(connection) => Ok(Dialed { connection, transport: Transport::Udp }),
                None => self.dialer.connect(|fault| record(Err(fault))).await,
            };
            let fault = match dialed {
                Ok(Dialed { connection, transport }) => {
                    let began = Instant::now();
                    let mut serving = std::pin::pin!(serve(connection.clone(), transport));
                    let fault = tokio::select! {
                        fault = &mut serving => fault,
                        never = self.watch(&connection, transport) => match never {},
                        better = self.replacement(&is_in_use), if !transport.is_udp() => {
                            replacement = Some(better);
                            connection.close(0u32.into(), b"returning to UDP");
                            serving.await;
                            continue;
                        }
                    };
                    // A connection that ended at once was rejected, and probably will be again.
                    if began.elapsed() > RETRY.1 {
                        wait = RETRY.0;
                    }
                    fault
                }
                Err(fault) => fault,
            };
            record(Err(fault));
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RETRY.1);
        }
    }

    /// Returns a connection on UDP, at a time when nobody would notice the change.
    async fn replacement(&self, is_in_use: impl Fn() -> bool) -> Connection {
        loop {
            let connection = self.dialer.return_to_udp().await;
            if !is_in_use() {
                return connection;
            }
        }
    }

    async fn watch(&self, connection: &Connection, transport: Transport) -> Infallible {
        let replica = self.dialer.replica;
        tokio::time::sleep(ESTABLISHED_AFTER + connection.rtt()).await;
        if connection.close_reason().is_none() {
            self.health.record_transport(replica, transport);
            self.health.record_link(replica, Ok(()));
        }
        dial::watch_silence(connection, |outcome| self.health.record_link(replica, outcome)).await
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
    connector.run(|connection, _| async move { connector.dialer.explain(connection.closed().await) }, || false).await
}
