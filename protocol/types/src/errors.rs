//! Failure classes of attempts.

use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

/// The party responsible for a failed attempt. Only the workload's own failures count against its
/// retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "lowercase")]
pub enum FailureClass {
    /// The program, with an exit code or an exception.
    User,
    /// The cluster, which didn't have enough free capacity after all.
    Capacity,
    /// A node, a GPU, the runtime or the agent.
    Infrastructure,
}

impl fmt::Display for FailureClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            FailureClass::User => "user",
            FailureClass::Capacity => "capacity",
            FailureClass::Infrastructure => "infrastructure",
        })
    }
}
