//! A relay between two connections.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of the buffer for each direction, in bytes. A sender can be ahead of its receiver only
/// by this, and what the connections themselves buffer.
const BUFFER: usize = 16 * 1024;

/// Copies bytes in both directions until both have ended, or a connection breaks. Once one
/// direction has ended, the other may continue as long as it is never silent for `linger`. Its
/// receiver may be gone, which a sender alone can't detect.
///
/// # Errors
/// Returns the error of the broken connection. Both connections are dropped then, with all buffered
/// bytes.
pub async fn relay<A, B>(a: A, b: B, linger: Duration) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite,
    B: AsyncRead + AsyncWrite,
{
    let ((from_a, to_a), (from_b, to_b)) = (tokio::io::split(a), tokio::io::split(b));
    let transferred = AtomicU64::new(0);
    let (mut there, mut back) = (pin!(copy(from_a, to_b, &transferred)), pin!(copy(from_b, to_a, &transferred)));
    tokio::select! {
        ended = &mut there => { ended?; finish(&mut back, &transferred, linger).await }
        ended = &mut back => { ended?; finish(&mut there, &transferred, linger).await }
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    transferred: &AtomicU64,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        transferred.fetch_add(1, Ordering::Relaxed);
    }
}

async fn finish(
    direction: &mut (impl Future<Output = io::Result<()>> + Unpin),
    transferred: &AtomicU64,
    linger: Duration,
) -> io::Result<()> {
    loop {
        let before = transferred.load(Ordering::Relaxed);
        match tokio::time::timeout(linger, &mut *direction).await {
            Ok(ended) => return ended,
            Err(_) if transferred.load(Ordering::Relaxed) == before => return Ok(()),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const LINGER: Duration = Duration::from_secs(4);
    const SOON: Duration = Duration::from_secs(60);

    /// Starts a relay whose ends have buffers of this size. Returns both ends and the relay's task.
    fn between(room: usize) -> (DuplexStream, DuplexStream, tokio::task::JoinHandle<io::Result<()>>) {
        let ((left, a), (right, b)) = (duplex(room), duplex(room));
        (left, right, tokio::spawn(relay(a, b, LINGER)))
    }

    #[tokio::test]
    async fn relay_is_bidirectional_with_half_close() {
        let (mut left, mut right, relayed) = between(64);
        let sent: Vec<u8> = (0..100_000_u32).map(|n| n as u8).collect();
        let request = sent.clone();
        let client = tokio::spawn(async move {
            left.write_all(&request).await.unwrap();
            left.shutdown().await.unwrap();
            let mut received = String::new();
            left.read_to_string(&mut received).await.unwrap();
            received
        });
        let mut received = vec![];
        right.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, sent);
        // Slower in total than `linger`, but with shorter pauses.
        for word in ["one ", "two ", "three ", "four "] {
            tokio::time::sleep(LINGER / 3).await;
            right.write_all(word.as_bytes()).await.unwrap();
        }
        right.shutdown().await.unwrap();
        assert_eq!(tokio::time::timeout(SOON, client).await.unwrap().unwrap(), "one two three four ");
        relayed.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn relay_applies_backpressure() {
        let (mut left, _right, relayed) = between(64);
        let flood = tokio::time::timeout(Duration::from_millis(300), left.write_all(&vec![0; 1 << 20])).await;
        assert!(flood.is_err(), "it was all taken, and is in memory");
        relayed.abort();
    }

    #[tokio::test]
    async fn closed_side_does_not_await_silent_peer() {
        let (mut left, right, relayed) = between(64);
        left.shutdown().await.unwrap();
        tokio::time::timeout(SOON, relayed).await.unwrap().unwrap().unwrap();
        drop(right);
    }

    #[tokio::test]
    async fn abort_propagates_to_other_side() {
        let (mut left, right, relayed) = between(64);
        drop(right);
        // The end of the stream is read first. Later writes then fail.
        let broken = async { while left.write_all(b"still there?").await.is_ok() {} };
        tokio::time::timeout(SOON, broken).await.unwrap();
        assert!(relayed.await.unwrap().is_err());
    }
}
