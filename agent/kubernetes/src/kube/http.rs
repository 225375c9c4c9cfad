//! Requests to the API server whose responses are read piece by piece: lists by page, watches by
//! event. `kube`'s own functions would lose the `Retry-After` header.

use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use hyper::body::{Body as HttpBody, Bytes};
use kube::Client;
use kube::client::Body;
use serde::de::DeserializeOwned;

use super::client::with_causes;
use super::objects::Refusal;

/// The longest event of a watch: several times what etcd takes of one object.
const MAX_EVENT: usize = 16 << 20;
/// The longest page: 500 objects of that largest size.
const MAX_PAGE: usize = 768 << 20;
/// The longest error.
const MAX_REFUSAL: usize = 64 << 10;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The server no longer has the requested version: all objects have to be listed again.
    #[error("the API server no longer has that version")]
    Gone,
    /// The server responded with an error.
    #[error("the API server responded with {code}: {message}")]
    Refused {
        /// The HTTP status code.
        code: u16,
        /// The server's message.
        message: String,
        /// How long to wait before the next request, if the server says so.
        retry_after: Option<Duration>,
    },
    /// No response, an incomplete one, or an invalid one.
    #[error("{0}")]
    Broken(String),
}

impl Failure {
    /// Returns the failure of a request or an answer that this error describes.
    pub fn broken(error: impl ToString) -> Self {
        Failure::Broken(error.to_string())
    }

    /// Returns the failure that a `Status` with these fields means.
    pub fn refused(code: u16, reason: &str, message: String) -> Self {
        if code == 410 || reason == "Expired" {
            return Failure::Gone;
        }
        Failure::Refused { code, message, retry_after: None }
    }

    /// Returns how long to wait before the next request, if the server says so.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Failure::Refused { retry_after, .. } => *retry_after,
            Failure::Gone | Failure::Broken(_) => None,
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.message.unwrap_or_else(|| "no reason given".to_owned());
        let asked = refusal.details.and_then(|details| details.retry_after_seconds).map(Duration::from_secs);
        match Self::refused(refusal.code.unwrap_or(0), refusal.reason.as_deref().unwrap_or_default(), message) {
            Failure::Refused { code, message, .. } => Failure::Refused { code, message, retry_after: asked },
            failure => failure,
        }
    }
}

/// Sends a request. A status other than a success is an error with the message of its body.
pub(super) async fn send(client: &Client, request: http::Request<Vec<u8>>) -> Result<Body, Failure> {
    let response = client.send(request.map(Body::from)).await.map_err(|e| Failure::Broken(with_causes(&e)))?;
    let (head, body) = response.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    // An overloaded server responds in plain text, with the delay only in a header.
    let text = whole(body, MAX_REFUSAL).await.unwrap_or_default();
    let mut refusal: Refusal = serde_json::from_slice(&text).unwrap_or_default();
    refusal.code = Some(head.status.as_u16());
    refusal.message.get_or_insert_with(|| String::from_utf8_lossy(&text).trim().chars().take(200).collect());
    let header = super::retry_after::of(&head.headers);
    match (Failure::from(refusal), header) {
        (Failure::Refused { code, message, .. }, Some(asked)) => {
            Err(Failure::Refused { code, message, retry_after: Some(asked) })
        }
        (failure, _) => Err(failure),
    }
}

/// Reads a body in JSON.
pub(super) async fn json<T: DeserializeOwned>(body: Body) -> Result<T, Failure> {
    let bytes = whole(body, MAX_PAGE).await?;
    serde_json::from_slice(&bytes).map_err(|e| Failure::Broken(format!("an invalid response of the API server: {e}")))
}

async fn whole(body: Body, most: usize) -> Result<Vec<u8>, Failure> {
    let mut pieces = Pieces(body);
    let mut bytes = vec![];
    while let Some(piece) = pieces.next().await? {
        if bytes.len() + piece.len() > most {
            return Err(Failure::Broken(format!("a response of the API server is longer than {} MiB", most >> 20)));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

struct Pieces(Body);

impl Pieces {
    async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            let frame = std::future::poll_fn(|cx| Pin::new(&mut self.0).poll_frame(cx)).await;
            match frame.transpose().map_err(|e| Failure::Broken(with_causes(&e)))? {
                None => return Ok(None),
                Some(frame) => {
                    // Other frames are trailers.
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

/// How the events of a watch are separated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// One event per line.
    Lines,
    /// The length of each event in four bytes, big-endian, before it.
    LengthPrefixed,
}

/// Splits the body of a watch into events.
pub(super) struct EventReader {
    pieces: Pieces,
    framing: Framing,
    read: Vec<u8>,
    /// Where the next event starts in `read`.
    start: usize,
    /// Up to here `read` has been searched for the end of a line.
    searched: usize,
}

impl EventReader {
    pub fn new(body: Body, framing: Framing) -> Self {
        Self { pieces: Pieces(body), framing, read: vec![], start: 0, searched: 0 }
    }

    /// Returns the next event, or `None` once the server has ended the watch.
    pub async fn next(&mut self) -> Result<Option<&[u8]>, Failure> {
        loop {
            if let Some(event) = self.buffered() {
                return Ok(Some(&self.read[event]));
            }
            self.read.drain(..self.start);
            (self.start, self.searched) = (0, self.read.len());
            if self.read.len() > MAX_EVENT {
                return Err(Failure::Broken(format!("an event of a watch is longer than {} MiB", MAX_EVENT >> 20)));
            }
            match self.pieces.next().await? {
                Some(piece) => self.read.extend_from_slice(&piece),
                None if self.read.is_empty() => return Ok(None),
                None => return Err(Failure::Broken("the API server's watch ended in mid-event".to_owned())),
            }
        }
    }

    /// Takes the next complete event from what was read.
    fn buffered(&mut self) -> Option<Range<usize>> {
        loop {
            let (event, next) = match self.framing {
                Framing::Lines => {
                    let end = self.searched + self.read[self.searched..].iter().position(|byte| *byte == b'\n')?;
                    (self.start..end, end + 1)
                }
                Framing::LengthPrefixed => {
                    let (length, rest) = self.read[self.start..].split_first_chunk::<4>()?;
                    let length = u32::from_be_bytes(*length) as usize;
                    let start = self.start + 4;
                    (start..start + rest.get(..length)?.len(), start + length)
                }
            };
            (self.start, self.searched) = (next, next);
            if !event.is_empty() {
                return Some(event);
            }
        }
    }
}
