//! The context that all steps of an attempt's lifecycle share: its handle, retries of requests, and
//! reports of its state.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use pod_guard::messages::Key;
use protocol::control::AttemptState;
use protocol::failure::MAX_QUOTED_BYTES;
use protocol::ids::AttemptId;
use tokio::time::Instant;

use super::rollout::Rollout;
use super::shared::{AttemptHandle, Shared};
use crate::kube::Backoff;
use crate::runtime::api_client::{ApiClient, ErrorKind, RequestError};
use crate::runtime::objects::failure::{failed, infrastructure};
use crate::runtime::records::launch_context::LaunchContext;
use crate::runtime::run_policy::tally::Tally;

/// How long errors are retried that are normal while an API server starts or a namespace is new.
pub(crate) const START_TIME: Duration = Duration::from_secs(30);
/// How often an update is repeated at once after a conflict.
const QUIET_CONFLICTS: u32 = 5;
/// The longest text of a state, in characters. Each state is reported, and texts of other programs
/// may be of any length.
const MAX_TEXT: usize = 1_000;

/// One attempt, as the steps of its lifecycle see it.
pub(crate) struct AttemptContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) attempt: AttemptId,
    pub(crate) handle: AttemptHandle,
    late_objects: Mutex<LateObjects>,
    /// Held while a create request is in flight.
    creating: tokio::sync::Mutex<()>,
    uses_claims: AtomicBool,
    was_taken_over: AtomicBool,
    /// The uids of the Secrets with the attempt's tokens by name, as far as this runtime knows
    /// them.
    secret_uids: Mutex<BTreeMap<String, String>>,
    gate_error: Mutex<Option<RequestError>>,
    tally: Mutex<Tally>,
    /// Notified when the gate adds returned members to the tally.
    pub(crate) members_returned: tokio::sync::Notify,
    pub(crate) rollout: tokio::sync::watch::Sender<Rollout>,
}

/// Whether objects may still appear because a create request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LateObjects {
    /// All requests got a response.
    None,
    /// The API server has not responded since.
    Expected,
    /// It has responded, so the objects exist. While they do, it rejects the late request, which can
    /// take effect until then.
    ExistUntil(Instant),
}

/// Why retries of a request ended.
pub(crate) enum RetryError {
    /// An object with this name exists.
    AlreadyExists,
    /// The attempt ends with this state.
    Failed(AttemptState),
}

impl AttemptContext {
    pub(crate) fn new(shared: Arc<Shared>, attempt: AttemptId, handle: AttemptHandle) -> Self {
        let late_objects = Mutex::new(LateObjects::None);
        let uses_claims = AtomicBool::new(false);
        let was_taken_over = AtomicBool::new(false);
        Self {
            shared,
            attempt,
            handle,
            late_objects,
            creating: tokio::sync::Mutex::default(),
            uses_claims,
            was_taken_over,
            secret_uids: Mutex::default(),
            gate_error: Mutex::default(),
            tally: Mutex::default(),
            members_returned: tokio::sync::Notify::new(),
            rollout: tokio::sync::watch::Sender::default(),
        }
    }

    pub(crate) fn api(&self) -> &ApiClient {
        &self.shared.api
    }

    pub(crate) fn lock_secret_uids(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.secret_uids.lock().expect("no holder of this lock panics")
    }

    /// Locks the progress of the attempt's Job.
    pub(crate) fn lock_tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no holder of this lock panics")
    }

    /// Notes whether claims allocate the attempt's devices. Their objects are deleted at the end,
    /// too.
    pub(crate) fn note_claims(&self, launch_context: &LaunchContext) {
        if launch_context.gang_devices.values().any(|devices| devices.claim.is_some()) {
            self.uses_claims.store(true, Ordering::Release);
        }
    }

    /// Notes that the workload itself has resource claims.
    pub(crate) fn note_own_claims(&self) {
        self.uses_claims.store(true, Ordering::Release);
    }

    /// Returns whether resource claims allocate the attempt's devices.
    pub(crate) fn uses_claims(&self) -> bool {
        self.uses_claims.load(Ordering::Acquire)
    }

    /// Notes why the API server does not let the gate release pods.
    pub(crate) fn set_gate_error(&self, error: Option<RequestError>) {
        *self.gate_error.lock().expect("no holder of this lock panics") = error;
    }

    pub(crate) fn gate_error(&self) -> Option<RequestError> {
        self.gate_error.lock().expect("no holder of this lock panics").clone()
    }

    /// Notes that an earlier runtime launched the attempt.
    pub(crate) fn note_take_over(&self) {
        self.was_taken_over.store(true, Ordering::Release);
    }

    /// Returns whether an earlier runtime launched the attempt.
    pub(crate) fn was_taken_over(&self) -> bool {
        self.was_taken_over.load(Ordering::Acquire)
    }

    /// Lets the agent respond to the attempt's guards.
    pub(crate) fn accept_guards(&self, launch_context: &LaunchContext) {
        if let Some(key) = launch_context.guard_key.as_deref().and_then(Key::read) {
            self.shared.guard_leases.set_key(self.attempt, key);
        }
    }

    /// Sends a request until it succeeds or a retry is useless. `what` begins the messages about
    /// errors.
    pub(crate) async fn retry<T, F>(&self, what: &str, request: impl Fn() -> F) -> Result<T, RetryError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut backoff = Backoff::new();
        let mut failing_since = None;
        loop {
            let error = match request().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            tracing::debug!(what, %error, kind = ?error.kind(), "a request has failed");
            match error.kind() {
                ErrorKind::AlreadyExists => return Err(RetryError::AlreadyExists),
                ErrorKind::Permanent(class) => {
                    return Err(RetryError::Failed(failed(class, format!("{what}: {error}"))));
                }
                ErrorKind::MissingObject => {
                    return Err(RetryError::Failed(AttemptState::missing_object(&format!("{what}: {error}"))));
                }
                ErrorKind::TransientAtStart(class) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > START_TIME {
                        return Err(RetryError::Failed(failed(class, format!("{what}: {error}"))));
                    }
                }
                ErrorKind::Transient => {}
            }
            self.report_waiting(format!("{what}: {error}")).await;
            backoff.wait().await;
        }
    }

    /// Sends a request that reads something, as [`Self::retry`] does. The error is the state with
    /// which the attempt ends.
    pub(crate) async fn read<T, F>(&self, what: &str, request: impl Fn() -> F) -> Result<T, AttemptState>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        self.retry(what, request).await.map_err(|error| match error {
            RetryError::Failed(state) => state,
            RetryError::AlreadyExists => infrastructure(format!("{what}: the API server sent an unexpected response")),
        })
    }

    /// Repeats an update that an operator's own write has overtaken. That is too common to be reported as a wait.
    pub(crate) async fn update<T, F>(&self, what: &str, request: impl Fn() -> F) -> Result<T, AttemptState>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let quietly = || async {
            for _ in 0..QUIET_CONFLICTS {
                match request().await {
                    Err(error) if error.is_conflict() => {}
                    result => return result,
                }
            }
            request().await
        };
        self.read(what, quietly).await
    }

    /// Sends a create request, and notes if its object may appear later because no response came.
    pub(crate) async fn track_create<T>(
        &self,
        create: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let _creating = self.creating.lock().await;
        // Set before the request is sent, because this future may be dropped before the response
        // comes.
        let before = std::mem::replace(&mut *self.lock_late_objects(), LateObjects::Expected);
        let response = create.await;
        if !response.as_ref().is_err_and(RequestError::may_take_effect) {
            *self.lock_late_objects() = match before {
                LateObjects::None => LateObjects::None,
                _ => LateObjects::ExistUntil(Instant::now() + self.shared.settings.late_create),
            };
        }
        response
    }

    /// Waits until the create request in flight, if any, has ended. The lock is fair, so this returns
    /// before the next one is sent.
    pub(crate) async fn create_finished(&self) {
        drop(self.creating.lock().await);
    }

    fn lock_late_objects(&self) -> MutexGuard<'_, LateObjects> {
        self.late_objects.lock().expect("no holder of this lock panics")
    }

    /// Notes that objects may appear later, because an earlier runtime may have requested them.
    pub(crate) fn expect_late_objects(&self) {
        *self.lock_late_objects() = LateObjects::Expected;
    }

    /// Notes that somebody deleted an object. A late request may create it again.
    pub(crate) fn note_deletion(&self) {
        if self.expects_late_objects() {
            self.expect_late_objects();
        }
    }

    /// Returns whether objects of the attempt may still appear once they are deleted.
    pub(crate) fn expects_late_objects(&self) -> bool {
        match *self.lock_late_objects() {
            LateObjects::None => false,
            LateObjects::Expected => true,
            LateObjects::ExistUntil(end) => Instant::now() < end,
        }
    }

    /// Waits while an attempt that has ended by itself must keep its objects: a late request would
    /// create them again, and its program would run a second time. Returns whether objects may
    /// appear even after that.
    pub(crate) async fn outlast_late_requests(&self) -> bool {
        let late_objects = *self.lock_late_objects();
        match late_objects {
            LateObjects::ExistUntil(end) => {
                tokio::time::sleep_until(end).await;
                false
            }
            LateObjects::Expected => true,
            // An earlier runtime expected them.
            LateObjects::None => {
                tokio::time::sleep(self.shared.settings.late_create).await;
                true
            }
        }
    }

    /// Reports a state, even if it is the same as before.
    pub(crate) async fn report(&self, state: AttemptState) {
        self.shared.report(self.attempt, &self.handle, state).await;
    }

    /// Reports a state if it has changed.
    pub(crate) async fn report_change(&self, state: AttemptState) {
        if *self.handle.state.borrow() != state {
            self.report(state).await;
        }
    }

    /// Reports what the attempt waits for.
    pub(crate) async fn report_waiting(&self, waiting_for: String) {
        self.report_change(shorten(AttemptState::Starting { waiting_for })).await;
    }
}

/// Limits the length of a state's text. A quoted log has its own limit, because its last line has the cause.
pub(crate) fn shorten(mut state: AttemptState) -> AttemptState {
    if let AttemptState::Starting { waiting_for: text } | AttemptState::Failed { message: text, .. } = &mut state {
        *text = match text.split_once('\n') {
            Some((first, log)) => format!("{}\n{}", cut(first, MAX_TEXT), cut(log, MAX_QUOTED_BYTES)),
            None => cut(text, MAX_TEXT),
        };
    }
    state
}

fn cut(text: &str, length: usize) -> String {
    text.char_indices().nth(length).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
