//! The tasks of an array, or of a Job whose remaining indexes run by themselves.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reasons::Grouped;
use crate::ids::{ClusterName, Uid, WorkloadName};
use crate::workload::{IndexSet, Parameters, SpecChanges};

/// The state of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskState {
    /// It waits for its turn, for capacity or for a retry.
    Queued,
    /// It has a live attempt.
    Running,
    /// It has succeeded.
    Succeeded,
    /// It has failed, and is not retried.
    Failed,
    /// It was cancelled.
    Cancelled,
}

impl TaskState {
    /// All states.
    pub const ALL: [Self; 5] = [Self::Queued, Self::Running, Self::Succeeded, Self::Failed, Self::Cancelled];
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A text that names no [`TaskState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write queued, running, succeeded, failed or cancelled")]
pub struct BadTaskState;

impl FromStr for TaskState {
    type Err = BadTaskState;

    fn from_str(text: &str) -> Result<Self, BadTaskState> {
        Self::ALL.into_iter().find(|state| state.to_string().eq_ignore_ascii_case(text)).ok_or(BadTaskState)
    }
}

/// The number of a workload's tasks in each state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TasksStatus {
    /// All tasks.
    pub total: u32,
    /// Tasks that wait for their turn, for capacity or for a retry.
    pub queued: u32,
    /// Tasks with a live attempt.
    pub running: u32,
    /// Tasks that have succeeded.
    pub succeeded: u32,
    /// Tasks that have failed, and are not retried.
    pub failed: u32,
    /// Tasks that were cancelled.
    pub cancelled: u32,
    /// The first 32 ranges of failed indexes. The subresource `tasks` lists all.
    #[serde(default, skip_serializing_if = "IndexSet::is_empty")]
    pub first_failed_indexes: IndexSet,
}

impl TasksStatus {
    /// Returns the number of tasks in a state.
    pub fn count(&self, state: TaskState) -> u32 {
        match state {
            TaskState::Queued => self.queued,
            TaskState::Running => self.running,
            TaskState::Succeeded => self.succeeded,
            TaskState::Failed => self.failed,
            TaskState::Cancelled => self.cancelled,
        }
    }
}

impl fmt::Display for TasksStatus {
    /// Formats it like `12 of 100 tasks succeeded, 1 failed, 87 queued`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.total == 1 { "task" } else { "tasks" };
        write!(f, "{} of {} {noun} succeeded", Grouped(self.succeeded.into()), Grouped(self.total.into()))?;
        [(self.failed, "failed"), (self.cancelled, "cancelled"), (self.running, "running"), (self.queued, "queued")]
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .try_for_each(|(count, state)| write!(f, ", {} {state}", Grouped(count.into())))
    }
}

/// The place of a task in its array or Job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskOf {
    /// The array or Job.
    pub workload: WorkloadName,
    /// The task's index.
    pub index: u32,
    /// The task's variables from `spec.array.parameters`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    pub parameters: Parameters,
    /// The git commit of the task's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// The progress of a Job, over all its attempts and tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CompletionsStatus {
    /// The number of pods that must succeed.
    pub total: u32,
    /// The number of pods that have succeeded.
    pub succeeded: u32,
    /// True if its pods have indexes.
    pub indexed: bool,
}

/// An item of the list of tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskSummary {
    /// Its index.
    pub index: u32,
    /// Its state.
    pub state: TaskState,
    /// The workload that runs it. There is none before its turn, or if it ended within an attempt of its Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<WorkloadName>,
    /// The number of its last attempt, or of the Job's attempt in which it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// The cluster of that attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// Its exit code, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The reason for its state, in one sentence.
    pub message: String,
    /// The task's variables from `spec.array.parameters`.
    #[serde(default, skip_serializing_if = "Parameters::is_empty")]
    pub parameters: Parameters,
}

/// The body of `POST …/rerun`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct RerunRequest {
    /// Selects the failed and cancelled tasks among these. By default, all failed tasks run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub indexes: Option<IndexSet>,
    /// A UUID that makes the request safe to repeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<Uid>,
    /// Corrections for these tasks. They add to those of earlier reruns.
    #[serde(skip_serializing_if = "SpecChanges::is_empty")]
    pub changes: SpecChanges,
}

/// The response to a [`RerunRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RerunResult {
    /// The number of tasks that run again.
    pub tasks: u32,
}

/// The body of `POST …/tasks/cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CancelTasksRequest {
    /// The tasks. Those that have ended stay as they are.
    pub indexes: IndexSet,
}
