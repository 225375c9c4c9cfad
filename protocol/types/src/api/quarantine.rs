//! Quarantines of nodes, as the API shows them.

use serde::{Deserialize, Serialize};

/// The quarantine of a node on which different workloads failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QuarantineStatus {
    /// The time at which it began (RFC 3339).
    pub since: String,
    /// The time at which the node is tried again (RFC 3339).
    pub until: String,
    /// True if nothing is placed there. Otherwise only the users whose workloads failed there avoid the node.
    pub everyone: bool,
    /// A summary in one line, with the way to lift it.
    pub message: String,
    /// The failures of the workloads that the caller may see, oldest first.
    pub failures: Vec<NodeFailureStatus>,
}

/// The failure of a workload on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeFailureStatus {
    /// The workload's namespace and name.
    pub workload: String,
    /// Its user, or its namespace in a fleet without sign-in.
    pub tenant: String,
    /// The time of the failure (RFC 3339).
    pub at: String,
    /// What happened.
    pub message: String,
}
