//! TLS to the API server. The cluster's certificate authority is read again as its file changes.
//!
//! `kube` has the same with its feature `rustls-tls`, which would bring more dependencies and use
//! whichever cryptography provider the process has.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use k8s_openapi::ByteString;
use kube::Config;
use kube::config::AuthInfo;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use secrecy::ExposeSecret;
use serde_json::json;

use super::verifier::{Trust, verifier_by};

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// An error in the TLS settings of a kubeconfig.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsSettingsError {
    #[error(transparent)]
    Provider(#[from] rustls::Error),
    #[error("it has no certificate-authority")]
    NoAuthority,
    #[error("its user has a client-certificate and no client-key")]
    NoKey,
    #[error("its user has a client-key and no client-certificate")]
    NoCertificate,
    #[error("its {field}: {cause}")]
    Invalid { field: String, cause: Cause },
}

fn invalid(field: impl Into<String>, cause: impl Into<Cause>) -> TlsSettingsError {
    TlsSettingsError::Invalid { field: field.into(), cause: cause.into() }
}

/// Returns the TLS settings for a cluster.
pub(super) fn tls_config(config: &Config) -> Result<ClientConfig, TlsSettingsError> {
    let provider = Arc::new(ring::default_provider());
    let tls = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let tls = if config.cluster_url.scheme_str() == Some("http") {
        // Such as the address of `kubectl proxy`.
        tls.with_root_certificates(RootCertStore::empty())
    } else if config.accept_invalid_certs {
        tracing::warn!(
            server = %config.cluster_url,
            "insecure-skip-tls-verify is set: whoever can intercept the connection gets the agent's credentials. Give the cluster's certificate-authority instead"
        );
        tls.dangerous().with_custom_certificate_verifier(verifier_by(AnyCertificate, &provider))
    } else if let Some(file) = &config.root_cert_file {
        let authority = RotatingAuthority::read(file.clone(), provider.clone());
        let authority = authority.map_err(|e| invalid(format!("certificate-authority {}", file.display()), e))?;
        tls.dangerous().with_custom_certificate_verifier(verifier_by(authority, &provider))
    } else {
        let certificates = config.root_cert.as_ref().ok_or(TlsSettingsError::NoAuthority)?;
        let certificates = certificates.iter().map(|certificate| CertificateDer::from(certificate.clone()));
        let verifier = verifier(certificates.collect(), &provider);
        tls.with_webpki_verifier(verifier.map_err(|e| invalid("certificate-authority", e))?)
    };
    match client_certificate(&config.auth_info)? {
        Some((chain, key)) => tls.with_client_auth_cert(chain, key).map_err(|e| invalid("client-key", e)),
        None => Ok(tls.with_no_client_auth()),
    }
}

fn verifier(
    certificates: Vec<CertificateDer<'static>>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, Cause> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate)?;
    }
    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().map_err(Cause::from)
}

/// Verifies the API server by a file with certificate authorities, which Kubernetes replaces as it
/// rotates them. Each new connection reads the file. While that is missing or invalid, the
/// authorities that were read last count.
#[derive(Debug)]
struct RotatingAuthority {
    file: PathBuf,
    provider: Arc<CryptoProvider>,
    current: Mutex<LoadedAuthority>,
}

#[derive(Debug)]
struct LoadedAuthority {
    pem: Vec<u8>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl LoadedAuthority {
    fn new(pem: Vec<u8>, provider: &Arc<CryptoProvider>) -> Result<Self, Cause> {
        let certificates = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
        let verifier = verifier(certificates?, provider)?;
        Ok(Self { pem, verifier })
    }
}

impl RotatingAuthority {
    fn read(file: PathBuf, provider: Arc<CryptoProvider>) -> Result<Self, Cause> {
        let pem = std::fs::read(&file)?;
        let current = Mutex::new(LoadedAuthority::new(pem, &provider)?);
        Ok(Self { file, provider, current })
    }

    fn current(&self) -> Arc<WebPkiServerVerifier> {
        self.current.lock().expect("no holder of this lock panics").verifier.clone()
    }

    fn reload(&self) {
        let read = std::fs::read(&self.file).map_err(Cause::from);
        let mut current = self.current.lock().expect("no holder of this lock panics");
        if read.as_ref().is_ok_and(|pem| *pem == current.pem) {
            return;
        }
        match read.and_then(|pem| LoadedAuthority::new(pem, &self.provider)) {
            Ok(loaded) => {
                *current = loaded;
                tracing::info!(file = %self.file.display(), "the cluster's certificate authority has changed");
            }
            Err(error) => {
                tracing::warn!(file = %self.file.display(), error, "the certificate authority can't be read again")
            }
        }
    }
}

impl Trust for RotatingAuthority {
    fn verifier_of(&self, _: &ServerName<'_>) -> Result<Option<Arc<dyn ServerCertVerifier>>, rustls::Error> {
        self.reload();
        Ok(Some(self.current()))
    }
}

/// Accepts every certificate whose key the server has, for `insecure-skip-tls-verify`.
#[derive(Debug)]
struct AnyCertificate;

impl Trust for AnyCertificate {
    fn verifier_of(&self, _: &ServerName<'_>) -> Result<Option<Arc<dyn ServerCertVerifier>>, rustls::Error> {
        Ok(None)
    }
}

type ClientCertificate = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn client_certificate(auth: &AuthInfo) -> Result<Option<ClientCertificate>, TlsSettingsError> {
    let key_data = auth.client_key_data.as_ref().map(|data| data.expose_secret().to_owned());
    let certificate =
        read_pem("client-certificate", auth.client_certificate_data.as_deref(), auth.client_certificate.as_deref())?;
    let key = read_pem("client-key", key_data.as_deref(), auth.client_key.as_deref())?;
    let (certificate, key) = match (certificate, key) {
        (Some(certificate), Some(key)) => (certificate, key),
        (None, None) => return Ok(None),
        (Some(_), None) => return Err(TlsSettingsError::NoKey),
        (None, Some(_)) => return Err(TlsSettingsError::NoCertificate),
    };
    let chain = CertificateDer::pem_slice_iter(&certificate).collect::<Result<_, _>>();
    let chain = chain.map_err(|e| invalid("client-certificate", e))?;
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|e| invalid("client-key", e))?;
    Ok(Some((chain, key)))
}

/// Reads PEM text that a kubeconfig has itself, as base64, or in another file.
fn read_pem(field: &str, data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, TlsSettingsError> {
    match (data, file) {
        (Some(data), _) => {
            let decoded = serde_json::from_value::<ByteString>(json!(data));
            decoded.map(|bytes| Some(bytes.0)).map_err(|e| invalid(format!("{field}-data"), e))
        }
        (None, Some(file)) => std::fs::read(file).map(Some).map_err(|e| invalid(format!("{field} {file}"), e)),
        (None, None) => Ok(None),
    }
}
