//! The mock runtime of `bench full`. Probes end at once, victims after their whole grace period, and other jobs when
//! they are picked at random.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

use anyhow::{Context, Result};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::AttemptId;
use rand::{Rng, RngExt};

use super::GRACE;
use super::history::History;
use super::jobs::{Job, Part, Pool, number_of};
use crate::plan::agents::{Agents, RuntimeEvent};

/// The jobs and their attempts in all clusters.
pub struct Runtime {
    pub agents: Agents,
    /// All jobs by number.
    pub jobs: Vec<Job>,
    pub history: History,
    /// The cluster and the attempt of each run.
    pub attempts: Vec<(usize, AttemptId)>,
    /// Jobs of the teams that have left the queue, and have not been replaced yet.
    pub to_replace: Vec<Job>,
    running: HashMap<AttemptId, usize>,
    /// Attempts that may end by themselves, and some that no longer run.
    may_end: Vec<AttemptId>,
    /// The runs of victims, each with the end of its grace period.
    stopping: VecDeque<(usize, Instant)>,
}

impl Runtime {
    pub fn new(agents: Agents) -> Self {
        Self {
            agents,
            jobs: vec![],
            history: History::default(),
            attempts: vec![],
            to_replace: vec![],
            running: HashMap::new(),
            may_end: vec![],
            stopping: VecDeque::new(),
        }
    }

    /// Gives numbers to new jobs.
    pub fn register(&mut self, jobs: &[Job]) -> Range<usize> {
        let first = self.jobs.len();
        self.jobs.extend(jobs);
        first..self.jobs.len()
    }

    pub fn handle(&mut self, event: RuntimeEvent) -> Result<()> {
        match event {
            RuntimeEvent::Started { cluster, order, at } => self.start(cluster, &order, at)?,
            RuntimeEvent::Stopping { attempt, at } => {
                if let Some(run) = self.running.remove(&attempt) {
                    self.history.runs[run].preempted = Some(at);
                    self.stopping.push_back((run, at + GRACE));
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, cluster: usize, order: &LaunchOrder, at: Instant) -> Result<()> {
        let number = number_of(order.key.name.as_str()).context("an unknown job has started")?;
        let job = self.jobs[number];
        if matches!(job.pool, Pool::Team(_)) && self.history.first_start(number).is_none() {
            self.to_replace.push(job);
        }
        let mut gpus = vec![];
        for group in &order.placement {
            for share in &group.nodes {
                gpus.extend((0..group.each.gpus() * u64::from(share.members)).map(|_| share.node.clone()));
            }
        }
        let run = self.history.start(number, gpus, at);
        self.attempts.push((cluster, order.attempt));
        match job.part {
            Part::Spare => return self.end(run, AttemptState::Succeeded),
            Part::Busy => self.may_end.push(order.attempt),
            Part::Lent => {}
        }
        self.running.insert(order.attempt, run);
        Ok(())
    }

    /// Lets a random job succeed.
    pub fn end_one(&mut self, rng: &mut impl Rng) -> Result<()> {
        while !self.may_end.is_empty() {
            let attempt = self.may_end.swap_remove(rng.random_range(0..self.may_end.len()));
            if let Some(run) = self.running.remove(&attempt) {
                return self.end(run, AttemptState::Succeeded);
            }
        }
        Ok(())
    }

    /// Ends the victims whose grace period is over.
    pub fn end_victims(&mut self) -> Result<()> {
        let now = Instant::now();
        while let Some(&(run, _)) = self.stopping.front().filter(|(_, until)| *until <= now) {
            self.stopping.pop_front();
            self.end(run, AttemptState::Stopped)?;
        }
        Ok(())
    }

    fn end(&mut self, run: usize, state: AttemptState) -> Result<()> {
        let (cluster, attempt) = self.attempts[run];
        self.history.end(run, Instant::now());
        self.agents.end(cluster, attempt, state)
    }
}
