//! The encoding of capacity between releases. Release 0.2.0 offers and serves only `AGENT_ALPN`.

use protocol::capacity::CapacityFrame;
use protocol::codec::{IntegerLists, encode_agent_frame, encode_frame};
use protocol::quic::{accepts_facts, agent_config, column_encoding};

use super::*;

#[tokio::test]
async fn columns_are_packed_only_if_both_ends_agree() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Ca::open(folder.path()).unwrap();
    let replica = authority.issue(&Identity::Replica(ReplicaId(1))).unwrap();
    let agent = authority.issue(&Identity::Cluster("eu-1".parse().unwrap())).unwrap();
    let agent = Credentials::load(&agent).unwrap();
    let message = AgentMessage::Capacity(CapacityFrame::Snapshot(crate::fleet::tests::snapshot(1, &[4, 8])));
    for (served, offered, expected) in [
        (COORDINATOR_ALPNS, agent_config(&agent), IntegerLists::Packed),
        (&[AGENT_ALPN][..], agent_config(&agent), IntegerLists::Plain),
        (COORDINATOR_ALPNS, client_config(&agent, AGENT_ALPN), IntegerLists::Plain),
    ] {
        let mut server = TestServer::serving(&replica, served);
        let address = server.endpoint.local_addr().unwrap();
        let connecting = server.client.connect_with(offered.unwrap(), address, &replica_server_name(ReplicaId(1)));
        let connection = connecting.unwrap().await.unwrap();
        assert_eq!(column_encoding(&connection), expected);
        assert_eq!(accepts_facts(&connection), expected == IntegerLists::Packed);

        let frame = encode_agent_frame(&message, expected).unwrap();
        assert_eq!(frame == encode_frame(&message).unwrap(), expected == IntegerLists::Plain);
        let (mut control, _answers) = connection.open_bi().await.unwrap();
        control.write_all(&frame).await.unwrap();
        let _link = server.next_agent().await;
        let received = loop {
            if let TransportEvent::Input(Input::Agent(_, received)) = server.inbox.recv().await.unwrap() {
                break received;
            }
        };
        assert_eq!(received, message);
    }
}
