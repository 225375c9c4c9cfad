//! What an agent serves at `/status`, and `tidewater doctor` reads. The port has no sign-in, so nothing here may be
//! secret. The two may be of different releases, so new fields need defaults.

use protocol::ids::{ClusterName, ReplicaId, UnixMs};
use protocol::workload::Framework;
use serde::{Deserialize, Serialize};

/// The status of one replica of an agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentStatus {
    pub cluster: ClusterName,
    pub version: String,
    /// False for a standby.
    pub active: bool,
    /// Whether its main loop has stopped.
    pub stuck: bool,
    /// The time on its clock.
    pub now: UnixMs,
    pub certificate_expires: Option<UnixMs>,
    pub coordinators: Vec<LinkStatus>,
    /// The frameworks that its cluster should run, but couldn't when it became active.
    pub missing_frameworks: Vec<Framework>,
    /// The label patterns of each `[[gpu-model]]` in its fleet file.
    pub gpu_model_labels: Vec<Vec<(String, String)>>,
    /// The number of connected node roles.
    pub nodes_connected: usize,
}

/// The connection to a coordinator replica. During the first attempt, it is neither connected nor has a fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkStatus {
    pub replica: ReplicaId,
    pub address: String,
    pub connected: bool,
    pub fault: Option<LinkFault>,
}

/// The reason why there is no connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkFault {
    /// Its kind, such as `no-answer`.
    pub cause: String,
    pub problem: String,
    pub remedy: String,
}
