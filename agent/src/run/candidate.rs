//! An agent before it acts. With Kubernetes it may have replicas. Then it waits until it is the
//! leader and already runs its watches, so that it knows the state of the cluster at once.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::control::Price;
use protocol::identity::Identity;
use protocol::quic::{CODE_ALPN, Visitors, agent_config, client_config};
use quinn::Endpoint;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::certificates::Certificates;
use super::connector::{self, Connector};
use super::dialer::Dialer;
use super::health::Health;
use super::nodes::{self, ListenError};
use super::tokens::TokenIssuers;
use super::websocket::WebSockets;
use super::{Config, INBOX, KUBERNETES_INBOX, Kubernetes, Running, StartError, start_prepared};
use crate::cluster::KubernetesInput;
use crate::kube;
use crate::kube::certificate::CertificateRecord;
use crate::kube::federation::FederationId;
use crate::kube::leadership::Leadership;
use crate::kube::review::Reviewer;
use crate::runtime::any::AnyRuntime;
use crate::runtime::code::{CodeCache, CodeSource};
use crate::runtime::kubernetes::KubernetesRuntime;
use crate::runtime::process::{ProcessConfig, ProcessRuntime};
use crate::runtime::{LOG_RETENTION, RuntimeEvent};

/// The folder of the cache of uploaded code.
const CODE_FOLDER: &str = "code";

/// A prepared agent that doesn't act yet.
pub struct PreparedAgent {
    pub(super) config: Config,
    pub(super) runtime: AnyRuntime,
    pub(super) events: mpsc::Receiver<RuntimeEvent>,
    /// The updates from Kubernetes. They start when the sender is set to true.
    pub(super) capacity: Option<(mpsc::Receiver<KubernetesInput>, watch::Sender<bool>)>,
    /// The scheduling facts of Kubernetes.
    pub(super) facts: Option<watch::Receiver<kube::Facts>>,
    pub(super) leadership: Option<Leadership>,
    /// The server for nodes, and the reviewer of their tokens.
    pub(super) listener: Option<Endpoint>,
    pub(super) reviewer: Option<Arc<Reviewer>>,
    /// Where a renewed certificate is kept in Kubernetes.
    pub(super) certificate: Option<CertificateRecord>,
    /// Whether the cluster lacks its admission policies.
    pub(super) lacks_policies: watch::Receiver<bool>,
    /// The address for guards in pods, which is only served by the leader.
    pub(super) listen_guards: Option<SocketAddr>,
    pub(super) connectors: Vec<Connector>,
    /// Dropping this ends the idle connections of a standby.
    pub(super) standing_by: Option<DropGuard>,
    pub(super) health: Health,
    /// Nodes are refused until this is cancelled.
    refusing_nodes: CancellationToken,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}

/// Prepares an agent. If it may have replicas, it becomes a candidate for leadership.
pub fn prepare(config: Config) -> BoxFuture<'static, Result<PreparedAgent, StartError>> {
    // A boxed future is compiled here, instead of in each crate that awaits it.
    Box::pin(prepare_agent(config))
}

async fn prepare_agent(mut config: Config) -> Result<PreparedAgent, StartError> {
    let identity = config.credentials.identity()?;
    if identity != Identity::Cluster(config.cluster.name.clone()) {
        return Err(StartError::OtherIdentity { cluster: config.cluster.name, identity });
    }
    let (event_sender, events) = mpsc::channel(INBOX);
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let visitors = if config.kubernetes.is_some() { Visitors::Anybody } else { Visitors::Certified };
    let listener = match config.listen_nodes.take() {
        Some(socket) => Some(nodes::listen(socket, &config.credentials, visitors).map_err(|error| match error {
            ListenError::Tls(error) => StartError::Tls(error),
            ListenError::Socket(cause) => StartError::System { what: "QUIC socket for nodes", cause },
        })?),
        None => None,
    };
    let health = Health::new(&config.coordinators);
    let connectors = connectors(&config, &health)?;
    let refusing_nodes = stop.child_token();
    let (policies, lacks_policies) = watch::channel(false);
    if let Some(Kubernetes { access, mut settings, lease, nodes: tokens, listen_guards }) = config.kubernetes.take() {
        settings.federation = FederationId::of(&config.credentials)?;
        if let Some(autoscaling) = &mut config.cluster.autoscaling {
            // As for real nodes, the planner need not know what all pods tolerate.
            for group in &mut Arc::make_mut(autoscaling).groups {
                group.taints.retain(|taint| !settings.tolerations.iter().any(|toleration| toleration.tolerates(taint)));
            }
        }
        settings.autoscaling.clone_from(&config.cluster.autoscaling);
        let leadership = Leadership::stand(kube::connect(&access).await?, lease, settings.federation.clone())?;
        let client = kube::connect_behind(&access, leadership.gate()).await?;
        let cluster = &config.cluster.name;
        let certificate =
            CertificateRecord::new(client.clone(), &settings.own_namespace, cluster, &settings.federation);
        let mut feed = kube::FeedSettings {
            node_health: None,
            tolerations: settings.tolerations.clone(),
            rules: settings.model_rules.clone(),
            levels: settings.levels.clone(),
            autoscaling: settings.autoscaling.clone(),
            ownership: kube::Ownership { cluster: cluster.to_string(), federation: settings.federation.clone() },
        };
        let (published, facts) = watch::channel(kube::Facts::default());
        let code = match &settings.log_folder {
            Some(logs) => logs.with_file_name(CODE_FOLDER),
            None => config.cache_dir.join(CODE_FOLDER).join(cluster.as_str()),
        };
        let (runtime, node_health) = KubernetesRuntime::with_shared_nodes(client.clone(), settings, event_sender);
        feed.node_health = Some(node_health);
        let runtime = AnyRuntime::Kubernetes(runtime);
        runtime.set_code_cache(code_cache(code, &connectors, &config)?);
        let (capacity_sender, capacity) = mpsc::channel(KUBERNETES_INBOX);
        let (start_updates, updates_started) = watch::channel(false);
        let reviewer = listener.is_some().then(|| Arc::new(Reviewer::new(client.clone(), tokens)));
        tasks.spawn(stop.clone().run_until_cancelled_owned(kube::policies::follow(client.clone(), policies)));
        tasks.spawn(kube::run_with_facts(client, feed, capacity_sender, published, updates_started, stop.clone()));
        if let Some(endpoint) = &listener {
            tasks.spawn(nodes::refuse_all(endpoint.clone(), refusing_nodes.clone()));
        }
        let standing_by = (!connectors.is_empty()).then(|| {
            let record = Some(certificate.clone());
            let certificates = Certificates::new(config.credentials.clone(), record, TokenIssuers::default());
            let until = stop.child_token();
            tasks.spawn(until.clone().run_until_cancelled_owned(connector::stand_by(connectors.clone(), certificates)));
            until.drop_guard()
        });
        return Ok(PreparedAgent {
            config,
            runtime,
            events,
            capacity: Some((capacity, start_updates)),
            facts: Some(facts),
            leadership: Some(leadership),
            listener,
            reviewer,
            certificate: Some(certificate),
            lacks_policies,
            listen_guards,
            connectors,
            standing_by,
            health,
            refusing_nodes,
            tasks,
            stop,
        });
    }
    let process = ProcessConfig {
        data_dir: config.data_dir.clone(),
        cache_dir: config.cache_dir.clone(),
        runtime_dir: config.runtime_dir.clone(),
        guard: config.guard.clone(),
        cluster: config.cluster.name.clone(),
        log_retention: LOG_RETENTION,
        users: config.job_users,
    };
    let runtime = AnyRuntime::Process(ProcessRuntime::new(process, event_sender)?);
    runtime.set_code_cache(code_cache(config.data_dir.join(CODE_FOLDER), &connectors, &config)?);
    Ok(PreparedAgent {
        config,
        runtime,
        events,
        capacity: None,
        facts: None,
        leadership: None,
        listener,
        reviewer: None,
        certificate: None,
        lacks_policies,
        listen_guards: None,
        connectors,
        standing_by: None,
        health,
        refusing_nodes,
        tasks,
        stop,
    })
}

fn connectors(config: &Config, health: &Health) -> Result<Vec<Connector>, StartError> {
    let tls = agent_config(&config.credentials)?;
    let websockets = WebSockets::new(&config.coordinator_urls)
        .map_err(|error| StartError::System { what: "HTTPS client", cause: std::io::Error::other(error) })?;
    let dialers = config.coordinators.iter().map(|(replica, address)| Dialer {
        replica: *replica,
        address: address.clone(),
        websockets: websockets.clone(),
        config: tls.clone(),
        credentials: config.credentials.clone(),
        failures: Arc::default(),
    });
    Ok(dialers.map(|dialer| Connector { dialer, health: health.clone() }).collect())
}

fn code_cache(folder: PathBuf, connectors: &[Connector], config: &Config) -> Result<CodeCache, StartError> {
    let tls = client_config(&config.credentials, CODE_ALPN)?;
    let source = |connector: &Connector| -> Box<dyn CodeSource> {
        Box::new(Dialer { config: tls.clone(), ..connector.dialer.clone() })
    };
    Ok(CodeCache::with_sources(folder, connectors.iter().map(source).collect()))
}

impl PreparedAgent {
    /// Returns the agent's condition, which stays up to date after it starts.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Waits until the agent may act. It can be cancelled and called again.
    pub async fn wait_for_leadership(&mut self) -> Result<(), StartError> {
        if let Some(leadership) = &mut self.leadership {
            leadership.leads().await?;
        }
        Ok(())
    }

    /// Replaces the prices, which may have changed while it waited.
    pub fn set_prices(&mut self, prices: Vec<Price>) {
        self.config.cluster.prices = prices;
    }

    /// Gives up the candidacy.
    pub async fn withdraw(self) {
        self.stop.cancel();
        if let Some(leadership) = self.leadership {
            leadership.release().await;
        }
    }

    /// Starts the agent once it is the leader. Running attempts are recovered first. If the start
    /// fails, the leadership is released.
    pub fn start(self) -> BoxFuture<'static, Result<Running, StartError>> {
        // A boxed future is compiled here, instead of in each crate that awaits it.
        Box::pin(self.start_as_leader())
    }

    async fn start_as_leader(mut self) -> Result<Running, StartError> {
        let mut leadership = self.leadership.take();
        let leading_term = match &mut leadership {
            Some(leadership) => Some(leadership.leads().await?),
            None => None,
        };
        let terms = leadership.as_ref().map(Leadership::terms);
        self.refusing_nodes.cancel();
        match Box::pin(start_prepared(self, leading_term, terms)).await {
            Ok(running) => Ok(Running { leadership, ..running }),
            Err(error) => {
                if let Some(leadership) = leadership {
                    leadership.release().await;
                }
                Err(error)
            }
        }
    }
}
