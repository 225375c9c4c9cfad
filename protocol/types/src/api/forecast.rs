//! Forecasts of when a workload starts.

use serde::{Deserialize, Serialize};

use super::reasons::Basis;
use crate::ids::{ClusterName, UnixMs};

/// When a workload is expected to start, and what that is based on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forecast {
    /// When it is expected to be placed; `None` if that is unknown, or if it is placed already.
    pub at: Option<UnixMs>,
    /// The cluster.
    pub cluster: Option<ClusterName>,
    /// How many attempts are assumed to end before.
    pub ends: u64,
    /// The last of these ends, the latest first; at most 16.
    pub after: Vec<Ended>,
    /// Workloads that are preempted for it before; at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gives: Vec<String>,
    /// How many attempts run then without an expected end.
    pub endless: u64,
    /// The forecast in one sentence.
    pub text: String,
}

/// An end that a forecast is based on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ended {
    /// The workload.
    pub workload: String,
    /// When it ends.
    pub at: UnixMs,
    /// The basis of the estimate.
    pub basis: Basis,
}

impl Forecast {
    /// Returns the forecast for a workload that does not wait. The text describes its state.
    pub fn of_none(text: String) -> Self {
        Self { at: None, cluster: None, ends: 0, after: vec![], gives: vec![], endless: 0, text }
    }
}
