//! Capacity over time, by cluster and model.

use std::collections::{BTreeMap, BTreeSet};

use engine::accounting::KEPT_MS;
use protocol::api::history::{CapacityHistory, CapacityPoint, Gap};
use protocol::budget::DAY_MS;
use protocol::ids::UnixMs;
use redb::TableDefinition;

use crate::series::{Bucket, HOUR_MS, MINUTE_MS, RESOLUTIONS, Series, Sums};
use crate::{HistoryError, MAX_ROWS, Samples};

/// The values of [`GpuStates::values`] times ms, by cluster and model.
pub(crate) const CAPACITY: Series<2, 8> =
    Series { table: TableDefinition::new("capacity"), kept_ms: [14 * DAY_MS, KEPT_MS, KEPT_MS] };

/// The steps of answers. The shortest is taken that needs no more than [`MAX_STEPS`].
const STEPS: [u64; 6] = [MINUTE_MS, 5 * MINUTE_MS, 15 * MINUTE_MS, HOUR_MS, 6 * HOUR_MS, DAY_MS];
const MAX_STEPS: u64 = 300;

/// The GPUs of one model in one cluster, in thousandths.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GpuStates {
    /// All of them.
    pub total_milli: u64,
    /// GPUs that new work could get.
    pub free_milli: u64,
    /// GPUs that attempts hold.
    pub held_milli: u64,
    /// GPUs with a fault.
    pub unhealthy_milli: u64,
    /// GPUs that queued workloads are ready to use.
    pub demand_milli: u64,
    pub(crate) measured_milli: u64,
    pub(crate) idle_milli: u64,
    unknown_milli: u64,
}

impl GpuStates {
    /// Returns the states of GPUs that have been reported.
    pub fn reported(total_milli: u64, free_milli: u64, held_milli: u64, unhealthy_milli: u64) -> Self {
        Self { total_milli, free_milli, held_milli, unhealthy_milli, ..Self::default() }
    }

    /// The order is part of the stored format.
    fn values(&self) -> [u64; 8] {
        let Self { total_milli, free_milli, held_milli, unhealthy_milli, .. } = *self;
        let Self { demand_milli, measured_milli, idle_milli, unknown_milli, .. } = *self;
        [total_milli, free_milli, held_milli, unhealthy_milli, demand_milli, measured_milli, idle_milli, unknown_milli]
    }
}

/// The fleet at one moment.
#[derive(Debug, Clone, Default)]
pub struct CapacitySample {
    /// By cluster and model. Demand has an empty cluster, and an empty model unless it needs a certain one.
    pub gpus: BTreeMap<(String, String), GpuStates>,
    /// The clusters whose capacity is outdated or missing.
    pub silent: BTreeSet<String>,
}

/// Thousandths of a GPU, by cluster and model.
pub(crate) type Sizes = BTreeMap<(String, String), u64>;

/// Returns the mean sizes in a bucket.
pub(crate) fn sizes(bucket: &Bucket) -> Sizes {
    let name = |position: u32| bucket.names[position as usize].clone();
    let size = |values: &[u64; 8]| values[0] / bucket.covered_ms.max(1);
    bucket.rows().map(|(&[cluster, model], values)| ((name(cluster), name(model)), size(values))).collect()
}

impl CapacitySample {
    /// Adds it to the sums. A silent cluster keeps its last size, so that its GPUs are unknown instead of 0.
    pub(crate) fn add_to(mut self, sums: &mut Sums<2, 8>, sizes: &mut Sizes, ms: u64) {
        self.gpus.retain(|(cluster, _), _| !self.silent.contains(cluster));
        for (key, size) in sizes.iter().filter(|((cluster, _), _)| self.silent.contains(cluster)) {
            self.gpus
                .insert(key.clone(), GpuStates { total_milli: *size, unknown_milli: *size, ..GpuStates::default() });
        }
        for ((cluster, model), states) in &self.gpus {
            sums.add([cluster, model], states.values().map(|value| value.saturating_mul(ms)));
        }
        sums.covered_ms += ms;
        *sizes = self.gpus.into_iter().map(|(key, states)| (key, states.total_milli)).collect();
    }
}

/// A question about past capacity.
#[derive(Debug, Clone, Default)]
pub struct CapacityQuery {
    /// The start. If it equals `until`, the answer has the one step that contains it.
    pub since: UnixMs,
    /// The end.
    pub until: UnixMs,
    /// Whether each cluster has rows of its own.
    pub by_cluster: bool,
    /// Whether each model has rows of its own.
    pub by_model: bool,
    /// Only these clusters. Demand belongs to none, and is always included.
    pub clusters: Option<BTreeSet<String>>,
    /// Only this model.
    pub model: Option<String>,
}

impl Samples {
    /// Returns the mean capacity during each step of a time.
    ///
    /// # Errors
    /// The answer is too large, or the file has failed.
    pub fn capacity(&self, query: &CapacityQuery, now: UnixMs) -> Result<CapacityHistory, HistoryError> {
        let until = query.until.min(now);
        let since = query.since.max(UnixMs(now.0.saturating_sub(KEPT_MS))).min(until);
        let finest = CAPACITY.finest(since, now);
        let suits = |step: &u64| *step >= finest && step * MAX_STEPS >= until.0 - since.0;
        let step_ms = STEPS.into_iter().find(suits).unwrap_or(DAY_MS);
        let resolution = RESOLUTIONS.into_iter().rfind(|resolution| *resolution <= step_ms).unwrap_or(MINUTE_MS);
        let first = since.0 - since.0 % step_ms;
        let end = until.0.max(first + 1).next_multiple_of(step_ms);
        let mut history =
            CapacityHistory { since: UnixMs(first), until: UnixMs(end), step_ms, rows: vec![], gaps: vec![] };
        let reader = self.capacity_reader()?;
        for start in (first..end).step_by(step_ms as usize) {
            let mut step = Step::default();
            for bucket in (start..start + step_ms).step_by(resolution as usize) {
                reader.visit(resolution, bucket, |bucket| step.add(bucket, query))?;
            }
            let end = UnixMs(start + step_ms);
            match history.gaps.last_mut() {
                _ if step.covered_ms > 0 => history.rows.extend(step.points(UnixMs(start))),
                Some(gap) if gap.until.0 == start => gap.until = end,
                _ => history.gaps.push(Gap {
                    since: UnixMs(start),
                    until: end,
                    reason: "this replica has no samples".into(),
                }),
            }
            if history.rows.len() > MAX_ROWS {
                return Err(HistoryError::TooManyRows);
            }
        }
        Ok(history)
    }
}

/// The sums of one step, by group.
#[derive(Default)]
struct Step {
    covered_ms: u64,
    groups: BTreeMap<[String; 2], [f64; 8]>,
}

impl Step {
    fn add(&mut self, bucket: &Bucket, query: &CapacityQuery) {
        self.covered_ms += bucket.covered_ms;
        for (key, values) in bucket.rows::<2, 8>() {
            let [cluster, model] = key.map(|name| bucket.names[name as usize].as_str());
            let has_cluster = cluster.is_empty() || query.clusters.as_ref().is_none_or(|only| only.contains(cluster));
            if has_cluster && query.model.as_deref().is_none_or(|only| only == model) {
                let group = [(query.by_cluster, cluster), (query.by_model, model)];
                let sums = self
                    .groups
                    .entry(group.map(|(is_kept, name)| if is_kept { name } else { "" }.to_owned()))
                    .or_default();
                sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += *value as f64);
            }
        }
    }

    fn points(self, at: UnixMs) -> impl Iterator<Item = CapacityPoint> {
        self.groups.into_iter().map(move |(group, sums)| {
            let [cluster, model] = group.map(|name| Some(name).filter(|name| !name.is_empty()));
            let means = sums.map(|sum| (sum / self.covered_ms as f64).round() / 1000.0);
            let [total, free, held, unhealthy, unmet_demand, measured, idle, unknown] = means;
            let known = |value: f64| (unknown == 0.0 || unknown < total).then_some(value);
            let idle = known(idle).filter(|_| measured > 0.0 || held == 0.0);
            let [free, held, unhealthy] = [free, held, unhealthy].map(known);
            CapacityPoint { at, cluster, model, total, free, held, idle, unhealthy, unknown, unmet_demand }
        })
    }
}
