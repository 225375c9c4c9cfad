//! The progress of an upgrade.

use serde::{Deserialize, Serialize};

use crate::ids::ReplicaId;

/// The releases and the feature level of the federation (`GET /upgrade`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The current feature level.
    pub feature_level: u16,
    /// The highest level that any replica supports, if it is above the current one. `POST /upgrade`
    /// switches to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_feature_level: Option<u16>,
    /// The obstacle to that, and how to resolve it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<String>,
    /// All coordinator replicas.
    pub replicas: Vec<ReplicaRelease>,
}

/// The release of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaRelease {
    /// The replica.
    pub id: ReplicaId,
    /// Its version. `None` if it hasn't reported one for some seconds.
    pub version: Option<String>,
    /// The highest feature level that it supports.
    pub feature_level: Option<u16>,
}
