//! Events of the audit log.

use serde::{Deserialize, Serialize};

/// A line of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditEvent {
    /// The time of the request, in RFC 3339 with milliseconds.
    pub time: String,
    /// The user; empty if the credential was missing or invalid.
    pub user: String,
    /// The creator, if the user is a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// The name that workloads show as their submitter, if the user is a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<String>,
    /// The client's IP address.
    pub source: String,
    /// The action, such as `cancel workloads`.
    pub action: String,
    /// Its object.
    pub object: String,
    /// `succeeded`, `refused`, `failed`, `dry run`, or `unknown` if it may still have taken effect.
    pub outcome: String,
    /// The HTTP status.
    pub code: u16,
    /// The reason for a refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
