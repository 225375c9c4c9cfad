//! The API's side of HTTPS: certificates that are read again when they change, and client certificates.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use protocol::access::{Principal, is_subject_name};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;
use x509_parser::extensions::GeneralName;

use crate::client::certificates;
use crate::config::TlsFiles;
use crate::{AccessError, Verified};

/// The time between two looks at the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The current TLS settings of the server.
#[derive(Debug)]
pub struct ServerTls {
    files: TlsFiles,
    current: RwLock<Arc<ServerConfig>>,
}

/// The texts of the certificate, the key and the clients' CAs.
type Contents = (String, String, Option<String>);

impl ServerTls {
    /// Reads the files.
    ///
    /// # Errors
    /// The error names the file.
    pub fn load(files: &TlsFiles) -> Result<Self, AccessError> {
        Ok(Self { current: RwLock::new(config(files, &contents(files)?)?), files: files.clone() })
    }

    /// Returns the acceptor for a new connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone().into()
    }

    /// Reads the files again whenever they change. Invalid ones, such as a new key beside the old certificate,
    /// leave the settings as they are.
    pub async fn follow(&self) {
        let mut last = None;
        loop {
            let now = contents(&self.files);
            if last.as_ref() != Some(&now) {
                match now.clone().and_then(|contents| config(&self.files, &contents)) {
                    Ok(config) => *self.current.write().unwrap_or_else(PoisonError::into_inner) = config,
                    Err(error) => tracing::warn!(%error, "the API keeps its previous certificate"),
                }
                last = Some(now);
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }
}

fn contents(files: &TlsFiles) -> Result<Contents, AccessError> {
    Ok((
        crate::read(&files.certificate)?,
        crate::read(&files.key)?,
        files.client_ca.as_deref().map(crate::read).transpose()?,
    ))
}

fn config(files: &TlsFiles, (certificate, key, client_ca): &Contents) -> Result<Arc<ServerConfig>, AccessError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = match files.client_ca.as_ref().zip(client_ca.as_ref()) {
        Some((file, pem)) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates(pem).map_err(|cause| AccessError::of_file(file, cause))?);
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            verifier.allow_unauthenticated().build().map_err(|cause| AccessError::of_file(file, cause))?
        }
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let chain = certificates(certificate).map_err(|cause| AccessError::of_file(&files.certificate, cause))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|cause| AccessError::of_file(&files.key, cause))?;
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.and_then(|config| config.with_client_cert_verifier(verifier).with_single_cert(chain, key));
    config.map(Arc::new).map_err(|cause| AccessError::of_file(&files.key, cause))
}

/// Returns the user of a verified client certificate: its common name, with its organisations as groups.
pub fn user_of(certificate: &CertificateDer<'_>) -> Option<Verified> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    // A coordinator's or an agent's key must not open the API, even if an operator has mixed up the CAs.
    let names =
        parsed.subject_alternative_name().ok()?.map(|names| names.value.general_names.clone()).unwrap_or_default();
    if names.iter().any(|name| matches!(name, GeneralName::URI(uri) if uri.starts_with("spiffe://tidewater/"))) {
        return None;
    }
    let name =
        parsed.subject().iter_common_name().next()?.as_str().ok().filter(|name| is_subject_name(name))?.to_owned();
    let groups =
        parsed.subject().iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned).collect();
    let expires = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
    Some(Verified { user: Principal { name, groups, is_admin: false }, expires })
}
