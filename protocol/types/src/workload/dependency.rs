//! The workloads that another one waits for.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::is_default;
use crate::ids::WorkloadName;
use crate::lifecycle::Phase;

/// A workload that must end first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// Its name, in the same namespace.
    pub workload: WorkloadName,
    /// The outcome that it must have: `success`, which is the default, or `any`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[n(1, default, level = 8)]
    pub outcome: AwaitedOutcome,
}

/// The outcome that meets a dependency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AwaitedOutcome {
    /// The workload has succeeded.
    #[default]
    Success,
    /// The workload has succeeded, failed or been cancelled.
    Any,
}

impl Dependency {
    /// Returns a dependency on the success of a workload.
    pub fn on_success(workload: WorkloadName) -> Self {
        Self { workload, outcome: AwaitedOutcome::Success }
    }

    /// Returns true if the wait is over once the workload has this phase.
    pub fn is_met_by(&self, phase: Phase) -> bool {
        match self.outcome {
            AwaitedOutcome::Success => phase == Phase::Succeeded,
            AwaitedOutcome::Any => phase.is_terminal(),
        }
    }
}
