//! Streamed responses: logs and watches.

use std::pin::Pin;

use futures_util::{Stream, StreamExt};
use protocol::api::{Status, WatchEvent, WorkloadObject};
use serde::Deserialize;
use serde_json::Value;

use crate::{ClientError, visible};

/// The maximum length of a watch event in bytes.
const MAX_LINE: usize = 16 * 1024 * 1024;

/// The body of a response, as it arrives.
pub struct ByteStream {
    server: String,
    content_type: Option<reqwest::header::HeaderValue>,
    chunks: Pin<Box<dyn Stream<Item = reqwest::Result<Vec<u8>>> + Send>>,
}

impl ByteStream {
    pub(crate) fn new(server: String, response: reqwest::Response) -> Self {
        let content_type = response.headers().get(reqwest::header::CONTENT_TYPE).cloned();
        let chunks = Box::pin(response.bytes_stream().map(|chunk| chunk.map(|bytes| bytes.to_vec())));
        Self { server, content_type, chunks }
    }

    pub(crate) fn has_type(&self, media_type: &str) -> bool {
        self.content_type.as_ref().is_some_and(|own| own.as_bytes().starts_with(media_type.as_bytes()))
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// The connection was lost.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        self.chunks.next().await.transpose().map_err(|e| ClientError::Unreachable {
            server: self.server.clone(),
            cause: format!("the connection was lost: {}", sign_in::client::root_cause(&e)),
        })
    }
}

/// An event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkloadWatchEvent {
    /// A workload was created or changed.
    Changed(Box<WorkloadObject>),
    /// A workload was deleted; this is its last state.
    Deleted(Box<WorkloadObject>),
    /// A watch can continue from this version.
    Bookmark(String),
    /// The version is too old to continue; the client has to list again.
    Expired,
}

/// A watch over a single connection.
pub struct Watch {
    bytes: ByteStream,
    buffer: Vec<u8>,
    /// Whether control characters are made visible.
    for_people: bool,
}

impl Watch {
    pub(crate) fn new(bytes: ByteStream, for_people: bool) -> Self {
        Self { bytes, buffer: vec![], for_people }
    }

    /// Returns the next event, or `None` if the server ended the watch.
    pub async fn next(&mut self) -> Result<Option<WorkloadWatchEvent>, ClientError> {
        loop {
            if let Some(end) = self.buffer.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return self.event(&line).map(Some);
            }
            if self.buffer.len() > MAX_LINE {
                return Err(self.invalid(format!("a watch event is longer than {MAX_LINE} bytes")));
            }
            match self.bytes.next().await? {
                Some(more) => self.buffer.extend_from_slice(&more),
                None => return Ok(None),
            }
        }
    }

    fn event(&self, line: &[u8]) -> Result<WorkloadWatchEvent, ClientError> {
        let bad = |e: serde_json::Error| self.invalid(format!("a watch event is invalid: {e}"));
        let line = if self.for_people { visible::in_json(line) } else { line.into() };
        let event: WatchEvent<Value> = serde_json::from_slice(&line).map_err(bad)?;
        let workload = |object: Value| Deserialize::deserialize(&object).map(Box::new).map_err(bad);
        match event.kind.as_str() {
            "ADDED" | "MODIFIED" => workload(event.object).map(WorkloadWatchEvent::Changed),
            "DELETED" => workload(event.object).map(WorkloadWatchEvent::Deleted),
            "BOOKMARK" => {
                let version = event.object["metadata"]["resourceVersion"].as_str().unwrap_or_default();
                Ok(WorkloadWatchEvent::Bookmark(version.to_owned()))
            }
            "ERROR" => {
                let status: Status = serde_json::from_value(event.object).map_err(bad)?;
                match status.code {
                    410 => Ok(WorkloadWatchEvent::Expired),
                    _ => Err(ClientError::Refused { status: Box::new(status), retried: false }),
                }
            }
            other => Err(self.invalid(format!("unknown type of watch event: {other:?}"))),
        }
    }

    fn invalid(&self, problem: String) -> ClientError {
        ClientError::InvalidResponse { server: self.bytes.server.clone(), problem }
    }
}
