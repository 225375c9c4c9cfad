//! Mutual TLS 1.3 with the federation's CA, and the QUIC settings. The crypto provider (ring) is passed
//! explicitly, never installed globally.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use rustls::RootCertStore;
use rustls::client::WantsClientCert;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::Credentials;

/// The protocol between coordinator replicas. Version 1 had log entries and snapshots of an earlier
/// format, so its replicas are rejected.
pub const PEER_ALPN: &[u8] = b"tidewater-peer/2";
/// The protocol between an agent and a coordinator replica.
pub const AGENT_ALPN: &[u8] = b"tidewater-agent/1";
/// The same with scheduling facts, and columns of capacity that may be packed. Release 0.2.0 does not know it.
pub const PACKED_AGENT_ALPN: &[u8] = b"tidewater-agent/2";
/// The protocol with which replicas and agents transfer uploaded code.
pub const CODE_ALPN: &[u8] = b"tidewater-code/1";
/// The protocols that a coordinator serves. It chooses the first one that the client offers too.
pub const COORDINATOR_ALPNS: &[&[u8]] = &[PEER_ALPN, PACKED_AGENT_ALPN, AGENT_ALPN, CODE_ALPN];
/// The protocol between a node and its cluster's agent.
pub const NODE_ALPN: &[u8] = b"tidewater-node/1";

/// The time without a packet after which a connection is closed.
const IDLE: Duration = Duration::from_secs(10);
/// The interval of keep-alive packets.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// The limit on unread bytes of one stream.
const STREAM_WINDOW: u32 = 1024 * 1024;
/// The largest number of streams of each kind that an end may have open.
const STREAMS: u32 = 128;
/// The same for the streams that a coordinator opens to an agent. Its API limits logs and tunnels to fewer, so that the
/// collector of logs always finds a free one.
pub const AGENT_STREAMS: u32 = 2_600;
/// The limit on a connection's unread bytes, and on its unacknowledged ones. Readers of logs and
/// tunnels may stop reading, and their writers may be faster than the network. Even if all of them
/// are, the control stream, and with it the leases, still has space.
const CONNECTION_WINDOW: u32 = (AGENT_STREAMS + 4) * STREAM_WINDOW;
/// The priority of streams with users' data, which yield to the control stream.
pub const BULK_PRIORITY: i32 = -1;
/// The limits for all that a node sends, after and before its identity is known. The second is
/// enough for a token.
const NODE_WINDOW: u32 = 256 * 1024;
const UNIDENTIFIED_WINDOW: u32 = 32 * 1024;

/// An error in the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing, or isn't a PEM file.
    #[error("{file}: {cause}; it must be a PEM file (ca.pem, cert.pem and key.pem make an identity)")]
    File {
        /// The file.
        file: String,
        /// The error.
        cause: String,
    },
    /// rustls or quinn rejected the settings.
    #[error("TLS set-up: {0}")]
    Setup(String),
}

pub(super) fn bad_file(file: &Path, cause: rustls_pki_types::pem::Error) -> TlsError {
    TlsError::File { file: file.display().to_string(), cause: cause.to_string() }
}

pub(super) fn roots(cas: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca.clone()).map_err(|e| TlsError::Setup(format!("the CA's certificate: {e}")))?;
    }
    Ok(Arc::new(roots))
}

pub(super) fn setup(error: impl ToString) -> TlsError {
    TlsError::Setup(error.to_string())
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns the QUIC settings. The windows are limits, not allocated buffers: an idle connection
/// needs tens of KiB.
pub fn transport() -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(Some(IdleTimeout::try_from(IDLE).expect("10 s fits a varint")))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(STREAMS));
    config
}

/// The clients that may connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visitors {
    /// Clients with a certificate of the federation's CA.
    Certified,
    /// Clients with or without a certificate. The server must identify the latter in another way.
    Anybody,
}

/// Returns the configuration of a server that accepts these protocols on one socket.
pub fn server_config(credentials: &Credentials, alpns: &[&[u8]]) -> Result<ServerConfig, TlsError> {
    server(credentials, alpns, Visitors::Certified, transport())
}

/// Returns the configuration of a server for nodes. At first a client may only open one
/// unidirectional stream, and send little on it. [`welcome`] lifts these limits once its identity
/// is known.
pub fn node_server_config(credentials: &Credentials, visitors: Visitors) -> Result<ServerConfig, TlsError> {
    let mut config = transport();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .stream_receive_window(VarInt::from_u32(NODE_WINDOW))
        .receive_window(VarInt::from_u32(UNIDENTIFIED_WINDOW))
        .datagram_receive_buffer_size(None);
    server(credentials, &[NODE_ALPN], visitors, config)
}

/// Lets an identified node open the stream for its frames.
pub fn welcome(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(NODE_WINDOW));
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(1));
}

fn server(
    credentials: &Credentials,
    alpns: &[&[u8]],
    visitors: Visitors,
    transport: TransportConfig,
) -> Result<ServerConfig, TlsError> {
    let provider = provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(&credentials.cas())?, provider.clone());
    let verifier = match visitors {
        Visitors::Certified => verifier,
        Visitors::Anybody => verifier.allow_unauthenticated(),
    };
    let verifier = verifier.build().map_err(setup)?;
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(setup)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(credentials.for_servers());
    tls.alpn_protocols = alpns.iter().map(|alpn| alpn.to_vec()).collect();
    // A resumed session would skip the check of the client's certificate, which may have expired.
    tls.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    tls.send_tls13_tickets = 0;
    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).map_err(setup)?));
    config.transport_config(Arc::new(transport)).migration(false).max_incoming(256);
    Ok(config)
}

/// Returns the configuration of a client.
pub fn client_config(credentials: &Credentials, alpn: &[u8]) -> Result<ClientConfig, TlsError> {
    certified_client(credentials, &[alpn])
}

/// Returns the configuration with which an agent connects to coordinators of this or an earlier release.
pub fn agent_config(credentials: &Credentials) -> Result<ClientConfig, TlsError> {
    certified_client(credentials, &[PACKED_AGENT_ALPN, AGENT_ALPN])
}

fn certified_client(credentials: &Credentials, alpns: &[&[u8]]) -> Result<ClientConfig, TlsError> {
    client(client_of(&credentials.cas())?.with_client_cert_resolver(credentials.for_clients()), alpns)
}

/// Returns the configuration of a client without a certificate. It accepts servers with a
/// certificate of this CA.
pub fn client_config_without_certificate(ca: &CertificateDer<'static>, alpn: &[u8]) -> Result<ClientConfig, TlsError> {
    anonymous_client_config(std::slice::from_ref(ca), alpn)
}

/// Like [`client_config_without_certificate`], for servers with a certificate of any of these CAs.
pub fn anonymous_client_config(cas: &[CertificateDer<'static>], alpn: &[u8]) -> Result<ClientConfig, TlsError> {
    client(client_of(cas)?.with_no_client_auth(), &[alpn])
}

/// Reads the certificate of a CA.
pub fn read_ca(file: &Path) -> Result<CertificateDer<'static>, TlsError> {
    CertificateDer::from_pem_file(file).map_err(|e| bad_file(file, e))
}

fn client_of(
    cas: &[CertificateDer<'static>],
) -> Result<rustls::ConfigBuilder<rustls::ClientConfig, WantsClientCert>, TlsError> {
    let tls = rustls::ClientConfig::builder_with_provider(provider());
    let tls = tls.with_protocol_versions(&[&rustls::version::TLS13]).map_err(setup)?;
    Ok(tls.with_root_certificates(roots(cas)?))
}

fn client(mut tls: rustls::ClientConfig, alpns: &[&[u8]]) -> Result<ClientConfig, TlsError> {
    tls.alpn_protocols = alpns.iter().map(|alpn| alpn.to_vec()).collect();
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).map_err(setup)?));
    let mut transport = transport();
    if alpns.contains(&AGENT_ALPN) || alpns.contains(&PACKED_AGENT_ALPN) {
        transport.max_concurrent_bidi_streams(VarInt::from_u32(AGENT_STREAMS));
    }
    config.transport_config(Arc::new(transport));
    Ok(config)
}
