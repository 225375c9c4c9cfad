//! The agent's replicas: each is a whole agent process on a tokio runtime of its own, which the
//! simulation runs until it waits. Killing a process drops its runtime.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use agent::kube::leadership::{LeaseSettings, LeaseTimes};
use agent::kube::review::NodeTokens;
use agent::run::{Config, Kubernetes, prepare};
use agent::runtime::kubernetes::KubernetesSettings;
use agent::runtime::process::JobUsers;
use agent::simulated::{ApiRequest, SimulatedProcess};
use coordinator::identity::ca::Ca;
use protocol::control::ClusterInfo;
use protocol::identity::Identity;
use protocol::ids::{ClusterName, Region};
use protocol::quic::Credentials;
use protocol::workload::Framework;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use super::virtual_time;

/// How late the API server may carry out a create request without a response.
pub(super) const LATE_US: u64 = 5_000_000;

/// The name of the cluster, which federations with equal names share.
pub(super) fn cluster() -> ClusterName {
    ClusterName::new("gpu-1").expect("it is a name")
}

/// Returns the namespace of a federation's agent.
pub(super) fn own_namespace(federation: usize) -> String {
    format!("tidewater-{}", federation + 1)
}

/// Returns the name of the agents' Lease.
pub(super) fn lease_name() -> String {
    format!("agent-{}", cluster())
}

/// Returns the certificates of a federation's agent. They are created once, since that takes longer
/// than a simulated second.
fn credentials(federation: usize) -> Credentials {
    static ALL: OnceLock<Vec<Credentials>> = OnceLock::new();
    let all = ALL.get_or_init(|| {
        let create = || {
            let folder = tempfile::tempdir().expect("the machine has a folder for temporary files");
            let ca = Ca::open(folder.path()).expect("a new certificate authority is valid");
            let issued = ca.issue(&Identity::Cluster(cluster())).expect("a new certificate authority can issue");
            Credentials::load(&issued).expect("issued certificates are valid")
        };
        vec![create(), create()]
    });
    all[federation].clone()
}

/// The times of the agent, shorter than in production, so that a seed has fewer idle seconds.
fn config(federation: usize, can_grow: bool) -> Config {
    let settings = KubernetesSettings {
        own_namespace: own_namespace(federation),
        start_patience: Duration::from_secs(20),
        request_timeout: Duration::from_secs(5),
        late_create: Duration::from_micros(LATE_US + 2_000_000),
        look_every: Duration::from_secs(2),
        sweep_every: Duration::from_secs(5),
        ..KubernetesSettings::new(cluster())
    };
    let seconds = Duration::from_secs;
    let lease = LeaseSettings {
        namespace: own_namespace(federation),
        name: lease_name(),
        make_namespace: true,
        times: LeaseTimes { duration: seconds(6), renew_deadline: seconds(4), retry: seconds(1) },
        folder: None,
    };
    let nodes = NodeTokens { audience: "tidewater".to_owned(), account: "system:serviceaccount:a:b".to_owned() };
    let access = agent::kube::Access::InCluster;
    Config {
        cluster: ClusterInfo {
            name: cluster(),
            region: Region::new("north").expect("it is a name"),
            frameworks: vec![Framework::Batch],
            fences: false,
            secrets: true,
            manifests: vec![],
            prices: vec![],
            separates_jobs: false,
            autoscaling: can_grow.then(|| Arc::new(super::autoscaler::autoscaling())),
            named_only: Default::default(),
            features: Default::default(),
            kinds: Default::default(),
        },
        nodes: vec![],
        credentials: credentials(federation),
        coordinators: BTreeMap::new(),
        data_dir: PathBuf::new(),
        cache_dir: PathBuf::new(),
        runtime_dir: PathBuf::new(),
        guard: vec![],
        coordinator_urls: vec![],
        log_limits: Default::default(),
        job_users: JobUsers::Agent,
        node: None,
        listen_nodes: None::<UdpSocket>,
        kubernetes: Some(Kubernetes { access, settings, lease, nodes, listen_guards: None }),
    }
}

/// A running process.
struct Life {
    runtime: Runtime,
    process: Arc<SimulatedProcess>,
    stop: CancellationToken,
    /// Why its program has returned, if it has.
    returned: Arc<Mutex<Option<String>>>,
}

/// A replica of an agent.
pub(super) struct AgentProcess {
    pub federation: usize,
    life: Option<Life>,
    /// The number of starts and ends.
    pub lives: u64,
    /// When it has to run next. `None` if only an event wakes it.
    due_us: Option<u64>,
    /// It does not run until then.
    pub suspended_until_us: u64,
    /// It has no connection to the API server, or to the coordinator, until then.
    pub without_server_until_us: u64,
    pub without_coordinator_until_us: u64,
    /// The number of further requests after which it is killed, and whether the last one arrives.
    pub killed_after: Option<(u64, bool)>,
}

impl AgentProcess {
    pub fn new(federation: usize) -> Self {
        Self {
            federation,
            life: None,
            lives: 0,
            due_us: None,
            suspended_until_us: 0,
            without_server_until_us: 0,
            without_coordinator_until_us: 0,
            killed_after: None,
        }
    }

    pub fn is_up(&self) -> bool {
        self.life.is_some()
    }

    pub fn process(&self) -> Option<&SimulatedProcess> {
        self.life.as_ref().map(|life| &*life.process)
    }

    /// Starts the process.
    pub fn start(&mut self, now_us: u64, can_grow: bool) {
        let runtime = Builder::new_current_thread().enable_all().build().expect("the machine has a free descriptor");
        let (stop, returned) = (CancellationToken::new(), Arc::<Mutex<Option<String>>>::default());
        runtime.spawn({
            let (config, stop, returned) = (config(self.federation, can_grow), stop.clone(), returned.clone());
            async move {
                let how = Box::pin(program(config, stop)).await;
                *returned.lock().unwrap_or_else(PoisonError::into_inner) = Some(how);
            }
        });
        self.life = Some(Life { runtime, process: Arc::default(), stop, returned });
        self.lives += 1;
        (self.due_us, self.suspended_until_us, self.killed_after) = (Some(now_us), 0, None);
    }

    /// Returns when the process runs next.
    pub fn next_us(&self) -> Option<u64> {
        self.due_us.filter(|_| self.is_up()).map(|due_us| due_us.max(self.suspended_until_us))
    }

    /// Lets the process handle an event.
    pub fn wake(&mut self, now_us: u64) {
        self.due_us = Some(self.due_us.map_or(now_us, |due_us| due_us.min(now_us)));
    }

    /// Runs the process until it waits. Returns its requests, and the reason if it has ended.
    pub fn run(&mut self) -> (Vec<ApiRequest>, Option<String>) {
        let Some(life) = &self.life else { return (vec![], None) };
        agent::simulated::enter(Some(life.process.clone()));
        self.due_us = virtual_time::run_until_idle(&life.runtime);
        agent::simulated::enter(None);
        let returned = life.returned.lock().unwrap_or_else(PoisonError::into_inner).clone();
        (life.process.take_requests(), life.process.ended().or(returned))
    }

    /// Asks the process to end, as Kubernetes does before an update.
    pub fn stop(&mut self, now_us: u64) {
        if let Some(life) = &self.life {
            life.stop.cancel();
            self.wake(now_us);
        }
    }

    /// Ends the process at once.
    pub fn kill(&mut self) {
        if let Some(life) = self.life.take() {
            self.lives += 1;
            self.due_us = None;
            drop(life);
        }
    }
}

/// The work of the role in its process (`cli/src/roles`).
async fn program(config: Config, stop: CancellationToken) -> String {
    let mut prepared = match prepare(config).await {
        Ok(prepared) => prepared,
        Err(error) => return error.to_string(),
    };
    let leads = tokio::select! {
        biased;
        () = stop.cancelled() => None,
        leads = prepared.wait_for_leadership() => Some(leads),
    };
    match leads {
        None => prepared.withdraw().await,
        Some(Err(error)) => return error.to_string(),
        Some(Ok(())) => match prepared.start().await {
            Err(error) => return error.to_string(),
            Ok(running) => {
                stop.cancelled().await;
                running.stop().await;
            }
        },
    }
    "it was stopped".to_owned()
}
