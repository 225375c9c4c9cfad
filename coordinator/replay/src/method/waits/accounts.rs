//! Measurements of a run, which are the same for all policies: the queued jobs, the nodes of
//! running ones, and each pool's use compared with its entitlement.

use std::collections::BTreeMap;

use super::division::{PoolDemand, divide};
use super::{JobResult, Trace, WaitsError, WaitsResult};
use crate::fleet::{Choice, Fleet, Pod, Split};
use crate::policy::Name;

const HOUR_MS: u64 = 3_600_000;

/// The GPU-hours of a pool while it had running or queued jobs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct PoolTime {
    /// The time that its jobs held.
    pub held: f64,
    /// The time of its entitlement.
    pub entitled: f64,
    /// The time that its jobs held within the entitlement at each moment.
    pub kept: f64,
}

/// The state at a full hour.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// The hours since the start.
    pub hour: f64,
    /// The number of GPUs in use.
    pub gpus: u64,
    /// The number of queued jobs.
    pub waiting: u64,
}

/// The state of a job.
#[derive(Debug, Clone, Default)]
struct JobState {
    /// The time of its last start, or `None` while it is queued.
    since: Option<u64>,
    /// The total time that it has run, in ms.
    ran: u64,
    nodes: Vec<usize>,
    ended: bool,
}

/// The measurements of a run so far.
pub(super) struct Accounts<'a> {
    pub(super) trace: &'a Trace,
    pub(super) fleet: Fleet,
    policy: Name,
    now: u64,
    job_states: Vec<JobState>,
    /// The held and requested GPUs by pool.
    pools: BTreeMap<&'a str, (u64, u64)>,
    time: BTreeMap<String, PoolTime>,
    /// The current entitlements of the pools. `None` after a change.
    parts: Option<Vec<f64>>,
    in_use: u64,
    waiting: u64,
    used_gpu_ms: u128,
    last_arrival: u64,
    curve: Vec<Sample>,
    done: Vec<JobResult>,
    pub(super) preemptions: u64,
    lost_gpu_ms: BTreeMap<&'static str, u128>,
}

impl<'a> Accounts<'a> {
    pub(super) fn new(trace: &'a Trace, policy: Name) -> Self {
        Self {
            trace,
            fleet: Fleet::new(&trace.nodes, 1, Split::Random, 0),
            policy,
            now: 0,
            job_states: vec![JobState::default(); trace.jobs.len()],
            pools: trace.pools.keys().map(|name| (name.as_str(), (0, 0))).collect(),
            time: BTreeMap::new(),
            parts: None,
            in_use: 0,
            waiting: 0,
            used_gpu_ms: 0,
            last_arrival: trace.jobs.last().map_or(0, |j| j.arrival_ms),
            curve: vec![],
            done: vec![],
            preemptions: 0,
            lost_gpu_ms: BTreeMap::new(),
        }
    }

    pub(super) fn ended(&self) -> u64 {
        self.done.len() as u64
    }

    pub(super) fn violation(&self, what: impl Into<String>) -> WaitsError {
        WaitsError::Broke { policy: self.policy, what: what.into() }
    }

    /// Advances the time.
    pub(super) fn advance_to(&mut self, at: u64) {
        let span = at.saturating_sub(self.now);
        if span == 0 {
            return;
        }
        let hours = span as f64 / HOUR_MS as f64;
        let parts = self.parts.get_or_insert_with(|| {
            let demands: Vec<PoolDemand> = self
                .pools
                .iter()
                .map(|(name, (held, waits))| {
                    let pool = self.trace.pools[*name];
                    let (reservation, share) = (pool.reservation as f64, f64::from(pool.share));
                    PoolDemand { reservation, share, demand: (held + waits) as f64 }
                })
                .collect();
            divide(self.trace.gpus() as f64, &demands)
        });
        for ((name, (held, waits)), part) in self.pools.iter().zip(parts.iter()) {
            if held + waits > 0 {
                let time = self.time.entry((*name).to_owned()).or_default();
                time.held += *held as f64 * hours;
                time.entitled += part * hours;
                time.kept += (*held as f64).min(*part) * hours;
            }
        }
        let until = at.min(self.last_arrival);
        self.used_gpu_ms += u128::from(self.in_use) * u128::from(until.saturating_sub(self.now.min(until)));
        for hour in self.now / HOUR_MS + 1..=at / HOUR_MS {
            self.curve.push(Sample { hour: hour as f64, gpus: self.in_use, waiting: self.waiting });
        }
        self.now = at;
    }

    fn pool(&mut self, job: usize) -> &mut (u64, u64) {
        self.parts = None;
        let name = self.trace.jobs[job].pool.as_str();
        self.pools.entry(name).or_default()
    }

    pub(super) fn arrive(&mut self, job: usize) {
        self.pool(job).1 += u64::from(self.trace.jobs[job].gpus);
        self.waiting += 1;
    }

    /// Starts a job with one member on each of these nodes. Fails if it doesn't fit.
    pub(super) fn start(&mut self, job: usize, pod: &Pod, nodes: Vec<usize>) -> Result<(), WaitsError> {
        let clusters: std::collections::BTreeSet<usize> = nodes.iter().map(|n| self.fleet.cluster[*n]).collect();
        let name = &self.trace.jobs[job].name;
        if clusters.len() != 1 || self.job_states[job].since.is_some() || self.job_states[job].ended {
            return Err(self.violation(format!("job {name} starts twice, or in several clusters")));
        }
        for node in &nodes {
            if !self.fleet.place(pod, Choice::on(*node)) {
                return Err(self.violation(format!("job {name} is put where it does not fit")));
            }
        }
        let gpus = u64::from(self.trace.jobs[job].gpus);
        let pool = self.pool(job);
        *pool = (pool.0 + gpus, pool.1 - gpus);
        self.in_use += gpus;
        self.waiting -= 1;
        let now = self.now;
        let job_state = &mut self.job_states[job];
        (job_state.since, job_state.nodes) = (Some(now), nodes);
        Ok(())
    }

    fn stop(&mut self, job: usize, pod: &Pod) -> Result<u64, WaitsError> {
        let job_state = &mut self.job_states[job];
        let Some(since) = job_state.since.take() else { return Err(self.violation("a job stops that does not run")) };
        let ran = self.now - since;
        job_state.ran += ran;
        for node in std::mem::take(&mut job_state.nodes) {
            if !self.fleet.release(pod, node) {
                return Err(self.violation("a job gives back what it did not have"));
            }
        }
        let gpus = u64::from(self.trace.jobs[job].gpus);
        self.pool(job).0 -= gpus;
        self.in_use -= gpus;
        Ok(ran)
    }

    /// Ends a job that has run to completion.
    pub(super) fn end(&mut self, job: usize, pod: &Pod) -> Result<(), WaitsError> {
        self.stop(job, pod)?;
        let job_state = &mut self.job_states[job];
        job_state.ended = true;
        let wait_ms = self.now - self.trace.jobs[job].arrival_ms - job_state.ran;
        self.done.push(JobResult { job, wait_ms, ended_ms: self.now });
        Ok(())
    }

    /// Preempts a job, which is queued again and loses this much run time.
    pub(super) fn preempt(
        &mut self,
        job: usize,
        pod: &Pod,
        lost_ms: u64,
        reason: &'static str,
    ) -> Result<(), WaitsError> {
        self.stop(job, pod)?;
        self.preemptions += 1;
        *self.lost_gpu_ms.entry(reason).or_default() += u128::from(lost_ms) * u128::from(self.trace.jobs[job].gpus);
        self.pool(job).1 += u64::from(self.trace.jobs[job].gpus);
        self.waiting += 1;
        Ok(())
    }

    pub(super) fn close(self) -> Result<WaitsResult, WaitsError> {
        if self.done.len() != self.trace.jobs.len() && self.trace.has_checkpoints {
            return Err(self.violation(format!("{} of {} jobs ended", self.done.len(), self.trace.jobs.len())));
        }
        let all = u128::from(self.trace.gpus()) * u128::from(self.last_arrival.max(1));
        let hours = |ms: u128| ms as f64 / HOUR_MS as f64;
        Ok(WaitsResult {
            done: self.done,
            pools: self.time,
            curve: self.curve,
            used_percent: 100.0 * self.used_gpu_ms as f64 / all as f64,
            preemptions: self.preemptions,
            lost_gpu_hours: hours(self.lost_gpu_ms.values().sum()),
            lost_by_reason: self.lost_gpu_ms.into_iter().map(|(reason, ms)| (reason, hours(ms))).collect(),
        })
    }
}
