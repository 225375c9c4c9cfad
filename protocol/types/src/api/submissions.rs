//! The limits of a submitted list of workloads, and the response to it.

use serde::{Deserialize, Serialize};

use super::{Status, WorkloadObject};
use crate::ids::{Namespace, Uid, WorkloadName};

/// The most workloads of a list. A replica applies a list at once, and sends no heartbeats meanwhile.
pub const MAX_LIST_ITEMS: usize = 10_000;
/// The maximum size of a list as JSON or YAML, in bytes. That is twice the size of a log entry, whose
/// encoding has no field names.
pub const MAX_LIST_BYTES: usize = 8 * 1024 * 1024;

/// The response to a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubmissionResults {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `SubmissionResults`.
    pub kind: String,
    /// One result for each workload, in the order of the request.
    pub items: Vec<SubmissionResult>,
}

/// The result for one workload of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubmissionResult {
    /// Its namespace.
    pub namespace: Namespace,
    /// Its name.
    pub name: WorkloadName,
    /// The HTTP status code that it would have got alone.
    pub code: u16,
    /// Its UID, if it was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// Why it was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<Status>>,
    /// Warnings for the submitter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The workload, if the request asked for objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Box<WorkloadObject>>,
}
