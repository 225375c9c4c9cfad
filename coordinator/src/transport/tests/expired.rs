//! A certificate expires while an agent is connected, and could resume its TLS session.

use super::*;

/// The time for which the certificate is valid, in ms. Certificates have whole seconds, and the last one
/// counts.
const VALID_MS: u64 = 8_000;
const EXPIRED_AFTER: Duration = Duration::from_millis(VALID_MS + 1_000);

// Covers: fault 26.
#[tokio::test]
async fn an_expired_certificate_gets_no_new_connection() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let mut server = TestServer::start(&authority);
    // An agent uses one configuration for all of its connections.
    let agent = Identity::Cluster("eu-1".parse().unwrap());
    let agent = Credentials::load(&authority.issue_for(&agent, ExistingKey::Keep, VALID_MS).unwrap()).unwrap();
    let open = server.connect(&agent).await.unwrap();
    let (mut control, _) = open.open_bi().await.unwrap();
    write_frame(&mut control, &AgentMessage::LeaseRequest { nonce: 1 }).await.unwrap();
    server.next_agent().await;
    tokio::time::sleep(EXPIRED_AFTER).await;

    // The agent may learn of the rejection only after its own part of the handshake.
    let another = server.connect(&agent).await;
    if let Ok(connection) = &another
        && let Ok((mut control, _)) = connection.open_bi().await
    {
        let _ = write_frame(&mut control, &AgentMessage::LeaseRequest { nonce: 2 }).await;
    }
    assert!(tokio::time::timeout(Duration::from_secs(2), server.next_agent()).await.is_err(), "it was let in");
}
