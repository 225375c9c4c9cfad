//! Messages that follow from a committed command. Only the leader sends them. All are idempotent,
//! and can be derived from the state again.

use protocol::control::Order;
use protocol::ids::{AttemptId, ClusterName, CommandNumber};

/// A message to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A command for the agent.
    Command {
        /// The cluster of the agent.
        cluster: ClusterName,
        /// The command's number.
        number: CommandNumber,
        /// The command.
        order: Order,
    },
    /// Confirms that a report is committed.
    ReportCommitted {
        /// The cluster.
        cluster: ClusterName,
        /// The attempt.
        attempt: AttemptId,
        /// The revision of the report.
        revision: u64,
    },
}
