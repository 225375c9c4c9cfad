//! The certificate with which this end proves its identity. It can be renewed while connections use
//! it: new ones use the new certificate, and open ones continue.

use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::SystemTime;

use protocol_types::identity::Identity;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::TlsError;
use crate::identity::{Holder, IdentityError};
use crate::tls::{bad_file, provider, setup};
use crate::trust::{self, is_issued_by, read_cas, read_certificates};

/// The file with the certificate in the folder of an identity.
const CERTIFICATE_FILE: &str = "cert.pem";
const KEY_FILE: &str = "key.pem";

/// A certificate with its key, and the CA that must have signed the other end's certificate. Clones
/// share the certificate.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The CA's certificate; the older one while it is being replaced.
    pub ca: CertificateDer<'static>,
    successors: Vec<CertificateDer<'static>>,
    own: Arc<OwnCertificate>,
}

#[derive(Debug)]
struct OwnCertificate {
    key: PrivateKeyDer<'static>,
    /// The folder from which it was read.
    folder: Option<PathBuf>,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Credentials {
    /// Combines a certificate, followed by those of its issuers, with its key and the CA.
    pub fn new(
        ca: CertificateDer<'static>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, TlsError> {
        Self::from_folder(ca, chain, key, None)
    }

    /// Reads `ca.pem`, `cert.pem` and `key.pem` from a folder.
    pub fn load(folder: &Path) -> Result<Self, TlsError> {
        let chain = read_certificates(&folder.join(CERTIFICATE_FILE))?;
        let mut successors = read_cas(&folder.join("ca.pem"))?;
        let ca = successors.remove(0);
        let key = folder.join(KEY_FILE);
        let key = PrivateKeyDer::from_pem_file(&key).map_err(|e| bad_file(&key, e))?;
        Ok(Self { successors, ..Self::from_folder(ca, chain, key, Some(folder.to_owned()))? })
    }

    fn from_folder(
        ca: CertificateDer<'static>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        folder: Option<PathBuf>,
    ) -> Result<Self, TlsError> {
        let current = CertifiedKey::from_der(chain, key.clone_key(), &provider()).map_err(setup)?;
        Ok(Self {
            ca,
            successors: Vec::new(),
            own: Arc::new(OwnCertificate { key, folder, current: RwLock::new(Arc::new(current)) }),
        })
    }

    /// Returns all trusted CAs.
    pub fn cas(&self) -> Vec<CertificateDer<'static>> {
        std::iter::once(&self.ca).chain(&self.successors).cloned().collect()
    }

    /// Returns whether a verified certificate comes from the same CA as this one.
    pub fn shares_ca_with(&self, chain: &[CertificateDer<'_>]) -> bool {
        let own = self.chain();
        self.successors.is_empty() || self.cas().iter().any(|ca| is_issued_by(&own, ca) && is_issued_by(chain, ca))
    }

    /// Returns what the certificate says of its holder.
    pub fn holder(&self) -> Result<Holder, IdentityError> {
        Holder::of(&self.chain())
    }

    /// Returns the identity of their holder.
    pub fn identity(&self) -> Result<Identity, IdentityError> {
        self.holder().map(|holder| holder.identity)
    }

    /// Returns the certificate, followed by those of its issuers.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.own.current().cert.clone()
    }

    /// Returns the private key in DER.
    pub(super) fn secret(&self) -> &[u8] {
        self.own.key.secret_der()
    }

    /// Uses a renewed certificate from now on. Returns false if the current one is valid for as long.
    ///
    /// # Errors
    /// Fails if it isn't a certificate of the CA for this key and identity.
    pub fn renew(&self, pem: &str) -> Result<bool, TlsError> {
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(setup)?;
        self.verify(&chain)?;
        let (current, renewed) = (self.holder().map_err(setup)?, Holder::of(&chain).map_err(setup)?);
        if renewed.identity != current.identity {
            return Err(setup(format!("the certificate is for {}, not for {}", renewed.identity, current.identity)));
        }
        if renewed.expires <= current.expires {
            return Ok(false);
        }
        let renewed = CertifiedKey::from_der(chain, self.own.key.clone_key(), &provider()).map_err(setup)?;
        *self.own.current.write().expect("no holder of this lock panics") = Arc::new(renewed);
        Ok(true)
    }

    /// Checks that a trusted CA issued a certificate, or one of the issuers that follow it, and that it is
    /// valid now.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), TlsError> {
        trust::verify(chain, &self.cas(), SystemTime::now().into())
    }

    /// Writes a renewed certificate to the folder from which these credentials were read, for the next
    /// start.
    ///
    /// # Errors
    /// Fails if the folder can't be written to.
    pub fn save(&self, pem: &str) -> std::io::Result<()> {
        let Some(folder) = &self.own.folder else { return Ok(()) };
        // The folder may already have the identity for the next start, whose certificate must stay.
        if PrivateKeyDer::from_pem_file(folder.join(KEY_FILE)).is_ok_and(|key| key != self.own.key) {
            return Ok(());
        }
        protocol_types::atomic_file::replace(&folder.join(CERTIFICATE_FILE), 0o666, pem.as_bytes())
    }

    /// Returns the source of the certificate for connections to this end.
    pub(super) fn for_servers(&self) -> Arc<dyn ResolvesServerCert> {
        self.own.clone()
    }

    /// Returns the source of the certificate for connections from this end.
    pub(super) fn for_clients(&self) -> Arc<dyn ResolvesClientCert> {
        self.own.clone()
    }
}

impl OwnCertificate {
    fn current(&self) -> Arc<CertifiedKey> {
        self.current.read().expect("no holder of this lock panics").clone()
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
