//! Identifies the federation that an agent belongs to. Several federations may use one Kubernetes
//! cluster, even under the same cluster name.

use std::fmt;

use protocol::quic::{Credentials, TlsError, federation_of};
use serde::Serialize;

/// The label of objects, and the annotation of Leases, with the federation that they belong to.
pub const FEDERATION: &str = "tidewater.dev/federation";

/// Identifies a federation by the public key of its first CA. That stays the same when certificates
/// are renewed, when the CA is replaced, and when coordinators are restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct FederationId(String);

impl FederationId {
    /// Returns the federation that issued these credentials.
    pub fn of(credentials: &Credentials) -> Result<Self, TlsError> {
        federation_of(&credentials.ca).map(Self)
    }

    /// Returns the text of labels and annotations.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for FederationId {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for FederationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls_pki_types::PrivateKeyDer;

    use super::*;

    /// Returns credentials whose CA has this key.
    fn credentials(key: &KeyPair) -> Credentials {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(key).unwrap().der().clone();
        Credentials::new(ca.clone(), vec![ca], PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap()
    }

    #[test]
    fn federation_id_survives_ca_renewal() {
        let [one, two] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let (first, renewed) = (credentials(&one), credentials(&one));
        assert_ne!(first.ca, renewed.ca);
        let federation = FederationId::of(&first).unwrap();
        assert_eq!(federation, FederationId::of(&renewed).unwrap());
        assert_ne!(federation, FederationId::of(&credentials(&two)).unwrap());
        assert_eq!(federation.as_str().len(), 20, "a label has 63 characters at most");
    }
}
