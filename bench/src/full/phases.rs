//! The course of one run of `bench full`.

use std::cell::RefCell;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::jobs::{GPUS_PER_NODE, Job};
use super::load::Load;
use super::runtime::Runtime;
use super::{GRACE, RECLAIM_DELAY, SLACK, Scale, figures};
use crate::clients::tidewater::Submitter;
use crate::federation::Federation;
use crate::plan::agents::Agents;
use crate::plan::metric;
use crate::usage::cpu;

/// The time limit for filling the fleet and the queue.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest wait for the first jobs. The queue fills what they leave.
const FILL_TIMEOUT: Duration = Duration::from_secs(10);
const WARM_UP: Duration = Duration::from_secs(3);
/// The excess after which the owed jobs are given up.
const MAX_EXCESS: Duration = Duration::from_secs(15);

/// The conditions during a phase.
pub struct Phase {
    pub time: Range<Instant>,
    pub leader_cpu: Duration,
    pub bench_cpu: Duration,
    /// Samples of the allocated GPUs in percent.
    pub allocated: Vec<f64>,
    /// Samples of the queue's length.
    pub queued: Vec<u64>,
}

/// A finished run.
pub struct Phases {
    pub steady: Phase,
    /// It begins with the submission of the owed jobs.
    pub reclaim: Phase,
    pub owed: Range<usize>,
    pub elections: u64,
}

struct Scenario<'a> {
    scale: &'a Scale,
    federation: Federation,
    leader: usize,
    load: Load,
}

/// Measures one size.
pub async fn measure(program: &Path, folder: &Path, scale: &Scale, replicas: usize) -> Result<Value> {
    let federation = Federation::start_replicas(program, folder, replicas).await?;
    let leader = federation.leader().await?;
    let (agents, events) = Agents::start_driven(&federation, scale.nodes, |number| scale.node(number)).await?;
    let runtime = RefCell::new(Runtime::new(agents));
    let load = Load { leader: federation.replicas[leader].http, runtime, probes: RefCell::default() };
    let scenario = Scenario { scale, federation, leader, load };
    let run = async { anyhow::Ok((scenario.run().await?, scenario.rest().await?)) };
    let (phases, idle) = tokio::select! {
        Err(error) = scenario.load.serve_agents(events) => return Err(error),
        results = Box::pin(run) => results?,
    };
    Ok(figures::of(&scenario.federation, scenario.load, &phases, &idle).await)
}

impl Scenario<'_> {
    async fn run(&self) -> Result<Phases> {
        timeout(SETUP_TIMEOUT, self.fill()).await.context("filling the fleet and the queue")??;
        tokio::select! {
            Err(error) = self.load.end_jobs(self.scale.ends_per_s) => Err(error),
            Err(error) = self.load.refill() => Err(error),
            Err(error) = self.load.probe() => Err(error),
            phases = self.under_load() => phases,
        }
    }

    /// Observes the fleet without any load, once the reclaims that the load has caused are over.
    async fn rest(&self) -> Result<Phase> {
        sleep(self.scale.steady).await;
        let (idle, ()) = self.observe(sleep(self.scale.steady)).await?;
        Ok(idle)
    }

    async fn fill(&self) -> Result<()> {
        let mut client = Submitter::connect(self.load.leader, String::new()).await?;
        for pool in self.scale.pools() {
            client.create("resourcepools", &pool).await?;
        }
        let running = self.scale.running();
        let gpus: usize = running.iter().map(Job::gpus).sum();
        self.load.submit(&running).await?;
        self.load.until(Instant::now() + FILL_TIMEOUT, |runtime| runtime.history.allocated_gpus == gpus).await;
        self.load.runtime.borrow_mut().to_replace.clear();
        self.load.submit(&self.scale.waiting()).await.map(drop)
    }

    async fn under_load(&self) -> Result<Phases> {
        let term = metric(&self.federation, self.leader, "raft_term").await?;
        sleep(WARM_UP).await;
        let (steady, ()) = self.observe(sleep(self.scale.steady)).await?;
        let (reclaim, owed) = self.observe(self.reclaim()).await?;
        let owed = owed?;
        // The last preemptions get their time to be used.
        sleep(GRACE + SLACK).await;
        let elections = metric(&self.federation, self.leader, "raft_term").await? - term;
        Ok(Phases { steady, reclaim, owed, elections })
    }

    async fn reclaim(&self) -> Result<Range<usize>> {
        let deadline = Instant::now() + RECLAIM_DELAY + GRACE + MAX_EXCESS;
        let owed = self.load.submit(&self.scale.owed()).await?;
        self.load.until(deadline, |runtime| owed.clone().all(|job| runtime.history.first_start(job).is_some())).await;
        Ok(owed)
    }

    /// Samples the conditions until `work` is done.
    async fn observe<T>(&self, work: impl Future<Output = T>) -> Result<(Phase, T)> {
        let processes = [self.federation.processes()[self.leader], std::process::id()];
        let before = processes.map(cpu);
        let began = Instant::now();
        let mut allocated = vec![];
        let mut queued = vec![];
        let sample = async {
            loop {
                let gpus = self.load.runtime.borrow().history.allocated_gpus;
                allocated.push(100.0 * gpus as f64 / (self.scale.nodes * GPUS_PER_NODE) as f64);
                match metric(&self.federation, self.leader, "queue_length").await {
                    Ok(length) => queued.push(length),
                    Err(error) => break error,
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        let result = tokio::select! {
            error = sample => return Err(error),
            result = work => result,
        };
        let [leader_cpu, bench_cpu] = [0, 1].map(|index| cpu(processes[index]).saturating_sub(before[index]));
        Ok((Phase { time: began..Instant::now(), leader_cpu, bench_cpu, allocated, queued }, result))
    }
}
