//! Accepting connections of replicas and agents. The ALPN protocol distinguishes them, and each
//! must have a certificate with a matching identity.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::identity::Identity;
use protocol::ids::ReplicaId;
use protocol::quic::{AGENT_ALPN, CODE_ALPN, Holder, PACKED_AGENT_ALPN, PEER_ALPN, negotiated_protocol};
use quinn::{Connection, Endpoint, Incoming, VarInt};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Certificates, Inbox, Relay, agents, peers};
use crate::code::CodeStore;
use crate::identity::workload_tokens::Issuer;
use crate::sessions::SessionId;

/// The close code for a peer that may not connect.
const REFUSED: VarInt = VarInt::from_u32(1);
/// The number of open connections above which a peer must first prove its address.
const RETRY_ABOVE: usize = 64;

/// The parts of a replica that answer requests without its core.
#[derive(Clone, Default)]
pub struct Services {
    /// The issuer of workload tokens.
    pub issuer: Option<Arc<Issuer>>,
    /// The store of uploaded code.
    pub code: Option<CodeStore>,
    /// The relay of WebSockets, which waits for the proofs of their clients.
    pub relay: Option<Relay>,
}

/// Accepts connections until cancelled.
pub async fn accept(
    endpoint: Endpoint,
    voters: BTreeSet<ReplicaId>,
    inbox: Inbox,
    services: Services,
    certificates: Certificates,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let sessions = Arc::new(AtomicU64::new(1));
    loop {
        let incoming = tokio::select! {
            incoming = endpoint.accept() => incoming,
            () = stop.cancelled() => None,
        };
        let Some(incoming) = incoming else { return };
        if !incoming.remote_address_validated() && endpoint.open_connections() > RETRY_ABOVE {
            // A peer with a forged address costs only one packet.
            let _ = incoming.retry();
            continue;
        }
        let (inbox, voters, stop, sessions) = (inbox.clone(), voters.clone(), stop.clone(), sessions.clone());
        let services = services.clone();
        let certificates = certificates.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = handle_connection(incoming, &voters, inbox, services, &certificates, &sessions) => {}
                () = stop.cancelled() => {}
            }
        });
    }
}

async fn handle_connection(
    incoming: Incoming,
    voters: &BTreeSet<ReplicaId>,
    inbox: Inbox,
    Services { issuer, code, relay }: Services,
    certificates: &Certificates,
    sessions: &AtomicU64,
) {
    let from = incoming.remote_address();
    let connection = match incoming.await {
        Ok(connection) => connection,
        Err(error) => {
            tracing::debug!(%from, %error, "connection failed");
            return;
        }
    };
    let alpn = negotiated_protocol(&connection);
    let holder = match Holder::at_other_end(&connection) {
        Ok(holder) => holder,
        Err(error) => return refuse(&connection, &error.to_string()),
    };
    let served = async {
        if let (Some(relay), Identity::Cluster(cluster)) = (&relay, &holder.identity) {
            relay.prove(from, cluster);
        }
        match (alpn.as_deref(), &holder.identity) {
            (Some(PEER_ALPN), Identity::Replica(id)) if voters.contains(id) => {
                peers::serve(connection.clone(), *id, inbox).await;
            }
            (Some(AGENT_ALPN | PACKED_AGENT_ALPN), Identity::Cluster(cluster)) => {
                let id = SessionId(sessions.fetch_add(1, Ordering::Relaxed));
                let agent = agents::Agent { cluster: cluster.clone(), holder: holder.clone() };
                agents::serve(connection.clone(), id, agent, inbox, issuer, certificates).await;
            }
            (Some(CODE_ALPN), Identity::Replica(id))
                if let Some(code) = code.as_ref().filter(|_| voters.contains(id)) =>
            {
                super::code::serve_peer(&connection, code).await;
            }
            (Some(CODE_ALPN), Identity::Cluster(cluster)) if let Some(code) = &code => {
                super::code::serve_agent(&connection, code, cluster).await;
            }
            (_, identity) => refuse(&connection, &format!("{identity} may not connect here with this protocol")),
        }
    };
    tokio::select! {
        biased;
        // This closes the connection, which then also ends the other part.
        () = certificates.enforce(&connection, &holder) => {}
        () = served => {}
    }
}

fn refuse(connection: &Connection, reason: &str) {
    tracing::warn!(from = %connection.remote_address(), reason, "rejected a connection");
    connection.close(REFUSED, reason.as_bytes());
}
