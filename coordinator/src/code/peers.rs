//! Requests about code to the other replicas.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use protocol::code::{CodeAnswer, CodeRequest};
use protocol::quic::{CodeLink, request_code};
use quinn::Connection;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long requests fail at once after a replica was unreachable. Otherwise each would wait for its own try.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Peers(Vec<Arc<Peer>>);

struct Peer {
    link: CodeLink,
    /// The connection, or the time and the reason of the last failure.
    state: Mutex<Option<Result<Connection, (Instant, String)>>>,
}

impl Peers {
    pub(super) fn new(links: Vec<CodeLink>) -> Self {
        Self(links.into_iter().map(|link| Arc::new(Peer { link, state: Mutex::default() })).collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the answers as they arrive. The requests go on if the stream is dropped, so slower replicas get a copy too.
    pub(super) fn ask_all(&self, request: CodeRequest) -> impl Stream<Item = CodeAnswer> + Unpin + use<> {
        let request = Arc::new(request);
        let tasks = self.0.iter().map(|peer| tokio::spawn(peer.clone().ask(request.clone())));
        let answers: FuturesUnordered<_> = tasks.collect();
        answers.map(|answer| answer.unwrap_or_else(|error| CodeAnswer::Failed(error.to_string())))
    }
}

impl Peer {
    async fn ask(self: Arc<Self>, request: Arc<CodeRequest>) -> CodeAnswer {
        let reason = match self.connection().await {
            Ok(connection) => match request_code(&connection, &request).await {
                Ok(CodeAnswer::Failed(reason)) => reason,
                Ok(answer) => return answer,
                Err(error) => error.to_string(),
            },
            Err((_, reason)) => reason,
        };
        CodeAnswer::Failed(format!("replica {}: {reason}", self.link.replica))
    }

    async fn connection(&self) -> Result<Connection, (Instant, String)> {
        let mut state = self.state.lock().await;
        let current = match state.take() {
            Some(Ok(connection)) if connection.close_reason().is_none() => Ok(connection),
            Some(Err(failure)) if failure.0.elapsed() < RETRY_AFTER => Err(failure),
            _ => self.link.connect().await.map_err(|error| (Instant::now(), error.to_string())),
        };
        state.insert(current).clone()
    }
}
