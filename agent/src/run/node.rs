//! A node role in a separate process. It streams the readings of its sampler to its cluster's agent
//! for as long as the process lives. The first frame of each connection is full, and so is the next
//! one whenever the agent requests it.
//!
//! Nothing is queued for a slow or absent agent: the sampler collects changes until it can send
//! them, and only the latest state counts.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use protocol::identity::{CertificateNotice, Identity};
use protocol::ids::{ClusterName, NodeName};
use protocol::node::{NodeClosed, NodeFrame, NodeOrder, NodeToken};
use protocol::quic::{
    Address, ConnectFailed, Credentials, IdentityError, NODE_ALPN, TlsError, agent_server_name,
    anonymous_client_config, client_config, next_notice, read_cas, read_known_frame, write_frame,
};
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, RecvStream, SendStream, TransportErrorCode};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::core::unix_now;
use super::dial;
use super::fault::{Cause, Fault};
use crate::node::NodeSampler;

/// The first and the longest time between two attempts to connect. The actual time is a random
/// value between half of it and all of it, so that the nodes of a cluster don't reconnect all at
/// once.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// Time to wait after a newer connection replaced this one, so that two processes with the same
/// name don't keep replacing each other.
const REPLACED_WAIT: Duration = Duration::from_secs(60);
/// Time to wait after a rejection, which only people can resolve.
const REJECTED_WAIT: Duration = Duration::from_secs(15);
/// Time from the first packet of a connection until the node must be accepted.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which the token file is checked.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// Time after which a connection counts as successful, so that the next reconnects start quickly
/// again.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// How many reasons are remembered, so that alternating ones are reported only once.
const REMEMBERED_REASONS: usize = 8;

/// An error while setting up a node's connection.
#[derive(Debug, thiserror::Error)]
pub enum NodeLinkError {
    /// The certificates are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate has no identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate belongs to another role.
    #[error(
        "its certificate is for {0}, which is not a node; create one with `tidewater identity --cluster CLUSTER --node NODE`"
    )]
    NoNode(Identity),
}

/// The identity of a node role in a pod, which has no certificate.
#[derive(Debug, Clone)]
pub struct PodCredentials {
    /// The cluster of the agent.
    pub cluster: ClusterName,
    /// The node's name. The agent rejects it if the token belongs to another node.
    pub node: NodeName,
    /// The file of its token. The kubelet replaces it before the token expires.
    pub token: PathBuf,
    /// The file with the certificate of the federation's CA.
    pub ca: PathBuf,
}

/// A change of a node's connection, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkStatus {
    /// The node sends frames.
    Connected(SocketAddr),
    /// The node can't send frames for this reason. It keeps trying.
    Down(String),
}

/// A node's connection to its cluster's agent.
pub struct NodeLink {
    /// The cluster.
    pub cluster: ClusterName,
    /// The node.
    pub node: NodeName,
    tls: ClientConfig,
    agent: Address,
    proof: Proof,
}

/// A node's proof of its identity.
enum Proof {
    /// A certificate, which the agent renews.
    Certificate(Credentials),
    /// The file of a token, which the kubelet renews.
    Token(PathBuf),
}

impl NodeLink {
    /// Creates a connection that authenticates with a certificate.
    pub fn new(credentials: &Credentials, agent: Address) -> Result<Self, NodeLinkError> {
        let (cluster, node) = match credentials.identity()? {
            Identity::Node(cluster, node) => (cluster, node),
            other => return Err(NodeLinkError::NoNode(other)),
        };
        let proof = Proof::Certificate(credentials.clone());
        Ok(Self { cluster, node, tls: client_config(credentials, NODE_ALPN)?, agent, proof })
    }

    /// Creates a connection that authenticates with a token. The token file need not exist yet.
    pub fn with_token(pass: PodCredentials, agent: Address) -> Result<Self, NodeLinkError> {
        let PodCredentials { cluster, node, token, ca } = pass;
        let tls = anonymous_client_config(&read_cas(&ca)?, NODE_ALPN)?;
        Ok(Self { cluster, node, tls, agent, proof: Proof::Token(token) })
    }

    /// Streams until stopped, and reconnects as often as necessary.
    pub async fn run(
        self,
        sampler: &NodeSampler,
        mut frames: mpsc::Receiver<NodeFrame>,
        stop: CancellationToken,
        report: impl FnMut(LinkStatus),
    ) {
        let mut wait = RETRY.0;
        let mut failures = 0;
        let report = without_repetitions(report);
        loop {
            let began = Instant::now();
            let connected = tokio::select! {
                connected = self.connect(failures, &report) => connected,
                () = stop.cancelled() => return,
            };
            let why = match connected {
                Ok(link) => {
                    report(LinkStatus::Connected(link.connection.remote_address()));
                    let upkeep = self.upkeep(link.connection.clone(), link.sent_token.clone(), &report);
                    match link.stream(sampler, &mut frames, upkeep, &stop).await {
                        Some(down) => down,
                        None => return,
                    }
                }
                Err(down) => {
                    failures += 1;
                    down
                }
            };
            report(LinkStatus::Down(why.reason));
            if began.elapsed() >= STABLE_AFTER {
                wait = RETRY.0;
            }
            tokio::select! {
                () = tokio::time::sleep(why.wait.unwrap_or_else(|| with_jitter(wait))) => {}
                () = stop.cancelled() => return,
            }
            wait = (wait * 2).min(RETRY.1);
        }
    }

    fn cannot_connect(&self, why: &dyn std::fmt::Display) -> String {
        format!("can't connect to the agent of cluster {} at {}: {why}", self.cluster, self.agent)
    }

    fn explain(&self, error: &ConnectFailed) -> Fault {
        let own = match &self.proof {
            Proof::Certificate(credentials) => credentials.holder().ok(),
            Proof::Token(_) => None,
        };
        let mut fault = Fault::of(error, own.as_ref(), unix_now());
        if fault.cause == Cause::WrongPeer {
            fault.problem += &format!("; it must be the agent of cluster {}", self.cluster);
        }
        fault
    }

    async fn connect(&self, turn: usize, report: &impl Fn(LinkStatus)) -> Result<Link, Disconnection> {
        let down = |why: &dyn std::fmt::Display| Disconnection::because(self.cannot_connect(why));
        let slow = |fault: Fault| report(LinkStatus::Down(self.cannot_connect(&fault)));
        let address = dial::resolve(&self.agent, turn, slow).await.map_err(|error| down(&self.explain(&error)))?;
        let endpoint = Endpoint::client(dial::local_address(address)).map_err(|e| down(&e))?;
        let sent_token = match &self.proof {
            Proof::Token(file) => Some(read_token(file).map_err(Disconnection::because)?),
            Proof::Certificate(_) => None,
        };
        let opened =
            tokio::time::timeout(ACCEPT_TIMEOUT, self.open(&endpoint, address, sent_token.as_deref(), slow)).await;
        let late = || down(&format!("it did not accept this node within {} s", ACCEPT_TIMEOUT.as_secs()));
        match opened.map_err(|_| late())? {
            Ok((connection, send, receive)) => Ok(Link { endpoint, connection, send, receive, sent_token }),
            Err(ConnectFailed::Ended(closed @ ConnectionError::ApplicationClosed(_))) => {
                Err(Disconnection::of(Some(closed), String::new()))
            }
            Err(ConnectFailed::Ended(ConnectionError::ConnectionClosed(closed)))
                if closed.error_code == TransportErrorCode::CONNECTION_REFUSED =>
            {
                let why = "this replica of the agent is not the leader, or has too many connections";
                Err(down(&why))
            }
            Err(error) => Err(down(&self.explain(&error))),
        }
    }

    async fn open(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
        token: Option<&str>,
        slow: impl FnOnce(Fault),
    ) -> Result<(Connection, SendStream, RecvStream), ConnectFailed> {
        let name = agent_server_name(&self.cluster);
        let connection = dial::handshake(endpoint.connect_with(self.tls.clone(), address, &name)?, slow).await?;
        if let Some(token) = token {
            send_token(&connection, token).await?;
        }
        // The agent permits this once the node is authenticated.
        let (send, receive) = connection.open_bi().await?;
        Ok((connection, send, receive))
    }

    /// Renews the node's proof, and reports when the agent falls silent. Never returns.
    async fn upkeep(&self, connection: Connection, sent_token: Option<String>, report: &impl Fn(LinkStatus)) {
        let silence = dial::watch_silence(&connection, |outcome| match outcome {
            Ok(()) => report(LinkStatus::Connected(connection.remote_address())),
            Err(fault) => report(LinkStatus::Down(self.cannot_connect(&fault))),
        });
        tokio::select! {
            () = self.renew(connection.clone(), sent_token, report) => {}
            never = silence => match never {},
        }
    }

    /// Uses each new certificate from the agent, or sends it each new token. Never returns.
    async fn renew(&self, connection: Connection, mut sent_token: Option<String>, report: &impl Fn(LinkStatus)) {
        let file = match &self.proof {
            Proof::Token(file) => file,
            Proof::Certificate(credentials) => return take_certificates(&connection, credentials, report).await,
        };
        loop {
            tokio::time::sleep(TOKEN_CHECK_INTERVAL).await;
            match read_token(file) {
                Ok(token) if sent_token.as_ref() == Some(&token) => {}
                // If sending fails, the connection has ended, which `stream` handles.
                Ok(token) => {
                    if send_token(&connection, &token).await.is_ok() {
                        sent_token = Some(token);
                    }
                }
                Err(why) => {
                    report(LinkStatus::Down(format!("{why}; the connection lasts until the last token expires")));
                }
            }
        }
    }
}

/// Passes on each reason only once until the node is connected again.
fn without_repetitions(report: impl FnMut(LinkStatus)) -> impl Fn(LinkStatus) {
    let state = Mutex::new((report, VecDeque::new()));
    move |status| {
        let (report, reasons) = &mut *state.lock().expect("no holder of this lock panics");
        match &status {
            LinkStatus::Connected(_) => reasons.clear(),
            LinkStatus::Down(reason) if reasons.contains(reason) => return,
            LinkStatus::Down(reason) => {
                reasons.push_front(reason.clone());
                reasons.truncate(REMEMBERED_REASONS);
            }
        }
        report(status);
    }
}

/// Uses each renewed certificate that the agent sends. Never returns: `stream` handles the end of the
/// connection.
async fn take_certificates(connection: &Connection, credentials: &Credentials, report: &impl Fn(LinkStatus)) {
    while let Ok(notice) = next_notice(connection).await {
        let CertificateNotice::Renewed { pem } = notice else { continue };
        let renewed = credentials.renew(&pem).map_err(|error| error.to_string()).and_then(|is_newer| match is_newer {
            true => credentials.save(&pem).map_err(|error| format!("it can't be saved for the next start: {error}")),
            false => Ok(()),
        });
        if let Err(why) = renewed {
            report(LinkStatus::Down(format!("this node's renewed certificate: {why}")));
        }
    }
    std::future::pending().await
}

fn read_token(file: &Path) -> Result<String, String> {
    let read = std::fs::read_to_string(file).map_err(|e| e.to_string());
    let token = read.map_err(|e| format!("no token of this pod in {}: {e}", file.display()))?;
    match token.trim() {
        "" => Err(format!("no token of this pod in {}: it is empty", file.display())),
        token => Ok(token.to_owned()),
    }
}

/// Sends a token on a separate stream.
async fn send_token(connection: &Connection, token: &str) -> Result<(), ConnectFailed> {
    let mut stream = connection.open_uni().await?;
    // An error here also ends the connection and is reported there.
    let _ = write_frame(&mut stream, &NodeToken { token: token.to_owned() }).await;
    let _ = stream.finish();
    Ok(())
}

/// An established connection.
struct Link {
    endpoint: Endpoint,
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
    /// The last token that was sent.
    sent_token: Option<String>,
}

impl Link {
    /// Streams until the connection ends. Returns `None` if this process ended it.
    async fn stream(
        self,
        sampler: &NodeSampler,
        frames: &mut mpsc::Receiver<NodeFrame>,
        renewed: impl Future<Output = ()>,
        stop: &CancellationToken,
    ) -> Option<Disconnection> {
        // Queued frames are outdated, and the agent may have received some of them: start with a
        // full one.
        while frames.try_recv().is_ok() {}
        sampler.request_full();
        let ended = tokio::select! {
            ended = write(self.send, frames) => ended,
            ended = read(self.receive, sampler) => Some(ended),
            error = self.connection.closed() => Some(error.to_string()),
            () = renewed => Some("the token is no longer renewed".into()),
            () = stop.cancelled() => None,
        };
        match ended {
            Some(ended) => Some(Disconnection::of(self.connection.close_reason(), ended)),
            None => {
                self.connection.close(0u32.into(), b"the node role stopped");
                // Waits until the agent is notified or unreachable.
                self.endpoint.wait_idle().await;
                None
            }
        }
    }
}

/// The reason why there is no connection.
struct Disconnection {
    reason: String,
    /// The time to wait before reconnecting, if it differs from the usual one.
    wait: Option<Duration>,
}

impl Disconnection {
    fn because(reason: String) -> Self {
        Self { reason, wait: None }
    }

    /// Returns the reason that the other end gave, if any.
    fn of(closed: Option<ConnectionError>, ended: String) -> Self {
        let Some(ConnectionError::ApplicationClosed(close)) = closed else {
            return Self::because(format!("the connection ended: {ended}"));
        };
        let reason = String::from_utf8_lossy(&close.reason).into_owned();
        match NodeClosed::from_code(close.error_code.into()) {
            Some(why) => {
                let wait = match why {
                    NodeClosed::Replaced => Some(REPLACED_WAIT),
                    NodeClosed::NotWelcome => Some(REJECTED_WAIT),
                    NodeClosed::BadFrame | NodeClosed::NotNow | NodeClosed::Expired => None,
                };
                Self { reason: format!("the agent closed the connection: {reason}"), wait }
            }
            None => Self::because(format!("the connection ended: {reason}")),
        }
    }
}

/// Returns a random time between half of `wait` and all of it.
fn with_jitter(wait: Duration) -> Duration {
    let half = wait.as_millis() as u64 / 2;
    let drawn = uuid::Uuid::new_v4().as_u64_pair().1 % (half + 1);
    Duration::from_millis(half + drawn)
}

/// Sends frames, starting with the first full one. Returns `None` once the sampler ended.
async fn write(mut stream: SendStream, frames: &mut mpsc::Receiver<NodeFrame>) -> Option<String> {
    let mut has_full_frame = false;
    while let Some(frame) = frames.recv().await {
        has_full_frame |= frame.full;
        if has_full_frame && let Err(error) = write_frame(&mut stream, &frame).await {
            return Some(error.to_string());
        }
    }
    None
}

async fn read(mut stream: RecvStream, sampler: &NodeSampler) -> String {
    let ignored = |kind| tracing::warn!(%kind, "ignored an unknown order of the agent");
    loop {
        match read_known_frame::<NodeOrder>(&mut stream, ignored).await {
            Ok(Some(NodeOrder::FullFrame)) => sampler.request_full(),
            Ok(None) => return "the agent ended its stream".into(),
            Err(error) => return error.to_string(),
        }
    }
}
