//! Certificates are renewed while they are used, and revoked ones are useless.

use std::sync::Arc;

use protocol::identity::{CertificateNotice, Revocations};
use protocol::ids::{NodeName, UnixMs};
use protocol::quic::{Holder, next_notice, send_notice};

use super::*;
use crate::identity::ca::LIFE_MS;

/// A certificate that is valid for a day needs a renewal.
const SHORT_MS: u64 = LIFE_MS / 90;

fn credentials(authority: &Ca, identity: &Identity, life_ms: u64) -> Credentials {
    Credentials::load(&authority.issue_for(identity, ExistingKey::Keep, life_ms).unwrap()).unwrap()
}

fn cluster() -> ClusterName {
    "eu-1".parse().unwrap()
}

async fn next_renewal(connection: &Connection) -> String {
    loop {
        let notice = tokio::time::timeout(SOON, next_notice(connection)).await.expect("no renewal").unwrap();
        if let CertificateNotice::Renewed { pem } = notice {
            return pem;
        }
    }
}

/// Connects as an agent that has sent its first message. Also returns what keeps its session alive.
async fn connect(server: &mut TestServer, agent: &Credentials) -> (Connection, (SendStream, AgentLink)) {
    let connection = server.connect(agent).await.unwrap();
    let (mut control, _) = connection.open_bi().await.unwrap();
    write_frame(&mut control, &AgentMessage::LeaseRequest { nonce: 1 }).await.unwrap();
    let link = server.next_agent().await;
    (connection, (control, link))
}

#[tokio::test]
async fn agents_and_nodes_get_new_certificates_for_their_keys() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let mut server = TestServer::start(&authority);
    let agent = credentials(&authority, &Identity::Cluster(cluster()), SHORT_MS);
    let before = agent.holder().unwrap();
    let (connection, _session) = connect(&mut server, &agent).await;
    let pem = next_renewal(&connection).await;
    assert!(agent.renew(&pem).unwrap());
    let after = agent.holder().unwrap();
    assert!(after.expires.0 > before.expires.0 + LIFE_MS / 2, "{after:?}");
    assert_eq!(
        (&after.identity, &after.public_key, after.issued),
        (&before.identity, &before.public_key, before.issued)
    );
    // The replica accepts what it has issued.
    connect(&mut server, &agent).await;

    let node = |of: &str| Identity::Node(of.parse().unwrap(), NodeName::new("gpu-1").unwrap());
    let (own, foreign) = (node("eu-1"), node("us-1"));
    for identity in [&foreign, &own] {
        let chain = credentials(&authority, identity, SHORT_MS).chain();
        let chain = chain.iter().map(|certificate| certificate.to_vec()).collect();
        send_notice(&connection, &CertificateNotice::OfNode { chain }).await.unwrap();
    }
    let pem = next_renewal(&connection).await;
    assert!(credentials(&authority, &own, SHORT_MS).renew(&pem).unwrap(), "it is not the node's own");
}

#[tokio::test]
async fn new_ca_does_not_renew_certificates_of_the_old_one() {
    let folder = tempfile::tempdir().unwrap();
    let (pem, key) = Ca::open(folder.path()).and_then(|_| crate::identity::successor::create(folder.path())).unwrap();
    let trusted = folder.path().join("ca.pem");
    std::fs::write(&trusted, std::fs::read_to_string(&trusted).unwrap() + &pem).unwrap();
    let old = Ca::open(folder.path()).unwrap();
    std::fs::write(folder.path().join("ca.key"), key).unwrap();
    let new = Ca::open(folder.path()).unwrap();

    let mut server = TestServer::start(&new);
    let agent = credentials(&old, &Identity::Cluster(cluster()), SHORT_MS);
    let (connection, _session) = connect(&mut server, &agent).await;
    let nodes = [(&old, "gpu-1"), (&new, "gpu-2")]
        .map(|(ca, name)| credentials(ca, &Identity::Node(cluster(), NodeName::new(name).unwrap()), SHORT_MS));
    for node in &nodes {
        let chain = node.chain().iter().map(|certificate| certificate.to_vec()).collect();
        send_notice(&connection, &CertificateNotice::OfNode { chain }).await.unwrap();
    }
    assert!(nodes[1].renew(&next_renewal(&connection).await).unwrap(), "the first renewal is for the last request");
}

#[tokio::test]
async fn replica_renews_own_expired_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let replica = Identity::Replica(ReplicaId(1));
    let replica = authority.issue_for(&replica, ExistingKey::Keep, 0).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut server = TestServer::start_as(&replica);
    let (connection, _session) =
        connect(&mut server, &credentials(&authority, &Identity::Cluster(cluster()), LIFE_MS)).await;
    let shown = Holder::at_other_end(&connection).unwrap();
    assert!(shown.expires.0 > shown.issued.0 + LIFE_MS / 2, "{shown:?}");
}

#[tokio::test]
async fn revoked_certificate_is_disconnected_and_blocked() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let mut server = TestServer::start(&authority);
    let identity = Identity::Cluster(cluster());
    let agent = credentials(&authority, &identity, SHORT_MS);
    let (connection, _session) = connect(&mut server, &agent).await;
    // A renewed certificate is revoked as well.
    agent.renew(&next_renewal(&connection).await).unwrap();
    let issued = agent.holder().unwrap().issued;
    server.revoke(&identity, issued);
    let closed = tokio::time::timeout(SOON, connection.closed()).await.expect("it stays connected").to_string();
    assert!(closed.contains("is revoked"), "{closed}");
    let closed = server.connect(&agent).await.unwrap().closed().await.to_string();
    assert!(closed.contains("is revoked"), "{closed}");

    // The CA issues another one, for a new key. It is valid from the next second on.
    let folder = authority.issue_for(&identity, ExistingKey::Replace, LIFE_MS).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    connect(&mut server, &Credentials::load(&folder).unwrap()).await;
}

#[tokio::test]
async fn revoking_replica_revokes_its_issued_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let mut server = TestServer::start(&authority);
    let agent = credentials(&authority, &Identity::Cluster(cluster()), SHORT_MS);
    let (connection, _session) = connect(&mut server, &agent).await;
    let pem = next_renewal(&connection).await;
    agent.renew(&pem).unwrap();
    let renewed = agent.holder().unwrap();
    let mut revocations = Revocations::default();
    assert!(revocations.revoke(Identity::Replica(ReplicaId(1)), UnixMs(renewed.issued.0 + 60_000)));
    assert!(renewed.is_revoked(&revocations));
    let original = Holder::of(&credentials(&authority, &Identity::Cluster(cluster()), SHORT_MS).chain()).unwrap();
    assert!(!original.is_revoked(&revocations), "the CA itself has issued this one");
}

impl TestServer {
    fn revoke(&self, whose: &Identity, at: UnixMs) {
        self.revocations.send_modify(|all| assert!(Arc::make_mut(all).revoke(whose.clone(), at)));
    }
}
