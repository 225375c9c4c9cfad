//! Creates the CA that replaces a federation's current one.

use std::path::Path;

use protocol::quic::{FEDERATION_PREFIX, federation_of, read_ca};
use rcgen::DnType;

use super::ca::{CaError, make, named};

/// Returns the certificate and the key, in PEM, of a successor to the CA in a directory. It inherits the
/// federation's ID, so that agents still recognise their objects. The old key is not needed.
pub fn create(folder: &Path) -> Result<(String, String), CaError> {
    let federation = federation_of(&read_ca(&folder.join("ca.pem"))?)?;
    // Verifiers look a CA up by its name.
    let mut name = named(&format!("tidewater-{}", uuid::Uuid::new_v4().simple()));
    name.push(DnType::OrganizationalUnitName, format!("{FEDERATION_PREFIX}{federation}"));
    let (pem, key) = make(name).map_err(|cause| CaError::Damaged { folder: folder.into(), cause })?;
    Ok((pem, key.serialize_pem()))
}
