//! Identities of replicas, agents and nodes, and the revocation of their certificates.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use record::Record;

use crate::ids::{ClusterName, NodeName, ReplicaId, UnixMs};

/// The trust domain of this federation's certificates.
const DOMAIN: &str = "spiffe://tidewater/";

/// The holder of a certificate of the federation's CA.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Identity {
    /// A coordinator replica: `spiffe://tidewater/replica/1`.
    Replica(ReplicaId),
    /// A cluster's agent: `spiffe://tidewater/cluster/eu-west-1`.
    Cluster(ClusterName),
    /// A node of a cluster: `spiffe://tidewater/cluster/eu-west-1/node/gpu-1`.
    Node(ClusterName, NodeName),
}

/// A SPIFFE ID that this federation doesn't issue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an identity of this federation")]
pub struct ForeignIdentity(pub String);

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Identity::Replica(id) => write!(f, "{DOMAIN}replica/{id}"),
            Identity::Cluster(name) => write!(f, "{DOMAIN}cluster/{name}"),
            Identity::Node(cluster, node) => write!(f, "{DOMAIN}cluster/{cluster}/node/{node}"),
        }
    }
}

impl FromStr for Identity {
    type Err = ForeignIdentity;
    fn from_str(uri: &str) -> Result<Self, ForeignIdentity> {
        let foreign = || ForeignIdentity(uri.chars().take(200).collect());
        let (kind, name) = uri.strip_prefix(DOMAIN).and_then(|rest| rest.split_once('/')).ok_or_else(foreign)?;
        match kind {
            "replica" => match name.parse::<u64>() {
                // Only the canonical spelling is valid: `01` is not.
                Ok(id) if id > 0 && id.to_string() == name => Ok(Identity::Replica(ReplicaId(id))),
                _ => Err(foreign()),
            },
            "cluster" => match name.split_once("/node/") {
                None => ClusterName::new(name).map(Identity::Cluster).map_err(|_| foreign()),
                Some((cluster, node)) => match (ClusterName::new(cluster), NodeName::new(node)) {
                    (Ok(cluster), Ok(node)) => Ok(Identity::Node(cluster, node)),
                    _ => Err(foreign()),
                },
            },
            _ => Err(foreign()),
        }
    }
}

impl Record for Identity {
    fn write(&self, to: &mut record::Writer) {
        to.text(&self.to_string());
    }
    fn read(from: &mut record::Reader<'_>) -> Result<Self, record::Fault> {
        from.text()?.parse().map_err(record::Fault::refused)
    }
    fn describe(schema: &mut record::Schema) -> String {
        schema.define::<Self>("CertificateHolder", &[], |_| record::schema::Shape::Same("text".into()))
    }
}

/// The identities whose certificates were revoked, each with the time. Those that the CA issued
/// until then are invalid, and so are all renewals of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Revocations(BTreeMap<Identity, UnixMs>);

impl Revocations {
    /// The most identities. A federation has few replicas and clusters, but each may have many nodes.
    pub const MOST: usize = 10_000;

    /// Revokes all certificates that an identity has at this time. Returns false if the limit is
    /// reached.
    #[must_use]
    pub fn revoke(&mut self, whose: Identity, at: UnixMs) -> bool {
        if self.0.len() >= Self::MOST && !self.0.contains_key(&whose) {
            return false;
        }
        let since = self.0.entry(whose).or_insert(at);
        *since = at.max(*since);
        true
    }

    /// Returns whether a certificate of this identity is revoked, by the time at which the CA issued
    /// it.
    pub fn cover(&self, whose: &Identity, issued: UnixMs) -> bool {
        self.0.get(whose).is_some_and(|revoked| issued <= *revoked)
    }

    /// Returns the revocations with their times.
    pub fn iter(&self) -> impl Iterator<Item = (&Identity, UnixMs)> {
        self.0.iter().map(|(whose, at)| (whose, *at))
    }

    /// Returns those that concern a cluster's agent: of replicas, and of its own nodes.
    pub fn for_agent_of(&self, cluster: &ClusterName) -> Self {
        let concerns = |whose: &Identity| match whose {
            Identity::Replica(_) => true,
            Identity::Cluster(_) => false,
            Identity::Node(of, _) => of == cluster,
        };
        Self(self.0.iter().filter(|(whose, _)| concerns(whose)).map(|(whose, at)| (whose.clone(), *at)).collect())
    }

    /// Adds the revocations of another list.
    pub fn merge(&mut self, other: Self) {
        for (whose, at) in other.0 {
            // A list that was received is within the limit.
            let _ = self.revoke(whose, at);
        }
    }
}

/// A message about certificates. Each has a unidirectional stream of its own, which earlier versions
/// ignore.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum CertificateNotice {
    /// A renewed certificate, for the receiver or for one of its nodes.
    Renewed {
        /// The certificate, and then its issuer's, as in a PEM file.
        pem: String,
    },
    /// An agent asks for the renewal of a certificate that a node has shown.
    OfNode {
        /// The certificate, and then its issuer's if it has one, in DER.
        chain: Vec<Vec<u8>>,
    },
    /// The revocations that the receiver has to observe.
    Revoked(Revocations),
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn cluster(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    #[test]
    fn identity_round_trips_through_uri() {
        let node = Identity::Node(cluster("eu-west-1"), NodeName::new("gpu-1.rack.2").unwrap());
        for identity in [Identity::Replica(ReplicaId(3)), Identity::Cluster(cluster("eu-west-1")), node] {
            assert_eq!(identity.to_string().parse::<Identity>().unwrap(), identity);
        }
    }

    #[test]
    fn identity_requires_canonical_uri_of_own_federation() {
        for uri in [
            "spiffe://tidewater/replica/0",
            "spiffe://tidewater/replica/01",
            "spiffe://tidewater/replica/+1",
            "spiffe://tidewater/replica/1/issuer",
            "spiffe://tidewater/cluster/EU",
            "spiffe://tidewater/cluster/a/b",
            "spiffe://tidewater/cluster/",
            "spiffe://other/replica/1",
            "https://tidewater/replica/1",
            "spiffe://tidewater/node/1",
            "spiffe://tidewater/cluster/eu/node/",
            "spiffe://tidewater/cluster//node/a",
            "spiffe://tidewater/cluster/eu/node/a/b",
            "spiffe://tidewater/cluster/eu/node/A",
            "spiffe://tidewater/cluster/eu/node/a/node/b",
        ] {
            assert!(uri.parse::<Identity>().is_err(), "{uri}");
        }
    }

    #[test]
    fn revocation_covers_earlier_certificates() {
        let (eu, us) = (Identity::Cluster(cluster("eu")), Identity::Cluster(cluster("us")));
        let mut revocations = Revocations::default();
        assert!(revocations.revoke(eu.clone(), UnixMs(10)) && revocations.revoke(eu.clone(), UnixMs(5)));
        assert!(revocations.cover(&eu, UnixMs(10)) && !revocations.cover(&eu, UnixMs(11)));
        assert!(!revocations.cover(&us, UnixMs(0)));
    }

    #[test]
    fn agent_receives_only_relevant_revocations() {
        let node = |of: &str| Identity::Node(cluster(of), NodeName::new("gpu-1").unwrap());
        let mut all = Revocations::default();
        for whose in [Identity::Replica(ReplicaId(2)), Identity::Cluster(cluster("us")), node("eu"), node("us")] {
            assert!(all.revoke(whose, UnixMs(1)));
        }
        let eu = all.for_agent_of(&cluster("eu"));
        assert_eq!(
            eu.iter().map(|(whose, _)| whose.clone()).collect::<Vec<_>>(),
            [Identity::Replica(ReplicaId(2)), node("eu")]
        );
    }
}
