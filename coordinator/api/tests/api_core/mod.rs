//! A replacement for the core of a replica: a task that owns a real engine state and applies
//! commands directly. There is no Raft, no disk and no agent. Tests inject faults.

#![allow(dead_code, clippy::unwrap_used)]

pub mod http;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator::handle::{
    Change, ChangeSender, Consistency, Handle, LogFailure, NodeSource, PageConnection, PageError, ProposeError,
    ReadError, ReplicaStatus, Request, View,
};
use coordinator::raft::{SimDisk, Store};
use coordinator::replica::store_archived;
use engine::capacity::{Capacity, ClusterCapacity, NodeCapacity};
use engine::commands::Command;
use engine::plan;
use engine::state::State;
use protocol::capacity::Source;
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, Price};
use protocol::identity::Identity;
use protocol::ids::*;
use protocol::progress::JobProgress;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::Framework;
use rustix::time::{ClockId, clock_gettime};
use tokio::io::AsyncWriteExt;

/// The content of a log.
pub type LogChunks = Vec<Result<Vec<u8>, LogFailure>>;

/// Injected faults, and state that is not replicated.
#[derive(Default)]
pub struct Switches {
    /// The capacity that agents report.
    pub capacity: Capacity,
    /// The number of proposals that will not be confirmed.
    pub unconfirmed: u32,
    /// Whether these take effect. Otherwise they are lost.
    pub applied_all_the_same: bool,
    /// Whether all proposals are rejected because of load.
    pub overloaded: bool,
    /// Whether linearizable reads find no quorum.
    pub no_quorum: bool,
    /// Whether there are no responses at all.
    pub silent: bool,
    /// Whether no leader is known. Then plans are not kept.
    pub leaderless: bool,
    /// Whether the first plan is kept, like a leader's between two plans. Planning many workloads
    /// takes long.
    pub keeps_plan: bool,
    /// The CPU time of the core's thread for each read. Other processes on the machine don't affect
    /// it.
    pub reads: Vec<Duration>,
    /// The content of all logs.
    pub log: LogChunks,
    /// The connected agents, each with its release.
    pub agents: BTreeMap<ClusterName, String>,
    /// Whether the logs of single workers are gone, as they are with their pods.
    pub pods_are_gone: bool,
    /// The first data of a dashboard, before it echoes its input; `None` if the agent rejects
    /// connections.
    pub page: Option<&'static str>,
    /// How far the core's clock is behind, in ms.
    pub behind_ms: u64,
    /// When certificates expire.
    pub certificates: BTreeMap<Identity, UnixMs>,
    /// Nodes with their devices.
    pub fleet: Option<Box<dyn NodeSource + Send>>,
}

/// The core, as tests see it.
#[derive(Clone)]
pub struct Core {
    pub handle: Handle,
    pub switches: Arc<Mutex<Switches>>,
}

pub fn now() -> UnixMs {
    UnixMs(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap())
}

/// Returns the CPU time of this thread or process.
pub fn cpu_time(of: ClockId) -> Duration {
    let time = clock_gettime(of);
    Duration::new(u64::try_from(time.tv_sec).unwrap(), u32::try_from(time.tv_nsec).unwrap())
}

impl Core {
    /// Starts the core, which ends when all handles are dropped.
    pub fn start() -> Core {
        Core::start_with(State::default())
    }

    /// Starts the core with a state.
    pub fn start_with(state: State) -> Core {
        let disk = SimDisk::new();
        Store::format(disk.clone(), ReplicaId(1)).unwrap();
        let store = Store::open(disk, ReplicaId(1)).unwrap();
        let (handle, requests, changes) = Handle::new(store.archive_reader());
        let core = Core { handle, switches: Arc::default() };
        tokio::spawn(serve((state, store), core.switches.clone(), requests, changes));
        core
    }

    /// Changes the injected faults.
    pub fn set(&self, change: impl FnOnce(&mut Switches)) {
        change(&mut self.switches.lock().unwrap());
    }

    /// Lets a cluster join and report its capacity.
    pub async fn join(&self, info: ClusterInfo, nodes: Vec<NodeCapacity>) {
        let name = info.name.clone();
        self.handle
            .propose(Command::Join {
                info,
                incarnation: Incarnation(1),
                last_command: CommandNumber(0),
                attempts: vec![],
            })
            .await
            .unwrap();
        self.set(|s| {
            let capacity = ClusterCapacity {
                sequence: 1,
                watermark: CommandNumber(0),
                age_ms: 120,
                fresh: true,
                nodes: nodes.into(),
            };
            s.capacity.clusters.insert(name, capacity);
        });
    }

    /// Commits the current plan.
    pub async fn place(&self) -> usize {
        let capacity = self.switches.lock().unwrap().capacity.clone();
        let bindings = self
            .handle
            .read(Consistency::Stale, move |v| plan::plan(v.state, &capacity, v.now, 1000).bindings)
            .await
            .unwrap();
        let count = bindings.len();
        for binding in bindings {
            self.handle.propose(Command::Bind(Box::new(binding))).await.unwrap();
        }
        count
    }

    /// Reports a state for the last attempt of a workload.
    pub async fn report(&self, workload: &str, state: AttemptState) {
        self.report_progress(workload, state, None).await;
    }

    /// Reports a state with the progress of a Job.
    pub async fn report_progress(&self, workload: &str, state: AttemptState, progress: Option<JobProgress>) {
        let progress = progress.map(Box::new);
        let key = key(workload);
        let (cluster, attempt, revision) = self
            .handle
            .read(Consistency::Stale, move |v| {
                let w = &v.state.workloads[&key];
                let a = w.attempts.last().unwrap();
                (a.cluster.clone(), w.attempt_id(a.number), a.revision + 1)
            })
            .await
            .unwrap();
        let report = AttemptReport {
            attempt,
            revision,
            state,
            resized: None,
            landed: vec![],
            at: now(),
            progress,
            object: None,
            additions: Default::default(),
        };
        self.handle.propose(Command::Report { cluster, report }).await.unwrap();
    }
}

async fn serve(
    (mut state, mut store): (State, Store),
    switches: Arc<Mutex<Switches>>,
    mut requests: tokio::sync::mpsc::UnboundedReceiver<Request>,
    changes: ChangeSender,
) {
    let (mut swallowed, mut kept) = (Vec::new(), None);
    let mut apply = |state: &mut State, command: &Command, now: UnixMs| {
        let index = LogIndex(state.applied.0 + 1);
        let mut applied = state.apply(index, command, now);
        let gone = store_archived(&mut applied, |kept, dropped| store.archive(kept, dropped)).unwrap();
        let mut change = Change::at(index);
        change.add(&mut applied, gone);
        if let Some(change) = change.finish() {
            changes.send([change].into());
        }
        applied.outcome
    };
    while let Some(request) = requests.recv().await {
        let mut switches = switches.lock().unwrap();
        if switches.silent {
            swallowed.push(request);
            continue;
        }
        let now = UnixMs(now().0 - switches.behind_ms);
        match request {
            Request::Propose { command, reply } => {
                let answer = if switches.overloaded {
                    Err(ProposeError::Overloaded)
                } else if switches.unconfirmed > 0 {
                    switches.unconfirmed -= 1;
                    if switches.applied_all_the_same {
                        let _ = apply(&mut state, &command, now);
                        Err(ProposeError::Unconfirmed)
                    } else {
                        Err(ProposeError::Lost)
                    }
                } else {
                    apply(&mut state, &command, now).map_err(ProposeError::from)
                };
                let (plan, status) = beside(&state, &switches, now);
                reply(answer, &view(&state, &switches, plan.as_ref(), &status, now));
            }
            Request::Read { consistency, job } => {
                if switches.no_quorum && consistency == Consistency::Linearizable {
                    job(Err(ReadError::NoQuorum));
                    continue;
                }
                let (plan, status) = match kept.take() {
                    Some(plan) => (Some(plan), status(&state, &switches)),
                    None => beside(&state, &switches, now),
                };
                let began = cpu_time(ClockId::ThreadCPUTime);
                job(Ok(&view(&state, &switches, plan.as_ref(), &status, now)));
                switches.reads.push(cpu_time(ClockId::ThreadCPUTime) - began);
                kept = plan.filter(|_| switches.keeps_plan);
            }
            Request::Logs { question, chunks, .. } => {
                let is_gone = switches.pods_are_gone && question.worker.is_some();
                let log = match question.container {
                    _ if is_gone => vec![Err(LogFailure::NoWorkerLog)],
                    Some(container) => vec![Ok(format!("log of {container}").into_bytes())],
                    None => switches.log.clone(),
                };
                tokio::spawn(async move {
                    for chunk in log {
                        if chunks.send(chunk).await.is_err() {
                            return;
                        }
                    }
                });
            }
            Request::Page { answer, .. } => {
                let page = switches.page.map(echo).ok_or_else(|| PageError::Refused("it is not up yet".into()));
                let _ = answer.send(page);
            }
        }
    }
}

/// Returns a dashboard that sends `first` and then echoes its input until that ends.
fn echo(first: &'static str) -> PageConnection {
    let (far, mut near) = tokio::io::duplex(64);
    tokio::spawn(async move {
        near.write_all(first.as_bytes()).await.unwrap();
        let (mut from, mut to) = tokio::io::split(near);
        let _ = tokio::io::copy(&mut from, &mut to).await;
        let _ = to.shutdown().await;
    });
    PageConnection { token: Some("secret".into()), protocol: None, bytes: Box::new(far) }
}

/// Returns the parts of a view that are not in the state.
fn beside(state: &State, switches: &Switches, now: UnixMs) -> (Option<Arc<plan::Plan>>, ReplicaStatus) {
    let plan = (!switches.leaderless).then(|| Arc::new(plan::plan(state, &switches.capacity, now, 1000)));
    (plan, status(state, switches))
}

fn status(state: &State, switches: &Switches) -> ReplicaStatus {
    ReplicaStatus {
        id: ReplicaId(1),
        leader: (!switches.leaderless).then_some(ReplicaId(1)),
        term: Term(3),
        applied: state.applied,
        committed: state.applied,
        voters: vec![ReplicaId(1), ReplicaId(2), ReplicaId(3)],
        awaits: vec![],
        is_inviting: false,
        is_copying: false,
        snapshot: LogIndex(0),
        snapshot_pending: false,
        clock_ahead_ms: 0,
        newer_cluster: None,
        agent_setups: Default::default(),
        planning: Default::default(),
        releases: Default::default(),
        certificates: switches.certificates.clone(),
    }
}

/// The memory of a planner that has not planned yet.
static NOTHING: LazyLock<plan::PlannerMemory> = LazyLock::new(plan::PlannerMemory::default);

fn view<'a>(
    state: &'a State,
    switches: &'a Switches,
    plan: Option<&'a Arc<plan::Plan>>,
    status: &'a ReplicaStatus,
    now: UnixMs,
) -> View<'a> {
    let fleet = switches.fleet.as_deref().map(|f| f as &dyn NodeSource);
    View { state, capacity: &switches.capacity, plan, memory: &NOTHING, fleet, status, agents: &switches.agents, now }
}

pub fn key(text: &str) -> WorkloadKey {
    let (namespace, name) = text.split_once('/').unwrap();
    WorkloadKey { namespace: Namespace::new(namespace).unwrap(), name: WorkloadName::new(name).unwrap() }
}

/// Returns a cluster that supports all frameworks, with a price of 3 per GPU-hour.
pub fn info(name: &str, region: &str, skus: &[&str]) -> ClusterInfo {
    ClusterInfo {
        name: ClusterName::new(name).unwrap(),
        region: Region::new(region).unwrap(),
        frameworks: vec![Framework::Ray, Framework::Spark, Framework::Batch],
        fences: true,
        secrets: true,
        manifests: vec![],
        prices: skus.iter().map(|s| Price { sku: Sku::parse(s).unwrap(), milli_per_gpu_hour: 3000 }).collect(),
        separates_jobs: false,
        autoscaling: None,
        named_only: Default::default(),
        features: Default::default(),
        kinds: Default::default(),
    }
}

/// Returns a free node.
pub fn node(name: &str, sku: Option<&str>, gpus: u64) -> NodeCapacity {
    let total = Resources { cpu_milli: 64_000, memory_mib: 512 * 1024, gpu_milli: gpus * 1000 };
    NodeCapacity::untouched(NodeName::new(name).unwrap(), sku.map(|s| Sku::parse(s).unwrap()), Source::Declared, total)
}

/// Returns a batch workload with `count` members of `gpus` H100 each, as YAML.
pub fn batch(name: &str, count: u32, gpus: u32) -> String {
    let gpu = if gpus > 0 { format!(", gpus: {gpus}, gpu: [H100]") } else { String::new() };
    format!(
        "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata:\n  name: {name}\nspec:\n  batch:\n    command: [sleep, \"1\"]\n    groups:\n    - {{count: {count}, cpu: 1, memory: 1Gi{gpu}}}\n"
    )
}
