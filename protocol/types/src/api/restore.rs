//! What is in doubt after a restore from a backup.

use serde::{Deserialize, Serialize};

use crate::control::AttemptState;
use crate::ids::{AttemptNumber, ClusterName, LogIndex, Uid, UnixMs, WorkloadKey};
use crate::lifecycle::Phase;

/// The open questions after a restore, for users and programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// When the backup ends. Later changes are lost, except for what agents know.
    pub as_of: UnixMs,
    /// The last log entry in the backup.
    pub index: LogIndex,
    /// Clusters whose agents have not joined since.
    pub unheard: Vec<ClusterName>,
    /// Workloads that may have run since.
    pub in_doubt: Vec<InDoubtWorkload>,
    /// Attempts of workloads that are not in the backup.
    pub unknown: Vec<UnknownAttempt>,
}

/// A workload of the backup that may have run since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InDoubtWorkload {
    /// Its name.
    pub workload: WorkloadKey,
    /// Its ID.
    pub uid: Uid,
    /// Its phase.
    pub phase: Phase,
    /// The cluster of its live attempt, if it has one in the backup.
    pub cluster: Option<ClusterName>,
}

/// An attempt whose workload is not in the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnknownAttempt {
    /// The workload's ID.
    pub uid: Uid,
    /// The number of the attempt.
    pub attempt: AttemptNumber,
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its state.
    pub state: AttemptState,
}
