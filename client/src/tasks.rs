//! The tasks of arrays.

use protocol::api::{TaskState, TaskSummary, WorkloadObject};
use protocol::ids::WorkloadKey;
use protocol::workload::IndexSet;

use crate::Cancellation;
use crate::workloads::workload_path;
use crate::{Client, ClientError, DEFAULT_PAGE_SIZE, Pages, Reply};

/// Selects tasks; by default all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskQuery {
    /// Selects those in this state.
    pub state: Option<TaskState>,
    /// Selects those with these indexes.
    pub indexes: Option<IndexSet>,
}

impl Client {
    /// Returns the selected tasks of an array or Job page by page, ordered by index.
    pub fn tasks(&self, key: &WorkloadKey, selected: &TaskQuery) -> Pages<TaskSummary> {
        let mut query = vec![];
        query.extend(selected.state.map(|state| ("state", state.to_string())));
        query.extend(selected.indexes.as_ref().map(|indexes| ("indexes", indexes.to_string())));
        // The server always sends this list in pages.
        let client = self.clone().with_page_size(if self.chunk == 0 { DEFAULT_PAGE_SIZE } else { self.chunk });
        Pages::new(client, &[&workload_path(key)[..], &["tasks"]].concat(), query)
    }

    /// Returns one task, or `None` if the workload has no such index. Its `name` works with all methods for workloads.
    pub async fn task(&self, key: &WorkloadKey, index: u32) -> Result<Option<TaskSummary>, ClientError> {
        let query = TaskQuery { state: None, indexes: Some(IndexSet::from_iter([index])) };
        Ok(self.tasks(key, &query).whole().await?.items.pop())
    }

    /// Cancels some tasks, and returns their array or Job. If `is_immediate`, they get no grace period.
    pub async fn cancel_tasks(
        &self,
        key: &WorkloadKey,
        indexes: IndexSet,
        is_immediate: bool,
    ) -> Result<Reply<WorkloadObject>, ClientError> {
        self.cancel_with(key, &Cancellation { indexes: Some(indexes), is_immediate, reason: None }).await
    }
}
