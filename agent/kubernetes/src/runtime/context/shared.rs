//! State that the runtime shares with the tasks of its attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use agent_cluster::{Assignment, JobUpdate};
use agent_runtime::RuntimeEvent;
use agent_runtime::code::CodeCache;
use agent_runtime::tokens::TokenSource;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::AttemptId;
use protocol::kinds::KindName;
use protocol::object_report::ObjectReport;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::shared_services::SharedServices;
use crate::runtime::api_client::launch_cache::LaunchCache;
use crate::runtime::api_client::{ApiClient, served_kinds};
use crate::runtime::guards::GuardLeases;
use crate::runtime::log_store::folder::LogFolder;
use crate::runtime::objects::kind::Kind;
use crate::runtime::observe::node_health::ObservedNodes;
use crate::runtime::observe::pod_creation_errors::PodCreationErrors;
use crate::runtime::observe::store::ObservedObjects;
use crate::runtime::records::size::AttemptSize;
use crate::runtime::records::store::RecordStore;
use crate::runtime::settings::KubernetesSettings;

/// State of one runtime.
pub(crate) struct Shared {
    pub settings: KubernetesSettings,
    pub api: ApiClient,
    pub records: RecordStore,
    pub services: SharedServices,
    pub logs: LogFolder,
    pub launch_cache: LaunchCache,
    pub pod_creation_errors: PodCreationErrors,
    /// All attempts' objects, as far as watches have reported them.
    pub seen: Arc<ObservedObjects>,
    pub nodes: ObservedNodes,
    pub guard_leases: Arc<GuardLeases>,
    pub events: mpsc::Sender<RuntimeEvent>,
    /// All attempts that are not forgotten. Each has at most one task.
    pub attempts: Mutex<BTreeMap<AttemptId, AttemptHandle>>,
    /// The number of attempts that are being launched.
    pub launching: watch::Sender<usize>,
    /// Where attempts get their tokens. Set before the first launch.
    pub tokens: OnceLock<TokenSource>,
    /// The cache of uploaded code. Set before the first launch.
    pub code: OnceLock<CodeCache>,
    /// The kinds that the cluster was last found to serve.
    pub served_kinds: Mutex<BTreeSet<KindName>>,
    /// The kinds that are watched since an attempt has needed them.
    pub watched_kinds: watch::Sender<BTreeSet<Kind>>,
    /// Cancelled with the runtime.
    pub end: CancellationToken,
}

/// The latest state of an attempt, and the orders for its task.
#[derive(Clone)]
pub(crate) struct AttemptHandle {
    pub state: Arc<watch::Sender<AttemptState>>,
    /// The grace period in ms, once the attempt was ordered to stop.
    pub stop: Arc<watch::Sender<Option<u64>>>,
    /// The size that was ordered last.
    pub size: Arc<watch::Sender<Option<Arc<AttemptSize>>>>,
    /// The order of a serving attempt as of that size. It is set first.
    pub revised: watch::Sender<Option<Arc<LaunchOrder>>>,
    /// Its members as of their last move to other nodes.
    pub relocated: watch::Sender<Option<Assignment>>,
    /// The progress that goes with its final state. It is set before that state.
    pub job: watch::Sender<Option<Box<JobUpdate>>>,
    /// Cancelled once a user declared the attempt gone.
    pub is_forgotten: CancellationToken,
    /// True if this version can't read the attempt's record. Then the attempt has no task, and no
    /// order changes it.
    pub is_left_alone: bool,
}

impl AttemptHandle {
    pub(crate) fn new(state: AttemptState) -> Self {
        let stop = Arc::new(watch::Sender::new(None));
        let size = Arc::new(watch::Sender::new(None));
        let is_forgotten = CancellationToken::new();
        Self {
            state: Arc::new(watch::Sender::new(state)),
            stop,
            size,
            revised: watch::Sender::new(None),
            relocated: watch::Sender::new(None),
            job: watch::Sender::new(None),
            is_forgotten,
            is_left_alone: false,
        }
    }
}

impl Shared {
    pub(crate) fn lock_attempts(&self) -> MutexGuard<'_, BTreeMap<AttemptId, AttemptHandle>> {
        self.attempts.lock().expect("no holder of this lock panics")
    }

    /// Returns the attempt's handle, and true if it is new. Then the caller has to start the
    /// attempt's task.
    pub(crate) fn reserve(&self, attempt: AttemptId, new: impl FnOnce() -> AttemptHandle) -> (AttemptHandle, bool) {
        let mut attempts = self.lock_attempts();
        match attempts.get(&attempt) {
            Some(handle) => (handle.clone(), false),
            None => {
                let handle = new();
                attempts.insert(attempt, handle.clone());
                (handle, true)
            }
        }
    }

    /// Stores a state and reports it. It can be recovered if nobody receives the report.
    pub(crate) async fn report(&self, attempt: AttemptId, handle: &AttemptHandle, state: AttemptState) {
        tracing::debug!(%attempt, ?state, "reporting the state of an attempt");
        handle.state.send_replace(state.clone());
        let job = handle.job.borrow().clone().filter(|_| state.is_final());
        let _ = self.events.send(RuntimeEvent { job, ..RuntimeEvent::new(attempt, state) }).await;
    }

    /// Reports the state of a live attempt's object.
    pub(crate) async fn report_object(&self, attempt: AttemptId, handle: &AttemptHandle, report: ObjectReport) {
        let state = handle.state.borrow().clone();
        let object = Some(Box::new(report));
        let _ = self.events.send(RuntimeEvent { object, ..RuntimeEvent::new(attempt, state) }).await;
    }

    /// Asks the cluster which kinds it serves. The last known ones stay if that fails.
    pub(crate) async fn refresh_served_kinds(&self) {
        match served_kinds::find(&self.api, "default").await {
            Ok(found) => *self.served_kinds.lock().expect("no holder of this lock panics") = found,
            Err(error) => tracing::warn!(%error, "the kinds that the cluster serves can't be read"),
        }
    }

    /// Returns the kinds that an attempt without a record may have.
    pub(crate) fn possible_kinds(&self) -> BTreeSet<Kind> {
        let served = self.served_kinds.lock().expect("no holder of this lock panics");
        served.iter().map(Kind::named).chain(Kind::LISTED).collect()
    }

    /// Reports the progress of a live attempt's Job.
    pub(crate) async fn report_job(&self, attempt: AttemptId, handle: &AttemptHandle, update: JobUpdate) {
        let state = handle.state.borrow().clone();
        let job = Some(Box::new(update));
        let _ = self.events.send(RuntimeEvent { job, ..RuntimeEvent::new(attempt, state) }).await;
    }
}
