//! Passes the QUIC packets of a WebSocket to a replica's UDP socket, and back ([`protocol::quic::websocket`]).

mod places;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use protocol::ids::{ClusterName, ReplicaId};
use protocol::quic::Address;
use protocol::quic::websocket::{MAX_MESSAGE, Message};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::timeout;

use places::{Place, Places};

/// The time and the number of messages that a client has for its proof.
const PROOF_TIME: Duration = Duration::from_secs(10);
const PROOF_MESSAGES: usize = 64;
/// The time without a packet from a replica after which a WebSocket is closed. QUIC has given up by then.
const SILENCE: Duration = Duration::from_secs(15);

/// The relay of a replica. Clones share it.
#[derive(Debug, Clone)]
pub struct Relay {
    own: ReplicaId,
    /// The address of the replica's own QUIC socket.
    local: SocketAddr,
    peers: Arc<BTreeMap<ReplicaId, Address>>,
    places: Places,
}

/// The reason why a relay has closed a WebSocket.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// The client has not proven its identity within the limits.
    #[error("the client has not proven its identity")]
    Unproven,
    /// There are too many WebSockets.
    #[error("there are too many WebSockets")]
    Evicted,
    /// The replica has stopped sending.
    #[error("the replica is silent")]
    Silent,
    /// The replica's name can't be resolved.
    #[error(transparent)]
    Name(#[from] protocol::quic::ConnectFailed),
    /// A socket can't be opened.
    #[error(transparent)]
    Socket(#[from] io::Error),
}

/// The binary messages of a WebSocket.
pub struct RelayClient {
    /// The address from which it was opened.
    pub address: IpAddr,
    /// Its messages.
    pub incoming: mpsc::Receiver<bytes::Bytes>,
    /// The messages to it.
    pub outgoing: mpsc::Sender<Vec<u8>>,
}

impl Relay {
    pub(crate) fn new(own: ReplicaId, listening: SocketAddr, peers: BTreeMap<ReplicaId, Address>) -> Self {
        // A socket on all IPv6 addresses takes IPv4 too, and a pod may have no IPv6 loopback.
        let ip = if listening.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { listening.ip() };
        Self { own, local: SocketAddr::new(ip, listening.port()), peers: Arc::new(peers), places: Places::default() }
    }

    /// Returns true for a replica of the federation. No other address is ever relayed to.
    pub fn knows(&self, replica: ReplicaId) -> bool {
        replica == self.own || self.peers.contains_key(&replica)
    }

    /// Notes that a cluster has proven its identity from this address.
    pub(super) fn prove(&self, source: SocketAddr, cluster: &ClusterName) {
        self.places.prove(source, cluster);
    }

    /// Relays between a client and a replica until the client leaves.
    pub fn serve(self, replica: ReplicaId, mut client: RelayClient) -> BoxFuture<'static, Result<(), RelayError>> {
        Box::pin(async move {
            let own = connect(self.local).await?;
            let place = self.places.add(own.local_addr()?, client.address);
            let relaying = async {
                let proof = timeout(PROOF_TIME, self.await_proof(&mut client, &own, &place)).await;
                proof.map_err(|_| RelayError::Unproven)??;
                let peer = match self.peers.get(&replica) {
                    Some(address) => Some(connect(address.look_up(|_| true).await?).await?),
                    None => None,
                };
                let _ = client.outgoing.send(Message::Admitted.encode()).await;
                let RelayClient { incoming, outgoing, .. } = &mut client;
                tokio::select! {
                    _ = to_replicas(incoming, &own, peer.as_ref(), usize::MAX) => Ok(()),
                    ended = to_client(outgoing, &own, peer.as_ref()) => ended,
                }
            };
            place.evicted.run_until_cancelled(relaying).await.ok_or(RelayError::Evicted)?
        })
    }

    async fn await_proof(&self, client: &mut RelayClient, own: &UdpSocket, place: &Place) -> Result<(), RelayError> {
        let _ = client.outgoing.send(Message::Hello(self.own).encode()).await;
        tokio::select! {
            () = place.proven.cancelled() => Ok(()),
            () = to_replicas(&mut client.incoming, own, None, PROOF_MESSAGES) => Err(RelayError::Unproven),
            _ = to_client(&client.outgoing, own, None) => Err(RelayError::Unproven),
        }
    }
}

async fn connect(to: SocketAddr) -> io::Result<UdpSocket> {
    let any = if to.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(to).await?;
    Ok(socket)
}

/// Passes on up to `limit` messages.
async fn to_replicas(
    incoming: &mut mpsc::Receiver<bytes::Bytes>,
    own: &UdpSocket,
    peer: Option<&UdpSocket>,
    limit: usize,
) {
    for _ in 0..limit {
        let Some(message) = incoming.recv().await else { return };
        // QUIC sends lost packets again.
        let _ = match (Message::decode(&message), peer) {
            (Some(Message::OfRelay(packet)), _) => own.send(packet).await,
            (Some(Message::OfPeer(packet)), Some(peer)) => peer.send(packet).await,
            _ => continue,
        };
    }
}

async fn to_client(
    outgoing: &mpsc::Sender<Vec<u8>>,
    own: &UdpSocket,
    peer: Option<&UdpSocket>,
) -> Result<(), RelayError> {
    let mut of_own = [0; MAX_MESSAGE - 1];
    let mut of_peer = [0; MAX_MESSAGE - 1];
    loop {
        let pass_one = async {
            let message = tokio::select! {
                length = own.recv(&mut of_own) => Message::OfRelay(&of_own[..length?]).encode(),
                Some(length) = async { Some(peer?.recv(&mut of_peer).await) } => Message::OfPeer(&of_peer[..length?]).encode(),
            };
            io::Result::Ok(outgoing.send(message).await.is_ok())
        };
        // A refused port ends the WebSocket too, so the agent learns at once that the replica has stopped.
        if !timeout(SILENCE, pass_one).await.map_err(|_| RelayError::Silent)?? {
            return Ok(());
        }
    }
}
