//! A byte stream in both directions on a QUIC stream, after the frames that opened it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use quinn::{RecvStream, SendStream, VarInt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The reset and stop code of a stream whose connection broke, or whose receiver is gone.
const BROKEN_OFF: VarInt = VarInt::from_u32(1);

/// Both directions of a stream. Only a shutdown ends it properly. If it is dropped without one, the
/// stream is reset, so that the receiver doesn't mistake a part for the whole.
pub struct BytesBothWays {
    send: SendStream,
    receive: RecvStream,
    ended: bool,
}

impl BytesBothWays {
    /// Makes a byte stream. No frames may be sent on it any more.
    pub fn new(send: SendStream, receive: RecvStream) -> Self {
        Self { send, receive, ended: false }
    }

    /// Returns the receiving direction, to read a frame before the bytes.
    pub fn received(&mut self) -> &mut RecvStream {
        &mut self.receive
    }
}

impl AsyncRead for BytesBothWays {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.receive).poll_read(cx, buf)
    }
}

impl AsyncWrite for BytesBothWays {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.ended = true;
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}

impl Drop for BytesBothWays {
    fn drop(&mut self) {
        if !self.ended {
            // An error means that the connection is gone, so there is nobody to notify. The
            // receiving direction stops by itself.
            let _ = self.send.reset(BROKEN_OFF);
        }
    }
}
