//! The status of a schedule.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::WorkloadName;

/// The state of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleStatus {
    /// The first tick that has no run yet, unless it is held or has ended. That is in the past while an earlier run blocks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_tick: Option<String>,
    /// The latest tick that got a run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_tick: Option<String>,
    /// When a run last succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<String>,
    /// The runs whose records exist, oldest first.
    pub runs: Vec<RunStatus>,
}

/// A run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunStatus {
    /// The name of its workload.
    pub name: WorkloadName,
    /// The time for which it was scheduled.
    pub tick: String,
    /// The phase in which it ended, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
}
