//! Failed stages of pipelines, and their reruns.

use std::fmt;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{Uid, WorkloadName};
use crate::workload::SpecChanges;

/// The annotation of a workload whose name a rerun has taken. Its value is that name.
pub const REPLACED_ANNOTATION: &str = "tidewater.dev/replaced-by";

/// A workload that has ended without the success that others wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedDependency {
    /// Its name, in the same namespace.
    pub workload: WorkloadName,
    /// True if it was cancelled, and false if it has failed.
    pub cancelled: bool,
}

impl fmt::Display for FailedDependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "its dependency {} {}", self.workload, if self.cancelled { "was cancelled" } else { "failed" })
    }
}

/// The body of `POST …/copy`, which submits an ended workload again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CopyRequest {
    /// The differences between the workload and its copy.
    pub changes: SpecChanges,
    /// True if the copy takes the name of the failed or cancelled workload, whose record gets another one.
    pub replace: bool,
    /// The UID of the copy. It makes the request safe to repeat.
    pub uid: Option<Uid>,
}
