//! Answers about the past: usage, capacity, the GPUs of a workload, and budgets. Unknown values are `null`, never 0.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::budget::{Period, Unit};
use crate::ids::{AttemptNumber, ClusterName, NodeName, PoolName, UnixMs, WorkloadKey};
use crate::resources::Money;

/// A property by which rows are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Dimension {
    /// The month in UTC, as `2026-12`.
    Month,
    /// The day in UTC, as `2026-12-30`.
    Day,
    /// The pool.
    Pool,
    /// The namespace.
    Namespace,
    /// The user, or the namespace in a fleet without sign-in.
    User,
    /// The cluster.
    Cluster,
    /// The GPU model.
    Model,
}

impl Dimension {
    /// All dimensions.
    pub const ALL: [Self; 7] =
        [Self::Month, Self::Day, Self::Pool, Self::Namespace, Self::User, Self::Cluster, Self::Model];

    /// Returns its name in parameters and columns.
    pub fn name(self) -> &'static str {
        match self {
            Self::Month => "month",
            Self::Day => "day",
            Self::Pool => "pool",
            Self::Namespace => "namespace",
            Self::User => "user",
            Self::Cluster => "cluster",
            Self::Model => "model",
        }
    }
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A text that names no [`Dimension`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("write pool, user, namespace, cluster, model, day or month")]
pub struct BadDimension;

impl FromStr for Dimension {
    type Err = BadDimension;

    fn from_str(text: &str) -> Result<Self, BadDimension> {
        Self::ALL.into_iter().find(|dimension| dimension.name() == text).ok_or(BadDimension)
    }
}

/// A time for which nothing is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// Its start.
    pub since: UnixMs,
    /// Its end.
    pub until: UnixMs,
    /// The cause, for people.
    pub reason: String,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown from {} to {}: {}", self.since.date(), self.until.date(), self.reason)
    }
}

/// The answer to `GET /usage`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    /// The start of the time that it covers.
    pub since: UnixMs,
    /// The end of that time.
    pub until: UnixMs,
    /// The dimensions of its rows.
    pub by: Vec<Dimension>,
    /// The groups that have used anything, in the order of their names.
    pub rows: Vec<UsageRow>,
    /// All rows together. `None` if the whole time is unknown.
    pub total: Option<Usage>,
    /// The times whose usage is missing from the figures.
    pub gaps: Vec<Gap>,
}

/// The usage of one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageRow {
    /// Its name in each dimension. Work without GPUs has an empty model.
    pub group: BTreeMap<Dimension, String>,
    /// Its figures.
    #[serde(flatten)]
    pub usage: Usage,
}

/// The usage of some attempts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// The GPU-hours that they held, from their bindings to their confirmed ends.
    pub gpu_hours: f64,
    /// The part that was measured to be active.
    pub active_gpu_hours: Option<f64>,
    /// The part that was measured to be idle.
    pub idle_gpu_hours: Option<f64>,
    /// The part that was not measured.
    pub unmeasured_gpu_hours: f64,
    /// The part that belongs to attempts which were preempted, drained or put on hold.
    pub preempted_gpu_hours: f64,
    /// The part that belongs to attempts which failed.
    pub failed_gpu_hours: f64,
    /// The cost of the GPUs that had a price, at the prices of that time.
    pub cost: Option<f64>,
    /// The GPU-hours that had no price.
    pub unpriced_gpu_hours: f64,
    /// The number of attempts that were bound.
    pub starts: u64,
    /// The median of their waits in the queue.
    pub wait_p50_seconds: Option<f64>,
    /// The 95th percentile of their waits.
    pub wait_p95_seconds: Option<f64>,
    /// The hours of attempts that were found after a restore. Their GPUs are unknown, and missing from the other figures.
    pub unsized_attempt_hours: f64,
}

/// The answer to `GET /capacity/history`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CapacityHistory {
    /// The start of the first step.
    pub since: UnixMs,
    /// The end of the last step.
    pub until: UnixMs,
    /// The length of a step.
    pub step_ms: u64,
    /// The groups of each step that has samples, by time.
    pub rows: Vec<CapacityPoint>,
    /// The steps without samples.
    pub gaps: Vec<Gap>,
}

/// The mean numbers of GPUs during one step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CapacityPoint {
    /// The start of the step.
    pub at: UnixMs,
    /// The cluster, if rows are grouped by it. Demand has none.
    pub cluster: Option<String>,
    /// The model, if rows are grouped by it. Demand that accepts several has none.
    pub model: Option<String>,
    /// All GPUs.
    pub total: f64,
    /// GPUs that new work could get.
    pub free: Option<f64>,
    /// GPUs that attempts held.
    pub held: Option<f64>,
    /// The held ones that were measured to be idle.
    pub idle: Option<f64>,
    /// GPUs with a fault.
    pub unhealthy: Option<f64>,
    /// GPUs of clusters that did not report. They are only part of `total`.
    pub unknown: f64,
    /// GPUs that queued workloads were ready to use.
    pub unmet_demand: f64,
}

/// The answer to `GET …/workloads/NAME/gpus`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GpuHistory {
    /// The attempt.
    pub attempt: AttemptNumber,
    /// The start of the first step.
    pub since: UnixMs,
    /// The length of a step. It grows with the attempt's age.
    pub step_ms: u64,
    /// Its measured devices, by node and index.
    pub gpus: Vec<GpuSeries>,
}

/// The readings of one device, step by step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GpuSeries {
    /// Its node.
    pub node: NodeName,
    /// Its index there.
    pub device: u16,
    /// The mean activity.
    pub activity_percent: Vec<Option<u8>>,
    /// The most used memory.
    pub memory_used_mib: Vec<Option<u32>>,
}

impl GpuSeries {
    /// Returns the mean of the known activities.
    pub fn mean_percent(&self) -> Option<u32> {
        let known = self.activity_percent.iter().flatten();
        known.clone().map(|percent| u32::from(*percent)).sum::<u32>().checked_div(known.count() as u32)
    }

    /// Returns the most memory that it has used.
    pub fn peak_mib(&self) -> Option<u32> {
        self.memory_used_mib.iter().flatten().copied().max()
    }
}

/// A running workload in the answer to `GET /top`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GpuHolder {
    /// The workload.
    pub workload: WorkloadKey,
    /// Its pool.
    pub pool: PoolName,
    /// Its user.
    pub user: String,
    /// Its cluster.
    pub cluster: ClusterName,
    /// The GPUs that it holds.
    pub gpus: f64,
    /// How many of them are measured.
    pub measured_gpus: f64,
    /// How many of those are idle.
    pub idle_gpus: Option<f64>,
    /// Their mean activity.
    pub activity_percent: Option<u8>,
    /// The most memory that is in use on one of them.
    pub memory_used_mib: Option<u32>,
    /// For how long all of them have been idle, as far as this replica has seen.
    pub idle_ms: Option<u64>,
}

/// How much of a budget is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, record::Record)]
#[serde(rename_all = "camelCase")]
pub enum BudgetState {
    /// Less than its `warnPercent`.
    Ok,
    /// At least that.
    Warning,
    /// All of it, so new work waits.
    Exhausted,
}

/// A budget with its use in the current period, in the answer to `GET /budgets`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetStatus {
    /// Its pool.
    pub pool: PoolName,
    /// Its user. `*` stands for those who have not used it yet.
    pub user: Option<String>,
    /// Its period.
    pub period: Period,
    /// The quantity that it counts.
    pub unit: Unit,
    /// Its amount.
    pub limit: f64,
    /// The amount that is used.
    pub used: f64,
    /// The consequence.
    pub state: BudgetState,
    /// The start of the next period.
    pub renews_at: UnixMs,
}

/// Names a budget in a sentence.
pub fn describe_budget(pool: &PoolName, user: Option<&str>, period: Period, unit: Unit, limit_milli: u64) -> String {
    let amount = match unit {
        Unit::GpuHours => format!("{} GPU-hours", limit_milli / 1000),
        Unit::Cost => format!("{} in cost", Money(limit_milli)),
    };
    let owner = user.map_or_else(|| format!("pool {pool}"), |user| format!("user {user} in pool {pool}"));
    format!("the budget of {owner} ({amount} a {period})")
}
