//! The interface of the runtimes, which run attempts for the cluster role, and the code that they share.
//!
//! A runtime starts each attempt at most once, stops it on request, reports its state, and recovers
//! everything after its agent was killed. `agent-process` runs attempts as processes of this machine,
//! `agent-kubernetes` as objects of a cluster.

pub mod backoff;
pub mod clock;
pub mod code;
pub mod guard;
pub mod logs;
pub mod members;
pub mod page;
pub mod ray_job;
pub mod setup;
pub mod span;
pub mod task;
pub mod tokens;

use std::future::Future;
use std::time::Duration;

use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, CommandNumber, GroupName, MonotonicMs};
use protocol::workload::Framework;

pub use agent_cluster::Devices;
use agent_cluster::{JobUpdate, MemberAssignment};

/// Time for which the logs of an attempt are kept after its end.
pub const LOG_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// A change of an attempt's state, sent on the channel that was given to the runtime. The same
/// state may be sent twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeEvent {
    /// The attempt.
    pub attempt: AttemptId,
    /// Its current state.
    pub state: AttemptState,
    /// Members of a resized attempt that are verified to be gone or never started, by group and
    /// rank.
    pub gone: Vec<(GroupName, u32)>,
    /// The command of a resize that is now recorded. Only set by runtimes whose records replace the
    /// agent's journal.
    pub sized: Option<CommandNumber>,
    /// The progress of its Job, if that has changed or the state is final.
    pub job: Option<Box<JobUpdate>>,
    /// The state of its object, if that has changed.
    pub object: Option<Box<protocol::object_report::ObjectReport>>,
}

impl RuntimeEvent {
    /// Creates an event that has only a state.
    pub fn new(attempt: AttemptId, state: AttemptState) -> Self {
        Self { attempt, state, gone: vec![], sized: None, job: None, object: None }
    }
}

/// The startup timeouts of Ray's dashboard in seconds, by the variables that Ray (2.52) reads.
/// Ray's default is 30, and a module that misses it never responds. The value is below the time
/// that an attempt may take to start.
pub const DASHBOARD_TIME: [(&str, &str); 2] =
    [("RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT", "240"), ("RAY_DASHBOARD_STARTUP_TIMEOUT_S", "240")];

/// Whether a framework can run here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameworkCheck {
    /// The framework.
    pub framework: Framework,
    /// Why it can't run here and how to resolve that. `None` if it can.
    pub missing: Option<String>,
    /// True if its Kubernetes manifests are accepted unchanged.
    pub takes_manifests: bool,
}

/// The rejection of an order by a runtime. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The attempt's record could not be written or read.
    #[error("the record of attempt {attempt} in {place}: {source}; check the disk and the folder's owner")]
    Record {
        /// The attempt.
        attempt: String,
        /// The folder.
        place: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// The runtime's data folder can't be used.
    #[error("the folder {place} cannot be used: {source}; check that it exists and belongs to this user")]
    DataDir {
        /// The folder.
        place: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// A request to the cluster's API server failed.
    #[error("{what}: {cause}")]
    Cluster {
        /// The request.
        what: &'static str,
        /// The error.
        cause: String,
    },
}

/// The interface of a runtime for the cluster role.
pub trait Runtime: Send + Sync + 'static {
    /// Accepts an attempt and returns once its record is durable. Events then report its state. An
    /// attempt that was accepted or stopped before is not started again, but its state is sent
    /// again. `number` is the command's number, for runtimes whose records replace the agent's
    /// journal.
    fn start(
        &self,
        number: CommandNumber,
        order: &LaunchOrder,
        devices: &Devices,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Sets the members of a running attempt and ends those in `leaving`. Returns once the order is
    /// durable. Events then report which members are gone. A later order replaces earlier ones, and
    /// the same one may be repeated. Unknown attempts are ignored. `number` is the same as for
    /// [`Self::start`].
    fn resize(
        &self,
        number: CommandNumber,
        order: &LaunchOrder,
        members: &[MemberAssignment],
        leaving: &[MemberAssignment],
        grace_ms: u64,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Stops an attempt and returns once the order is durable. An event reports the final state
    /// once the attempt is gone. An attempt that was never accepted becomes `Stopped` and can never
    /// be started.
    fn stop(&self, attempt: AttemptId, grace_ms: u64) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Permits a fenced attempt to run on until this time of [`crate::clock`]. Unknown attempts are
    /// ignored.
    fn extend_permission(&self, attempt: AttemptId, until: MonotonicMs);

    /// Returns every attempt whose record still exists, with its state, and continues to watch the
    /// live ones. Must be called once, before any other order.
    fn recover(&self) -> impl Future<Output = Result<Vec<(AttemptId, AttemptState)>, RuntimeError>> + Send;

    /// Deletes the record of an attempt whose final state is acknowledged. Its logs are kept for a
    /// while.
    fn forget(&self, attempt: AttemptId) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Returns which frameworks can run here, and what the others lack.
    fn frameworks(&self) -> impl Future<Output = Vec<FrameworkCheck>> + Send;
}
