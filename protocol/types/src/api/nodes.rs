//! The nodes of the whole fleet, as operators see them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::CordonStatus;
use crate::ids::{ClusterName, NodeName, Zone};
use crate::sku::Sku;

/// A node, and whatever keeps it out of service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FleetNode {
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its name.
    pub name: NodeName,
    /// Its GPU model.
    pub sku: Option<Sku>,
    /// Its zone, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// Its network domains by level.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub domains: std::collections::BTreeMap<String, String>,
    /// The number of its GPUs.
    pub gpus: u64,
    /// The number of live attempts with members on it.
    pub running: u64,
    /// The non-preemptible workloads among those, as far as the caller may see them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub non_preemptible: Vec<String>,
    /// Empty if it is ready.
    pub conditions: Vec<NodeCondition>,
    /// Its cordon with the progress of its drain, if an operator has set one in Tidewater.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordon: Option<CordonStatus>,
}

/// A reason why a node, or a part of it, is out of service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCondition {
    /// Its kind.
    #[serde(rename = "type")]
    pub kind: NodeConditionKind,
    /// The details. May be empty for a cordon.
    pub reason: String,
    /// When it began (RFC 3339). For what agents report, when the responding replica first saw it.
    pub since: String,
}

/// The kinds of [`NodeCondition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeConditionKind {
    /// It is not ready, its readings have stopped, or it has sick or ghost GPUs.
    Unhealthy,
    /// Its cluster is lost, or sends no data.
    Unreachable,
    /// Different workloads failed there recently.
    Quarantined,
    /// It is cordoned in Kubernetes.
    Unschedulable,
    /// It is cordoned in Tidewater.
    Cordoned,
    /// It is cordoned, and its workloads are being moved away.
    Draining,
    /// It is cordoned, and its workloads are gone.
    Drained,
    /// It has left its cluster, and only its cordon remains.
    Gone,
    /// A kind of a later release.
    #[serde(other)]
    Other,
}

impl fmt::Display for NodeConditionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
