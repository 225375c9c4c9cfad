//! A summary of a run.

use std::collections::BTreeMap;

use super::{Trace, WaitsResult};

/// The shortest run time that counts for slowdowns, in ms.
const BOUND_MS: u64 = 600_000;

/// A summary of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    /// The mean wait in s.
    pub mean_wait_s: f64,
    /// The mean wait in s, in which each job counts once for each of its GPUs.
    pub weighted_wait_s: f64,
    /// The median wait in s.
    pub median_wait_s: f64,
    /// The 99th percentile of the waits in s.
    pub p99_wait_s: f64,
    /// The mean of (wait + run time) / max(run time, 10 minutes), at least 1.
    pub mean_slowdown: f64,
    /// The mean time from arrival to end, in s.
    pub mean_completion_s: f64,
    /// The used part of all GPU time until the last arrival, in percent.
    pub used_percent: f64,
    /// The number of preempted attempts.
    pub preemptions: u64,
    /// The GPU time that was lost by preemption, in GPU-hours.
    pub lost_gpu_hours: f64,
    /// The same by the reason for the preemption.
    pub lost_by_reason: BTreeMap<&'static str, f64>,
    /// The number of jobs that never ended.
    pub unfinished_jobs: usize,
    /// The pool with the smallest GPU time relative to its entitlement, and that ratio.
    pub least_pool: Option<(String, f64)>,
    /// The smallest ratio if only time within the entitlement at each moment counts.
    pub least_kept: Option<f64>,
}

fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (mut sum, mut count) = (0.0, 0u64);
    values.for_each(|v| (sum, count) = (sum + v, count + 1));
    if count == 0 { 0.0 } else { sum / count as f64 }
}

impl Summary {
    /// Summarizes a run.
    pub fn of(trace: &Trace, outcome: &WaitsResult) -> Self {
        let mut waits: Vec<u64> = outcome.done.iter().map(|d| d.wait_ms).collect();
        waits.sort_unstable();
        let at = |part: f64| waits.get(((waits.len() as f64 * part) as usize).min(waits.len().saturating_sub(1)));
        let seconds = |ms: u64| ms as f64 / 1000.0;
        let completion = |d: &super::JobResult| d.ended_ms - trace.jobs[d.job].arrival_ms;
        let slowdown = |d: &super::JobResult| {
            let bound = trace.jobs[d.job].duration_ms.max(BOUND_MS) as f64;
            (completion(d) as f64 / bound).max(1.0)
        };
        let part = |t: &super::PoolTime, had: f64| if t.entitled > 0.0 { had / t.entitled } else { 1.0 };
        let least = outcome.pools.iter().map(|(name, t)| (name.clone(), part(t, t.held)));
        let gpus = |d: &super::JobResult| f64::from(trace.jobs[d.job].gpus);
        let mean_gpus = mean(outcome.done.iter().map(gpus)).max(1.0);
        Self {
            mean_wait_s: mean(waits.iter().map(|w| seconds(*w))),
            weighted_wait_s: mean(outcome.done.iter().map(|d| seconds(d.wait_ms) * gpus(d))) / mean_gpus,
            median_wait_s: at(0.5).map_or(0.0, |w| seconds(*w)),
            p99_wait_s: at(0.99).map_or(0.0, |w| seconds(*w)),
            mean_slowdown: mean(outcome.done.iter().map(slowdown)),
            mean_completion_s: mean(outcome.done.iter().map(|d| seconds(completion(d)))),
            used_percent: outcome.used_percent,
            preemptions: outcome.preemptions,
            lost_gpu_hours: outcome.lost_gpu_hours,
            lost_by_reason: outcome.lost_by_reason.clone(),
            unfinished_jobs: trace.jobs.len() - outcome.done.len(),
            least_pool: least.min_by(|a, b| a.1.total_cmp(&b.1)),
            least_kept: outcome.pools.values().map(|t| part(t, t.kept)).min_by(f64::total_cmp),
        }
    }
}

/// Returns the mean wait in s and the number of jobs, by a key of the jobs.
fn by<K: Ord>(trace: &Trace, outcome: &WaitsResult, key: impl Fn(&crate::trace::Job) -> K) -> BTreeMap<K, (f64, u64)> {
    let mut sums: BTreeMap<K, (f64, u64)> = BTreeMap::new();
    for done in &outcome.done {
        let sum = sums.entry(key(&trace.jobs[done.job])).or_default();
        *sum = (sum.0 + done.wait_ms as f64 / 1000.0, sum.1 + 1);
    }
    sums.into_iter().map(|(key, (sum, count))| (key, (sum / count as f64, count))).collect()
}

/// Returns the mean wait in s and the number of jobs, by pool.
pub fn by_pool(trace: &Trace, outcome: &WaitsResult) -> BTreeMap<String, (f64, u64)> {
    by(trace, outcome, |job| job.pool.clone())
}

/// Returns the mean wait in s and the number of jobs, by their GPUs.
pub fn by_gpus(trace: &Trace, outcome: &WaitsResult) -> BTreeMap<u32, (f64, u64)> {
    by(trace, outcome, |job| job.gpus)
}
