//! The Kubernetes runtime, which runs attempts as objects of a cluster.
//!
//! The API server holds all state but logs of ended attempts: a record of each attempt (`records`)
//! and the attempt's objects, found by their labels. Each attempt has a task that carries out its
//! lifecycle (`attempt`). Dropping the runtime ends these tasks and changes nothing in the cluster;
//! the next runtime takes everything over (`recovery`).
//!
//! A module imports only those further down in this table, which `.ci/structure` checks.
//!
//! | Module | Purpose |
//! |---|---|
//! | `log_requests` | The runtime's methods that read logs |
//! | `recovery` | Takes over the attempts of earlier runtimes, and ends orphans |
//! | `attempt` | The lifecycle of one attempt |
//! | `attempt::end` | Its last step: stops the members, deletes the objects, and confirms that nothing runs |
//! | `attempt::follow` | Its second step: releases pods, and has the attempt judged until it ends |
//! | `attempt::launch` | Its first step: records the attempt, has it laid out, and creates its objects |
//! | `scaling` | Asks the cluster's autoscaler for nodes |
//! | `page` | Connects to dashboards and into pods |
//! | `logs` | Copies and reads the logs of pods |
//! | `kinds` | The hooks of the kinds that need code |
//! | `context` | The state of the runtime and of each attempt |
//! | `judge` | Whether an attempt runs, waits or has failed, and whose fault that is |
//! | `layout` | The objects and pod templates of a launch order. Pure |
//! | `log_store` | The copies of logs |
//! | `guards` | Leases and code for the guards in pods |
//! | `records` | The record of each attempt |
//! | `run_policy` | The counts of a Job's retries and completions. Pure |
//! | `observe` | The watches of objects and nodes |
//! | `api_client` | Requests to the API server |
//! | `objects` | Kinds, fields, and the meaning of one pod's status. Pure |
//! | `settings` | The agent's settings |

mod api_client;
mod attempt;
mod context;
mod guards;
mod judge;
mod kinds;
mod layout;
mod log_requests;
mod log_store;
mod logs;
mod objects;
mod observe;
mod page;
mod records;
mod recovery;
mod run_policy;
mod scaling;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use agent_cluster::{Assignment, KnownAttempt, MemberAssignment};
use agent_runtime::code::CodeCache;
use agent_runtime::page::{Page, PageError, gone};
use agent_runtime::tokens::TokenSource;
use agent_runtime::{Devices, FrameworkCheck, Runtime, RuntimeError, RuntimeEvent};
use kube::Client;
use protocol::autoscaling::{FailedOrder, ScaleOrder};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, CommandNumber, MonotonicMs, NodeName};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::api_client::ApiClient;
use self::api_client::launch_cache::LaunchCache;
use self::attempt::Origin;
use self::context::shared::{AttemptHandle, Shared};
use self::context::shared_services::SharedServices;
use self::log_store::folder::LogFolder;
use self::observe::node_health::ObservedNodes;
use self::observe::pod_creation_errors::PodCreationErrors;
use self::observe::watches;
use self::records::Launch;
use self::records::size::AttemptSize;
use self::records::store::RecordStore;
use self::recovery::spawn_task;
use self::scaling::Scaling;
use crate::kube::{NodeHealthSender, labels};

pub use log_store::output::{KubernetesLog, LogError};
pub use records::encoding::describe;
pub use settings::{GuardSettings, KubernetesSettings, Pin, ProvisioningClass, PullPolicy};

/// Runs attempts as objects of a cluster. All clones share one runtime.
#[derive(Clone)]
pub struct KubernetesRuntime {
    shared: Arc<Shared>,
    scaling: Arc<Scaling>,
    /// Ends all tasks with the last clone.
    _guard: Arc<DropGuard>,
}

impl KubernetesRuntime {
    /// Creates a runtime with the rights of this client, and starts to watch the cluster. Call
    /// `recover` before anything else.
    pub fn new(client: Client, settings: KubernetesSettings, events: mpsc::Sender<RuntimeEvent>) -> Self {
        let (runtime, nodes) = Self::with_shared_nodes(client.clone(), settings, events);
        tokio::spawn(runtime.shared.end.clone().run_until_cancelled_owned(nodes.follow_nodes(client)));
        runtime
    }

    /// Does the same as [`Self::new`], but leaves the watch of nodes to the feed that gets the returned sender.
    pub fn with_shared_nodes(
        client: Client,
        settings: KubernetesSettings,
        events: mpsc::Sender<RuntimeEvent>,
    ) -> (Self, NodeHealthSender) {
        let (node_sender, node_updates) = mpsc::channel(observe::node_health::QUEUED_UPDATES);
        let api = ApiClient::new(client, settings.request_timeout);
        let end = CancellationToken::new();
        let shared = Arc::new(Shared {
            records: RecordStore::new(api.clone(), &settings.own_namespace, settings.cluster.clone()),
            services: SharedServices::new(api.clone(), &settings),
            logs: LogFolder::new(settings.log_folder.clone(), settings.log_retention),
            launch_cache: LaunchCache::new(),
            pod_creation_errors: PodCreationErrors::new(settings.look_every / 2),
            seen: Arc::default(),
            nodes: ObservedNodes::new(),
            guard_leases: Arc::default(),
            events,
            attempts: Mutex::default(),
            launching: watch::Sender::new(0),
            tokens: OnceLock::new(),
            code: OnceLock::new(),
            served_kinds: Mutex::default(),
            watched_kinds: watch::Sender::default(),
            end: end.clone(),
            settings,
            api,
        });
        let labels = labels::cluster_selector(&shared.settings.cluster);
        let watches = watches::all(shared.api.clone(), labels, shared.seen.clone(), shared.watched_kinds.subscribe());
        tokio::spawn(end.clone().run_until_cancelled_owned(watches));
        tokio::spawn({
            let shared = shared.clone();
            async move { shared.end.run_until_cancelled(shared.nodes.follow(&shared.api, &shared.seen, node_updates)).await }
        });
        let scaling = Arc::<Scaling>::default();
        if let Some(autoscaling) = shared.settings.autoscaling.clone() {
            let scaling = scaling.clone();
            let shared = shared.clone();
            tokio::spawn(async move {
                shared.end.run_until_cancelled(Box::pin(scaling::run(&shared, &scaling, &autoscaling))).await
            });
        }
        (Self { shared, scaling, _guard: Arc::new(end.drop_guard()) }, NodeHealthSender(node_sender))
    }

    /// Sets the source of attempts' tokens. Call it once, before the first launch.
    pub fn set_token_source(&self, source: TokenSource) {
        let _ = self.shared.tokens.set(source);
    }

    /// Sets the cache of uploaded code. Call it once, before the first launch.
    pub fn set_code_cache(&self, cache: CodeCache) {
        let _ = self.shared.code.set(cache);
    }

    /// Returns the kinds that the cluster serves and that this agent may create, as `ClusterInfo::kinds` has them.
    /// They are read during recovery, and by [`Self::refresh_kinds`].
    pub fn kinds(&self) -> BTreeSet<String> {
        let served = self.shared.served_kinds.lock().expect("no holder of this lock panics");
        // Pods are deleted by selector, with a right of another name.
        let names = served.iter().map(|names| format!("{}/{}", names.api_version, names.plural));
        names.chain(["v1/pods".to_owned()]).collect()
    }

    /// Reads [`Self::kinds`] again.
    pub async fn refresh_kinds(&self) {
        self.shared.refresh_served_kinds().await;
    }

    /// Returns the time between two calls of [`Self::refresh_kinds`].
    pub fn kinds_interval(&self) -> Duration {
        self.shared.settings.look_every * 4
    }

    /// Responds to the guards of attempts until cancelled. Only the leading agent may call it.
    pub async fn answer_guards(&self, listener: TcpListener, tasks: TaskTracker, stop: CancellationToken) {
        guards::serve(listener, self.shared.guard_leases.clone(), tasks, stop).await;
    }

    /// Takes in the real nodes of an attempt's members. Their planned room may belong to other attempts now.
    pub fn relocate(&self, attempt: AttemptId, assignment: Assignment) {
        if let Some(handle) = self.shared.lock_attempts().get(&attempt) {
            handle.relocated.send_replace(Some(assignment));
        }
    }

    /// Sets the nodes that operators have cordoned in Tidewater. Only members that were placed there may use them.
    pub fn set_cordoned(&self, nodes: Vec<NodeName>) {
        self.shared.nodes.set_cordoned(nodes);
    }

    /// Sets the nodes that the cluster's autoscaler is to provide.
    pub fn set_node_orders(&self, orders: Vec<ScaleOrder>) {
        self.scaling.set_orders(orders);
    }

    /// Returns those of these orders whose nodes will not come.
    pub fn failed_node_orders(&self) -> Vec<FailedOrder> {
        self.scaling.failures()
    }

    /// Returns what the autoscaler has last said about the other orders.
    pub fn delayed_node_orders(&self) -> Vec<FailedOrder> {
        self.scaling.delays()
    }

    /// Returns whether attempts can end themselves here when the cluster is cut off.
    pub fn fences(&self) -> bool {
        self.shared.settings.guards.is_some()
    }

    /// Connects to the page that a live attempt serves.
    pub async fn page(&self, attempt: AttemptId) -> Result<Page, PageError> {
        page::open(&self.shared, attempt).await
    }

    /// Connects to a port or a stream of a live attempt's pod.
    pub async fn enter(&self, attempt: AttemptId, target: protocol::tunnel::Target) -> Result<Page, PageError> {
        page::enter::open(&self.shared, attempt, target).await
    }

    /// Waits until an attempt is gone. Returns at once if the runtime does not know it.
    pub fn ended(&self, attempt: AttemptId) -> impl Future<Output = ()> + Send + use<> {
        gone(self.shared.lock_attempts().get(&attempt).map(|handle| handle.state.subscribe()))
    }

    /// Waits until no launch is in progress, but no longer than `within`. The next agent ends
    /// attempts whose launch was interrupted. Call it once no more orders come.
    pub async fn settle(&self, within: Duration) {
        let mut launching = self.shared.launching.subscribe();
        let _ = tokio::time::timeout(within, launching.wait_for(|count| *count == 0)).await;
    }

    /// Ends all attempts whose records this version can read, and waits until they are gone, or until
    /// only their nodes can tell.
    pub async fn shutdown(&self, grace_ms: u64) -> Result<(), RuntimeError> {
        let mut attempts: Vec<AttemptHandle> = self.shared.lock_attempts().values().cloned().collect();
        attempts.retain(|handle| !handle.is_left_alone);
        for handle in &attempts {
            handle.stop.send_replace(Some(grace_ms));
        }
        for handle in attempts {
            let mut state = handle.state.subscribe();
            let _ = state.wait_for(|state| state.is_final() || state.unconfirmed().is_some()).await;
        }
        Ok(())
    }

    /// Does the same as [`Runtime::recover`], and returns how each attempt was launched: the
    /// records are the agent's journal. `leading_term` is the number of the agent's leadership term
    /// among the agents of its cluster.
    pub async fn recover_known(&self, leading_term: u32) -> Result<Vec<(KnownAttempt, AttemptState)>, RuntimeError> {
        recovery::recover(&self.shared, leading_term).await
    }
}

impl Runtime for KubernetesRuntime {
    /// Returns at once. The attempt's record is created before anything else, however long that
    /// takes. [`AttemptState::Accepted`] is reported once it exists.
    async fn start(&self, number: CommandNumber, order: &LaunchOrder, devices: &Devices) -> Result<(), RuntimeError> {
        let attempt = order.attempt;
        let (handle, is_new) = self.shared.reserve(attempt, || AttemptHandle::new(AttemptState::Accepted));
        if is_new {
            if self.shared.settings.autoscaling.is_some() {
                self.scaling.note_launch(order);
            }
            let launch = Launch { number, order: order.clone(), devices: devices.clone() };
            spawn_task(&self.shared, attempt, handle, Origin::Ordered(Box::new(launch)));
        } else {
            let state = handle.state.borrow().clone();
            self.shared.report(attempt, &handle, state).await;
        }
        Ok(())
    }

    /// Returns at once. That the size is recorded is reported before anything changes.
    async fn resize(
        &self,
        number: CommandNumber,
        order: &LaunchOrder,
        members: &[MemberAssignment],
        leaving: &[MemberAssignment],
        grace_ms: u64,
    ) -> Result<(), RuntimeError> {
        let Some(handle) = self.shared.lock_attempts().get(&order.attempt).cloned() else { return Ok(()) };
        let members = members.to_vec();
        let leaving = leaving.to_vec();
        let missing = vec![];
        let next = BTreeMap::new();
        let size = AttemptSize { number, grace_ms, members, leaving, missing, next };
        if order.spec.is_serving() {
            handle.revised.send_replace(Some(Arc::new(order.clone())));
        }
        handle.size.send_replace(Some(Arc::new(size)));
        Ok(())
    }

    /// Returns at once. An attempt without a record gets one that says that it was stopped, before
    /// that is reported. An attempt whose record this version can't read goes on: coordinators
    /// order its end again once another agent leads.
    async fn stop(&self, attempt: AttemptId, grace_ms: u64) -> Result<(), RuntimeError> {
        let state = AttemptState::Starting { waiting_for: "its end".to_owned() };
        let (handle, is_new) = self.shared.reserve(attempt, || AttemptHandle::new(state));
        let state = handle.state.borrow().clone();
        if handle.is_left_alone {
            tracing::warn!(%attempt, "an attempt is ordered to stop and goes on: it needs a newer agent, which can read its record");
        }
        if !is_new && (state.is_final() || handle.is_left_alone) {
            self.shared.report(attempt, &handle, state).await;
            return Ok(());
        }
        handle.stop.send_replace(Some(grace_ms));
        if is_new {
            spawn_task(&self.shared, attempt, handle, Origin::Unknown);
        }
        Ok(())
    }

    /// Extends the lease of an attempt's guards.
    fn extend_permission(&self, attempt: AttemptId, until: MonotonicMs) {
        // Ended attempts have no lease. The lock keeps the attempt from ending in between.
        let attempts = self.shared.lock_attempts();
        if attempts.get(&attempt).is_some_and(|handle| !handle.state.borrow().is_final()) {
            self.shared.guard_leases.extend(attempt, until);
        }
    }

    async fn recover(&self) -> Result<Vec<(AttemptId, AttemptState)>, RuntimeError> {
        Ok(self.recover_known(0).await?.into_iter().map(|(known, state)| (known.attempt, state)).collect())
    }

    /// Deletes the record of an attempt that has ended. One that may still run on its nodes ends
    /// first: a user declared it gone.
    async fn forget(&self, attempt: AttemptId) -> Result<(), RuntimeError> {
        let handle = self.shared.lock_attempts().get(&attempt).cloned();
        if let Some(handle) = handle.filter(|handle| !handle.state.borrow().is_final()) {
            if handle.state.borrow().unconfirmed().is_some() {
                handle.is_forgotten.cancel();
            }
            return Ok(());
        }
        let deleted = self.shared.records.delete(attempt).await;
        deleted
            .map_err(|error| RuntimeError::Cluster { what: "an attempt's record stays", cause: error.to_string() })?;
        self.shared.lock_attempts().remove(&attempt);
        Ok(())
    }

    async fn frameworks(&self) -> Vec<FrameworkCheck> {
        kinds::check_frameworks(&self.shared.api).await
    }
}
