//! Authentication of nodes by the agent: which nodes are accepted, for how long, and what rejected
//! ones are told.
#![allow(clippy::unwrap_used)]

#[path = "../../kubernetes/src/kube/tests/node_tokens.rs"]
mod node_tokens;

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kube::Client;
use kube::client::Body;
use protocol::identity::{CertificateNotice, Identity};
use protocol::ids::{ClusterName, NodeName};
use protocol::node::{NodeClosed, NodeToken};
use protocol::quic::{
    Credentials, NODE_ALPN, Visitors, agent_server_name, client_config, client_config_without_certificate, next_notice,
    write_frame,
};
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::node_tokens::{claimed, genuine, token, tokens};
use super::certificates::Certificates;
use super::core::CoreEvent;
use super::node::{LinkStatus, NodeLink, PodCredentials};
use super::nodes::{NodeAdmission, NodeHandle, accept, listen, refuse_all};
use super::tokens::TokenIssuers;
use crate::cluster::{Input, NodeInput, NodeSession};
use crate::kube::review::Reviewer;
use crate::node::{NodeConfig, NodeSampler};

const SOON: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn cluster() -> ClusterName {
    "here".parse().unwrap()
}

/// The test's own certificate authority.
struct Authority {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let certificate = params.self_signed(&key).unwrap();
        Self { certificate: certificate.der().clone(), issuer: Issuer::new(params, key) }
    }

    fn issue(&self, identity: &Identity) -> Credentials {
        self.issue_until(identity, KeyPair::generate().unwrap(), SystemTime::now() + 365 * DAY)
    }

    fn issue_until(&self, identity: &Identity, key: KeyPair, expires: SystemTime) -> Credentials {
        let mut params = CertificateParams::default();
        params.not_after = expires.into();
        let uri = SanType::URI(identity.to_string().try_into().unwrap());
        params.subject_alt_names = vec![uri, SanType::DnsName(agent_server_name(&cluster()).try_into().unwrap())];
        let certificate = params.signed_by(&key, &self.issuer).unwrap().der().clone();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        Credentials::new(self.certificate.clone(), vec![certificate], key).unwrap()
    }
}

/// The code and status with which the simulated API server responds to each review.
type Answers = Arc<Mutex<(u16, Value)>>;

fn api_server(answers: Answers) -> Client {
    let answer = move |_: http::Request<Body>| {
        let (code, status) = answers.lock().unwrap().clone();
        let body =
            json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {}, "status": status});
        let answer = http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes()));
        async move { answer }
    };
    Client::new(tower::service_fn(answer), "default")
}

/// An agent's server for nodes.
struct NodeServer {
    authority: Authority,
    address: SocketAddr,
    inbox: mpsc::Receiver<CoreEvent>,
    answers: Answers,
    stop: CancellationToken,
    endpoint: Endpoint,
    certificates: Certificates,
    /// The handles of accepted nodes. The agent keeps a session as long as its handle exists.
    handles: Vec<NodeHandle>,
}

impl NodeServer {
    fn new(visitors: Visitors) -> Self {
        let authority = Authority::new();
        let credentials = authority.issue(&Identity::Cluster(cluster()));
        let Ok(endpoint) = listen(UdpSocket::bind("127.0.0.1:0").unwrap(), &credentials, visitors) else {
            panic!("it does not listen")
        };
        let answers = Answers::new(Mutex::new((201, genuine("gpu-1"))));
        let reviewer =
            (visitors == Visitors::Anybody).then(|| Arc::new(Reviewer::new(api_server(answers.clone()), tokens())));
        let (told, inbox) = mpsc::channel(64);
        let stop = CancellationToken::new();
        let certificates = Certificates::new(credentials, None, TokenIssuers::default());
        let admission = NodeAdmission { cluster: cluster(), reviewer, certificates: certificates.clone(), inbox: told };
        tokio::spawn(accept(endpoint.clone(), admission, TaskTracker::new(), stop.clone()));
        let address = endpoint.local_addr().unwrap();
        Self { authority, address, inbox, answers, stop, endpoint, certificates, handles: vec![] }
    }

    fn set_review(&self, code: u16, status: Value) {
        *self.answers.lock().unwrap() = (code, status);
    }

    async fn connect(&self, tls: ClientConfig) -> Connection {
        let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let name = agent_server_name(&cluster());
        let connecting = endpoint.connect_with(tls, self.address, &name).unwrap();
        connecting.await.unwrap()
    }

    /// Connects without a certificate.
    async fn connect_without_certificate(&self) -> Connection {
        self.connect(client_config_without_certificate(&self.authority.certificate, NODE_ALPN).unwrap()).await
    }

    /// Waits for the next accepted node.
    async fn next_accepted(&mut self) -> (NodeSession, NodeName) {
        loop {
            let event = tokio::time::timeout(SOON, self.inbox.recv()).await.expect("nobody came in");
            if let Some(CoreEvent::NodeUp(session, handle)) = event {
                let node = handle.node.clone();
                self.handles.push(handle);
                return (session, node);
            }
        }
    }

    /// Waits for the end of this session.
    async fn left(&mut self, session: NodeSession) {
        let left = async {
            while let Some(event) = self.inbox.recv().await {
                match event {
                    CoreEvent::Input(Input::Node { session: of, input: NodeInput::Closed }) if of == session => return,
                    _ => {}
                }
            }
        };
        tokio::time::timeout(SOON, left).await.expect("it is still there");
    }
}

impl Drop for NodeServer {
    fn drop(&mut self) {
        self.stop.cancel();
        self.endpoint.close(0u32.into(), b"the test is over");
    }
}

async fn send_token(connection: &Connection, token: String) {
    let mut stream = connection.open_uni().await.unwrap();
    write_frame(&mut stream, &NodeToken { token }).await.unwrap();
    stream.finish().unwrap();
}

/// Returns the Unix time in this many seconds.
fn in_seconds(seconds: u64) -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + seconds
}

/// Returns the reason with which the agent closed a connection.
async fn closed(connection: &Connection) -> (Option<NodeClosed>, String) {
    match tokio::time::timeout(SOON, connection.closed()).await.expect("it is still open") {
        ConnectionError::ApplicationClosed(closed) => {
            (NodeClosed::from_code(closed.error_code.into()), String::from_utf8_lossy(&closed.reason).into_owned())
        }
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn token_review_determines_node_identity() {
    let mut server = NodeServer::new(Visitors::Anybody);
    let folder = tempfile::tempdir().unwrap();
    let (file, ca) = (folder.path().join("token"), folder.path().join("ca.pem"));
    let pem = pem(&server.authority.certificate);
    std::fs::write(&ca, pem).unwrap();
    let node = NodeName::new("gpu-1").unwrap();
    let pass = PodCredentials { cluster: cluster(), node: node.clone(), token: file.clone(), ca };
    let link = NodeLink::with_token(pass, server.address.into()).unwrap();
    let (sampler, frames) =
        NodeSampler::start(NodeConfig::new(node.clone(), Some("/nowhere/libnvidia-ml.so".into()))).unwrap();
    let (told, mut notices) = mpsc::unbounded_channel();
    let stop = CancellationToken::new();
    let ended = stop.clone();
    let running = tokio::spawn(async move {
        link.run(&sampler, frames, ended, move |notice| drop(told.send(notice))).await;
    });
    let mut down = async |word: &str| {
        loop {
            match tokio::time::timeout(SOON, notices.recv()).await.expect(word).unwrap() {
                LinkStatus::Down(why) if why.contains(word) => return why,
                _ => {}
            }
        }
    };
    // First there is no token, then the API server is down, and then everything works.
    down("no token of this pod in ").await;
    server.set_review(503, json!({}));
    std::fs::write(&file, token(&claimed(in_seconds(600)))).unwrap();
    let why = down("can't be reviewed at the moment").await;
    assert!(why.contains("responded with 503"), "{why}");
    server.set_review(201, genuine("gpu-1"));
    let (session, came) = server.next_accepted().await;
    assert_eq!(came, node);
    let frame = tokio::time::timeout(SOON, server.inbox.recv()).await.unwrap();
    let Some(CoreEvent::Input(Input::Node { session: of, input: NodeInput::Frame(frame) })) = frame else {
        panic!("no frame")
    };
    assert_eq!((of, frame.node, frame.full), (session, node, true));
    stop.cancel();
    running.await.unwrap();
    server.left(session).await;
}

#[tokio::test]
async fn missing_or_invalid_token_closes_connection() {
    let mut server = NodeServer::new(Visitors::Anybody);
    // A peer that sends nothing in time.
    let silent = server.connect_without_certificate().await;
    // Without a token, it can't even open the stream for frames.
    assert!(tokio::time::timeout(Duration::from_millis(500), silent.open_bi()).await.is_err());
    let wrong = server.connect_without_certificate().await;
    send_token(&wrong, "not a token".into()).await;
    let (why, words) = closed(&wrong).await;
    assert_eq!(why, Some(NodeClosed::NotWelcome));
    assert!(words.contains("did not send a service account token"), "{words}");
    // A token that the API server doesn't know.
    server.set_review(201, json!({"error": "the pod is gone"}));
    let dead = server.connect_without_certificate().await;
    send_token(&dead, token(&claimed(in_seconds(600)))).await;
    let (why, words) = closed(&dead).await;
    assert_eq!(why, Some(NodeClosed::NotWelcome));
    assert!(words.contains("the pod is gone"), "{words}");
    // More data than a token may have.
    let large = server.connect_without_certificate().await;
    let mut stream = large.open_uni().await.unwrap();
    let _ = stream.write_all(&[0, 0x10, 0, 0, protocol::codec::VERSION]).await;
    assert_eq!(closed(&large).await.0, Some(NodeClosed::BadFrame));
    let (why, words) = closed(&silent).await;
    assert_eq!((why, words.contains("no token within")), (Some(NodeClosed::BadFrame), true));
    assert!(server.inbox.try_recv().is_err(), "one of them was heard");
}

#[tokio::test]
async fn connection_closes_when_token_expires() {
    let mut server = NodeServer::new(Visitors::Anybody);
    let short = server.connect_without_certificate().await;
    let renewed = server.connect_without_certificate().await;
    let changed = server.connect_without_certificate().await;
    let mut streams = vec![];
    for connection in [&short, &renewed, &changed] {
        send_token(connection, token(&claimed(in_seconds(3)))).await;
        server.next_accepted().await;
        streams.push(connection.open_bi().await.unwrap());
    }
    send_token(&renewed, token(&claimed(in_seconds(600)))).await;
    let (why, words) = closed(&short).await;
    assert_eq!((why, words.contains("has expired")), (Some(NodeClosed::Expired), true));
    // A token of another node doesn't change the node's identity.
    server.set_review(201, genuine("gpu-2"));
    assert_eq!(closed(&changed).await.0, Some(NodeClosed::Expired));
    let changed = server.connect_without_certificate().await;
    server.set_review(201, genuine("gpu-1"));
    send_token(&changed, token(&claimed(in_seconds(60)))).await;
    server.next_accepted().await;
    server.set_review(201, genuine("gpu-2"));
    send_token(&changed, token(&claimed(in_seconds(60)))).await;
    let (why, words) = closed(&changed).await;
    assert_eq!((why, words.contains("its new token belongs to node gpu-2")), (Some(NodeClosed::NotWelcome), true));
    assert_eq!(renewed.close_reason(), None);
}

#[tokio::test]
async fn certificates_work_with_or_without_token_review() {
    let identity = Identity::Node(cluster(), NodeName::new("gpu-7").unwrap());
    for visitors in [Visitors::Anybody, Visitors::Certified] {
        let mut server = NodeServer::new(visitors);
        let own = client_config(&server.authority.issue(&identity), NODE_ALPN).unwrap();
        let connection = server.connect(own).await;
        assert_eq!(server.next_accepted().await.1.as_str(), "gpu-7");
        connection.open_bi().await.unwrap();
        let other = Identity::Node("there".parse().unwrap(), NodeName::new("gpu-7").unwrap());
        let other = client_config(&server.authority.issue(&other), NODE_ALPN).unwrap();
        assert_eq!(closed(&server.connect(other).await).await.0, Some(NodeClosed::NotWelcome));
        if visitors == Visitors::Certified {
            let refused = server.connect_without_certificate().await.closed().await;
            assert!(matches!(refused, ConnectionError::ConnectionClosed(_)), "{refused}");
        }
    }
}

#[tokio::test]
async fn connected_node_receives_renewed_certificates() {
    let mut server = NodeServer::new(Visitors::Certified);
    let name = NodeName::new("gpu-7").unwrap();
    let (identity, key) = (Identity::Node(cluster(), name.clone()), KeyPair::generate().unwrap());
    let start = SystemTime::now();
    let issue = |server: &NodeServer, days: u32| {
        let key = KeyPair::from_pem(&key.serialize_pem()).unwrap();
        server.authority.issue_until(&identity, key, start + days * DAY)
    };
    let first = issue(&server, 1);
    let connection = server.connect(client_config(&first, NODE_ALPN).unwrap()).await;
    server.next_accepted().await;
    let to_renew =
        |server: &NodeServer, days: u32| server.certificates.chain_to_renew(&name, (start + days * DAY).into());
    assert_eq!(to_renew(&server, 0), Some(vec![first.chain()[0].to_vec()]));

    let second = issue(&server, 90);
    server.certificates.take(pem(&second.chain()[0])).await;
    let passed_on = tokio::time::timeout(SOON, next_notice(&connection)).await.expect("it gets none").unwrap();
    assert_eq!(passed_on, CertificateNotice::Renewed { pem: pem(&second.chain()[0]) });
    assert_eq!(to_renew(&server, 0), None);
    assert_eq!(to_renew(&server, 40), Some(vec![second.chain()[0].to_vec()]), "the first one has expired");

    let others = server.authority.issue(&identity);
    server.certificates.take(pem(&others.chain()[0])).await;
    assert_eq!(to_renew(&server, 40), Some(vec![second.chain()[0].to_vec()]), "that one is for another key");
}

#[tokio::test]
async fn standby_replica_refuses_nodes_immediately() {
    let authority = Authority::new();
    let credentials = authority.issue(&Identity::Cluster(cluster()));
    let Ok(endpoint) = listen(UdpSocket::bind("127.0.0.1:0").unwrap(), &credentials, Visitors::Anybody) else {
        panic!("it does not listen")
    };
    let stop = CancellationToken::new();
    // This runtime has no timers, so any sleep or timeout before the refusal panics.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let refusing = refuse_all(endpoint.clone(), stop.clone());
    let standby = std::thread::spawn(move || runtime.block_on(refusing));
    let began = std::time::Instant::now();
    let client = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let tls = client_config_without_certificate(&authority.certificate, NODE_ALPN).unwrap();
    let name = agent_server_name(&cluster());
    let refused = client.connect_with(tls, endpoint.local_addr().unwrap(), &name).unwrap().await.unwrap_err();
    let ConnectionError::ConnectionClosed(closed) = refused else { panic!("{refused}") };
    assert_eq!(closed.error_code, quinn::TransportErrorCode::CONNECTION_REFUSED);
    assert!(began.elapsed() < SOON);
    stop.cancel();
    standby.join().unwrap();
}

fn pem(certificate: &CertificateDer<'_>) -> String {
    let base64 = serde_json::to_value(k8s_openapi::ByteString(certificate.to_vec())).unwrap();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", base64.as_str().unwrap())
}
