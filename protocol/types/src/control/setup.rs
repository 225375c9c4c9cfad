//! An agent's report about itself.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::autoscaling::FailedOrder;
use crate::ids::ReplicaId;

/// The facts about an agent's installation of which operators may have to be warned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct AgentSetup {
    /// The replica that has renewed its certificate; `None` if the CA has signed that.
    pub renewed_by: Option<ReplicaId>,
    /// True if its Kubernetes cluster lacks admission policies of `deploy/agent/access`, or it may not read them.
    pub lacks_policies: bool,
    /// Its current orders for nodes that have failed.
    #[n(2, default)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_orders: Vec<FailedOrder>,
    /// How full the disk of its data directory is.
    #[n(3, default)]
    #[serde(default, skip_serializing_if = "DiskState::has_room")]
    pub disk: DiskState,
    /// The transport of this connection.
    #[n(4, default)]
    #[serde(default, skip_serializing_if = "Transport::is_udp")]
    pub transport: Transport,
    /// Its other current orders on which the autoscaler has commented. Their nodes may still come.
    #[n(5, default)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delayed_orders: Vec<FailedOrder>,
}

/// The transport of the packets of an agent's QUIC connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Record)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// UDP, to the replica's own address.
    #[default]
    Udp,
    /// A WebSocket, to the address of the API.
    WebSocket,
}

impl Transport {
    /// Returns true for UDP.
    pub fn is_udp(&self) -> bool {
        *self == Self::Udp
    }
}

/// How full an agent's disk is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum DiskState {
    /// It has enough free space.
    #[default]
    HasRoom,
    /// Only its reserve is free, so long logs have stopped growing.
    Low,
    /// Even the reserve is used up.
    Full,
}

impl DiskState {
    /// Returns true if the disk has enough free space.
    pub fn has_room(&self) -> bool {
        *self == Self::HasRoom
    }
}
