//! Certificates at the connections of a replica: it renews those of agents and nodes, tells agents which
//! ones are revoked, and closes connections whose certificate is.
//!
//! While two CAs are trusted, it only renews certificates of its own one. Otherwise a key that the old CA
//! has certified could outlive that CA.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use protocol::identity::{CertificateNotice, Identity, Revocations};
use protocol::quic::{Credentials, Holder, chain_of, next_notice, send_notice};
use quinn::{Connection, VarInt};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Inbox, TransportEvent};
use crate::handle::{Consistency, Handle};
use crate::identity::renewal::{RenewalIssuer, Renewed};

/// The interval at which certificates are checked for renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// The interval at which the replicated state is checked for new revocations.
const REVOCATIONS_INTERVAL: Duration = Duration::from_secs(1);
/// The close code for a connection whose certificate is revoked.
pub(super) const REVOKED: VarInt = VarInt::from_u32(3);

/// A replica's own certificate, its issuer, and the revocations. Clones share them.
#[derive(Clone)]
pub struct Certificates {
    credentials: Credentials,
    issuer: Option<Arc<RenewalIssuer>>,
    revocations: watch::Receiver<Arc<Revocations>>,
}

impl Certificates {
    /// Renews the replica's own certificate if necessary. `revocations` is kept up to date by
    /// [`follow_revocations`].
    pub fn new(
        credentials: Credentials,
        issuer: Option<RenewalIssuer>,
        revocations: watch::Receiver<Arc<Revocations>>,
    ) -> Self {
        let all = Self { credentials, issuer: issuer.map(Arc::new), revocations };
        all.renew_own();
        all
    }

    /// Keeps the replica's own certificate valid, and reports when it expires, until cancelled.
    pub async fn keep_own(self, inbox: Inbox, stop: CancellationToken) {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = checks.tick() => {}
                () = stop.cancelled() => return,
            }
            self.renew_own();
            if let Ok(own) = self.credentials.holder() {
                let _ = inbox.send(TransportEvent::Certificate(own.identity, own.expires)).await;
            }
        }
    }

    fn renew_own(&self) {
        let Ok(own) = self.credentials.holder() else { return };
        if let Some(renewed) = self.renew(&own)
            && let Err(error) = self.credentials.renew(&renewed.pem)
        {
            tracing::error!(%error, "this replica can't use its renewed certificate");
        }
    }

    /// Returns a new certificate for a verified holder, if it is time for one.
    fn renew(&self, holder: &Holder) -> Option<Renewed> {
        let renewed = self.issuer.as_ref()?.renew(holder, SystemTime::now().into());
        renewed.unwrap_or_else(|error| {
            tracing::error!(identity = %holder.identity, %error, "a certificate can't be renewed");
            None
        })
    }

    /// Closes a connection once its other end's certificate is revoked. Never returns.
    pub(super) async fn enforce(&self, connection: &Connection, holder: &Holder) {
        holder.revoked(self.revocations.clone()).await;
        let reason = format!(
            "the certificate of {} is revoked: create a new one (tidewater identity --new-key)",
            holder.identity
        );
        connection.close(REVOKED, reason.as_bytes());
        std::future::pending().await
    }

    /// Renews the certificates of an agent and its nodes, and tells it which ones are revoked. Returns
    /// the reason why the connection ended.
    pub(super) async fn serve_agent(&self, connection: &Connection, agent: Holder, inbox: &Inbox) -> String {
        tokio::select! {
            ended = self.keep_agents(connection, agent.clone(), inbox) => ended,
            ended = self.answer_renewals(connection, &agent.identity) => ended,
            ended = self.announce_revocations(connection, &agent.identity) => ended,
        }
    }

    /// Keeps an agent's certificate valid.
    async fn keep_agents(&self, connection: &Connection, mut agent: Holder, inbox: &Inbox) -> String {
        let shares_ca = chain_of(connection).is_ok_and(|chain| self.credentials.shares_ca_with(&chain));
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        loop {
            checks.tick().await;
            if shares_ca && let Some(Renewed { pem, expires }) = self.renew(&agent) {
                if let Err(error) = send_notice(connection, &CertificateNotice::Renewed { pem }).await {
                    return error.to_string();
                }
                agent.expires = expires;
            }
            let _ = inbox.send(TransportEvent::Certificate(agent.identity.clone(), agent.expires)).await;
        }
    }

    /// Renews the certificates that nodes have shown to their agent.
    async fn answer_renewals(&self, connection: &Connection, agent: &Identity) -> String {
        loop {
            let chain = match next_notice(connection).await {
                Ok(CertificateNotice::OfNode { chain }) => chain,
                Ok(_) => continue,
                Err(error) => return error.to_string(),
            };
            let renewed = self.verified_node(&chain, agent).and_then(|node| self.renew(&node));
            if let Some(Renewed { pem, .. }) = renewed
                && let Err(error) = send_notice(connection, &CertificateNotice::Renewed { pem }).await
            {
                return error.to_string();
            }
        }
    }

    /// Returns the holder of a certificate if it is a node of the agent's cluster, from this replica's CA,
    /// and not revoked.
    fn verified_node(&self, chain: &[Vec<u8>], agent: &Identity) -> Option<Holder> {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        self.credentials.verify(&chain).ok()?;
        let node = Holder::of(&chain).ok()?;
        let belongs = matches!((&node.identity, agent), (Identity::Node(of, _), Identity::Cluster(own)) if of == own);
        (belongs && self.credentials.shares_ca_with(&chain) && !node.is_revoked(&self.revocations.borrow()))
            .then_some(node)
    }

    async fn announce_revocations(&self, connection: &Connection, agent: &Identity) -> String {
        let Identity::Cluster(cluster) = agent else { return std::future::pending().await };
        let mut revocations = self.revocations.clone();
        let mut told = Revocations::default();
        loop {
            let concerned = revocations.borrow_and_update().for_agent_of(cluster);
            if concerned != told {
                if let Err(error) = send_notice(connection, &CertificateNotice::Revoked(concerned.clone())).await {
                    return error.to_string();
                }
                told = concerned;
            }
            if revocations.changed().await.is_err() {
                return "shutting down".to_owned();
            }
        }
    }
}

/// Copies the revocations from the replicated state whenever they change, until cancelled.
pub async fn follow_revocations(handle: Handle, copy: watch::Sender<Arc<Revocations>>, stop: CancellationToken) {
    loop {
        if let Ok(current) = handle.read(Consistency::Stale, |view| view.state.revocations.clone()).await {
            copy.send_if_modified(|known| {
                let is_new = *known != current;
                *known = current;
                is_new
            });
        }
        tokio::select! {
            () = tokio::time::sleep(REVOCATIONS_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
    }
}
