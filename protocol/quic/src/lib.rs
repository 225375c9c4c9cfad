//! Code that both ends of a QUIC link share: mutual TLS with the federation's CA, identities in certificates,
//! and frames on streams.
//!
//! This is the only module of the crate that uses sockets. It requires the feature `quic`, which
//! the coordinator and agents enable.

mod address;
mod code;
mod connect;
mod credentials;
mod frames;
mod identity;
mod negotiation;
mod notices;
mod restart;
mod stream;
mod tls;
mod trust;
pub mod websocket;

pub use address::{Address, AddressError};
pub use code::{CodeLink, request_code};
pub use connect::ConnectFailed;
pub use credentials::Credentials;
pub use frames::{FrameError, read_frame, read_known_frame, write_agent_frame, write_frame, write_queued};
pub use identity::{
    Holder, IdentityError, RENEW_WITHIN_MS, agent_server_name, chain_of, chain_of_pem, issuer_uri, replica_server_name,
};
pub use negotiation::{accepts_facts, column_encoding, negotiated_protocol};
pub use notices::{next_notice, send_notice};
pub use protocol_relay::relay;
pub use restart::endpoint_config;
pub use stream::BytesBothWays;
pub use tls::{
    AGENT_ALPN, AGENT_STREAMS, BULK_PRIORITY, CODE_ALPN, COORDINATOR_ALPNS, NODE_ALPN, PACKED_AGENT_ALPN, PEER_ALPN,
    TlsError, Visitors, agent_config, anonymous_client_config, client_config, client_config_without_certificate,
    node_server_config, read_ca, server_config, transport, welcome,
};
pub use trust::{FEDERATION_PREFIX, federation_of, is_issued_by, read_cas, read_certificates};
