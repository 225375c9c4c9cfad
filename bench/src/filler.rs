//! A replica that writes its own data from the commands that the API, the planner and agents would send, without sockets.
//! Its clocks stand still unless the benchmark moves them, so no cluster is lost.

use std::path::Path;

use anyhow::{Context, Result};
use coordinator::raft::{Driver, DriverConfig, Store};
use coordinator::replica::{Input, Now, Output, Replica, RequestId, Settings};
use engine::State;
use engine::commands::Command;
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, Price};
use protocol::ids::*;
use protocol::workload::Framework;

const ME: ReplicaId = ReplicaId(1);

pub struct Filler {
    replica: Replica,
    pub now: Now,
    requests: u64,
}

impl Filler {
    /// Opens the data in a folder, and waits until the replica leads.
    pub fn open(dir: &Path, seed: u64, unix: UnixMs) -> Result<Self> {
        let driver = Driver::open(DriverConfig::new(ME, vec![ME]), Store::open_dir(dir, ME)?)?;
        let replica = Replica::open(Settings::new(ME, seed), driver)?;
        let mut filler = Self { replica, now: Now { mono: MonotonicMs(0), unix }, requests: 0 };
        while filler.replica.leading_term().is_none() {
            filler.now.mono = filler.now.mono.plus(1);
            filler.turn(vec![])?;
        }
        Ok(filler)
    }

    pub fn state(&self) -> &State {
        self.replica.state()
    }

    /// Lets a cluster for batch workloads join.
    pub fn join(&mut self, cluster: &str, prices: Vec<Price>) -> Result<()> {
        let info = ClusterInfo {
            name: cluster.parse()?,
            region: "eu-west".parse()?,
            frameworks: vec![Framework::Batch],
            fences: false,
            secrets: false,
            manifests: vec![],
            prices,
            separates_jobs: false,
            autoscaling: None,
            named_only: Default::default(),
            features: Default::default(),
            kinds: Default::default(),
        };
        self.commit(vec![Command::Join {
            info,
            incarnation: Incarnation(1),
            last_command: CommandNumber(0),
            attempts: vec![],
        }])
    }

    /// Returns the only report about the first attempt of a workload.
    pub fn report(&self, cluster: &ClusterName, workload: Uid, state: AttemptState) -> Command {
        let report = AttemptReport {
            attempt: AttemptId { workload, number: AttemptNumber(1) },
            revision: 1,
            state,
            resized: None,
            landed: vec![],
            at: self.now.unix,
            progress: None,
            object: None,
            additions: Default::default(),
        };
        Command::Report { cluster: cluster.clone(), report }
    }

    /// Commits commands. Fails if one is rejected.
    pub fn commit(&mut self, commands: Vec<Command>) -> Result<()> {
        let mut open = commands.len();
        let mut inputs: Vec<Input> = vec![];
        for command in commands {
            self.requests += 1;
            inputs.push(Input::Propose(RequestId(self.requests), command));
        }
        while open > 0 {
            open -= self.turn(std::mem::take(&mut inputs))?;
        }
        Ok(())
    }

    /// Runs one iteration of the replica's thread. Returns the number of accepted commands.
    fn turn(&mut self, inputs: Vec<Input>) -> Result<usize> {
        // Each tick writes a part of a snapshot.
        self.replica.handle(self.now, Input::Tick)?;
        inputs.into_iter().try_for_each(|input| self.replica.handle(self.now, input))?;
        let mut accepted = 0;
        for output in self.replica.flush(self.now)? {
            match output {
                Output::Proposed(_, answer) => {
                    answer.context("a command was refused")?;
                    accepted += 1;
                }
                Output::Encode(encoding) => self.replica.handle(self.now, Input::Encoded(encoding.run()))?,
                Output::Plan(request) => self.replica.handle(self.now, Input::Planned(Box::new(request.run())))?,
                _ => {}
            }
        }
        Ok(accepted)
    }
}

/// Returns the UID of a numbered workload.
pub fn uid(number: usize) -> Uid {
    // Spread like random IDs.
    Uid((number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}
