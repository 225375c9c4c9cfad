//! A persistent HTTP/1.1 connection that does as little as it can, because clients and servers share the cores.

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A connection over this kind of stream.
pub struct Connection<S> {
    stream: S,
    answer: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, answer: Vec::new() }
    }

    /// Sends a request and reads its response, which must have this status.
    pub async fn exchange(&mut self, request: &str, status: &str) -> Result<()> {
        self.stream.write_all(request.as_bytes()).await?;
        self.stream.flush().await?;
        self.read_answer().await?;
        let is_expected =
            self.answer.strip_prefix(b"HTTP/1.1 ").is_some_and(|rest| rest.starts_with(status.as_bytes()));
        ensure!(
            is_expected,
            "{}: {}",
            request.lines().next().unwrap_or_default(),
            String::from_utf8_lossy(&self.answer)
        );
        Ok(())
    }

    /// Reads one response: its headers, and a body of the length that they announce.
    async fn read_answer(&mut self) -> Result<()> {
        self.answer.clear();
        let mut whole = usize::MAX;
        while self.answer.len() < whole {
            self.answer.reserve(4096);
            if self.stream.read_buf(&mut self.answer).await? == 0 {
                bail!("the server closed the connection");
            }
            if whole == usize::MAX
                && let Some(end) = self.answer.windows(4).position(|four| four == b"\r\n\r\n")
            {
                whole = end + 4 + content_length(&self.answer[..end])?;
            }
        }
        Ok(())
    }
}

fn content_length(head: &[u8]) -> Result<usize> {
    let head = std::str::from_utf8(head)?;
    let of = |line: &str| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().ok())?
    };
    head.lines().find_map(of).context("an answer without a content-length")
}
