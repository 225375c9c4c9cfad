//! The CAs that a member trusts: one, or two while the federation's CA is being replaced.

use std::path::Path;
use std::time::Duration;

use protocol_types::ids::UnixMs;
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::tls::{bad_file, provider, roots, setup};
use super::{Holder, TlsError};

/// A CA that replaces another one has an organizational unit with this prefix and the federation's ID.
pub const FEDERATION_PREFIX: &str = "tidewater-federation-";
/// The bytes of the hash in a federation's ID.
const ID_BYTES: usize = 10;

/// Returns the ID of a CA's federation: a hash of the public key of its first CA, which later ones inherit.
///
/// The ID tells federations apart, but proves nothing, because any CA can claim it.
pub fn federation_of(ca: &CertificateDer<'static>) -> Result<String, TlsError> {
    let store = roots(std::slice::from_ref(ca))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(ca).map_err(setup)?;
    let mut units = parsed.subject().iter_organizational_unit();
    if let Some(inherited) = units.find_map(|unit| unit.as_str().ok()?.strip_prefix(FEDERATION_PREFIX)) {
        return Ok(inherited.to_owned());
    }
    let key = store.roots.first().map(|root| root.subject_public_key_info.as_ref()).unwrap_or_default();
    let hash = ring::digest::digest(&ring::digest::SHA256, key);
    Ok(hash.as_ref()[..ID_BYTES].iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Reads the first CA in a file, followed by the others of its federation. The result is never empty.
///
/// Any further certificate is ignored: it may be a company's root, which must not admit members.
pub fn read_cas(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut cas = read_certificates(file)?;
    let federation = federation_of(&cas[0])?;
    cas.retain(|ca| federation_of(ca).is_ok_and(|other| other == federation));
    Ok(cas)
}

/// Reads a file with at least one certificate.
pub fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.map_err(|error| bad_file(file, error))?;
    if all.is_empty() {
        return Err(bad_file(file, pem::Error::NoItemsFound));
    }
    Ok(all)
}

/// Returns whether a CA has signed a certificate, or the issuer that follows it. It may have expired.
pub fn is_issued_by(chain: &[CertificateDer<'_>], ca: &CertificateDer<'static>) -> bool {
    // A renewed certificate may begin before its issuer's, but never ends after it.
    let expires = chain.first().and_then(|own| Holder::expiry(own).ok());
    expires.is_some_and(|expires| verify(chain, std::slice::from_ref(ca), expires).is_ok())
}

/// Checks that a chain leads to one of the CAs, and is valid at this time.
pub(super) fn verify(
    chain: &[CertificateDer<'_>],
    cas: &[CertificateDer<'static>],
    at: UnixMs,
) -> Result<(), TlsError> {
    let (certificate, issuers) = chain.split_first().ok_or_else(|| setup("there is no certificate"))?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(cas)?, provider()).build().map_err(setup)?;
    let at = UnixTime::since_unix_epoch(Duration::from_millis(at.0));
    verifier.verify_client_cert(certificate, issuers, at).map(drop).map_err(setup)
}
