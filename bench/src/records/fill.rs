//! Creates the data of a replica with many workloads. The replica itself does it, from the commands
//! that the API, the planner and an agent would send, but without sockets and with a virtual clock.

use std::path::Path;

use anyhow::{Context, Result};
use coordinator::raft::{Driver, DriverConfig, Store};
use coordinator::replica::{Input, Now, Output, Replica, RequestId, Settings};
use engine::commands::{Binding, Command};
use engine::reasons::Decision;
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, GroupPlacement, NodeShare};
use protocol::ids::*;
use protocol::workload::{Framework, WorkloadSpec};

use crate::clients::tidewater::workload;

const ME: ReplicaId = ReplicaId(1);
/// The number of workloads in a batch, which share a sync.
const BATCH: usize = 2_000;
/// One of this number of workloads is queued, and the others have ended.
const QUEUED_OF: usize = 10;
const CLUSTER: &str = "eu-west-1";

struct Filler {
    replica: Replica,
    now: Now,
    requests: u64,
}

/// Extends the data in this folder from `from` to `to` workloads. `on_progress` gets the number of each
/// batch.
pub fn fill(dir: &Path, (from, to): (usize, usize), on_progress: impl Fn(u64)) -> Result<()> {
    let driver = Driver::open(DriverConfig::new(ME, vec![ME]), Store::open_dir(dir, ME)?)?;
    let began = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    let now = Now { mono: MonotonicMs(0), unix: UnixMs(began.as_millis() as u64) };
    let mut filler = Filler { replica: Replica::open(Settings::new(ME, from as u64), driver)?, now, requests: 0 };
    while filler.replica.leading_term().is_none() {
        filler.turn(vec![])?;
    }
    let term = filler.replica.leading_term().context("the replica leads")?;
    filler.commit(vec![Command::Join {
        info: ClusterInfo {
            name: CLUSTER.parse()?,
            region: "eu-west".parse()?,
            frameworks: vec![Framework::Batch],
            fences: false,
            secrets: false,
            manifests: vec![],
            prices: vec![],
            separates_jobs: false,
            features: Default::default(),
            kinds: Default::default(),
        },
        incarnation: Incarnation(1),
        last_command: CommandNumber(0),
        attempts: vec![],
    }])?;
    let object: serde_json::Value = serde_json::from_str(&workload("any"))?;
    let spec: WorkloadSpec = serde_json::from_value(object["spec"].clone())?;
    let mut ended: Vec<(WorkloadKey, Uid)> = vec![];
    for first in (from..to).step_by(BATCH) {
        let numbers = first..to.min(first + BATCH);
        let submit = |number| Command::Submit { key: key(number), uid: uid(number), spec: spec.clone().into() };
        filler.commit(numbers.clone().map(submit).collect())?;
        let run = numbers.clone().filter(|number| number % QUEUED_OF != 0);
        filler.commit(run.clone().map(|number| bind(number, &spec, term)).collect())?;
        filler.commit(run.clone().map(|number| report(number, filler.now.unix)).collect())?;
        // Archives workloads of the previous batch, as the planner would.
        let workloads = std::mem::replace(&mut ended, run.map(|number| (key(number), uid(number))).collect());
        filler.commit(vec![Command::Archive { workloads }])?;
        on_progress(numbers.len() as u64);
    }
    Ok(())
}

impl Filler {
    /// Commits commands. Fails if one is rejected.
    fn commit(&mut self, commands: Vec<Command>) -> Result<()> {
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
        self.now = Now { mono: self.now.mono.plus(1), unix: UnixMs(self.now.unix.0 + 1) };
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

fn uid(number: usize) -> Uid {
    // Spread like random IDs.
    Uid((number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// Returns a name as pipeline schedulers generate them, in one of twenty namespaces.
fn key(number: usize) -> WorkloadKey {
    let namespace = format!("team-{}", number % 20);
    let name = format!("nightly-features-{:08x}", (number as u32).wrapping_mul(2_654_435_761));
    let parsed = |text: &str| text.parse().ok();
    let namespace = parsed(&namespace).unwrap_or_else(|| unreachable!("{namespace} is a name"));
    WorkloadKey { namespace, name: WorkloadName::new(&name).unwrap_or_else(|_| unreachable!("{name} is a name")) }
}

fn bind(number: usize, spec: &WorkloadSpec, term: Term) -> Command {
    let cluster = ClusterName::new(CLUSTER).unwrap_or_else(|_| unreachable!("it is a name"));
    let placement = spec.gang().into_iter().map(|need| GroupPlacement {
        group: need.name,
        each: need.each,
        sku: None,
        nodes: vec![NodeShare {
            node: NodeName::new(format!("node-{}", number % 500)).unwrap_or_else(|_| unreachable!("it is a name")),
            members: need.count,
        }],
    });
    Command::Bind(Box::new(Binding {
        key: key(number),
        uid: uid(number),
        attempt: AttemptNumber(1),
        term,
        cluster,
        placement: placement.collect(),
        decision: Decision::default().into(),
    }))
}

fn report(number: usize, at: UnixMs) -> Command {
    let attempt = AttemptId { workload: uid(number), number: AttemptNumber(1) };
    let report = AttemptReport {
        attempt,
        revision: 1,
        state: AttemptState::Succeeded,
        resized: None,
        landed: vec![],
        at,
        progress: None,
        object: None,
    };
    Command::Report { cluster: ClusterName::new(CLUSTER).unwrap_or_else(|_| unreachable!("it is a name")), report }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn fill_creates_queued_and_archived_workloads() {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path(), (0, 3_000), |_| {}).unwrap();
        fill(dir.path(), (3_000, 6_000), |_| {}).unwrap();
        let driver = Driver::open(DriverConfig::new(ME, vec![ME]), Store::open_dir(dir.path(), ME).unwrap()).unwrap();
        let mut replica = Replica::open(Settings::new(ME, 9), driver).unwrap();
        let now = Now { mono: MonotonicMs(0), unix: UnixMs(0) };
        replica.flush(now).unwrap();
        let state = replica.state();
        assert_eq!((state.count(None), state.queue_length()), (6_000, 600));
        assert!(state.archive.all().len() > 3_000);
    }
}
