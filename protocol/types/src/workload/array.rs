//! Arrays: many independent tasks with one specification.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::Parameters;
use super::{IndexSet, NativeManifest, RESTART_ANNOTATION, Restart, RetrySpec, RunPolicy, WorkloadSpec};
use crate::ids::{Uid, WorkloadName};

/// The largest number of tasks in an array.
pub const MAX_TASKS: u32 = 100_000;
/// The most ranges in which they may be written. Every event of a watch repeats them.
const MAX_RANGES: usize = 10_000;

/// Runs a workload once for each index. Each task is placed, retried and logged by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArraySpec {
    /// The indexes of the tasks, such as `0-9999` or `1,3,10-19`.
    pub indexes: IndexSet,
    /// The largest number of tasks that run at the same time. By default only quota and capacity limit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallelism: Option<u32>,
    /// Once this many tasks have failed, no further task starts. Those that run may finish.
    #[n(2, default, level = 8)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<u32>,
    /// A set of variables for each task: the first for index 0, the second for index 1, and so on.
    #[n(3, default, critical, level = 8)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameters: Arc<Vec<Parameters>>,
}

impl From<IndexSet> for ArraySpec {
    fn from(indexes: IndexSet) -> Self {
        Self { indexes, parallelism: None, max_failed: None, parameters: Arc::default() }
    }
}

/// Identifies a task of an array, or an index of a Job that runs by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// The name of the array or Job.
    pub parent: WorkloadName,
    /// Its UID.
    pub parent_uid: Uid,
    /// The task's index.
    pub index: u32,
    /// The number of the parent's indexes.
    pub count: u32,
    /// True if it is one pod of a Job. Otherwise it runs the whole specification.
    pub is_job_index: bool,
}

impl WorkloadSpec {
    /// Returns the specification of its tasks: those of its array, or else single indexes of its Job.
    pub fn for_tasks(&self) -> Self {
        let mut spec = Self { array: None, ttl_after_finished: None, is_of_task: true, ..self.clone() };
        if self.array.is_none() {
            // These apply to the Job as a whole.
            spec.retries = RetrySpec::default();
            spec.time_limit = None;
            spec.run_policy_mut().into_iter().for_each(|policy| policy.deadline = None);
            spec.continue_job(1);
        }
        spec
    }

    /// Sets the gang of a Job that continues earlier attempts, which not all agents can do. Its manifest stays as written.
    pub fn continue_job(&mut self, members: u32) {
        let Some(gang) = self.manifest.as_mut().and_then(NativeManifest::gang_mut) else { return };
        gang.groups.iter_mut().for_each(|group| group.count = members);
        gang.policy.iter_mut().for_each(|policy| policy.needs_support = true);
    }

    fn run_policy_mut(&mut self) -> Option<&mut RunPolicy> {
        self.manifest.as_mut()?.gang_mut()?.policy.as_deref_mut()
    }

    pub(super) fn check_array(&self, bad: &mut impl FnMut(String, String)) {
        let Some(array) = &self.array else { return };
        match array.indexes.len() {
            0 => bad("spec.array.indexes".into(), "it is empty: write indexes such as 0-99".into()),
            1..=MAX_TASKS if array.indexes.ranges().count() > MAX_RANGES => {
                let problem = format!(
                    "more than {MAX_RANGES} separate ranges: use consecutive indexes, and map them in the program"
                );
                bad("spec.array.indexes".into(), problem);
            }
            1..=MAX_TASKS => {}
            tasks => bad(
                "spec.array.indexes".into(),
                format!("{tasks} tasks; at most {MAX_TASKS} are allowed: submit several arrays"),
            ),
        }
        array.check_parameters(bad);
        if array.parallelism == Some(0) {
            bad("spec.array.parallelism".into(), "it is 0: set how many tasks may run at once, or leave it out".into());
        }
        if array.max_failed == Some(0) {
            bad("spec.array.maxFailed".into(), "it is 0: write 1 to stop at the first failed task".into());
        }
        let has_own_tasks = |policy: &RunPolicy| {
            policy.restart == Restart::Independent && policy.is_indexed && policy.completions > Some(1)
        };
        if self.run_policy().is_some_and(has_own_tasks) {
            let problem = format!(
                "the Job has independent indexes of its own: set its completions to 1 and give each piece of work an index of \
                 the array, set completionMode: NonIndexed, or annotate it with {RESTART_ANNOTATION}: together"
            );
            bad("spec.array".into(), problem);
        }
    }
}
