//! Messages about certificates, each on a stream of its own.

use protocol_types::identity::CertificateNotice;
use quinn::{Connection, ConnectionError};

use super::frames::{FrameError, read_frame, write_frame};

/// Sends a notice.
pub async fn send_notice(connection: &Connection, notice: &CertificateNotice) -> Result<(), FrameError> {
    let mut stream = connection.open_uni().await.map_err(|e| FrameError::Broken(e.to_string()))?;
    write_frame(&mut stream, notice).await?;
    stream.finish().map_err(|e| FrameError::Broken(e.to_string()))
}

/// Returns the next notice of the other end. Invalid and unknown ones are skipped.
pub async fn next_notice(connection: &Connection) -> Result<CertificateNotice, ConnectionError> {
    loop {
        let mut stream = connection.accept_uni().await?;
        if let Ok(Some(notice)) = read_frame(&mut stream).await {
            return Ok(notice);
        }
    }
}
