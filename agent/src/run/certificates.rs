//! What an agent learns about certificates from the coordinators: they renew its own and those of its
//! nodes, and tell which ones are revoked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use protocol::identity::{CertificateNotice, Identity, Revocations};
use protocol::ids::{NodeName, ReplicaId, UnixMs};
use protocol::quic::{Credentials, Holder, chain_of, chain_of_pem, next_notice, send_notice};
use quinn::Connection;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;

use super::fault::{Cause, Fault};
use super::tokens::TokenIssuers;
use crate::kube::certificate::CertificateRecord;

/// The interval at which the certificates of connected nodes are checked for renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// A connected node with a certificate.
struct CertifiedNode {
    connection: Connection,
    /// Its newest certificate, followed by those of its issuers. The connection only shows the one with
    /// which it began.
    chain: Vec<CertificateDer<'static>>,
}

/// An agent's certificate, the revocations that it knows, and the connected nodes with certificates.
/// Clones share them.
#[derive(Clone)]
pub struct Certificates {
    credentials: Credentials,
    /// Where a renewed certificate is kept in Kubernetes. Elsewhere it is in the identity's folder.
    record: Option<CertificateRecord>,
    revocations: watch::Sender<Arc<Revocations>>,
    coordinators: TokenIssuers,
    nodes: Arc<Mutex<BTreeMap<NodeName, CertifiedNode>>>,
}

impl Certificates {
    /// Uses the coordinators that issue tokens.
    pub fn new(credentials: Credentials, record: Option<CertificateRecord>, coordinators: TokenIssuers) -> Self {
        Self { credentials, record, revocations: watch::Sender::default(), coordinators, nodes: Arc::default() }
    }

    /// Returns the replica that has renewed the agent's certificate.
    pub fn renewed_by(&self) -> Option<ReplicaId> {
        self.credentials.holder().ok()?.renewed_by()
    }

    /// Takes over the certificate that an earlier replica of the agent has recorded.
    pub async fn load(&self) {
        let Some(record) = &self.record else { return };
        if let Some(pem) = record.read().await
            && let Err(error) = self.credentials.renew(&pem)
        {
            // It belongs to another key: somebody has replaced the identity.
            tracing::info!(%error, "the recorded certificate is not used");
        }
    }

    /// Handles the notices of a coordinator until the connection ends, or its certificate is revoked.
    /// Returns the reason.
    pub async fn serve(&self, connection: &Connection) -> Fault {
        let coordinator = match Holder::at_other_end(connection) {
            Ok(coordinator) => coordinator,
            Err(error) => return Fault::new(Cause::Interrupted, error.to_string()),
        };
        tokio::select! {
            ended = self.handle_notices(connection) => Fault::new(Cause::Interrupted, ended),
            () = coordinator.revoked(self.revocations.subscribe()) => {
                Fault::new(Cause::Revoked, format!("the certificate of {} is revoked", coordinator.identity))
            }
        }
    }

    async fn handle_notices(&self, connection: &Connection) -> String {
        loop {
            match next_notice(connection).await {
                Ok(CertificateNotice::Renewed { pem }) => self.take(pem).await,
                Ok(CertificateNotice::Revoked(revoked)) => {
                    let all: Vec<String> = revoked.iter().map(|(whose, _)| whose.to_string()).collect();
                    tracing::warn!(revoked = all.join(", "), "certificates are revoked");
                    self.revocations.send_modify(|known| Arc::make_mut(known).merge(revoked));
                }
                // Only agents send this.
                Ok(CertificateNotice::OfNode { .. }) => {}
                Err(error) => return error.to_string(),
            }
        }
    }

    /// Takes a renewed certificate, or passes it on to its node.
    pub(super) async fn take(&self, pem: String) {
        let renewed = chain_of_pem(&pem).and_then(|chain| Ok((Holder::of(&chain)?, chain)));
        match renewed {
            Ok((Holder { identity: Identity::Node(_, node), public_key, .. }, chain)) => {
                if let Some(connection) = self.keep_chain(&node, &public_key, chain) {
                    // If it fails, the node reconnects, and shows the certificate that it has.
                    let _ = send_notice(&connection, &CertificateNotice::Renewed { pem }).await;
                }
            }
            Ok(_) => match self.credentials.renew(&pem) {
                Ok(true) => self.save(&pem).await,
                // Another coordinator was faster.
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "a renewed certificate can't be used"),
            },
            Err(error) => tracing::error!(%error, "a renewed certificate can't be used"),
        }
    }

    /// Remembers a node's renewed certificate. Returns the node's connection, unless it now uses another
    /// key.
    fn keep_chain(&self, node: &NodeName, key: &[u8], chain: Vec<CertificateDer<'static>>) -> Option<Connection> {
        let mut nodes = self.lock_nodes();
        let node = nodes.get_mut(node)?;
        if Holder::of(&node.chain).ok()?.public_key != key {
            return None;
        }
        node.chain = chain;
        Some(node.connection.clone())
    }

    async fn save(&self, pem: &str) {
        let saved = match &self.record {
            Some(record) => record.write(pem).await,
            None => self.credentials.save(pem).map_err(|error| error.to_string()),
        };
        match saved {
            Ok(()) => tracing::info!("the agent's certificate was renewed"),
            Err(error) => {
                tracing::error!(
                    error,
                    "the agent's renewed certificate can't be saved: after a restart it uses the last one"
                );
            }
        }
    }

    /// Watches over the connection of a node with a certificate until that is revoked. Before it
    /// expires, it is renewed. Returns the reason for the end.
    pub async fn serve_node(&self, connection: &Connection, node: &NodeName) -> String {
        let (holder, chain) = match chain_of(connection).and_then(|chain| Ok((Holder::of(&chain)?, chain))) {
            Ok(shown) => shown,
            Err(error) => return error.to_string(),
        };
        self.lock_nodes().insert(node.clone(), CertifiedNode { connection: connection.clone(), chain });
        tokio::select! {
            () = holder.revoked(self.revocations.subscribe()) => {}
            () = self.keep_node(node) => {}
        }
        format!("the certificate of {} is revoked: create a new one (tidewater identity --new-key)", holder.identity)
    }

    /// Asks the coordinators for a new certificate of a node when it is time. Never returns.
    async fn keep_node(&self, node: &NodeName) {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        loop {
            checks.tick().await;
            let Some(chain) = self.chain_to_renew(node, SystemTime::now().into()) else { continue };
            for coordinator in self.coordinators.connections() {
                let _ = send_notice(&coordinator, &CertificateNotice::OfNode { chain: chain.clone() }).await;
            }
        }
    }

    /// Returns a node's certificate and those of its issuers if it should be renewed.
    pub(super) fn chain_to_renew(&self, node: &NodeName, now: UnixMs) -> Option<Vec<Vec<u8>>> {
        let nodes = self.lock_nodes();
        let chain = &nodes.get(node)?.chain;
        let needs_renewal = Holder::of(chain).ok()?.needs_renewal(now);
        needs_renewal.then(|| chain.iter().map(|certificate| certificate.to_vec()).collect())
    }

    fn lock_nodes(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeName, CertifiedNode>> {
        self.nodes.lock().expect("no holder of this lock panics")
    }
}
