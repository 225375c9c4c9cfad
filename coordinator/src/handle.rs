//! The interface between a replica's core and its clients in this process (HTTP, pages, tests).
//!
//! The core is one thread that owns Raft, state, sessions and planner. Requests reach it on a
//! channel. A read is a closure that the core runs once the requested consistency is reached. This
//! needs no lock, but the closure must be short.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::Level;
use engine::commands::{Applied, ChangedKeys, Command, Outcome, Refusal};
use engine::state::Workload;
use protocol::control::PageRequest;
use protocol::identity::Identity;
use protocol::ids::{AttemptId, ClusterName, LogIndex, ReplicaId, Term, Uid, UnixMs, WorkloadKey};
use protocol::log_position::LogHints;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use crate::event_counts::EventCounts;
use crate::raft::store::ArchiveReader;
use crate::replica::{ArchiveError, archived};
pub use crate::view::{NodeSource, Readings, View, ViewCopy, by_name};

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees everything that was acknowledged before it began (ReadIndex through the
    /// leader).
    Linearizable,
    /// The read sees what this replica has applied, without delay.
    Stale,
}

/// The status of a replica in the coordinator cluster.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaStatus {
    /// The ID of this replica.
    pub id: ReplicaId,
    /// The leader, if it is known.
    pub leader: Option<ReplicaId>,
    /// The current Raft term.
    pub term: Term,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The last entry that is known to be committed.
    pub committed: LogIndex,
    /// All replicas.
    pub voters: Vec<ReplicaId>,
    /// The replicas from which this one, with a new disk, still needs a response before it takes
    /// part.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaits: Vec<ReplicaId>,
    /// True if it awaits them because it was the only replica until now.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_inviting: bool,
    /// True while it copies the data that its new or old disk lacks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copying: bool,
    /// The last entry in the latest snapshot.
    pub snapshot: LogIndex,
    /// True if another snapshot is being made.
    pub snapshot_pending: bool,
    /// How far this machine's date is ahead of the time that the replicas have in common, in ms.
    pub clock_ahead_ms: i64,
    /// A cluster that knows more than this leader. The coordinators' data is then new or an old copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_cluster: Option<ClusterName>,
    /// The releases of this replica and of all others that announced theirs recently.
    pub releases: BTreeMap<ReplicaId, Release>,
    /// When certificates expire: its own, and those of agents that have connected to it.
    #[serde(skip)]
    pub certificates: BTreeMap<Identity, UnixMs>,
    /// The last setup that each agent has reported to it. Agents before 0.3.0 report none.
    #[serde(skip)]
    pub agent_setups: Arc<BTreeMap<ClusterName, protocol::control::AgentSetup>>,
    /// The work of its planner in all the terms in which it has led.
    #[serde(skip)]
    pub planning: crate::planner::PlanningTotals,
}

/// The release of a replica.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, record::Record)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// The version.
    pub version: String,
    /// The highest feature level that it supports.
    pub level: Level,
}

impl ReplicaStatus {
    /// Returns true if this replica leads.
    pub fn leads(&self) -> bool {
        self.leader == Some(self.id)
    }
}

/// The reason why a command had no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was rejected and had no effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No leader confirmed the command in time. It may still take effect, so that sending it again
    /// could change something twice.
    #[error("no leader confirmed the command in time; it may still take effect")]
    Unconfirmed,
    /// The command found no leader, or was lost with it. It had no effect and never will.
    #[error("no leader accepted the command in time, and it had no effect: send it again")]
    Lost,
    /// Too many commands are in flight. This one had no effect.
    #[error("overloaded: try again in a moment")]
    Overloaded,
    /// The command is too large for the log. It had no effect.
    #[error("this takes {bytes} bytes, and an entry of the log may have {limit}: make it smaller")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The process is shutting down.
    #[error("this coordinator is shutting down")]
    ShuttingDown,
}

/// The reason why a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No quorum responded in time.
    #[error("no quorum of coordinators answered in time")]
    NoQuorum,
    /// The process is shutting down.
    #[error("this coordinator is shutting down")]
    ShuttingDown,
}

/// A change of the replicated state, for watchers.
///
/// The core sends it before it serves any read that sees the change, so a reader is up to date with
/// `state.applied` once it has drained its receiver. After a snapshot replaced the state, one
/// change names all objects of the old and the new state that may differ.
#[derive(Debug, Clone)]
pub struct Change {
    /// The entry that caused it.
    pub index: LogIndex,
    /// The objects that changed.
    pub changed: ChangedKeys,
    /// Workloads whose record was deleted.
    pub gone: Vec<DeletedWorkload>,
}

/// The changes of one step of the core, in the order of the log.
pub type Changes = Arc<[Change]>;

/// The core's end of the channels for watchers.
#[derive(Debug, Clone)]
pub struct ChangeSender {
    all: broadcast::Sender<Changes>,
    configuration: watch::Sender<()>,
}

impl ChangeSender {
    /// Tells all watchers about changes.
    pub fn send(&self, changes: Changes) {
        if changes.iter().any(|Change { changed, .. }| changed.has_configuration() || !changed.clusters.is_empty()) {
            self.configuration.send_replace(());
        }
        // There may be no watchers.
        let _ = self.all.send(changes);
    }
}

/// A workload whose record was deleted.
#[derive(Debug, Clone)]
pub struct DeletedWorkload {
    /// Its name.
    pub key: WorkloadKey,
    /// Its ID.
    pub uid: Uid,
    /// Its last state, if that is still known.
    pub last: Option<Arc<engine::state::Workload>>,
    /// Its pool, if that is still known.
    pub pool: Option<protocol::ids::PoolName>,
}

impl Change {
    /// Begins the change of a log entry.
    pub fn at(index: LogIndex) -> Self {
        Self { index, changed: ChangedKeys::default(), gone: vec![] }
    }

    /// Takes the changes out of the results of one of the entry's commands.
    pub fn add(&mut self, applied: &mut Applied, gone: Vec<DeletedWorkload>) {
        self.changed.append(&mut applied.changed);
        self.gone.extend(gone);
    }

    /// Ends the change. `None` if the entry changed nothing.
    pub fn finish(mut self) -> Option<Self> {
        self.changed.sort();
        (!self.changed.is_empty()).then_some(self)
    }
}

/// A function that the core runs with a view, or with the error of the read.
pub type ReadJob = Box<dyn FnOnce(Result<&View<'_>, ReadError>) + Send>;

/// A function that the core runs with the result of a command. If the command succeeded, the view
/// includes its effect.
pub type ProposalReply = Box<dyn FnOnce(Result<Outcome, ProposeError>, &View<'_>) + Send>;

/// A request to the core.
pub enum Request {
    /// Commit a command.
    Propose {
        /// The command.
        command: Command,
        /// The function that gets the result.
        reply: ProposalReply,
    },
    /// Read the state.
    Read {
        /// The consistency of the read.
        consistency: Consistency,
        /// The function that reads.
        job: ReadJob,
    },
    /// Read the log of an attempt.
    Logs {
        /// The log.
        question: LogQuery,
        /// The parts of the log that its agent may leave out.
        hints: LogHints,
        /// The receiver of the log. Reading ends when it is dropped.
        chunks: mpsc::Sender<Result<Vec<u8>, LogFailure>>,
    },
    /// Open a tunnel into an attempt.
    Page {
        /// The cluster of the attempt.
        cluster: ClusterName,
        /// The attempt, and the far end.
        request: PageRequest,
        /// The receiver of the connection. The request is cancelled when it is dropped.
        answer: oneshot::Sender<Result<PageConnection, PageError>>,
    },
}

/// The reason why a tunnel can't be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    /// The attempt's agent is not connected to this replica. Another replica may reach it.
    #[error("{0}")]
    NoAgent(String),
    /// The agent may have got the request, but has not responded.
    #[error("{0}")]
    Unanswered(String),
    /// The agent refused, for this reason.
    #[error("{0}")]
    Refused(String),
}

/// A tunnel into an attempt.
pub struct PageConnection {
    /// The token that the page requires from visitors, if it does. Each attempt has its own.
    pub token: Option<String>,
    /// The subprotocol of a stream.
    pub protocol: Option<String>,
    /// The connection's bytes.
    pub bytes: Box<dyn Bytes>,
}

/// A stream of bytes in both directions.
pub trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Bytes for T {}

/// The reason why an agent has not provided a log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogFailure {
    /// It has no log of the attempt.
    #[error("its cluster has no log of this attempt (yet, or any more)")]
    NoLog,
    /// It has none of that worker.
    #[error("its cluster has no log of this worker (yet, or any more)")]
    NoWorkerLog,
    /// It has no connection to this replica.
    #[error("cluster {0} is not connected to this coordinator, so its logs can't be read now")]
    NotConnected(ClusterName),
    /// The log could not be opened, or broke off. It may exist.
    #[error("the log was interrupted: {0}")]
    Interrupted(String),
}

impl LogFailure {
    pub(crate) fn shutting_down() -> Self {
        Self::Interrupted("this coordinator is shutting down".into())
    }
}

/// A request for the log of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogQuery {
    /// The cluster of the attempt.
    pub cluster: ClusterName,
    /// The attempt.
    pub attempt: AttemptId,
    /// True to continue until the attempt ends.
    pub follow: bool,
    /// True if lines should begin with their times.
    pub timestamps: bool,
    /// The only worker to read, counted from 0 in the order of the placement, without Ray's head
    /// and Spark's driver.
    pub worker: Option<u32>,
    /// Another container of the pod than its main one.
    pub container: Option<String>,
    /// True for the events of its pods instead of any output.
    pub events: bool,
}

/// A handle for sending requests to a replica's core. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    requests: mpsc::UnboundedSender<Request>,
    changes: ChangeSender,
    archive_reader: ArchiveReader,
    event_counts: EventCounts,
}

impl Handle {
    /// Creates a handle, and the core's ends of its channels.
    pub fn new(archive_reader: ArchiveReader) -> (Handle, mpsc::UnboundedReceiver<Request>, ChangeSender) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let changes = ChangeSender { all: broadcast::Sender::new(4096), configuration: watch::Sender::new(()) };
        let event_counts = EventCounts::default();
        (Handle { requests, changes: changes.clone(), archive_reader, event_counts }, receiver, changes)
    }

    /// Returns the events that the core has counted for metrics.
    pub fn event_counts(&self) -> &EventCounts {
        &self.event_counts
    }

    /// Commits a command and returns its result. A follower forwards it to the leader.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.propose_and_look(command, |outcome, _| outcome.clone()).await
    }

    /// Commits a command. On success, runs `look` on the core's thread with a view that includes
    /// the effect, which saves a separate read. `look` must be short.
    pub async fn propose_and_look<T: Send + 'static>(
        &self,
        command: Command,
        look: impl FnOnce(&Outcome, &View<'_>) -> T + Send + 'static,
    ) -> Result<T, ProposeError> {
        let (answer, answered) = oneshot::channel();
        let reply: ProposalReply = Box::new(move |result, view| {
            // The client may have gone away.
            let _ = answer.send(result.map(|outcome| look(&outcome, view)));
        });
        self.requests.send(Request::Propose { command, reply }).map_err(|_| ProposeError::ShuttingDown)?;
        answered.await.map_err(|_| ProposeError::ShuttingDown)?
    }

    /// Runs `look` on the core's thread with a view of the requested consistency. `look` must be
    /// short.
    pub async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(&View<'_>) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let (reply, answer) = oneshot::channel();
        let job: ReadJob = Box::new(move |view| {
            // The reader may have gone away.
            let _ = reply.send(view.map(look));
        });
        self.requests.send(Request::Read { consistency, job }).map_err(|_| ReadError::ShuttingDown)?;
        answer.await.map_err(|_| ReadError::ShuttingDown)?
    }

    /// Subscribes to changes from now on. A receiver that lags too far behind gets an error and
    /// must list the objects again.
    pub fn watch(&self) -> broadcast::Receiver<Changes> {
        self.changes.all.subscribe()
    }

    /// Notifies whenever a cluster or a configuration object has changed. Unlike with [`Self::watch`], a
    /// receiver that is not read keeps nothing in memory.
    pub fn watch_configuration(&self) -> watch::Receiver<()> {
        self.changes.configuration.subscribe()
    }

    /// Reads archived workloads from disk by their numbers. Deleted ones are `None`.
    ///
    /// # Errors
    /// Fails if the disk or a record is damaged.
    pub fn archived(&self, numbers: &[u64]) -> Result<Vec<Option<Workload>>, ArchiveError> {
        archived(&self.archive_reader, numbers)
    }

    /// Returns the reader of archived records.
    pub fn archive_reader(&self) -> &ArchiveReader {
        &self.archive_reader
    }

    /// Returns the log of an attempt in chunks.
    pub fn logs(&self, question: LogQuery) -> mpsc::Receiver<Result<Vec<u8>, LogFailure>> {
        self.logs_with(question, LogHints::default())
    }

    /// Does the same, but lets the agent leave out some parts.
    pub fn logs_with(&self, question: LogQuery, hints: LogHints) -> mpsc::Receiver<Result<Vec<u8>, LogFailure>> {
        let (chunks, receiver) = mpsc::channel(4);
        if self.requests.send(Request::Logs { question, hints, chunks: chunks.clone() }).is_err() {
            let _ = chunks.try_send(Err(LogFailure::shutting_down()));
        }
        receiver
    }

    /// Connects to the web page of an attempt.
    pub async fn page(&self, cluster: ClusterName, attempt: AttemptId) -> Result<PageConnection, PageError> {
        self.tunnel(cluster, PageRequest { attempt, target: None, is_of_admin: false }).await
    }

    /// Opens a tunnel into an attempt.
    pub async fn tunnel(&self, cluster: ClusterName, request: PageRequest) -> Result<PageConnection, PageError> {
        let gone = || "this coordinator is shutting down".to_owned();
        let (answer, answered) = oneshot::channel();
        self.requests.send(Request::Page { cluster, request, answer }).map_err(|_| PageError::NoAgent(gone()))?;
        answered.await.map_err(|_| PageError::Unanswered(gone()))?
    }
}
