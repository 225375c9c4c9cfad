//! A state with its archive and samples. Tests take the parts of the planner and the agents.

use std::collections::BTreeMap;

use coordinator::handle::Readings;
use coordinator::raft::{SimDisk, Store};
use coordinator::replica::store_archived;
use engine::commands::{Binding, Command, Growth};
use engine::reasons::Decision;
use engine::state::Attempt;
use engine::{Level, State};
use history::Samples;
use history::usage::{UsageQuery, reports};
use protocol::api::history::{Dimension, UsageReport};
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, GroupPlacement, NodeShare, Price, Resized};
use protocol::ids::*;
use protocol::readings::{GpuReading, NodeReadings};
use protocol::sku::Sku;
use protocol::workload::{Framework, WorkloadSpec};
use serde_json::json;

pub const MINUTE: u64 = 60_000;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;
/// 2026-01-01, at midnight.
pub const START: u64 = 20_454 * DAY;
/// The clusters, each with its one model.
pub const CLUSTERS: [(&str, &str); 2] = [("east", "H100"), ("west", "L4")];

pub struct World {
    pub state: State,
    pub samples: Samples,
    pub now: u64,
    store: Store,
}

/// Returns the key of a job. They belong to three teams in turn.
pub fn key(job: usize) -> WorkloadKey {
    WorkloadKey { namespace: format!("team-{}", job % 3).parse().unwrap(), name: format!("job-{job}").parse().unwrap() }
}

pub fn uid(job: usize) -> Uid {
    Uid(job as u128 + 1)
}

impl World {
    /// Returns a federation at a feature level, whose clusters have no prices.
    pub fn at_level(level: Level) -> Self {
        let disk = SimDisk::new();
        Store::format(disk.clone(), ReplicaId(1)).unwrap();
        let store = Store::open(disk, ReplicaId(1)).unwrap();
        let mut world = Self { state: State::default(), samples: Samples::in_memory(), now: START, store };
        world.apply(Command::BeginTerm { term: Term(1) });
        world.apply(Command::RaiseLevel { to: level });
        (0..CLUSTERS.len()).for_each(|cluster| world.join(cluster, None));
        world
    }

    pub fn new() -> Self {
        Self::at_level(Level::LATEST)
    }

    pub fn apply(&mut self, command: Command) {
        let mut applied = self.state.apply(LogIndex(self.state.applied.0 + 1), &command, UnixMs(self.now));
        store_archived(&mut applied, |kept, dropped| self.store.archive(kept, dropped)).unwrap();
        applied.outcome.unwrap_or_else(|refusal| panic!("{refusal}: {command:?}"));
    }

    /// Lets an agent connect, with a price in thousandths and all its attempts.
    pub fn join(&mut self, cluster: usize, price: Option<u64>) {
        let (name, model) = CLUSTERS[cluster];
        let info = ClusterInfo {
            name: name.parse().unwrap(),
            region: "eu".parse().unwrap(),
            frameworks: vec![Framework::Ray],
            fences: false,
            secrets: false,
            manifests: vec![],
            prices: Vec::from_iter(
                price.map(|milli| Price { sku: Sku::from_driver(model), milli_per_gpu_hour: milli }),
            ),
            separates_jobs: false,
            autoscaling: None,
            named_only: Default::default(),
            features: Default::default(),
            kinds: Default::default(),
        };
        let live = self.state.workloads().filter_map(|workload| Some((workload.uid, workload.live_attempt()?)));
        let own = live.filter(|(_, attempt)| attempt.cluster == info.name);
        let attempts = own.map(|(uid, attempt)| self.next_report(uid, attempt, AttemptState::Running)).collect();
        let last_command = self.state.last_command(&info.name);
        self.apply(Command::Join { info, incarnation: Incarnation(1), last_command, attempts });
    }

    /// Submits a Ray job of 1 to 8 workers with these GPUs each.
    pub fn submit(&mut self, job: usize, gpus: u64) {
        self.submit_as(key(job), job, gpus);
    }

    pub fn submit_as(&mut self, key: WorkloadKey, job: usize, gpus: u64) {
        let group = json!({"min": 1, "max": 8, "cpu": 1, "memory": "1Gi", "gpus": gpus});
        let spec = json!({"ray": {"entrypoint": "true", "head": {"cpu": 1, "memory": "2Gi"}, "workers": [group]}});
        let spec: WorkloadSpec = serde_json::from_value(spec).unwrap();
        self.apply(Command::Submit { key, uid: uid(job), spec: spec.into() });
    }

    /// Places the head, and one worker.
    fn placement(&self, job: usize, cluster: usize) -> Vec<GroupPlacement> {
        let nodes = vec![NodeShare { node: format!("node-{}", self.state.applied).parse().unwrap(), members: 1 }];
        let groups = self.state.workloads[&self.state.by_uid[&uid(job)]].spec.gang().into_iter().map(|need| {
            let sku = (need.each.gpu_milli > 0).then(|| Sku::from_driver(CLUSTERS[cluster].1));
            GroupPlacement { group: need.name, each: need.each, sku, nodes: nodes.clone() }
        });
        groups.collect()
    }

    /// Starts an attempt with one worker.
    pub fn start(&mut self, job: usize, cluster: usize) {
        self.bind(key(job), job, cluster);
        self.report(job, AttemptState::Running);
    }

    pub fn bind(&mut self, key: WorkloadKey, job: usize, cluster: usize) {
        self.apply(Command::Bind(Box::new(Binding {
            attempt: AttemptNumber(self.state.workloads[&key].attempts.len() as u32 + 1),
            key,
            uid: uid(job),
            term: self.state.term,
            cluster: CLUSTERS[cluster].0.parse().unwrap(),
            placement: self.placement(job, cluster),
            decision: Decision::default().into(),
        })));
    }

    /// Adds a worker.
    pub fn grow(&mut self, job: usize, cluster: usize) {
        let live = self.live(job);
        self.apply(Command::Grow(Box::new(Growth {
            term: self.state.term,
            key: key(job),
            uid: uid(job),
            attempt: live.number,
            sized_by: live.sized_by(),
            members: self.placement(job, cluster).split_off(1),
        })));
        self.report(job, AttemptState::Running);
    }

    fn live(&self, job: usize) -> &Attempt {
        self.state.workloads[&key(job)].live_attempt().unwrap()
    }

    fn next_report(&self, workload: Uid, attempt: &Attempt, state: AttemptState) -> AttemptReport {
        let resized = |number| Resized { number, settled: true, missing: vec![], leaving: vec![] };
        AttemptReport {
            attempt: AttemptId { workload, number: attempt.number },
            revision: attempt.revision + 1,
            state,
            resized: attempt.resize.as_ref().map(|resize| resized(resize.number)),
            landed: vec![],
            at: UnixMs(self.now),
            progress: None,
            object: None,
            additions: Default::default(),
        }
    }

    pub fn report(&mut self, job: usize, state: AttemptState) {
        let live = self.live(job);
        self.apply(Command::Report { cluster: live.cluster.clone(), report: self.next_report(uid(job), live, state) });
    }

    /// Returns what an agent sends about a job whose GPUs have these activities, each with as many GiB in use.
    pub fn readings(&self, job: usize, activities: &[u8]) -> Readings {
        let live = self.live(job);
        let gpus = activities.iter().zip(0..).map(|(percent, device)| GpuReading {
            attempt: AttemptId { workload: uid(job), number: live.number },
            device,
            milli: 1000,
            activity_percent: *percent,
            memory_used_mib: Some(u32::from(*percent) * 1024),
        });
        let node =
            NodeReadings { node: "node".parse().unwrap(), model: live.placement[1].sku.clone(), gpus: gpus.collect() };
        [(live.cluster.clone(), [node].into())].into()
    }

    pub fn usage(&self, since: u64, until: u64, by: &[Dimension]) -> UsageReport {
        self.try_usage(since, until, by).unwrap()
    }

    pub fn try_usage(&self, since: u64, until: u64, by: &[Dimension]) -> Result<UsageReport, history::HistoryError> {
        let (since, until) = (UnixMs(since), UnixMs(until));
        let query = UsageQuery { since, until, only: BTreeMap::new(), admits: None };
        let state = (&self.state, UnixMs(self.now));
        let [report] = reports(&query, [by], state, &self.store.archive_reader(), &self.samples)?;
        Ok(report)
    }
}
