//! Streams for web pages and tokens beside an agent's control stream, over real QUIC on loopback.
//! The test plays the agent.
#![allow(clippy::unwrap_used)]

mod certificates;
mod expired;
mod negotiation;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use protocol::control::{AgentMessage, CoordinatorMessage, Opening, PageAnswer, PageRequest};
use protocol::identity::{Identity, Revocations};
use protocol::ids::{AttemptId, ClusterName, ReplicaId};
use protocol::quic::{
    AGENT_ALPN, COORDINATOR_ALPNS, Credentials, client_config, read_frame, replica_server_name, server_config,
    write_frame,
};
use protocol::token::{TokenAnswer, TokenRequest};
use quinn::{Connection, ConnectionError, Endpoint, RecvStream, SendStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{AgentLink, Certificates, INBOX_CAPACITY, TransportEvent, accept, open_page};
use crate::handle::{PageConnection, PageError};
use crate::identity::ca::{Ca, ExistingKey};
use crate::identity::renewal::RenewalIssuer;
use crate::replica::Input;

const SOON: Duration = Duration::from_secs(20);
/// More pages than an agent opens for one link. Each has a full flow-control window.
const PAGES: usize = 40;

fn attempt() -> AttemptId {
    "00000000-0000-0000-0000-000000000001-1".parse().unwrap()
}

/// A replica's socket for agents.
struct TestServer {
    endpoint: Endpoint,
    client: Endpoint,
    inbox: mpsc::Receiver<TransportEvent>,
    revocations: watch::Sender<Arc<Revocations>>,
    stop: CancellationToken,
}

impl TestServer {
    fn start(authority: &Ca) -> Self {
        Self::start_as(&authority.issue(&Identity::Replica(ReplicaId(1))).unwrap())
    }

    /// Starts a replica with the identity in this folder.
    fn start_as(folder: &Path) -> Self {
        Self::serving(folder, COORDINATOR_ALPNS)
    }

    fn serving(folder: &Path, alpns: &[&[u8]]) -> Self {
        let replica = Credentials::load(folder).unwrap();
        let config = server_config(&replica, alpns).unwrap();
        let endpoint = Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
        let (sender, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (revocations, revoked) = watch::channel(Arc::default());
        let certificates = Certificates::new(replica, RenewalIssuer::load(folder).unwrap(), revoked);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        tokio::spawn(accept(
            endpoint.clone(),
            BTreeSet::new(),
            sender,
            super::Services::default(),
            certificates,
            tasks,
            stop.clone(),
        ));
        let client = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        Self { endpoint, client, inbox, revocations, stop }
    }

    async fn connect(&self, agent: &Credentials) -> Result<Connection, ConnectionError> {
        let (config, name) = (client_config(agent, AGENT_ALPN).unwrap(), replica_server_name(ReplicaId(1)));
        self.client.connect_with(config, self.endpoint.local_addr().unwrap(), &name).unwrap().await
    }

    /// Waits for a session of an agent.
    async fn next_agent(&mut self) -> AgentLink {
        loop {
            if let TransportEvent::Agent(_, link) = self.inbox.recv().await.unwrap() {
                return link;
            }
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Both ends of a session.
struct TestSession {
    link: AgentLink,
    server: TestServer,
    agent: Connection,
    control: SendStream,
    answers: RecvStream,
    _folder: tempfile::TempDir,
}

impl TestSession {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Ca::open(folder.path()).unwrap();
        let cluster = ClusterName::new("eu-1").unwrap();
        let agent = Credentials::load(&authority.issue(&Identity::Cluster(cluster)).unwrap()).unwrap();
        let mut server = TestServer::start(&authority);
        let agent = server.connect(&agent).await.unwrap();
        let (mut control, answers) = agent.open_bi().await.unwrap();
        write_frame(&mut control, &AgentMessage::LeaseRequest { nonce: 1 }).await.unwrap();
        let link = server.next_agent().await;
        let mut test_session = Self { link, server, agent, control, answers, _folder: folder };
        assert_eq!(test_session.next_lease_request().await, 1);
        test_session
    }

    /// Returns the nonce of the next lease request that arrives.
    async fn next_lease_request(&mut self) -> u64 {
        let nonce = async {
            loop {
                if let TransportEvent::Input(Input::Agent(_, AgentMessage::LeaseRequest { nonce })) =
                    self.server.inbox.recv().await.unwrap()
                {
                    return nonce;
                }
            }
        };
        tokio::time::timeout(SOON, nonce).await.expect("the control stream stands still")
    }

    /// Opens a page. The agent responds with `answer` and keeps its end of the stream.
    async fn page(&self, answer: PageAnswer) -> (Result<PageConnection, PageError>, SendStream, RecvStream) {
        let answered = async {
            let (mut send, mut receive) = self.agent.accept_bi().await.unwrap();
            let opening = read_frame::<Opening>(&mut receive).await.unwrap().unwrap();
            assert_eq!(opening, Opening::Page(PageRequest { attempt: attempt(), target: None, is_of_admin: false }));
            write_frame(&mut send, &answer).await.unwrap();
            (send, receive)
        };
        let opened = open_page(self.link.clone(), PageRequest { attempt: attempt(), target: None, is_of_admin: false });
        let both = tokio::time::timeout(SOON, async { tokio::join!(opened, answered) }).await;
        let (opened, (send, receive)) = both.expect("the link stands still");
        (opened, send, receive)
    }
}

#[tokio::test]
async fn unread_dashboard_streams_do_not_block_leases() {
    let mut test_session = TestSession::new().await;
    let (mut unread, mut floods) = (vec![], vec![]);
    for _ in 0..PAGES {
        let (page, mut send, receive) = test_session.page(PageAnswer::Opened { token: None, protocol: None }).await;
        unread.push(page.unwrap());
        floods.push(tokio::spawn(async move {
            // The write blocks once the window is full.
            let full = tokio::time::timeout(Duration::from_secs(2), send.write_all(&vec![7; 8 << 20])).await;
            (full.is_err(), send, receive)
        }));
    }
    let mut ends = vec![];
    for flood in floods {
        let (full, send, receive) = flood.await.unwrap();
        assert!(full, "a page that nobody reads was taken whole");
        ends.push((send, receive));
    }
    write_frame(&mut test_session.control, &AgentMessage::LeaseRequest { nonce: 2 }).await.unwrap();
    assert_eq!(test_session.next_lease_request().await, 2);
    // A page that is read again continues.
    let mut page = unread.pop().unwrap();
    let (mut send, _receive) = ends.pop().unwrap();
    let reading = async {
        let mut piece = vec![0; 1 << 16];
        while !piece.contains(&8) {
            assert!(page.bytes.read(&mut piece).await.unwrap() > 0);
        }
    };
    let going_on = async { tokio::join!(reading, async { send.write_all(&[8; 1024]).await.unwrap() }) };
    tokio::time::timeout(SOON, going_on).await.unwrap();
}

#[tokio::test]
async fn agent_gets_response_for_every_attempt() {
    const ATTEMPTS: u64 = 50_000;
    let mut test_session = TestSession::new().await;
    for revision in 0..ATTEMPTS {
        test_session.link.send(CoordinatorMessage::ReportCommitted { attempt: attempt(), revision });
    }
    let reading = async {
        for revision in 0..ATTEMPTS {
            let answer = read_frame::<CoordinatorMessage>(&mut test_session.answers).await.unwrap();
            assert_eq!(answer, Some(CoordinatorMessage::ReportCommitted { attempt: attempt(), revision }));
        }
    };
    tokio::time::timeout(SOON, reading).await.unwrap();
}

#[tokio::test]
async fn dashboard_stream_propagates_close_and_reset() {
    let test_session = TestSession::new().await;
    let opened = || PageAnswer::Opened { token: Some("secret".into()), protocol: None };
    let (page, mut send, mut receive) = test_session.page(opened()).await;
    let mut page = page.unwrap();
    assert_eq!(page.token.as_deref(), Some("secret"));
    page.bytes.write_all(b"question").await.unwrap();
    page.bytes.shutdown().await.unwrap();
    assert_eq!(receive.read_to_end(64).await.unwrap(), b"question");
    send.write_all(b"answer").await.unwrap();
    send.finish().unwrap();
    let mut text = String::new();
    page.bytes.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "answer");

    // A stream that ends early is not a complete response.
    let (page, mut send, mut receive) = test_session.page(opened()).await;
    drop(page);
    let end = async {
        assert!(receive.read_to_end(64).await.is_err());
        while send.write_all(b"still there?").await.is_ok() {}
    };
    tokio::time::timeout(SOON, end).await.unwrap();
    let (page, mut send, _receive) = test_session.page(opened()).await;
    send.write_all(b"ans").await.unwrap();
    send.reset(1u32.into()).unwrap();
    assert!(page.unwrap().bytes.read_to_end(&mut vec![]).await.is_err());
}

#[tokio::test]
async fn agent_refusal_differs_from_absence() {
    let test_session = TestSession::new().await;
    let (page, ..) = test_session.page(PageAnswer::Refused { reason: "it is not up".into() }).await;
    assert_eq!(page.err(), Some(PageError::Refused("it is not up".into())));
    let gone =
        open_page(test_session.link.clone(), PageRequest { attempt: attempt(), target: None, is_of_admin: false });
    let (gone, ()) = tokio::join!(gone, async { test_session.agent.close(0u32.into(), b"gone") });
    assert!(matches!(gone.err(), Some(PageError::Unanswered(_))));
}

#[tokio::test]
async fn token_requests_use_separate_streams() {
    let test_session = TestSession::new().await;
    let open = async || test_session.agent.open_bi().await.unwrap();
    // An invalid request ends its own stream and nothing else.
    let (mut send, mut receive) = open().await;
    send.write_all(b"not a frame at all").await.unwrap();
    let silent = tokio::time::timeout(SOON, receive.read_to_end(1024)).await.unwrap();
    assert!(silent.is_err() || silent.is_ok_and(|bytes| bytes.is_empty()));
    // More requests than are served at once.
    for _ in 0..40 {
        let (mut send, mut receive) = open().await;
        write_frame(&mut send, &TokenRequest { attempt: attempt(), audience: "vault".into() }).await.unwrap();
        let answer = tokio::time::timeout(SOON, read_frame::<TokenAnswer>(&mut receive)).await.unwrap().unwrap();
        let Some(TokenAnswer::Refused { reason }) = answer else { panic!("{answer:?}") };
        assert!(reason.contains("--workload-issuer"), "{reason}");
    }
}
