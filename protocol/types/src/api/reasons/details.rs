//! The details of a wait that released clients don't know.

use serde::{Deserialize, Serialize};

use crate::ids::UnixMs;

/// A further rule that decides when a workload starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum WaitDetail {
    /// It exceeds its pool's entitlement, and gets a turn if nothing changes.
    Turn {
        /// When workloads are preempted for it.
        at: UnixMs,
    },
    /// It would fit on earmarked nodes, but be stopped there before it could finish or save.
    CannotSave,
    /// The healthy nodes of its failed attempt are earmarked for it.
    KeepsNodes {
        /// When the earmark ends.
        until: UnixMs,
    },
    /// Non-preemptible workloads have GPUs on nodes that it needs.
    NonPreemptible {
        /// The first of these workloads.
        workloads: Vec<String>,
    },
    /// A rule of a later release.
    #[serde(other)]
    Unknown,
}
