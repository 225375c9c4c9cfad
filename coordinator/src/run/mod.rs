//! The process of a coordinator: opens the store, starts the core's thread, and accepts connections
//! of replicas and agents. The crate `api` serves HTTP beside it.

mod core;
mod event_log;
mod log_writer;
mod retention;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::identity::Identity;
use protocol::ids::ReplicaId;
use protocol::quic::{
    Address, CODE_ALPN, COORDINATOR_ALPNS, CodeLink, Credentials, IdentityError, PEER_ALPN, TlsError, client_config,
    endpoint_config, server_config,
};
use quinn::{Endpoint, TokioRuntime};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::code::{CodeError, CodeSettings, CodeStore};
use crate::handle::Handle;
use crate::identity::renewal::RenewalIssuer;
use crate::identity::workload_tokens::{self, Issuer, IssuerUrl, KeyError};
use crate::raft::{Driver, DriverConfig, Store, driver, store};
use crate::replica::{Fatal, Replica, Settings, StorageLimits};
use crate::transport::{Certificates, INBOX_CAPACITY, PeerLinks, Relay, Services, accept, follow_revocations};
pub use log_writer::LogWriter;

/// The configuration of a coordinator.
pub struct Config {
    /// The ID of this replica.
    pub id: ReplicaId,
    /// The directory of its data.
    pub data_dir: PathBuf,
    /// Its certificate, and the CA.
    pub credentials: Credentials,
    /// The issuer with which it renews certificates. `None` if an earlier version created its identity:
    /// those certificates don't expire.
    pub issuer: Option<RenewalIssuer>,
    /// Its QUIC socket, already bound.
    pub quic: UdpSocket,
    /// The addresses of the other replicas.
    pub peers: BTreeMap<ReplicaId, Address>,
    /// The issuer name in workload tokens. `None` if it issues none.
    pub workload_issuer: Option<IssuerUrl>,
    /// The limits on stored specifications. They should be the same on all replicas.
    pub storage_limits: StorageLimits,
    /// The access file's limit on the queued workloads of a user, if there is sign-in.
    pub max_queued: Option<u64>,
    /// Where uploaded code is kept, and how much.
    pub code: CodeSettings,
}

/// The reason why a coordinator did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log store can't be opened.
    #[error(transparent)]
    Store(#[from] store::OpenError),
    /// The Raft driver can't be opened.
    #[error(transparent)]
    Driver(#[from] driver::OpenError),
    /// The state can't be restored.
    #[error(transparent)]
    State(#[from] Fatal),
    /// The key for workload tokens can't be read or created.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The store for code can't be opened.
    #[error(transparent)]
    Code(#[from] CodeError),
    /// The certificates can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The certificate has no valid identity.
    #[error("its certificate: {0}")]
    Identity(#[from] IdentityError),
    /// The certificate belongs to another identity.
    #[error("this is replica {id}, but its certificate is for {identity}: give it the identity of replica {id}")]
    OtherIdentity {
        /// This replica.
        id: ReplicaId,
        /// The identity in the certificate.
        identity: Identity,
    },
    /// A socket or thread could not be created.
    #[error("{what}: {cause}")]
    System {
        /// The socket or thread.
        what: &'static str,
        /// The system's error.
        cause: std::io::Error,
    },
}

/// The resources of a replica that may run out.
#[derive(Debug, Clone)]
pub struct Installation {
    /// When its issuer expires; `None` if it has none.
    pub issuer_expires: Option<protocol::ids::UnixMs>,
    /// Its limits on stored specifications.
    pub storage_limits: StorageLimits,
    /// Its data directory.
    pub data_dir: PathBuf,
}

/// A running coordinator.
pub struct Running {
    /// The ID of this replica.
    pub id: ReplicaId,
    /// The handle for its core.
    pub handle: Handle,
    /// The address of its QUIC socket.
    pub quic: SocketAddr,
    /// The issuer name in workload tokens. `None` if it issues none.
    pub workload_issuer: Option<IssuerUrl>,
    /// Its resources that may run out.
    pub installation: Installation,
    /// Its store for uploaded code.
    pub code: CodeStore,
    /// Its relay for agents without UDP.
    pub relay: Relay,
    endpoint: Endpoint,
    stop: CancellationToken,
    tasks: TaskTracker,
    thread: Option<std::thread::JoinHandle<()>>,
}

/// Starts a coordinator. Returns once it listens; there may be no leader yet.
pub fn start(config: Config) -> BoxFuture<'static, Result<Running, StartError>> {
    // A boxed future is compiled here, instead of in each crate that awaits it.
    Box::pin(async move { start_replica(config) })
}

fn start_replica(config: Config) -> Result<Running, StartError> {
    let system = |what| move |cause| StartError::System { what, cause };
    let identity = config.credentials.identity()?;
    if identity != Identity::Replica(config.id) {
        return Err(StartError::OtherIdentity { id: config.id, identity });
    }
    let store = Store::open_dir(&config.data_dir, config.id)?;
    let mut voters: Vec<ReplicaId> = config.peers.keys().copied().chain([config.id]).collect();
    voters.sort_unstable();
    let driver_config = DriverConfig::new(config.id, voters.clone());
    let tick_ms = driver_config.tick_ms;
    let driver = Driver::open(driver_config, store)?;
    let boot = uuid::Uuid::new_v4().as_u64_pair().0;
    let settings = Settings {
        storage_limits: config.storage_limits,
        max_queued: config.max_queued,
        ..Settings::new(config.id, boot)
    };
    #[cfg(feature = "planted")]
    let settings = Settings {
        release: played_release(settings.release),
        reclaim_after_ms: test_reclaim_delay().unwrap_or(settings.reclaim_after_ms),
        ..settings
    };
    let archive_reader = driver.store().archive_reader();
    let mut replica = Replica::open(settings, driver)?;
    replica.set_event_listener(event_log::start(config.id).map_err(system("the event log's thread"))?);

    let quic = config.quic.local_addr().map_err(system("QUIC socket"))?;
    let endpoint = Endpoint::new(
        endpoint_config(&config.credentials),
        Some(server_config(&config.credentials, COORDINATOR_ALPNS)?),
        config.quic,
        Arc::new(TokioRuntime),
    )
    .map_err(system("QUIC socket"))?;

    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let (inbox, events) = mpsc::channel(INBOX_CAPACITY);
    let (revocations, revoked) = watch::channel(replica.state().revocations.clone());
    let installation = Installation {
        issuer_expires: config.issuer.as_ref().map(RenewalIssuer::expires),
        storage_limits: config.storage_limits,
        data_dir: config.data_dir.clone(),
    };
    let certificates = Certificates::new(config.credentials.clone(), config.issuer, revoked);
    let (handle, requests, changes) = Handle::new(archive_reader);
    replica.event_counts = handle.event_counts().clone();
    let issuer = match &config.workload_issuer {
        Some(url) => Some(Issuer::open(url.clone(), config.id, &config.data_dir, handle.clone())?),
        None => None,
    };
    let code_config = client_config(&config.credentials, CODE_ALPN)?;
    let code_links = config.peers.iter().map(|(replica, address)| CodeLink {
        endpoint: endpoint.clone(),
        config: code_config.clone(),
        replica: *replica,
        address: address.clone(),
    });
    let code = CodeStore::open(config.code, &config.data_dir, handle.clone(), code_links.collect())?;
    let peer_config = client_config(&config.credentials, PEER_ALPN)?;
    let peers = PeerLinks::start(&endpoint, &peer_config, &config.peers, &inbox, &certificates, &tasks, &stop);
    let spawner = tokio::runtime::Handle::current();
    let core = core::Core::new(replica, events, requests, changes, peers, spawner, stop.clone());
    let thread = core.start(config.id, tick_ms).map_err(system("the core's thread"))?;
    match &issuer {
        Some(issuer) => drop(tasks.spawn(workload_tokens::maintain_key(issuer.clone(), stop.clone()))),
        None => drop(tasks.spawn(workload_tokens::remove_key(config.id, handle.clone(), stop.clone()))),
    }
    let voters = voters.into_iter().collect();
    tasks.spawn(stop.clone().run_until_cancelled_owned(retention::enforce(handle.clone(), config.storage_limits)));
    tasks.spawn(follow_revocations(handle.clone(), revocations, stop.clone()));
    tasks.spawn(certificates.clone().keep_own(inbox.clone(), stop.clone()));
    tasks.spawn(stop.clone().run_until_cancelled_owned(Box::pin(code.clone().maintain())));
    let relay = Relay::new(config.id, quic, config.peers);
    let services = Services { issuer, code: Some(code.clone()), relay: Some(relay.clone()) };
    tasks.spawn(accept(endpoint.clone(), voters, inbox, services, certificates, tasks.clone(), stop.clone()));
    tracing::info!(id = %config.id, %quic, "coordinator started");
    let workload_issuer = config.workload_issuer;
    Ok(Running {
        id: config.id,
        handle,
        quic,
        workload_issuer,
        installation,
        code,
        relay,
        endpoint,
        stop,
        tasks,
        thread: Some(thread),
    })
}

/// Returns the reclaim delay that a test has set, in ms.
#[cfg(feature = "planted")]
fn test_reclaim_delay() -> Option<u64> {
    std::env::var("TIDEWATER_TEST_RECLAIM_MS").ok()?.parse().ok()
}

/// Returns the release that a test build plays: today's or the next one (`engine::commands::next`).
#[cfg(feature = "planted")]
fn played_release(own: crate::handle::Release) -> crate::handle::Release {
    use engine::commands::next;

    use crate::handle::Release;
    match std::env::var("TIDEWATER_PLAYED_RELEASE").as_deref() {
        Ok("next") => Release { version: format!("{}-next", own.version), level: next::LEVEL },
        Ok(_) => {
            record::level::read_process_as(own.level.0);
            own
        }
        Err(_) => own,
    }
}

impl Running {
    /// Runs a task beside the coordinator. [`stop`](Self::stop) waits for it, so it must end soon
    /// after its token is cancelled.
    pub fn spawn_beside<F: Future<Output: Send> + Send + 'static>(&self, task: impl FnOnce(CancellationToken) -> F) {
        self.tasks.spawn(task(self.stop.clone()));
    }

    /// Stops without telling the other replicas, for which this looks like a crash. Acknowledged
    /// commands are already durable.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.endpoint.close(0u32.into(), b"stopped");
        self.tasks.close();
        self.tasks.wait().await;
        if let Some(thread) = self.thread.take() {
            // The thread checks the token at every tick.
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}
