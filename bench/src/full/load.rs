//! The load of `bench full`: ends, replacements for jobs that start, and probes. Ends and probes follow a fixed
//! schedule, however slowly the coordinators respond.

use std::cell::RefCell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{interval, sleep};

use super::jobs::Job;
use super::runtime::Runtime;
use crate::clients::tidewater::{Submitter, list};
use crate::plan::agents::RuntimeEvent;

/// It divides neither the interval of frames nor that of ends, so probes meet every phase of both.
const PROBE_INTERVAL: Duration = Duration::from_millis(41);
const REFILL_INTERVAL: Duration = Duration::from_millis(100);
const TICK: Duration = Duration::from_millis(10);
/// The most jobs in one request.
const LIST: usize = 2_000;

/// The clients and the runtime. Their tasks share one thread, and run until they fail or are dropped.
pub struct Load {
    pub leader: SocketAddr,
    pub runtime: RefCell<Runtime>,
    /// The number of each probe, and when it was due.
    pub probes: RefCell<Vec<(usize, Instant)>>,
}

impl Load {
    /// Submits jobs in lists, and returns their numbers.
    pub async fn submit(&self, jobs: &[Job]) -> Result<Range<usize>> {
        let numbers = self.runtime.borrow_mut().register(jobs);
        for (jobs, first) in jobs.chunks(LIST).zip(numbers.clone().step_by(LIST)) {
            self.post(list(jobs.iter().zip(first..).map(|(job, number)| job.manifest(number)))).await?;
        }
        Ok(numbers)
    }

    /// Each request has its own connection, so that none waits for the response to another.
    async fn post(&self, body: String) -> Result<()> {
        Submitter::connect(self.leader, String::new()).await?.post(&body).await
    }

    /// Waits for a condition, but no longer than the deadline.
    pub async fn until(&self, deadline: Instant, is_done: impl Fn(&Runtime) -> bool) {
        while Instant::now() < deadline && !is_done(&self.runtime.borrow()) {
            sleep(TICK).await;
        }
    }

    /// Carries out the orders of the agents.
    pub async fn serve_agents(&self, mut events: UnboundedReceiver<RuntimeEvent>) -> Result<Infallible> {
        let mut ticks = interval(TICK);
        loop {
            tokio::select! {
                Some(event) = events.recv() => self.runtime.borrow_mut().handle(event)?,
                _ = ticks.tick() => {
                    let mut runtime = self.runtime.borrow_mut();
                    runtime.agents.started()?;
                    runtime.end_victims()?;
                }
            }
        }
    }

    pub async fn end_jobs(&self, per_second: u32) -> Result<Infallible> {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        loop {
            ticks.tick().await;
            self.runtime.borrow_mut().end_one(&mut rng)?;
        }
    }

    /// Replaces each job that starts by one of the same size and pool. Random ones would leave only large gangs in
    /// the queue.
    pub async fn refill(&self) -> Result<Infallible> {
        loop {
            sleep(REFILL_INTERVAL).await;
            let jobs = std::mem::take(&mut self.runtime.borrow_mut().to_replace);
            self.submit(&jobs).await?;
        }
    }

    pub async fn probe(&self) -> Result<Infallible> {
        let mut ticks = interval(PROBE_INTERVAL);
        let mut requests = FuturesUnordered::new();
        loop {
            tokio::select! {
                due = ticks.tick() => {
                    let number = self.runtime.borrow_mut().register(&[Job::PROBE]).start;
                    self.probes.borrow_mut().push((number, due.into_std()));
                    requests.push(self.post(Job::PROBE.manifest(number)));
                }
                Some(response) = requests.next() => response?,
            }
        }
    }
}
