//! Waits of jobs in virtual time. A job arrives in its pool's queue, runs for as long as the trace
//! says, and ends. A gang that fits on one node gets one, and a larger one gets whole nodes in a
//! single cluster.
//!
//! Tidewater's planner is driven by real commands (`planner`), and its pools have reservations and
//! preemption. A preempted job continues from its last checkpoint, which it writes every half hour
//! of run time. The baselines (`queue`) have a single FIFO queue without pools, in which later jobs
//! may start if the first doesn't fit. `accounts` measures all of them, and checks every placement
//! independently.

mod accounts;
pub mod division;
mod planner;
mod queue;
mod summary;

use std::collections::BTreeMap;

use protocol::pool::QueueOrder;

use crate::fleet::{NodeRow, Pod};
use crate::policy::Name;
use crate::trace::Job;

pub use accounts::{PoolTime, Sample};
pub use planner::GRACE_MS;
pub use summary::{Summary, by_gpus, by_pool};

/// The default part of the fleet that pools reserve, in percent. The jobs of the Philly trace use
/// this much on average, so each pool reserves what it uses. If pools reserved all GPUs, one whose
/// gangs are a little larger than its reservation could never get its entitlement: turns
/// take only the unreserved part.
pub const RESERVED_PERCENT: u64 = 90;
/// The run time between two checkpoints, in ms.
pub const CHECKPOINT_MS: u64 = 1_800_000;

/// The input of a run.
#[derive(Debug, Clone)]
pub struct Trace {
    /// The fleet.
    pub nodes: Vec<NodeRow>,
    /// The jobs, sorted by arrival.
    pub jobs: Vec<Job>,
    /// The pools, by name.
    pub pools: BTreeMap<String, Pool>,
    /// False if a preempted job starts from the beginning.
    pub has_checkpoints: bool,
}

/// A pool's quota in GPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pool {
    /// The amount that it gets before others get more than theirs.
    pub reservation: u64,
    /// Its weight when the rest is divided.
    pub share: u32,
}

/// The result of one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobResult {
    /// Its index in the trace.
    pub job: usize,
    /// The time from arrival to end in which it didn't run, in ms.
    pub wait_ms: u64,
    /// The time of its end, in ms.
    pub ended_ms: u64,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct WaitsResult {
    /// The results of all jobs that have ended. Only a run without checkpoints can leave any out.
    pub done: Vec<JobResult>,
    /// The GPU time of each pool.
    pub pools: BTreeMap<String, PoolTime>,
    /// The GPUs in use and the queued jobs at each full hour.
    pub curve: Vec<Sample>,
    /// The used part of all GPU time until the last arrival, in percent.
    pub used_percent: f64,
    /// The number of preempted attempts.
    pub preemptions: u64,
    /// The GPU time that was lost by preemption, in GPU-hours.
    pub lost_gpu_hours: f64,
    /// The same by the reason for the preemption.
    pub lost_by_reason: BTreeMap<&'static str, f64>,
}

/// The reason why a run failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WaitsError {
    /// No cluster can run this job.
    #[error("job {job} needs {gpus} GPUs: no cluster of the list could hold it, even empty")]
    TooLarge {
        /// The job.
        job: String,
        /// Its GPUs.
        gpus: u32,
    },
    /// Nodes have different numbers of GPUs.
    #[error("the nodes have from {least} to {most} GPUs: jobs on several whole nodes need nodes with the same number")]
    Unlike {
        /// The smallest number.
        least: u16,
        /// The largest number.
        most: u16,
    },
    /// There are no GPUs.
    #[error("the list has no nodes with GPUs")]
    NoGpus,
    /// The policy violated the rules, which is a bug in it.
    #[error("policy {policy}: {what}")]
    Broke {
        /// The policy.
        policy: Name,
        /// The violation.
        what: String,
    },
}

impl Trace {
    /// Makes a trace. Its pools divide the whole fleet in proportion to the GPU time of their jobs.
    ///
    /// # Errors
    /// Fails if no cluster can run one of the jobs, or if nodes have different numbers of GPUs.
    pub fn new(nodes: Vec<NodeRow>, jobs: Vec<Job>) -> Result<Self, WaitsError> {
        let nodes: Vec<NodeRow> = nodes.into_iter().filter(|n| n.devices > 0).collect();
        let devices = || nodes.iter().map(|n| n.devices);
        let (Some(least), Some(most)) = (devices().min(), devices().max()) else { return Err(WaitsError::NoGpus) };
        if least != most {
            return Err(WaitsError::Unlike { least, most });
        }
        let mut clusters: BTreeMap<Option<&str>, u64> = BTreeMap::new();
        nodes.iter().for_each(|n| *clusters.entry(n.cluster.as_deref()).or_default() += 1);
        let largest = clusters.values().copied().max().unwrap_or_default();
        let members = |job: &Job| u64::from(job.gpus).div_ceil(u64::from(most));
        if let Some(job) = jobs.iter().find(|job| members(job) > largest) {
            return Err(WaitsError::TooLarge { job: job.name.clone(), gpus: job.gpus });
        }
        let pools = pools(&jobs, devices().map(u64::from).sum());
        Ok(Self { nodes, jobs, pools, has_checkpoints: true })
    }

    /// Returns the same trace with jobs that never save their work.
    #[must_use]
    pub fn without_checkpoints(self) -> Self {
        Self { has_checkpoints: false, ..self }
    }

    /// Reduces the reservations to this part of the fleet in total, in percent. The rest is divided
    /// by the unchanged weights.
    #[must_use]
    pub fn reserving(mut self, percent: u64) -> Self {
        let reserved = pools(&self.jobs, self.gpus() * percent / 100);
        for (name, pool) in &mut self.pools {
            pool.reservation = reserved.get(name).map_or(0, |of| of.reservation);
        }
        self
    }

    /// Returns the number of a job's pods, and their requests.
    fn pods(&self, job: usize) -> (u32, Pod) {
        let (node, gpus) = (self.nodes[0].devices, self.jobs[job].gpus);
        let members = gpus.div_ceil(u32::from(node));
        let devices = if members == 1 { gpus as u16 } else { node };
        (members, Pod { cpu_milli: 1, memory_mib: 1, devices, milli: 1000, models: Default::default() })
    }

    /// Returns the number of GPUs in the fleet.
    fn gpus(&self) -> u64 {
        self.nodes.iter().map(|n| u64::from(n.devices)).sum()
    }

    /// Simulates one policy. Only Tidewater's planner uses `terms`. `tick` is called with the
    /// number of ended jobs.
    ///
    /// # Errors
    /// Fails if the policy violates the rules.
    pub fn run(&self, policy: Name, terms: Terms, seed: u64, tick: impl FnMut(u64)) -> Result<WaitsResult, WaitsError> {
        match policy {
            Name::Tidewater => planner::run(self, terms, tick),
            baseline => queue::run(self, baseline, seed, tick),
        }
    }
}

/// Settings for Tidewater's planner. Baselines ignore them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Terms {
    /// True if jobs declare their run time.
    pub declared: bool,
    /// The order of each pool's queue.
    pub order: QueueOrder,
}

/// Divides whole GPUs by the largest-remainder method.
fn pools(jobs: &[Job], gpus: u64) -> BTreeMap<String, Pool> {
    let mut time: BTreeMap<&str, u128> = BTreeMap::new();
    for job in jobs {
        *time.entry(&job.pool).or_default() += u128::from(job.gpus) * u128::from(job.duration_ms);
    }
    let all: u128 = time.values().sum::<u128>().max(1);
    let mut pools: BTreeMap<String, Pool> = BTreeMap::new();
    let mut rest: Vec<(u128, &str)> = vec![];
    for (name, time) in &time {
        let reservation = (time * u128::from(gpus) / all) as u64;
        rest.push((time * u128::from(gpus) % all, name));
        pools.insert((*name).to_owned(), Pool { reservation, share: 1 });
    }
    rest.sort_by(|a, b| (b.0, a.1).cmp(&(a.0, b.1)));
    let given: u64 = pools.values().map(|p| p.reservation).sum();
    for (_, name) in rest.iter().take((gpus - given) as usize) {
        if let Some(pool) = pools.get_mut(*name) {
            pool.reservation += 1;
        }
    }
    for pool in pools.values_mut() {
        pool.share = u32::try_from(pool.reservation).unwrap_or(u32::MAX).max(1);
    }
    pools
}
