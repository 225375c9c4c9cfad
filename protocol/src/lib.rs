//! Everything that coordinators, agents and clients share, under one name.
//!
//! The code is in three crates, so that a change of the transport doesn't rebuild the engine:
//! `protocol-types`, `protocol-quic` (feature `quic`) and `protocol-relay` (feature `relay`).

#[cfg(feature = "quic")]
pub use protocol_quic as quic;
#[cfg(feature = "relay")]
pub use protocol_relay as relay;
pub use protocol_types::*;
