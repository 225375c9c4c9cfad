//! Creates a year of history, hour by hour.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use coordinator::handle::Readings;
use engine::commands::{Binding, Command, Expect};
use engine::reasons::Decision;
use engine::{Level, State};
use history::{CapacitySample, GpuStates, Samples};
use protocol::control::{AttemptState, GroupPlacement, NodeShare, Price};
use protocol::ids::*;
use protocol::readings::{GpuReading, NodeReadings};
use protocol::sku::Sku;
use protocol::workload::WorkloadSpec;
use serde_json::json;

use crate::filler::{Filler, uid};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
/// Each has 125 nodes of 8 GPUs for each model.
const CLUSTERS: usize = 20;
const MODELS: [&str; 4] = ["H100", "H200", "A100-80GB", "L4"];
const GPUS_OF_EACH: u64 = 1_000;
const POOLS: usize = 200;
/// Without sign-in, each namespace counts as a user.
const USERS: usize = 1_000;
const MAX_HOURS: u64 = 72;

/// The size of a history.
#[derive(Clone, Copy)]
pub struct Size {
    pub days: u64,
    pub attempts: usize,
    /// The workloads that are not deleted.
    pub kept: usize,
}

/// A workload with one attempt. All its properties follow from its number.
#[derive(Clone, Copy)]
struct Job(usize);

impl Job {
    fn draw(self, purpose: u32, choices: usize) -> usize {
        (uid(self.0).0 >> (48 + 16 * purpose)) as u16 as usize % choices
    }

    fn user(self) -> usize {
        self.draw(0, USERS)
    }

    fn key(self) -> Result<WorkloadKey> {
        Ok(WorkloadKey {
            namespace: format!("user-{}", self.user()).parse()?,
            name: format!("train-{:x}", self.0).parse()?,
        })
    }

    fn cluster(self) -> Result<ClusterName> {
        Ok(format!("cluster-{}", self.draw(1, CLUSTERS)).parse()?)
    }

    fn members(self) -> u32 {
        [1, 1, 2, 4][self.draw(2, 4)]
    }

    fn spec(self) -> Result<WorkloadSpec> {
        let group = json!({"count": self.members(), "cpu": 8, "memory": "64Gi", "gpus": 8});
        let batch = json!({"command": ["python", "train.py"], "groups": [group]});
        Ok(serde_json::from_value(json!({"pool": format!("pool-{}", self.user() % POOLS), "batch": batch}))?)
    }

    fn bind(self, state: &State) -> Result<Command> {
        let need = self.spec()?.gang().remove(0);
        let node = |member| Ok(NodeShare { node: format!("node-{}", (self.0 + member) % 500).parse()?, members: 1 });
        let nodes = (0..self.members() as usize).map(node).collect::<Result<_>>()?;
        let sku = Some(Sku::from_driver(MODELS[self.draw(3, MODELS.len())]));
        Ok(Command::Bind(Box::new(Binding {
            key: self.key()?,
            uid: uid(self.0),
            attempt: AttemptNumber(1),
            term: state.term,
            cluster: self.cluster()?,
            placement: vec![GroupPlacement { group: need.name, each: need.each, sku, nodes }],
            decision: Decision::default().into(),
        })))
    }
}

/// Returns one reading for all GPUs of each live attempt.
fn readings(state: &State) -> Readings {
    let mut all: BTreeMap<ClusterName, Vec<NodeReadings>> = BTreeMap::new();
    for (workload, live) in state.live().filter_map(|workload| Some((workload, workload.live_attempt()?))) {
        let group = &live.placement[0];
        let gpu = GpuReading {
            attempt: workload.attempt_id(live.number),
            device: 0,
            milli: group.members() as u16 * 8_000,
            activity_percent: (workload.uid.0 % 101) as u8,
            memory_used_mib: Some(40_000),
        };
        let node = NodeReadings { node: group.nodes[0].node.clone(), model: group.sku.clone(), gpus: vec![gpu] };
        all.entry(live.cluster.clone()).or_default().push(node);
    }
    all.into_iter().map(|(cluster, nodes)| (cluster, Arc::from(nodes))).collect()
}

fn capacity(at: u64) -> CapacitySample {
    let states = |number: usize| {
        let free = (at / MINUTE + 37 * number as u64) % 300;
        let states = GpuStates::reported(GPUS_OF_EACH * 1000, free * 1000, (GPUS_OF_EACH - free - 2) * 1000, 2_000);
        ((format!("cluster-{}", number / MODELS.len()), MODELS[number % MODELS.len()].to_owned()), states)
    };
    CapacitySample { gpus: (0..CLUSTERS * MODELS.len()).map(states).collect(), ..CapacitySample::default() }
}

fn set_up(filler: &mut Filler) -> Result<()> {
    filler.commit(vec![Command::RaiseLevel { to: Level::LATEST }, Command::SetRetention { period: None }])?;
    for cluster in 0..CLUSTERS {
        let prices = MODELS.map(|model| Price { sku: Sku::from_driver(model), milli_per_gpu_hour: 2_500 });
        filler.join(&format!("cluster-{cluster}"), prices.into())?;
    }
    let pool = |number| {
        Ok(Command::SetPool { name: format!("pool-{number}").parse()?, spec: Box::default(), expect: Expect::Any })
    };
    filler.commit((0..POOLS).map(pool).collect::<Result<_>>()?)
}

/// Writes a history that ends now. Returns its GPU-hours. `on_hour` is called after each hour.
pub fn fill(dir: &Path, size: Size, on_hour: impl Fn()) -> Result<u64> {
    let end = UnixMs::from(std::time::SystemTime::now()).0;
    let hours = size.days * 24;
    let mut filler = Filler::open(dir, 1, UnixMs(end - hours * HOUR))?;
    set_up(&mut filler)?;
    let samples = Samples::open(dir);
    // These come first, while the buckets of activity are empty and cheap to write.
    for at in (end - hours.min(14 * 24) * HOUR..end).step_by(MINUTE as usize) {
        samples.record((UnixMs(at), MINUTE), capacity(at), filler.state(), &Readings::new())?;
    }
    let submitted_in = |hour: u64| {
        let before = |hour: u64| (size.attempts * hour as usize / (hours as usize - 1)).min(size.attempts);
        (before(hour)..before(hour + 1)).map(Job)
    };
    let mut ends: BTreeMap<u64, Vec<Job>> = BTreeMap::new();
    let mut gpu_hours = 0;
    for hour in 0..=hours {
        filler.now.unix = UnixMs(end - (hours - hour) * HOUR);
        let mut commands = vec![];
        for job in ends.remove(&hour).unwrap_or_default() {
            commands.push(filler.report(&job.cluster()?, uid(job.0), AttemptState::Succeeded));
            let is_kept = job.0 + size.kept >= size.attempts;
            let key = job.key()?;
            commands.push(if is_kept {
                Command::Archive { workloads: vec![(key, uid(job.0))] }
            } else {
                Command::Delete { key }
            });
        }
        for job in hour.checked_sub(1).into_iter().flat_map(submitted_in) {
            let last = hours.min(hour + 1 + job.draw(4, MAX_HOURS as usize) as u64);
            gpu_hours += u64::from(job.members()) * 8 * (last - hour);
            ends.entry(last).or_default().push(job);
            commands.push(job.bind(filler.state())?);
        }
        for job in submitted_in(hour) {
            commands.push(Command::Submit { key: job.key()?, uid: uid(job.0), spec: job.spec()?.into() });
        }
        filler.commit(commands)?;
        // Readings are as dense as the buckets that are kept of their time.
        let at = filler.now.unix;
        let (state, is_recent) = (filler.state(), hours - hour <= 35 * 24);
        match (is_recent, hour % 24) {
            (true, _) => samples.record((at, HOUR), capacity(at.0), state, &readings(state))?,
            (false, 0) => samples.record((at, 24 * HOUR), capacity(at.0), state, &readings(state))?,
            (false, _) => samples.record((at, HOUR), capacity(at.0), state, &Readings::new())?,
        }
        on_hour();
    }
    samples.flush()?;
    Ok(gpu_hours)
}
