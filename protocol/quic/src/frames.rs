//! Frames on a QUIC stream.

use protocol_types::codec::{
    CodecError, HEADER_BYTES, IntegerLists, Limited, append_frame, body_length, decode_body, encode_agent_frame,
    encode_frame,
};
use protocol_types::control::AgentMessage;
use quinn::SendStream;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

/// An error while reading or writing a frame. The stream can't be used afterwards.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The bytes aren't a valid frame.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The stream or connection broke.
    #[error("the connection broke: {0}")]
    Broken(String),
}

/// Reads the next frame. Returns `None` if the other end closed the stream after a whole frame. A stream with many
/// small frames should be buffered, because each read locks its connection.
pub async fn read_frame<T: Limited>(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<T>, FrameError> {
    let broken = |error: std::io::Error| FrameError::Broken(error.to_string());
    let mut header = [0; HEADER_BYTES];
    match stream.read(&mut header).await.map_err(broken)? {
        0 => return Ok(None),
        begun => stream.read_exact(&mut header[begun..]).await.map_err(broken)?,
    };
    let mut body = vec![0; body_length::<T>(&header)?];
    stream.read_exact(&mut body).await.map_err(broken)?;
    Ok(Some(decode_body(&body)?))
}

/// Reads the next frame whose kind of message is known, and skips others. Messages that require an
/// action always have a kind that the receiver knows (`docs/design/messages.md`). `on_skipped` is
/// called for each skipped one.
pub async fn read_known_frame<T: Limited>(
    stream: &mut (impl AsyncRead + Unpin),
    on_skipped: impl Fn(CodecError),
) -> Result<Option<T>, FrameError> {
    loop {
        match read_frame(stream).await {
            Err(FrameError::Codec(new @ CodecError::Newer { is_kind: true, .. })) => on_skipped(new),
            read => return read,
        }
    }
}

/// Writes a frame.
pub async fn write_frame<T: Limited>(stream: &mut SendStream, value: &T) -> Result<(), FrameError> {
    write_bytes(stream, &encode_frame(value)?).await
}

/// Writes an agent's frame, with the columns of capacity in the form that its coordinator has agreed to.
pub async fn write_agent_frame(
    stream: &mut SendStream,
    message: &AgentMessage,
    columns: IntegerLists,
) -> Result<(), FrameError> {
    write_bytes(stream, &encode_agent_frame(message, columns)?).await
}

async fn write_bytes(stream: &mut SendStream, bytes: &[u8]) -> Result<(), FrameError> {
    stream.write_all(bytes).await.map_err(|e| FrameError::Broken(e.to_string()))
}

/// Writes the frames of a queue until it is closed. Frames that wait are written together, for fewer and
/// fuller packets.
pub async fn write_queued<T: Limited>(
    stream: &mut SendStream,
    queue: &mut mpsc::Receiver<T>,
) -> Result<(), FrameError> {
    const BATCH_BYTES: usize = 256 * 1024;
    let mut buffer = vec![];
    while let Some(first) = queue.recv().await {
        append_frame(&mut buffer, &first)?;
        while buffer.len() < BATCH_BYTES
            && let Ok(next) = queue.try_recv()
        {
            append_frame(&mut buffer, &next)?;
        }
        write_bytes(stream, &buffer).await?;
        buffer.clear();
        buffer.shrink_to(2 * BATCH_BYTES);
    }
    Ok(())
}
