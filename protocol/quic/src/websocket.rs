//! The messages of a WebSocket that carries an agent's QUIC packets where UDP is blocked.
//!
//! An ingress may lead the WebSocket to any replica, which then relays the packets to the requested one. The relay can't
//! look into QUIC, so the agent first proves its identity with a QUIC handshake to the relaying replica itself.

use protocol_types::ids::ReplicaId;

/// The path of the WebSocket, before the number of the requested replica.
pub const PATH: &str = "/agents/quic/";
/// The largest message in bytes. QUIC's packets have at most 1,452.
pub const MAX_MESSAGE: usize = 2_048;

/// A binary message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message<'a> {
    /// The relay's first message, with its own replica.
    Hello(ReplicaId),
    /// The relay has seen the proof, and now passes packets to the requested replica.
    Admitted,
    /// A packet to or from the relaying replica.
    OfRelay(&'a [u8]),
    /// A packet to or from the requested replica, if that is another one.
    OfPeer(&'a [u8]),
}

impl<'a> Message<'a> {
    /// Returns its bytes.
    pub fn encode(self) -> Vec<u8> {
        match self {
            Self::Hello(replica) => [&[0], &replica.0.to_be_bytes()[..]].concat(),
            Self::Admitted => vec![1],
            Self::OfRelay(packet) => [&[2], packet].concat(),
            Self::OfPeer(packet) => [&[3], packet].concat(),
        }
    }

    /// Returns `None` for an unknown message, which its receiver ignores.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        match bytes.split_first()? {
            (0, replica) => Some(Self::Hello(ReplicaId(u64::from_be_bytes(replica.try_into().ok()?)))),
            (1, _) => Some(Self::Admitted),
            (2, packet) => Some(Self::OfRelay(packet)),
            (3, packet) => Some(Self::OfPeer(packet)),
            _ => None,
        }
    }
}
