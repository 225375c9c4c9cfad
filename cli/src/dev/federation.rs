//! The embedded federation: coordinators and agents in one process, connected by real sockets on
//! loopback.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::runtime::process::JobUsers;
use anyhow::{Context, bail};
use coordinator::handle::{Consistency, Handle};
use coordinator::identity::ca::Ca;
use coordinator::identity::renewal::RenewalIssuer;
use protocol::identity::Identity;
use protocol::ids::{ClusterName, ReplicaId};
use protocol::quic::Credentials;

use super::data_dir::{Lock, write_kubeconfig};
use super::fleet::{Cluster, Fleet};
use super::sign_in::SignIn;

/// The number of coordinator replicas.
const REPLICAS: u64 = 3;
/// The time limit for the start.
const START_WITHIN: Duration = Duration::from_secs(60);
/// How long attempts have to end by themselves, in ms.
const GRACE_MS: u64 = 5_000;

/// The settings of an embedded federation.
pub struct Settings {
    /// The directory for all data.
    pub data_dir: PathBuf,
    /// The HTTP port of the first coordinator; 0 chooses a free one.
    pub port: u16,
    /// The clusters of the federation.
    pub fleet: Fleet,
    /// The NVML library; `None` for the one of the system.
    pub nvml_lib: Option<PathBuf>,
    /// True if the API requires sign-in.
    pub is_secure: bool,
}

/// A coordinator replica. It keeps its addresses when it is restarted.
struct Replica {
    quic: SocketAddr,
    http: SocketAddr,
    running: Option<coordinator::run::Running>,
}

/// A running federation.
pub struct Federation {
    data_dir: PathBuf,
    replicas: BTreeMap<ReplicaId, Replica>,
    agents: Vec<agent::run::Running>,
    ca: Ca,
    sign_in: Option<SignIn>,
    _lock: Lock,
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

impl Federation {
    /// Starts all processes, and waits until workloads can be placed in every cluster.
    pub async fn start(settings: Settings) -> anyhow::Result<Self> {
        let data_dir = std::path::absolute(&settings.data_dir)?;
        let lock = Lock::take(&data_dir)?;
        let ca = Ca::open(&data_dir.join("ca"))?;
        let mut replicas = BTreeMap::new();
        let mut sockets = BTreeMap::new();
        for id in (1..=REPLICAS).map(ReplicaId) {
            let port = if id == ReplicaId(1) { settings.port } else { 0 };
            let http = TcpListener::bind(loopback(port))
                .with_context(|| format!("can't listen on port {port} of 127.0.0.1: choose another with --port"))?;
            let quic = UdpSocket::bind(loopback(0)).context("a UDP port on 127.0.0.1")?;
            replicas.insert(id, Replica { quic: quic.local_addr()?, http: http.local_addr()?, running: None });
            sockets.insert(id, (quic, http));
        }
        let sign_in = if settings.is_secure { Some(SignIn::start(&data_dir).await?) } else { None };
        let mut federation = Self { data_dir, replicas, agents: Vec::new(), ca, sign_in, _lock: lock };
        let started = federation.start_all(sockets, settings.fleet, settings.nvml_lib).await;
        if let Err(error) = started {
            // Whatever has started must be stopped before the error is returned.
            let _ = federation.stop().await;
            return Err(error);
        }
        match &federation.sign_in {
            Some(sign_in) => sign_in.write_kubeconfig(&federation.kubeconfig(), &federation.url())?,
            None => drop(write_kubeconfig(&federation.data_dir, &federation.url())?),
        }
        Ok(federation)
    }

    async fn start_all(
        &mut self,
        sockets: BTreeMap<ReplicaId, (UdpSocket, TcpListener)>,
        fleet: Fleet,
        nvml_lib: Option<PathBuf>,
    ) -> anyhow::Result<()> {
        for (id, (quic, http)) in sockets {
            self.start_coordinator(id, quic, http).await?;
        }
        let mut gpus = tokio::task::spawn_blocking(move || super::gpus::find(nvml_lib)).await??;
        for cluster in &fleet.clusters {
            self.start_agent(cluster, gpus.take()).await?;
        }
        let names: Vec<ClusterName> = fleet.clusters.iter().map(|c| c.name.clone()).collect();
        let ready = async {
            while !self.is_ready(&names).await {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(START_WITHIN, ready).await.with_context(|| {
            format!("not ready within {} s; run with RUST_LOG=info to see why", START_WITHIN.as_secs())
        })
    }

    async fn start_coordinator(&mut self, id: ReplicaId, quic: UdpSocket, http: TcpListener) -> anyhow::Result<()> {
        let folder = self.ca.issue(&Identity::Replica(id))?;
        let (credentials, issuer) = (Credentials::load(&folder)?, RenewalIssuer::load(&folder)?);
        let peers = self
            .replicas
            .iter()
            .filter(|(peer, _)| **peer != id)
            .map(|(peer, replica)| (*peer, replica.quic.into()))
            .collect();
        let data_dir = self.data_dir.join(format!("coordinator-{id}"));
        // With the coordinator's own URL as the issuer, tokens can be verified on this machine.
        let workload_issuer = Some(self.url().parse()?);
        let storage_limits = Default::default();
        let gate = self.sign_in.as_ref().map(|sign_in| sign_in.gate(http.local_addr()?)).transpose()?;
        let config = coordinator::run::Config {
            id,
            data_dir,
            credentials,
            issuer,
            quic,
            peers,
            workload_issuer,
            storage_limits,
            max_queued: gate.as_ref().map(|gate| gate.max_queued()),
            code: Default::default(),
        };
        let running = coordinator::run::start(config).await.with_context(|| format!("coordinator {id}"))?;
        api::serve_beside(
            &running,
            api::Listeners { http, probes: None, allowed_hosts: vec![], default_requests: Default::default(), gate },
        )
        .with_context(|| format!("coordinator {id}'s HTTP port"))?;
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.running = Some(running);
        }
        Ok(())
    }

    async fn start_agent(
        &mut self,
        cluster: &Cluster,
        gpus: Option<(agent::node::NodeConfig, agent::cluster::DeclaredNode)>,
    ) -> anyhow::Result<()> {
        let mut nodes = cluster.declared()?;
        let (node, own) = gpus.unzip();
        nodes.extend(own);
        let config = agent::run::Config {
            cluster: cluster.info_without_kubernetes()?,
            nodes,
            credentials: Credentials::load(&self.ca.issue(&Identity::Cluster(cluster.name.clone()))?)?,
            coordinators: self.replicas.iter().map(|(id, replica)| (*id, replica.quic.into())).collect(),
            data_dir: self.data_dir.join(format!("agent-{}", cluster.name)),
            cache_dir: agent::runtime::process::default_cache_dir(),
            runtime_dir: agent::runtime::process::default_runtime_dir(),
            guard: guard()?,
            job_users: JobUsers::Agent,
            coordinator_urls: vec![],
            log_limits: Default::default(),
            node,
            listen_nodes: None,
            kubernetes: None,
        };
        let running = agent::run::start(config).await.with_context(|| format!("agent of cluster {}", cluster.name))?;
        self.agents.push(running);
        Ok(())
    }

    /// Returns true if there is a leader and all clusters accept workloads.
    async fn is_ready(&self, clusters: &[ClusterName]) -> bool {
        let Some((_, leader)) = self.leader().await else { return false };
        let clusters = clusters.to_vec();
        leader
            .read(Consistency::Linearizable, move |view| {
                clusters.iter().all(|name| {
                    view.state.clusters.get(name).is_some_and(|c| c.lost_since.is_none())
                        && view.capacity.clusters.get(name).is_some_and(|c| c.fresh)
                })
            })
            .await
            .unwrap_or(false)
    }

    /// Returns the leader and its handle.
    pub async fn leader(&self) -> Option<(ReplicaId, Handle)> {
        for replica in self.replicas.values() {
            let Some(running) = &replica.running else { continue };
            let leads = running.handle.read(Consistency::Stale, |view| view.status.leads()).await;
            if leads == Ok(true) {
                return Some((running.id, running.handle.clone()));
            }
        }
        None
    }

    /// Removes a replica from the federation, so that the caller can stop it like a crash: without
    /// notice to the others, and without writing anything that was not acknowledged.
    pub fn take_coordinator(&mut self, id: ReplicaId) -> Option<coordinator::run::Running> {
        self.replicas.get_mut(&id).and_then(|replica| replica.running.take())
    }

    /// Restarts a replica with its data and its addresses.
    pub async fn restart_coordinator(&mut self, id: ReplicaId) -> anyhow::Result<()> {
        let Some(replica) = self.replicas.get(&id) else { bail!("there is no coordinator {id}") };
        let quic = UdpSocket::bind(replica.quic).with_context(|| format!("coordinator {id}'s UDP port"))?;
        let http = TcpListener::bind(replica.http).with_context(|| format!("coordinator {id}'s HTTP port"))?;
        self.start_coordinator(id, quic, http).await
    }

    /// Returns the URL of the first coordinator.
    pub fn url(&self) -> String {
        self.replicas.values().next().map(|replica| self.url_of(replica)).unwrap_or_default()
    }

    /// Returns the URLs of all coordinators, separated by commas.
    pub fn urls(&self) -> String {
        self.replicas.values().map(|replica| self.url_of(replica)).collect::<Vec<_>>().join(",")
    }

    fn url_of(&self, replica: &Replica) -> String {
        format!("{}://{}", if self.sign_in.is_some() { "https" } else { "http" }, replica.http)
    }

    /// Returns the path of the kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir.join("kubeconfig")
    }

    /// Returns the agents.
    pub fn agents(&self) -> &[agent::run::Running] {
        &self.agents
    }

    /// Prints the addresses of the federation.
    pub fn print_ready(&self) {
        let mut reported: Vec<&str> = Vec::new();
        for (framework, why) in self.agents.iter().flat_map(|a| &a.missing) {
            if !reported.contains(&why.as_str()) {
                print_error_line!("{framework} workloads can't run here: {why}");
                reported.push(why);
            }
        }
        if let Some(sign_in) = &self.sign_in {
            print_line!("issuer: {}", sign_in.issuer);
        }
        // Only the leader has the metrics of the planner and the fleet.
        print_line!("coordinators: {}", self.urls());
        print_line!("page: {}/", self.url());
        print_line!("kubeconfig: {}", self.kubeconfig().display());
        print_line!("ready: {}", self.url());
    }

    /// Ends all attempts, then the agents and the coordinators.
    pub async fn stop(self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        let ends: Vec<_> =
            self.agents.into_iter().map(|agent| tokio::spawn(agent.stop_with_attempts(GRACE_MS))).collect();
        for end in ends {
            if let Err(error) = end.await? {
                outcome = Err(error.into());
            }
        }
        for running in self.replicas.into_values().filter_map(|replica| replica.running) {
            running.stop().await;
        }
        outcome
    }
}

/// Returns the command line that runs this program as a guard.
pub fn guard() -> anyhow::Result<Vec<OsString>> {
    let program = std::env::current_exe().context("can't find the executable of this program")?;
    Ok(vec![program.into_os_string(), "guard".into()])
}

/// Loads the credentials in a directory.
pub fn credentials(directory: &Path) -> anyhow::Result<Credentials> {
    Credentials::load(directory)
        .with_context(|| format!("--identity {}: create one with `tidewater identity --ca DIR …`", directory.display()))
}
