//! The client's end of connections for uploaded code.

use std::time::Duration;

use protocol_types::code::{CodeAnswer, CodeRequest};
use protocol_types::ids::ReplicaId;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint};

use super::{Address, ConnectFailed, FrameError, read_frame, replica_server_name, write_frame};

const CONNECT_TIME: Duration = Duration::from_secs(3);
/// The time for one chunk, also on a slow link.
const REQUEST_TIME: Duration = Duration::from_secs(60);

/// The way to a replica.
#[derive(Clone)]
pub struct CodeLink {
    /// The socket.
    pub endpoint: Endpoint,
    /// The TLS configuration, with [`CODE_ALPN`](super::CODE_ALPN).
    pub config: ClientConfig,
    /// The replica.
    pub replica: ReplicaId,
    /// Its address.
    pub address: Address,
}

impl CodeLink {
    /// Opens a connection.
    pub async fn connect(&self) -> Result<Connection, ConnectFailed> {
        let connecting = async {
            let address = self.address.look_up_for(&self.endpoint).await?;
            Ok(self.endpoint.connect_with(self.config.clone(), address, &replica_server_name(self.replica))?.await?)
        };
        tokio::time::timeout(CONNECT_TIME, connecting).await.unwrap_or(Err(ConnectionError::TimedOut.into()))
    }
}

/// Sends a request, and waits for its answer.
pub async fn request_code(connection: &Connection, request: &CodeRequest) -> Result<CodeAnswer, FrameError> {
    let exchange = async {
        let (mut send, mut receive) = connection.open_bi().await.map_err(|e| FrameError::Broken(e.to_string()))?;
        write_frame(&mut send, request).await?;
        read_frame(&mut receive).await?.ok_or_else(|| FrameError::Broken("there was no answer".into()))
    };
    let too_late = |_| Err(FrameError::Broken(format!("no answer within {} s", REQUEST_TIME.as_secs())));
    tokio::time::timeout(REQUEST_TIME, exchange).await.unwrap_or_else(too_late)
}
