//! The agent process. It waits for leadership if it has replicas, opens the journal, recovers
//! running attempts, reads the GPUs, follows Kubernetes, accepts nodes, connects to every
//! coordinator replica, and steps the cluster role for each event. It stops in the reverse order.
//! [`node`] is the other end of a node's connection, in a separate process.

mod candidate;
mod certificates;
mod connector;
mod cordons;
pub(crate) mod core;
mod dial;
mod dialer;
mod disk;
mod fault;
mod health;
mod link;
mod logs;
pub mod node;
mod node_auth;
mod nodes;
mod orders;
mod outbox;
mod pages;
#[cfg(test)]
mod tests;
mod tokens;
mod websocket;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use protocol::control::{AttemptState, ClusterInfo, Price};
use protocol::identity::Identity;
use protocol::ids::{AttemptId, ClusterName, Incarnation, ReplicaId};
use protocol::quic::{Address, Credentials, IdentityError, TlsError};
use quinn::Endpoint;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::{
    AgentConfig, DeclaredNode, ExternalState, Input, Journal, JournalError, KnownAttempt, NodeInput, NodeSession,
    OpenError,
};
use crate::kube;
use crate::kube::leadership::{Leadership, LeadingTerm, LeaseError, LeaseSettings, Terms};
use crate::kube::review::NodeTokens;
use crate::node::{NodeConfig, NodeSampler};
use crate::runtime::any::AnyRuntime;
use crate::runtime::kubernetes::KubernetesSettings;
use crate::runtime::process::JobUsers;
use crate::runtime::tokens::TokenSource;
use crate::runtime::{Runtime, RuntimeError, RuntimeEvent};
pub use agent_runtime::logs::LogLimits;
pub use candidate::{PreparedAgent, prepare};
pub use fault::{Cause, Fault};
pub use health::{Condition, Health, LinkCondition};
pub use websocket::{BadUrl, CoordinatorUrl};

/// The configuration of an agent process.
pub struct Config {
    /// The cluster's description. `frameworks` lists the desired ones; only those that can run here
    /// are offered.
    pub cluster: ClusterInfo,
    /// Nodes that are declared instead of measured.
    pub nodes: Vec<DeclaredNode>,
    /// Its certificate and the CA.
    pub credentials: Credentials,
    /// The addresses of the coordinators.
    pub coordinators: BTreeMap<ReplicaId, Address>,
    /// The addresses of their API, for WebSockets where UDP does not get through.
    pub coordinator_urls: Vec<CoordinatorUrl>,
    /// The folder of its journal and its attempts. Not used with Kubernetes, which stores both.
    pub data_dir: PathBuf,
    /// The folder of cached Python environments.
    pub cache_dir: PathBuf,
    /// The folder of sockets that need short paths.
    pub runtime_dir: PathBuf,
    /// The guard's program and leading arguments.
    pub guard: Vec<OsString>,
    /// The users that run attempts. Not used with Kubernetes.
    pub job_users: JobUsers,
    /// The limits on the logs in its folder.
    pub log_limits: LogLimits,
    /// If set, this machine's GPUs are measured as a node of the cluster.
    pub node: Option<NodeConfig>,
    /// The socket for node roles in other processes.
    pub listen_nodes: Option<UdpSocket>,
    /// The Kubernetes cluster. `None` if attempts run as processes of this machine, on declared and
    /// measured nodes.
    pub kubernetes: Option<Kubernetes>,
}

/// A Kubernetes cluster. Its API server lists the nodes and their pods, and runs the attempts.
pub struct Kubernetes {
    /// The credentials for the API server.
    pub access: kube::Access,
    /// How attempts run in the cluster.
    pub settings: KubernetesSettings,
    /// The Kubernetes Lease that elects a leader among the agent's replicas.
    pub lease: LeaseSettings,
    /// The rules for the tokens of its nodes.
    pub nodes: NodeTokens,
    /// The address at which guards in pods request permission for their attempts to run on. `None`
    /// if there are no guards.
    pub listen_guards: Option<SocketAddr>,
}

/// An error while starting an agent.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its folder can't be used.
    #[error("{place}: {cause}")]
    Folder {
        /// The file or folder.
        place: PathBuf,
        /// The system's error.
        cause: std::io::Error,
    },
    /// Its journal is in use or damaged.
    #[error("{place}: {cause}")]
    Journal {
        /// The file.
        place: PathBuf,
        /// The problem.
        cause: JournalError,
    },
    /// Its journal could not be updated.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Its runtime failed.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// Its certificates are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Its certificate has no valid identity.
    #[error("its certificate: {0}")]
    Identity(#[from] IdentityError),
    /// Its certificate belongs to another identity. As the agent of that cluster, it would
    /// interrupt the connections of the real one.
    #[error(
        "this is the agent of cluster {cluster}, but its certificate is for {identity}: create one with \
         `tidewater identity --cluster {cluster}`"
    )]
    OtherIdentity {
        /// This agent's cluster.
        cluster: ClusterName,
        /// The identity in the certificate.
        identity: Identity,
    },
    /// Its GPUs can't be read.
    #[error("reading GPUs: {0}")]
    Node(#[from] crate::node::StartError),
    /// It can't access Kubernetes.
    #[error(transparent)]
    Kubernetes(#[from] kube::ClientError),
    /// It can't take part in the leader election.
    #[error(transparent)]
    Lease(#[from] LeaseError),
    /// A socket or thread could not be created.
    #[error("{what}: {cause}")]
    System {
        /// The missing resource.
        what: &'static str,
        /// The system's error.
        cause: std::io::Error,
    },
}

/// A running agent.
pub struct Running {
    /// Its runtime, for installing frameworks ahead of time.
    pub runtime: AnyRuntime,
    /// The cluster's description, with what it offers.
    pub cluster: ClusterInfo,
    /// The address for nodes, if they can connect.
    pub nodes: Option<SocketAddr>,
    /// The frameworks that can't run, with the reasons.
    pub missing: Vec<(protocol::workload::Framework, String)>,
    inbox: mpsc::WeakSender<core::CoreEvent>,
    stop: CancellationToken,
    tasks: TaskTracker,
    sampler: Option<Arc<NodeSampler>>,
    listener: Option<Endpoint>,
    thread: Option<std::thread::JoinHandle<()>>,
    leadership: Option<Leadership>,
}

/// Time that a stopping agent waits for objects that it is creating.
const SETTLE: Duration = Duration::from_millis(500);
/// The maximum number of queued events from the runtime and connections.
const INBOX: usize = 4096;
/// The maximum number of queued updates from Kubernetes. Each may contain many nodes.
const KUBERNETES_INBOX: usize = 4;

/// Starts an agent once it is the leader. Running attempts are recovered first.
pub async fn start(config: Config) -> Result<Running, StartError> {
    prepare(config).await?.start().await
}

/// Starts a prepared agent. The caller keeps the leadership.
async fn start_prepared(
    prepared: PreparedAgent,
    leading_term: Option<LeadingTerm>,
    terms: Option<Terms>,
) -> Result<Running, StartError> {
    let PreparedAgent {
        mut config,
        runtime,
        events: runtime_events,
        capacity,
        facts,
        reviewer,
        certificate,
        lacks_policies,
        listener,
        listen_guards,
        connectors,
        standing_by,
        health,
        tasks,
        stop,
        ..
    } = prepared;
    health.record_active();
    let system = |what| move |cause| StartError::System { what, cause };
    let (source, token_asks) = TokenSource::new();
    // Before attempts are recovered, because live ones continue with it.
    runtime.set_token_source(source);
    let (journal, recovered) = recover(&runtime, leading_term, &config.data_dir).await?;
    let mut missing = Vec::new();
    config.cluster.manifests.clear();
    for check in runtime.frameworks().await {
        if check.takes_manifests {
            config.cluster.manifests.push(check.framework);
        }
        if let Some(why) = check.missing {
            if config.cluster.frameworks.contains(&check.framework) {
                health.record_missing(check.framework);
            }
            config.cluster.frameworks.retain(|f| *f != check.framework);
            missing.push((check.framework, why));
        }
    }
    if let AnyRuntime::Kubernetes(kubernetes) = &runtime {
        config.cluster.kinds = kubernetes.kinds();
    }
    config.cluster.fences = runtime.fences();
    config.cluster.secrets = runtime.has_secrets();
    config.cluster.features = runtime.features();
    config.cluster.separates_jobs = runtime.separates_jobs();
    let own_node = config.node.as_ref().map(|node| node.node.clone());
    let (sampler, frames) = match config.node.map(NodeSampler::start).transpose()? {
        Some((sampler, frames)) => (Some(Arc::new(sampler)), Some(frames)),
        None => (None, None),
    };
    let nodes = listener.as_ref().map(Endpoint::local_addr).transpose().map_err(system("QUIC socket for nodes"))?;

    let (inbox, inputs) = mpsc::channel(INBOX);
    #[cfg(feature = "planted")]
    crate::simulated::offer_inbox(&inbox);
    let pages = pages::Pages::default();
    let issuers = tokens::TokenIssuers::default();
    let credentials = config.credentials.clone();
    let certificates = certificates::Certificates::new(credentials, certificate, issuers.clone());
    certificates.load().await;
    drop(standing_by);
    let (disk_state, disk) = watch::channel(Default::default());
    if let Some(keeper) = disk::DiskKeeper::new(&runtime, config.log_limits, disk_state) {
        tasks.spawn(stop.clone().run_until_cancelled_owned(keeper.run(inbox.clone())));
    }
    for connector in connectors {
        let link = link::Link {
            connector,
            inbox: inbox.clone(),
            runtime: runtime.clone(),
            pages: pages.clone(),
            issuers: issuers.clone(),
            certificates: certificates.clone(),
            lacks_policies: lacks_policies.clone(),
            disk: disk.clone(),
            facts: facts.clone(),
            tasks: tasks.clone(),
        };
        let stop = stop.clone();
        tasks.spawn(async move {
            tokio::select! {
                never = link.run() => match never {},
                () = stop.cancelled() => {}
            }
        });
    }
    tasks.spawn(issuers.serve(token_asks, stop.clone()));
    let said = |RuntimeEvent { attempt, state, gone, sized, job, object }| match (job, sized, object) {
        _ if !gone.is_empty() => Input::Members { attempt, gone },
        (Some(update), ..) => Input::Job { attempt, update, state },
        (None, Some(number), _) => Input::SizeRecorded { attempt, number },
        (None, None, Some(report)) => Input::Object { attempt, report },
        (None, None, None) => Input::Runtime { attempt, state },
    };
    if let AnyRuntime::Kubernetes(kubernetes) = &runtime {
        tasks.spawn(stop.clone().run_until_cancelled_owned(follow_kinds(kubernetes.clone(), inbox.clone())));
    }
    tasks.spawn(orders::forward(runtime_events, inbox.clone(), stop.clone(), said));
    if let (Some(frames), Some(node)) = (frames, own_node) {
        let own = |input| Input::Node { session: NodeSession::OWN, input };
        let opened = core::CoreEvent::Input(own(NodeInput::Opened { node }));
        inbox.try_send(opened).expect("the core's inbox is still empty but for links");
        let read = move |frame| own(NodeInput::Frame(frame));
        tasks.spawn(orders::forward(frames, inbox.clone(), stop.clone(), read));
    }
    let follows_kubernetes = capacity.is_some();
    if let Some((capacity, tell)) = capacity {
        tell.send_replace(true);
        tasks.spawn(orders::forward(capacity, inbox.clone(), stop.clone(), Input::Kubernetes));
    }
    if let Some(endpoint) = listener.clone() {
        let (cluster, inbox) = (config.cluster.name.clone(), inbox.clone());
        let admission = nodes::NodeAdmission { cluster, reviewer, certificates, inbox };
        tasks.spawn(nodes::accept(endpoint, admission, tasks.clone(), stop.clone()));
    }
    if let (AnyRuntime::Kubernetes(kubernetes), Some(address)) = (&runtime, listen_guards) {
        // Not earlier: replicas that wait for leadership refuse guards, so that these find the
        // leader.
        let admission = crate::listen::async_tcp(address).map_err(system("TCP socket for guards"))?;
        let (kubernetes, tracker, stop) = (kubernetes.clone(), tasks.clone(), stop.clone());
        tasks.spawn(async move { kubernetes.answer_guards(admission, tracker, stop).await });
    }
    let (orders, waiting) = mpsc::unbounded_channel();
    tasks.spawn(orders::carry_out(runtime.clone(), waiting, inbox.clone(), sampler.clone(), stop.clone()));
    let cluster = config.cluster.clone();
    let agent = AgentConfig { follows_kubernetes, ..AgentConfig::new(config.cluster, config.nodes) };
    let core = core::Core::open(journal, agent, recovered, inputs, orders, terms, health)?;
    let thread = core.start(stop.clone()).map_err(system("the core's thread"))?;
    tracing::info!(cluster = %cluster.name, "agent runs");
    Ok(Running {
        runtime,
        cluster,
        nodes,
        missing,
        inbox: inbox.downgrade(),
        stop,
        tasks,
        sampler,
        listener,
        thread,
        leadership: None,
    })
}

/// Reads the journal and the runtime's attempts. In Kubernetes, both come from the runtime's
/// records, which all replicas share.
async fn recover(
    runtime: &AnyRuntime,
    leading_term: Option<LeadingTerm>,
    data_dir: &Path,
) -> Result<(Journal, Vec<(AttemptId, AttemptState)>), StartError> {
    let (AnyRuntime::Kubernetes(kubernetes), Some(leading_term)) = (runtime, leading_term) else {
        // The journal is opened first, because it keeps a second agent out.
        let journal = open_journal(&data_dir.join("agent.redb"))?;
        return Ok((journal, runtime.recover().await?));
    };
    let (attempts, states): (Vec<KnownAttempt>, Vec<AttemptState>) =
        kubernetes.recover_known(leading_term.number).await?.into_iter().unzip();
    let found = attempts.iter().map(|known| known.attempt).zip(states).collect();
    // A leader never reports 2^32 revisions of an attempt, so each starts above all earlier ones. After
    // a restore of the API server, two leaders have the same number. Their revisions must differ: a
    // report with a known revision counts as a repetition.
    let unix = core::unix_now();
    let revision = (u64::from(leading_term.number) << 32) + (unix.0 & u64::from(u32::MAX >> 1)) + 1;
    let external = ExternalState { incarnation: leading_term.incarnation, term: leading_term.term, revision, attempts };
    Ok((Journal::rebuilt(external, unix), found))
}

/// Announces operators and rights that are installed or removed while the agent runs.
async fn follow_kinds(runtime: crate::runtime::kubernetes::KubernetesRuntime, inbox: mpsc::Sender<core::CoreEvent>) {
    loop {
        tokio::time::sleep(runtime.kinds_interval()).await;
        runtime.refresh_kinds().await;
        if inbox.send(core::CoreEvent::Input(Input::Kinds(runtime.kinds()))).await.is_err() {
            return;
        }
    }
}

fn open_journal(place: &Path) -> Result<Journal, StartError> {
    let folder = |cause| StartError::Folder { place: place.to_owned(), cause };
    if let Some(parent) = place.parent() {
        std::fs::create_dir_all(parent).map_err(folder)?;
    }
    // Distinguishes problems of the file from problems of the journal.
    let file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(place).map_err(folder)?;
    file.set_permissions(Permissions::from_mode(0o600)).map_err(folder)?;
    let incarnation = Incarnation(uuid::Uuid::new_v4().as_u128());
    Journal::open_file(place, incarnation).map_err(|cause| StartError::Journal { place: place.to_owned(), cause })
}

impl Running {
    /// Announces every change of these prices to the coordinators, until the agent stops.
    pub fn follow_prices(&self, mut prices: watch::Receiver<Vec<Price>>) {
        let Some(inbox) = self.inbox.upgrade() else { return };
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            loop {
                let input = Input::Prices(prices.borrow_and_update().clone());
                if inbox.send(core::CoreEvent::Input(input)).await.is_err() || prices.changed().await.is_err() {
                    return;
                }
            }
        }));
    }

    /// Stops the agent and leaves its attempts running. The next start or the next replica recovers
    /// them.
    pub async fn stop(mut self) {
        self.stop_roles().await;
        if let AnyRuntime::Kubernetes(runtime) = &self.runtime {
            runtime.settle(SETTLE).await;
        }
        self.let_go().await;
    }

    /// Stops all attempts, waits until they are gone, and stops the agent.
    pub async fn stop_with_attempts(mut self, grace_ms: u64) -> Result<(), RuntimeError> {
        // First, so that no pending order starts anything new.
        self.stop_roles().await;
        let ended = self.runtime.shutdown(grace_ms).await;
        self.let_go().await;
        ended
    }

    /// Gives up the leadership, so that another replica can take over.
    async fn let_go(self) {
        drop(self.runtime);
        if let Some(leadership) = self.leadership {
            leadership.release().await;
        }
    }

    async fn stop_roles(&mut self) {
        self.stop.cancel();
        if let Some(listener) = self.listener.take() {
            // Nodes notice this at once and retry until an agent is back.
            listener.close(0u32.into(), b"the agent stopped");
        }
        self.tasks.close();
        self.tasks.wait().await;
        // The task that shared the sampler has ended by now.
        if let Some(sampler) = self.sampler.take().and_then(Arc::into_inner) {
            sampler.stop();
        }
        if let Some(thread) = self.thread.take() {
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}
