//! The agent's end of a guard's socket.

use std::fs::File;
use std::io;
use std::path::Path;

use agent_runtime::guard::record::Stop;
use agent_runtime::guard::socket::{Request, SOCKET, Status, short_path};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// A connection to a live guard.
pub(super) struct Link {
    lines: Lines<BufReader<OwnedReadHalf>>,
    write: OwnedWriteHalf,
}

impl Link {
    /// Connects to the guard of the attempt in this folder and subscribes to its status.
    pub(super) async fn open(dir: &Path) -> io::Result<Self> {
        let folder = File::open(dir)?;
        let (read, write) = UnixStream::connect(short_path(&folder, SOCKET)).await?.into_split();
        let mut link = Self { lines: BufReader::new(read).lines(), write };
        link.send(Request::Watch).await?;
        Ok(link)
    }

    /// Returns the next status that this version knows, or `None` once the connection ended. The
    /// call can be cancelled and repeated.
    pub(super) async fn next(&mut self) -> Option<Status> {
        loop {
            let line = self.lines.next_line().await.ok()??;
            // A guard of a later version may send other kinds.
            if let Ok(status) = serde_json::from_str(&line) {
                return Some(status);
            }
        }
    }

    /// Requests that the guard stops the attempt.
    pub(super) async fn stop(&mut self, stop: Stop) -> io::Result<()> {
        self.send(Request::Stop(stop)).await
    }

    /// Requests that the guard reads the latest resize.
    pub(super) async fn resize(&mut self) -> io::Result<()> {
        self.send(Request::Resize).await
    }

    /// Permits the attempt to run on for this long, counted from the guard's request.
    pub(super) async fn extend_permission(&mut self, asked: u64, ttl_ms: u64) -> io::Result<()> {
        self.send(Request::GoOn { asked, ttl_ms }).await
    }

    async fn send(&mut self, request: Request) -> io::Result<()> {
        let line = serde_json::to_string(&request)?;
        self.write.write_all(format!("{line}\n").as_bytes()).await
    }
}
