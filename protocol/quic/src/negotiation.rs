//! The outcome of ALPN, which both ends know before the first frame.

use protocol_types::codec::IntegerLists;
use quinn::Connection;
use quinn::crypto::rustls::HandshakeData;

use super::PACKED_AGENT_ALPN;

/// Returns the protocol that the server has chosen.
pub fn negotiated_protocol(connection: &Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

/// Returns true if the replica knows scheduling facts. Release 0.2.0 would log a warning for each frame.
pub fn accepts_facts(connection: &Connection) -> bool {
    negotiated_protocol(connection).as_deref() == Some(PACKED_AGENT_ALPN)
}

/// Returns the form in which an agent sends the numeric columns of capacity on this connection.
pub fn column_encoding(connection: &Connection) -> IntegerLists {
    match negotiated_protocol(connection).as_deref() {
        Some(PACKED_AGENT_ALPN) => IntegerLists::Packed,
        _ => IntegerLists::Plain,
    }
}
