//! The little of HTTP that commands need to answer a browser on this machine, and the agent to answer probes.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How many bytes the head of a request may have, and how long it may take.
pub const HEAD_LIMITS: (usize, Duration) = (64 * 1024, Duration::from_secs(10));

/// Reads the head of a request, and what arrived with it.
pub async fn read_head(connection: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let (mut read, mut piece) = (vec![], [0; 1024]);
    while read.len() < HEAD_LIMITS.0 && !read.windows(4).any(|end| end == b"\r\n\r\n") {
        match connection.read(&mut piece).await? {
            0 => break,
            length => read.extend_from_slice(&piece[..length]),
        }
    }
    Ok(read)
}

/// Responds with a line of text. The request must have been read,
/// because closing a connection with unread data resets it, and the response would be lost.
pub async fn response(connection: TcpStream, status: &str, text: &str) -> std::io::Result<()> {
    typed_response(connection, status, "text/plain; charset=utf-8", &format!("{text}\n")).await
}

/// Does the same with a body of any media type.
pub async fn typed_response(
    mut connection: TcpStream,
    status: &str,
    media_type: &str,
    body: &str,
) -> std::io::Result<()> {
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {media_type}\r\ncache-control: no-store\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    connection.write_all(response.as_bytes()).await?;
    connection.shutdown().await
}
