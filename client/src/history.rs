//! Questions about the past: usage, budgets, capacity over time, and the GPUs of workloads.

use protocol::api::history::{BudgetStatus, CapacityHistory, Dimension, GpuHistory, GpuHolder, UsageReport};
use protocol::ids::WorkloadKey;

use crate::{ByteStream, Client, ClientError, ROOT};

/// Selects usage or past capacity. All fields are optional. Times are either how long ago, such as `30d`, or dates,
/// such as `2026-12-01` or `2026-12-01T14:30+01:00`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The start.
    pub since: Option<String>,
    /// The end.
    pub until: Option<String>,
    /// A single moment, for capacity.
    pub at: Option<String>,
    /// The dimensions of the rows.
    pub by: Vec<Dimension>,
    /// Only rows with these names.
    pub only: Vec<(Dimension, String)>,
    /// Only the capacity of this region.
    pub region: Option<String>,
}

impl HistoryQuery {
    fn parameters(&self, format: &str) -> Vec<(&'static str, String)> {
        let by = (!self.by.is_empty()).then(|| self.by.iter().map(|by| by.name()).collect::<Vec<_>>().join(","));
        let optional =
            [("since", &self.since), ("until", &self.until), ("at", &self.at), ("region", &self.region), ("by", &by)];
        let given = optional.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)));
        let only = self.only.iter().map(|(dimension, name)| (dimension.name(), name.clone()));
        given.chain(only).chain([("format", format.to_owned())]).collect()
    }
}

impl Client {
    /// Returns what was used, by default in the last 30 days and by pool.
    pub async fn usage(&self, query: &HistoryQuery) -> Result<UsageReport, ClientError> {
        self.read(&["usage"], &query.parameters("json")).await
    }

    /// Returns the same as CSV.
    pub async fn usage_csv(&self, query: &HistoryQuery) -> Result<ByteStream, ClientError> {
        self.open(&["usage"], &query.parameters("csv")).await
    }

    /// Returns past capacity, by default that of the last 7 days by model.
    pub async fn capacity_history(&self, query: &HistoryQuery) -> Result<CapacityHistory, ClientError> {
        self.read(&["capacity", "history"], &query.parameters("json")).await
    }

    /// Returns the same as CSV.
    pub async fn capacity_history_csv(&self, query: &HistoryQuery) -> Result<ByteStream, ClientError> {
        self.open(&["capacity", "history"], &query.parameters("csv")).await
    }

    /// Returns the budgets with their use in the current period.
    pub async fn budgets(&self) -> Result<Vec<BudgetStatus>, ClientError> {
        self.read(&["budgets"], &[]).await
    }

    /// Returns the workloads that hold GPUs, those with the most idle ones first.
    pub async fn gpu_holders(&self) -> Result<Vec<GpuHolder>, ClientError> {
        self.read(&["top"], &[]).await
    }

    /// Returns the activity and memory of each GPU of an attempt, by default of the last one.
    pub async fn gpus(&self, key: &WorkloadKey, attempt: Option<u32>) -> Result<GpuHistory, ClientError> {
        let path = [ROOT, &["namespaces", key.namespace.as_str(), "workloads", key.name.as_str(), "gpus"]].concat();
        self.read(&path, &Vec::from_iter(attempt.map(|number| ("attempt", number.to_string())))).await
    }

    /// Returns the events of an attempt's pods as lines of text, by default those of the last attempt.
    pub async fn pod_events(&self, key: &WorkloadKey, attempt: Option<u32>) -> Result<ByteStream, ClientError> {
        let mut query = vec![("events", "true".to_owned()), ("timestamps", "true".to_owned())];
        query.extend(attempt.map(|number| ("attempt", number.to_string())));
        self.open(&["logs", key.namespace.as_str(), key.name.as_str()], &query).await
    }
}
