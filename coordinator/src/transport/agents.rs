//! Sessions of agents: one control stream for the whole session, and one stream for each log that
//! is read. See `pages.rs` for streams of web pages, and `tokens.rs` for those that agents open.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::control::{AgentMessage, CoordinatorMessage, LogRequest, NO_LOG, NO_WORKER_LOG, Opening};
use protocol::ids::ClusterName;
use protocol::quic::{Holder, read_known_frame, write_frame, write_queued};
use quinn::{Connection, ReadError, RecvStream, SendStream, VarInt};
use tokio::io::BufReader;
use tokio::sync::mpsc::{self, OwnedPermit};

use super::{Certificates, Inbox, TransportEvent, tokens};
use crate::handle::LogFailure;
use crate::identity::workload_tokens::Issuer;
use crate::replica::Input;
use crate::sessions::SessionId;

/// The maximum number of messages that wait for one agent. A slower agent is disconnected, and its
/// next session gets everything that is outstanding. A join causes up to two messages for each
/// attempt of the cluster at once, and a join may have about 80,000 attempts.
const QUEUE: usize = 200_000;
/// How long a request waits for a free stream. Only agents before 0.4.0 allow fewer than the API opens.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);
const PACKETS_PER_CHUNK: usize = 64;
/// The close code for a session that ends with a reason in text.
const ENDED: VarInt = VarInt::from_u32(2);

/// The connection to an agent.
#[derive(Clone)]
pub struct AgentLink {
    connection: Connection,
    queue: mpsc::Sender<CoordinatorMessage>,
}

impl AgentLink {
    /// Sends a message, in order. Closes the session if the agent is too slow.
    pub fn send(&self, message: CoordinatorMessage) {
        if self.queue.try_send(message).is_err() {
            self.close("this agent is too slow; it must connect again");
        }
    }

    /// Opens a stream with this purpose.
    pub(super) async fn open(&self, opening: &Opening) -> Result<(SendStream, RecvStream), StreamError> {
        let opened = tokio::time::timeout(STREAM_TIMEOUT, self.connection.open_bi()).await;
        let opened = opened.map_err(|_| StreamError::AllInUse)?;
        let (mut send, receive) = opened?;
        send.set_priority(protocol::quic::BULK_PRIORITY)?;
        write_frame(&mut send, opening).await.map_err(|cause| StreamError::Write(cause.into()))?;
        Ok((send, receive))
    }

    /// Closes the session.
    pub fn close(&self, reason: &str) {
        self.connection.close(ENDED, reason.as_bytes());
    }
}

/// An agent, by its certificate.
pub(super) struct Agent {
    pub cluster: ClusterName,
    pub holder: Holder,
}

/// Serves a session of an agent until its connection ends.
pub(super) async fn serve(
    connection: Connection,
    id: SessionId,
    agent: Agent,
    inbox: Inbox,
    issuer: Option<Arc<Issuer>>,
    certificates: &Certificates,
) {
    let Agent { cluster, holder } = agent;
    let Ok((send, receive)) = connection.accept_bi().await else { return };
    let (queue, waiting) = mpsc::channel(QUEUE);
    let link = AgentLink { connection: connection.clone(), queue };
    if inbox.send(TransportEvent::Agent(id, link)).await.is_err()
        || inbox.send(TransportEvent::Input(Input::AgentOpened(id, cluster.clone()))).await.is_err()
    {
        return;
    }
    tracing::info!(%cluster, session = id.0, "agent connected");
    let outcome = tokio::select! {
        outcome = read(receive, id, &inbox) => outcome,
        outcome = write(send, waiting) => outcome,
        ended = tokens::serve(connection.clone(), cluster.clone(), issuer) => Err(ended),
        ended = certificates.serve_agent(&connection, holder, &inbox) => Err(ended),
    };
    if let Err(error) = &outcome {
        connection.close(ENDED, error.as_bytes());
    }
    tracing::info!(%cluster, session = id.0, reason = outcome.err(), "agent's session ended");
    let _ = inbox.send(TransportEvent::Input(Input::AgentClosed(id))).await;
}

async fn read(stream: RecvStream, id: SessionId, inbox: &Inbox) -> Result<(), String> {
    let mut stream = BufReader::new(stream);
    let skipped = |kind| tracing::warn!(session = id.0, %kind, "skipped an unknown message of an agent");
    loop {
        match read_known_frame::<AgentMessage>(&mut stream, skipped).await {
            Ok(Some(message)) => {
                inbox
                    .send(TransportEvent::Input(Input::Agent(id, message)))
                    .await
                    .map_err(|_| "shutting down".to_owned())?;
            }
            Ok(None) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
    }
}

async fn write(mut stream: SendStream, mut waiting: mpsc::Receiver<CoordinatorMessage>) -> Result<(), String> {
    write_queued(&mut stream, &mut waiting).await.map_err(|e| e.to_string())
}

fn log_error(error: ReadError) -> LogFailure {
    match error {
        ReadError::Reset(code) if code == VarInt::from_u32(NO_LOG) => LogFailure::NoLog,
        ReadError::Reset(code) if code == VarInt::from_u32(NO_WORKER_LOG) => LogFailure::NoWorkerLog,
        error => LogFailure::Interrupted(error.to_string()),
    }
}

/// Sends an error unless the log has ended, even if its task is cancelled. The end of a channel alone means a whole log.
struct Unfinished(Option<OwnedPermit<Result<Vec<u8>, LogFailure>>>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(|permit| drop(permit.send(Err(LogFailure::shutting_down()))));
    }
}

/// Reads the log of an attempt from its agent into `chunks`, until the log ends or the receiver is
/// dropped.
pub async fn read_log(link: AgentLink, request: LogRequest, chunks: mpsc::Sender<Result<Vec<u8>, LogFailure>>) {
    let mut unfinished =
        Unfinished((chunks.max_capacity() > 1).then(|| chunks.clone().try_reserve_owned().ok()).flatten());
    let read = async {
        let (mut send, mut receive) =
            link.open(&Opening::Log(request)).await.map_err(|error| LogFailure::Interrupted(error.to_string()))?;
        send.finish().map_err(|error| LogFailure::Interrupted(error.to_string()))?;
        // This gathers what has arrived, where a chunk of the stream would be a single packet.
        let mut packets = [const { Bytes::new() }; PACKETS_PER_CHUNK];
        while let Some(count) = receive.read_chunks(&mut packets).await.map_err(log_error)? {
            if chunks.send(Ok(packets[..count].concat())).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    // A quiet log would otherwise keep its stream after its reader has left.
    let read = tokio::select! {
        read = read => read,
        () = chunks.closed() => Ok(()),
    };
    if let Err(error) = read {
        let _ = chunks.send(Err(error)).await;
    }
    unfinished.0 = None;
}

/// Why no stream to an agent can be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("all streams to its agent are in use: close some logs, or upgrade that agent")]
    AllInUse,
    #[error(transparent)]
    Connection(#[from] quinn::ConnectionError),
    #[error(transparent)]
    Closed(#[from] quinn::ClosedStream),
    #[error(transparent)]
    Write(Box<dyn std::error::Error + Send + Sync>),
}
