//! The upkeep of a federation: its retention, and warnings about what runs out.

use serde::{Deserialize, Serialize};

use crate::resources::Span;

/// How long the records of ended workloads are kept (`/retention`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// The time after a workload's end; `null` keeps records for ever. It is required, so that a misspelling fails.
    #[serde(deserialize_with = "Option::deserialize")]
    pub period: Option<Span>,
}

/// A warning that something will soon expire or be full (`GET /warnings`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpkeepWarning {
    /// Its kind, such as `issuer` or `disk`.
    pub topic: String,
    /// The problem and its remedy.
    pub message: String,
}
