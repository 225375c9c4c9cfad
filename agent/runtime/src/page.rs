//! The far end of a tunnel into an attempt: its web page (Ray's dashboard or Spark's UI), another
//! port, or a command. Each connection is a stream of bytes.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use protocol::control::AttemptState;
use protocol::workload::Framework;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// Time that connecting to a page may take.
pub const REACH: Duration = Duration::from_secs(5);

/// A stream of bytes in both directions.
trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Bytes for T {}

/// A connection to a page.
pub struct Page {
    bytes: Box<dyn Bytes>,
    /// The token that the page requires, if any.
    pub token: Option<String>,
    /// Time that the page may stay silent after the client closed its direction.
    pub linger: Duration,
    /// The subprotocol of a stream.
    pub protocol: Option<String>,
    /// The task that serves the connection, and ends with it.
    pub task: Option<tokio_util::task::AbortOnDropHandle<()>>,
}

impl Page {
    /// Wraps a connection to a page.
    pub fn new(
        bytes: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        token: Option<String>,
        linger: Duration,
    ) -> Self {
        Self { bytes: Box::new(bytes), token, linger, protocol: None, task: None }
    }
}

impl AsyncRead for Page {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(cx, buf)
    }
}

impl AsyncWrite for Page {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}

/// Waits until the attempt with this state is gone. Returns at once if it is unknown.
pub async fn gone(state: Option<watch::Receiver<AttemptState>>) {
    if let Some(mut state) = state {
        let _ = state.wait_for(AttemptState::is_final).await;
    }
}

/// The reason why an attempt's page can't be reached, for the user.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The attempt doesn't run here.
    #[error("the attempt is not running: it has ended or not started yet")]
    NoAttempt,
    /// Its framework has no page.
    #[error("{0} has no page of its own; Ray and Spark have")]
    NoPage(Framework),
    /// The page is not available yet.
    #[error("{whose} is not up yet: {missing}")]
    NotYet {
        /// The page.
        whose: &'static str,
        /// The missing condition.
        missing: String,
    },
    /// The page doesn't respond.
    #[error("{whose} can't be reached: {cause}")]
    Unreachable {
        /// The page.
        whose: &'static str,
        /// The error.
        cause: String,
    },
    /// The member can't be entered, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The attempt's record can't be read.
    #[error("the attempt's record can't be read: {0}")]
    Record(String),
}

/// Returns the name of a framework's page, or an error if it has none.
pub fn name_of(framework: Framework) -> Result<&'static str, PageError> {
    framework.dashboard_name().ok_or(PageError::NoPage(framework))
}
