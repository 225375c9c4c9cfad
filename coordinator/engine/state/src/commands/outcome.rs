//! The answers to accepted commands.

use protocol::ids::{AttemptId, CommandNumber, LogIndex};
use serde::{Deserialize, Serialize};

use super::Refusal;
use crate::lifecycle::Phase;

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The workload is in the queue.
    Submitted {
        /// Its version.
        version: LogIndex,
        /// Whether the same submission had created it before.
        existed: bool,
    },
    /// The result for each workload of a list.
    Listed(Vec<Result<Outcome, Refusal>>),
    /// The workload is bound.
    Bound {
        /// The attempt.
        attempt: AttemptId,
        /// The number of the launch command.
        launch: CommandNumber,
    },
    /// The workload has ended, or is ending.
    Ended {
        /// Its phase: `Draining` until its attempt is gone.
        phase: Phase,
        /// Its version.
        version: LogIndex,
    },
    /// Accepted, with nothing to return.
    Done,
    /// A pool, an ownership rule or a data location has the requested specification.
    Set {
        /// Its version.
        version: LogIndex,
    },
    /// Tasks of an array run again.
    Rerun {
        /// The array's version.
        version: LogIndex,
        /// Their number.
        tasks: u32,
    },
}
