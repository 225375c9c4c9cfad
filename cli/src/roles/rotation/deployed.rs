//! Compares a CA's directory with the certificates that are deployed, which may be some steps behind.

use std::path::Path;

use protocol::quic::{Credentials, chain_of_pem, is_issued_by};

use super::{RETIRED, TRUSTED, read};

/// Returns whether a directory has, or has retired, every deployed CA. Otherwise it is another
/// federation's, or an outdated copy that would bring a replaced CA back.
pub fn knows(dir: &Path, deployed_cas: &str) -> anyhow::Result<bool> {
    let mut known = chain_of_pem(&read(dir, TRUSTED)?.unwrap_or_default())?;
    known.extend(chain_of_pem(&read(dir, RETIRED)?.unwrap_or_default())?);
    let deployed = chain_of_pem(deployed_cas)?;
    Ok(!deployed.is_empty() && deployed.iter().all(|ca| known.contains(ca)))
}

/// Returns whether the identity in a directory and a deployed one trust each other's CA.
pub fn can_connect(identity: &Path, deployed_cas: &str, deployed_certificate: &str) -> anyhow::Result<bool> {
    let own = Credentials::load(identity)?;
    let deployed = chain_of_pem(deployed_certificate)?;
    let is_trusted = chain_of_pem(deployed_cas)?.iter().any(|ca| is_issued_by(&own.chain(), ca));
    Ok(is_trusted && own.cas().iter().any(|ca| is_issued_by(&deployed, ca)))
}
