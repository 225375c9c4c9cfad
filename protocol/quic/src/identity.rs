//! What the certificates of a connection say of its other end. Its identity comes only from there,
//! never from messages.

use std::sync::Arc;

use protocol_types::identity::{ForeignIdentity, Identity, Revocations};
use protocol_types::ids::{ClusterName, ReplicaId, UnixMs};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tokio::sync::watch;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// A certificate is renewed if it expires within this time, in ms.
pub const RENEW_WITHIN_MS: u64 = 60 * 24 * 3_600_000;
/// The end of the SPIFFE ID of a replica's issuer, which signs renewed certificates.
const ISSUER: &str = "/issuer";

/// Returns the name in a replica's certificate that clients verify, wherever the replica runs.
pub fn replica_server_name(id: ReplicaId) -> String {
    format!("replica-{id}.tidewater.internal")
}

/// Returns the name in an agent's certificate that its nodes verify, wherever the agent runs.
pub fn agent_server_name(cluster: &ClusterName) -> String {
    format!("{cluster}.cluster.tidewater.internal")
}

/// Returns the SPIFFE ID of a replica's issuer.
pub fn issuer_uri(id: ReplicaId) -> String {
    format!("{}{ISSUER}", Identity::Replica(id))
}

/// A certificate without a valid identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The other end has no certificate.
    #[error("the other end has no certificate")]
    NoCertificate,
    /// The certificate can't be parsed.
    #[error("the certificate is malformed: {0}")]
    Malformed(String),
    /// The certificate has no SPIFFE ID, or several.
    #[error("the certificate has {0} URI names; it must have exactly one")]
    NotOneUri(usize),
    /// The ID isn't one of this federation.
    #[error(transparent)]
    Foreign(#[from] ForeignIdentity),
}

/// A holder of certificates, as far as they tell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// Its identity.
    pub identity: Identity,
    /// When the CA issued the certificate. A renewal keeps this time.
    pub issued: UnixMs,
    /// When the certificate expires.
    pub expires: UnixMs,
    /// Its public key (SubjectPublicKeyInfo in DER).
    pub public_key: Vec<u8>,
    /// The replica whose issuer signed the certificate, and when the CA issued that issuer's. Empty
    /// if the CA itself signed it.
    issuers: Vec<(ReplicaId, UnixMs)>,
}

impl Holder {
    /// Reads a certificate and those of its issuers. They must be this end's own, or verified by TLS.
    pub fn of(chain: &[CertificateDer<'_>]) -> Result<Self, IdentityError> {
        let (own, issuers) = chain.split_first().ok_or(IdentityError::NoCertificate)?;
        let Certified { uri, issued, expires, public_key } = Certified::read(own)?;
        let issuers = issuers.iter().map(|issuer| {
            let Certified { uri, issued, .. } = Certified::read(issuer)?;
            match uri.strip_suffix(ISSUER).unwrap_or_default().parse()? {
                Identity::Replica(id) => Ok((id, issued)),
                _ => Err(ForeignIdentity(uri).into()),
            }
        });
        let issuers = issuers.collect::<Result<_, IdentityError>>()?;
        Ok(Self { identity: uri.parse()?, issued, expires, public_key, issuers })
    }

    /// Returns when a certificate expires.
    pub fn expiry(certificate: &CertificateDer<'_>) -> Result<UnixMs, IdentityError> {
        Certified::read(certificate).map(|certified| certified.expires)
    }

    /// Returns the other end of a connection.
    pub fn at_other_end(connection: &quinn::Connection) -> Result<Self, IdentityError> {
        Self::of(&chain_of(connection)?)
    }

    /// Returns the replica that has signed its certificate; `None` if the CA has.
    pub fn renewed_by(&self) -> Option<ReplicaId> {
        self.issuers.first().map(|(replica, _)| *replica)
    }

    /// Returns whether its certificate should be renewed.
    pub fn needs_renewal(&self, now: UnixMs) -> bool {
        self.expires < now.plus(RENEW_WITHIN_MS)
    }

    /// Returns whether its certificate is revoked, or that of an issuer.
    pub fn is_revoked(&self, revocations: &Revocations) -> bool {
        revocations.cover(&self.identity, self.issued)
            || self.issuers.iter().any(|(id, issued)| revocations.cover(&Identity::Replica(*id), *issued))
    }

    /// Waits until its certificate is revoked.
    pub async fn revoked(&self, mut revocations: watch::Receiver<Arc<Revocations>>) {
        if revocations.wait_for(|revocations| self.is_revoked(revocations)).await.is_err() {
            // This process is shutting down.
            std::future::pending().await
        }
    }
}

/// Reads a certificate and those of its issuers from the text of a PEM file.
pub fn chain_of_pem(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>();
    chain.map_err(|e| IdentityError::Malformed(e.to_string()))
}

/// Returns the certificates that the other end of a connection has shown.
pub fn chain_of(connection: &quinn::Connection) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let shown = connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    shown.map(|chain| *chain).ok_or(IdentityError::NoCertificate)
}

/// The parts of a certificate that matter here.
struct Certified {
    uri: String,
    issued: UnixMs,
    expires: UnixMs,
    public_key: Vec<u8>,
}

impl Certified {
    fn read(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let malformed = |e: String| IdentityError::Malformed(e);
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|e| malformed(e.to_string()))?;
        let names = parsed.subject_alternative_name().map_err(|e| malformed(e.to_string()))?;
        let uris: Vec<&str> = names
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
            .collect();
        let [uri] = uris[..] else { return Err(IdentityError::NotOneUri(uris.len())) };
        let ms = |seconds: i64| UnixMs(u64::try_from(seconds).unwrap_or_default().saturating_mul(1000));
        let validity = parsed.validity();
        let (issued, expires) = (ms(validity.not_before.timestamp()), ms(validity.not_after.timestamp()));
        Ok(Self { uri: uri.to_owned(), issued, expires, public_key: parsed.public_key().raw.to_vec() })
    }
}
