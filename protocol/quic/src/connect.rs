//! Errors of connection attempts.

use quinn::{ConnectError, ConnectionError};

use super::Address;

/// The reason why a connection, or its first stream, couldn't be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectFailed {
    /// The name couldn't be resolved.
    #[error("{address}: {cause}")]
    Name {
        /// The address.
        address: Address,
        /// The system's error.
        cause: std::io::Error,
    },
    /// The connection couldn't be started.
    #[error(transparent)]
    Begin(#[from] ConnectError),
    /// The connection ended before it could be used.
    #[error(transparent)]
    Ended(#[from] ConnectionError),
}

impl ConnectFailed {
    /// Returns true if one end rejects the other's certificate. Further attempts fail too until
    /// somebody replaces it.
    pub fn is_refused_certificate(&self) -> bool {
        let code = match self {
            Self::Ended(ConnectionError::TransportError(error)) => error.code.into(),
            Self::Ended(ConnectionError::ConnectionClosed(close)) => close.error_code.into(),
            _ => 0u64,
        };
        // QUIC reports a TLS alert as 0x100 + the alert's number (RFC 9001, section 4.8).
        (0x100..0x200).contains(&code)
    }
}
