//! Elects the one replica of a cluster's agent that acts: the holder of the cluster's Lease
//! (coordination.k8s.io/v1) in the agent's own namespace. The others wait, and take over.
//!
//! [`election`] decides; this module has the clock, the requests and the log messages. The leader can change something only
//! while its [`Gate`] is open, which closes by itself at the deadline. A replica that loses the
//! Lease ends its process at once, and with it everything that it had begun. One that is stopped
//! closes the gate and then releases the Lease.

mod election;
mod gate;
mod lease;
mod predecessor;
mod settings;
#[cfg(test)]
pub(crate) mod tests;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use protocol::ids::{Incarnation, MonotonicMs, Term};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::client::with_causes;
use super::federation::{FEDERATION, FederationId};
use election::{Election, LeaseRequest, LeaseResponse, NextStep};
pub use gate::Gate;
pub(crate) use gate::{GateShut, GatedBody};
use lease::{LeaseWriter, ObservedLease};
use predecessor::LeaderFile;
pub use settings::{LeaseSettings, LeaseTimes, lease_name};

/// The exit code of an agent that lost its Lease.
pub const LEASE_LOST: i32 = 5;
/// The time limit of a request about the Lease, in ms. It leaves time for another one before the
/// deadline.
const REQUEST_MS: u64 = 4_000;
/// How long a replica that is stopped tries to release the Lease.
const RELEASE: Duration = Duration::from_secs(3);
const NO_LEADER_FILE: &str =
    "the next replica in this folder has to wait until this one's Lease expires: its name can't be saved";

/// The facts with which a replica begins to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeadingTerm {
    /// Identifies the cluster's records. All replicas that ever held this Lease share it.
    pub incarnation: Incarnation,
    /// The number of earlier changes of the Lease's holder.
    pub number: u32,
    /// The highest coordinator term that any earlier leader saw.
    pub term: Term,
}

/// The reason why a replica can't take part in the election.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LeaseError {
    /// The API server refused a request.
    #[error(
        "Lease {lease}: {cause}; the agent's account needs the verbs get, create and update on leases of coordination.k8s.io there"
    )]
    Refused {
        /// The Lease's namespace and name.
        lease: String,
        /// The API server's message.
        cause: String,
    },
    /// The agent's own namespace doesn't exist.
    #[error(
        "the agent's own namespace {namespace} does not exist and can't be created: {cause}; create it: kubectl create namespace {namespace}"
    )]
    Namespace {
        /// The namespace.
        namespace: String,
        /// The reason why it can't be created.
        cause: String,
    },
    /// Agents of another federation share the Lease.
    #[error(
        "Lease {name} in namespace {namespace} belongs to another federation, which has a cluster of the same name here. \
         Give this agent a cluster name (--cluster) or a namespace (--own-namespace) of its own. If the other federation \
         does not exist any more, or this one has a new CA, let this agent take over its attempts: \
         kubectl annotate lease {name} --namespace {namespace} {FEDERATION}-"
    )]
    OtherFederation {
        /// The Lease's namespace.
        namespace: String,
        /// The Lease's name.
        name: String,
    },
    /// The configured times contradict each other.
    #[error("the Lease's times: {0}")]
    Times(String),
}

#[derive(Debug, Clone)]
enum LeadershipState {
    Waiting,
    Leading(LeadingTerm),
    Refused(LeaseError),
}

/// A replica's part in the election, up to its end.
pub struct Leadership {
    state: watch::Receiver<LeadershipState>,
    terms: Terms,
    gate: Arc<Gate>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

/// Makes coordinator terms known to later leaders, by the Lease.
#[derive(Debug, Clone)]
pub struct Terms {
    wanted: Arc<watch::Sender<Term>>,
    written: watch::Receiver<Term>,
    gate: Arc<Gate>,
}

impl Terms {
    /// True if the Lease has this term or a higher one.
    pub fn has(&self, term: Term) -> bool {
        *self.written.borrow() >= term
    }

    /// Returns once the Lease has this term. If it can't be written, the process ends meanwhile.
    pub async fn write(&mut self, term: Term) {
        self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, term.max(*wanted)) < term);
        if self.written.wait_for(|written| *written >= term).await.is_err() {
            std::future::pending().await
        }
    }

    /// True if this replica may act now.
    pub fn may_act(&self) -> bool {
        self.gate.is_open()
    }
}

impl Leadership {
    /// Makes this replica a candidate of its federation. `client` is only for the Lease: its
    /// requests need no leadership.
    pub fn stand(client: Client, settings: LeaseSettings, federation: FederationId) -> Result<Self, LeaseError> {
        settings.times.check().map_err(LeaseError::Times)?;
        let (gate, stop) = (Arc::new(Gate::new()), CancellationToken::new());
        let (state, state_changes) = watch::channel(LeadershipState::Waiting);
        let ((wanted, wanted_term), (written_term, written)) = (watch::channel(Term(0)), watch::channel(Term(0)));
        let identity = new_identity();
        let leader_file = settings.folder.as_deref().and_then(|folder| {
            let file = LeaderFile::lock(folder);
            let file = file.inspect_err(|error| tracing::warn!(folder = %folder.display(), %error, "{NO_LEADER_FILE}"));
            file.ok().flatten()
        });
        let predecessor = leader_file.as_ref().and_then(LeaderFile::predecessor);
        let election = Election::new(identity.clone(), predecessor, settings.times, gate.now());
        let replica = Replica {
            client,
            settings,
            federation,
            identity,
            election,
            gate: gate.clone(),
            state,
            wanted_term,
            written_term,
            stop: stop.clone(),
            logged_status: String::new(),
            logged_error: String::new(),
            leader_file,
        };
        let task = tokio::spawn(replica.run());
        let terms = Terms { wanted: Arc::new(wanted), written, gate: gate.clone() };
        Ok(Self { state: state_changes, terms, gate, stop, task })
    }

    /// Returns the gate that is open while this replica may act.
    pub fn gate(&self) -> Arc<Gate> {
        self.gate.clone()
    }

    /// Returns a handle to the terms in the Lease.
    pub fn terms(&self) -> Terms {
        self.terms.clone()
    }

    /// Returns once this replica leads. May be dropped and called again.
    pub async fn leads(&mut self) -> Result<LeadingTerm, LeaseError> {
        let waiting = |state: &LeadershipState| matches!(state, LeadershipState::Waiting);
        match self.state.wait_for(|state| !waiting(state)).await.map(|state| state.clone()) {
            Ok(LeadershipState::Leading(leading_term)) => Ok(leading_term),
            Ok(LeadershipState::Refused(error)) => Err(error),
            // The task continues until it is stopped or the process ends.
            Ok(LeadershipState::Waiting) | Err(_) => std::future::pending().await,
        }
    }

    /// Closes the gate and releases the Lease, which another replica then acquires at once.
    pub async fn release(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

/// Returns a name that no other replica has or had, not even this one before a restart.
fn new_identity() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut id = uuid::Uuid::new_v4().simple().to_string();
    id.truncate(8);
    format!("{host}_{}_{id}", std::process::id())
}

/// Ends the process, because another replica may lead from now on: nothing that was begun may
/// continue. Prints the reason.
pub fn end(reason: &str) -> ! {
    #[cfg(feature = "planted")]
    crate::simulated::end(reason);
    static PRINT: std::sync::Once = std::sync::Once::new();
    PRINT.call_once(|| {
        // `eprintln!` would panic if nobody reads stderr. The line is written in one piece, because
        // another thread may end this process at any moment.
        let line = format!("this replica of the agent ends and has to be restarted: {reason}\n");
        let _ = std::io::stderr().write_all(line.as_bytes());
        std::process::exit(LEASE_LOST)
    });
    std::process::exit(LEASE_LOST)
}

/// The task behind a [`Leadership`].
struct Replica {
    client: Client,
    settings: LeaseSettings,
    federation: FederationId,
    identity: String,
    election: Election,
    gate: Arc<Gate>,
    state: watch::Sender<LeadershipState>,
    wanted_term: watch::Receiver<Term>,
    written_term: watch::Sender<Term>,
    stop: CancellationToken,
    /// The last messages in the log: each is logged once.
    logged_status: String,
    logged_error: String,
    /// Locked until this task ends.
    leader_file: Option<LeaderFile>,
}

impl Replica {
    async fn run(mut self) {
        let stop = self.stop.clone();
        tokio::select! {
            biased;
            error = self.take_part() => drop(self.state.send_replace(LeadershipState::Refused(error))),
            () = stop.cancelled() => {}
        }
        self.gate.shut();
        // Even if it never led: a request to acquire the Lease may be on its way.
        let now = self.gate.now();
        if self.election.may_release(now) && tokio::time::timeout(RELEASE, self.release()).await.is_err() {
            tracing::warn!(lease = self.settings.name, "the Lease is not released: others acquire it once it expires");
        }
    }

    async fn take_part(&mut self) -> LeaseError {
        loop {
            let now = self.gate.now();
            match self.election.next_step(now) {
                NextStep::Lost(reason) => {
                    self.gate.shut();
                    end(&format!("Lease {} is lost: {reason}", self.lease_name()));
                }
                NextStep::Wait(until) => {
                    let pause = tokio::time::sleep(Duration::from_millis(until.since(now)));
                    tokio::select! {
                        biased;
                        () = pause => {}
                        Ok(()) = self.wanted_term.changed() => self.election.renew_now(self.gate.now()),
                    }
                }
                NextStep::Send(request) => match self.send(&request, now).await {
                    Ok(response) => self.election.handle_response(&request, now, response, self.gate.now()),
                    Err(error) => return error,
                },
            }
            self.publish();
        }
    }

    fn lease_name(&self) -> String {
        format!("{}/{}", self.settings.namespace, self.settings.name)
    }

    /// Opens the gate, and tells the program and the log what has changed.
    fn publish(&mut self) {
        let now = self.gate.now();
        let Some(lease) = self.election.lease() else { return };
        let status = match (self.election.held_period(), self.election.acts_until(now)) {
            (_, Some(until)) => {
                self.gate.open_until(until);
                self.written_term.send_if_modified(|term| std::mem::replace(term, lease.term()) != lease.term());
                if matches!(*self.state.borrow(), LeadershipState::Waiting)
                    && let Some(incarnation) = lease.incarnation()
                {
                    if let Some(Err(error)) = self.leader_file.as_mut().map(|file| file.write(&self.identity)) {
                        tracing::warn!(%error, "{NO_LEADER_FILE}");
                    }
                    let leading_term = LeadingTerm { incarnation, number: lease.transitions(), term: lease.term() };
                    self.state.send_replace(LeadershipState::Leading(leading_term));
                }
                format!("leading: {} has led since {}", self.identity, lease.acquired_at())
            }
            (Some((from, _)), None) if now < from => format!(
                "{} created the Lease and waits {} s: by then, the holder of a deleted one has stopped",
                self.identity,
                self.settings.times.duration.as_secs_f64()
            ),
            // The deadline has passed, which the next step finds.
            (Some(_), None) => return,
            (None, None) => {
                let holder = lease.holder.as_deref().unwrap_or("nobody");
                format!("waiting: {holder} has led since {}", lease.acquired_at())
            }
        };
        if status != self.logged_status {
            self.logged_status = status;
            tracing::info!(lease = %self.lease_name(), "{}", self.logged_status);
        }
    }

    /// Logs an error, unless it was the last one.
    fn failed(&mut self, error: String) -> LeaseResponse {
        if error != self.logged_error {
            self.logged_error = error;
            tracing::warn!(lease = %self.lease_name(), "{}", self.logged_error);
        }
        LeaseResponse::Failed
    }

    async fn send(&mut self, request: &LeaseRequest, now: MonotonicMs) -> Result<LeaseResponse, LeaseError> {
        let limit = self.election.held_period().map_or(REQUEST_MS, |(_, until)| until.since(now).min(REQUEST_MS));
        let limit = Duration::from_millis(limit.max(1));
        let Ok(response) = tokio::time::timeout(limit, self.send_once(request)).await else {
            return Ok(self.failed("the API server does not respond in time".to_owned()));
        };
        if response.is_ok() {
            self.logged_error.clear();
        }
        match response {
            Ok(Some(lease)) => match ObservedLease::new(lease) {
                Some(lease) if self.is_of_others(&lease) => {
                    let LeaseSettings { namespace, name, .. } = self.settings.clone();
                    Err(LeaseError::OtherFederation { namespace, name })
                }
                Some(lease) => Ok(LeaseResponse::Lease(lease)),
                None => Ok(LeaseResponse::Failed),
            },
            Ok(None) => Ok(LeaseResponse::Absent),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(LeaseResponse::Conflict),
            Err(kube::Error::Api(status)) if status.code == 404 && matches!(request, LeaseRequest::Acquire(None)) => {
                self.create_namespace().await.map(|()| LeaseResponse::Failed)
            }
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(LeaseResponse::Absent),
            // A leader continues up to its deadline.
            Err(kube::Error::Api(status))
                if matches!(status.code, 401 | 403) && self.election.held_period().is_none() =>
            {
                Err(LeaseError::Refused { lease: self.lease_name(), cause: status.message.clone() })
            }
            Err(error) => Ok(self.failed(format!("a request about the Lease failed: {}", with_causes(&error)))),
        }
    }

    /// Returns whether a candidate must not acquire a Lease, because the records that come with it
    /// are another federation's.
    fn is_of_others(&self, lease: &ObservedLease) -> bool {
        let is_other = lease.federation().is_some_and(|federation| federation != self.federation);
        is_other && self.election.held_period().is_none()
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.client.clone(), &self.settings.namespace)
    }

    fn writer(&self) -> LeaseWriter<'_> {
        let LeaseSettings { namespace, name, times, .. } = &self.settings;
        let (term, now) = (*self.wanted_term.borrow(), Timestamp::now());
        LeaseWriter { namespace, name, identity: &self.identity, federation: &self.federation, times, term, now }
    }

    async fn send_once(&self, request: &LeaseRequest) -> kube::Result<Option<Lease>> {
        let (leases, name, parameters) = (self.leases(), &*self.settings.name, PostParams::default());
        let written = match request {
            LeaseRequest::Read => return leases.get_opt(name).await,
            LeaseRequest::Acquire(None) => leases.create(&parameters, &self.writer().acquire(None)).await,
            LeaseRequest::Acquire(Some(current)) => {
                leases.replace(name, &parameters, &self.writer().acquire(Some(current))).await
            }
            LeaseRequest::Renew(current) => leases.replace(name, &parameters, &self.writer().renew(current)).await,
        };
        written.map(Some)
    }

    async fn create_namespace(&self) -> Result<(), LeaseError> {
        let namespace = &self.settings.namespace;
        let refused = |cause| LeaseError::Namespace { namespace: namespace.clone(), cause };
        if !self.settings.make_namespace {
            return Err(refused("this agent creates no namespaces (--keep-namespaces)".to_owned()));
        }
        let mut object = Namespace::default();
        object.metadata.name = Some(namespace.clone());
        match Api::all(self.client.clone()).create(&PostParams::default(), &object).await {
            Ok(_) => tracing::info!(namespace, "created the namespace for the agent's own records"),
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(kube::Error::Api(status)) if (400..500).contains(&status.code) => {
                return Err(refused(status.message.clone()));
            }
            Err(error) => tracing::warn!(namespace, error = with_causes(&error), "the namespace can't be created yet"),
        }
        Ok(())
    }

    /// Removes this replica's name from the Lease.
    async fn release(&self) {
        loop {
            if let Ok(lease) = self.leases().get_opt(&self.settings.name).await {
                let is_own = |lease: &ObservedLease| lease.holder.as_ref() == Some(&self.identity);
                let Some(lease) = lease.and_then(ObservedLease::new).filter(is_own) else { return };
                let released = self.writer().release(&lease);
                if self.leases().replace(&self.settings.name, &PostParams::default(), &released).await.is_ok() {
                    tracing::info!(lease = %self.lease_name(), "{} has released the Lease", self.identity);
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
