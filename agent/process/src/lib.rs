//! The process runtime. It runs Ray, Spark and batch attempts as processes of this machine, each
//! under a guard.
//!
//! It owns `DATA_DIR/attempts/` (a folder per attempt with its record and logs), the cache of
//! Python environments, and a folder with a short path in `/tmp` for sockets. The cluster role
//! calls it through [`Runtime`] and receives [`RuntimeEvent`]s. Dropping it ends nothing: guards
//! and their processes run on, and the next runtime recovers them.

mod attempt;
mod batch;
mod code;
mod environment;
mod exec;
mod frameworks;
mod link;
mod logs;
mod page;
mod ports;
mod prepare;
mod prepare_error;
mod python;
mod ray;
mod retention;
mod settle;
mod setup;
mod spark;
mod spark_java;
mod tokens;
mod unreadable;
mod users;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, ClusterName, CommandNumber, GroupName, MonotonicMs};
use protocol::workload::Framework;
use serde::Deserialize;
use tokio::sync::{mpsc, watch};

pub use frameworks::provision;
pub use logs::{LogError, LogFile, LogStream};
pub use python::{Progress, ProvisionError};
pub use ray::install as install_ray;
use retention::{FORGOTTEN, recorded_attempts};
use tracing::Instrument;
pub use users::JobUsers;

use agent_cluster::MemberAssignment;
use agent_runtime::code::CodeCache;
use agent_runtime::guard::durable;
use agent_runtime::guard::record::{GuardRecord, Outcome, Stop, StopWhy};
use agent_runtime::page::{Page, PageError, gone};
use agent_runtime::span;
use agent_runtime::tokens::TokenSource;
use agent_runtime::{Devices, FrameworkCheck, Runtime, RuntimeError, RuntimeEvent};

/// The configuration of the process runtime.
#[derive(Debug, Clone)]
pub struct ProcessConfig {
    /// The agent's data folder. Attempts are in its subfolder `attempts/`.
    pub data_dir: PathBuf,
    /// The folder of Python environments, which all agents of this user share; see
    /// [`default_cache_dir`].
    pub cache_dir: PathBuf,
    /// The parent of temporary folders with short paths, which sockets need; see
    /// [`default_runtime_dir`].
    pub runtime_dir: PathBuf,
    /// The guard's program and its leading arguments, such as `[current_exe, "guard"]`. The
    /// attempt's folder follows.
    pub guard: Vec<OsString>,
    /// The cluster that this runtime represents.
    pub cluster: ClusterName,
    /// Time for which logs are kept after an attempt was forgotten.
    pub log_retention: Duration,
    /// The users that run attempts.
    pub users: JobUsers,
}

/// Returns `$XDG_CACHE_HOME/tidewater`, or else `~/.cache/tidewater`.
pub fn default_cache_dir() -> PathBuf {
    let set = |name| std::env::var_os(name).map(PathBuf::from).filter(|p| p.is_absolute());
    set("XDG_CACHE_HOME")
        .or_else(|| set("HOME").map(|home| home.join(".cache")))
        .unwrap_or_else(std::env::temp_dir)
        .join("tidewater")
}

/// Returns `/tmp/tw-UID`, which is short however long the data folder's path is, and separate for
/// each user.
pub fn default_runtime_dir() -> PathBuf {
    PathBuf::from(format!("/tmp/tw-{}", rustix::process::getuid().as_raw()))
}

/// The agent's copy of an order, beside the guard's record. It is only read from JSON, which
/// version 0.1.0 wrote.
#[derive(Debug, Clone, Deserialize, record::Record)]
#[n(name = "ProcessOrder")]
struct AttemptOrder {
    launch: LaunchOrder,
    devices: Devices,
}

// An order is at most as large as the message that carried it.
protocol::stored! {
    AttemptOrder: 16 * 1024 * 1024,
}

impl AttemptOrder {
    /// The file in the attempt's folder.
    const FILE: &str = "order.record";
    /// The file that version 0.1.0 wrote.
    const JSON: &str = "order.json";

    fn write(&self, record: &GuardRecord) -> io::Result<()> {
        durable::write(&record.path(Self::FILE), &encode_record(self).map_err(io::Error::other)?)
    }

    /// Returns `None` if there is no order yet.
    fn read(record: &GuardRecord) -> io::Result<Option<Self>> {
        let path = record.path(Self::FILE);
        match std::fs::read(&path) {
            Ok(bytes) => decode_record(&bytes)
                .map(Some)
                .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {e}", path.display()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => durable::read_json(&record.path(Self::JSON)),
            Err(e) => Err(e),
        }
    }
}

/// Adds the types that the agent stores in an attempt's folder to the schema.
pub fn describe(schema: &mut record::Schema) {
    schema.add::<AttemptOrder>();
}

/// Runs attempts as processes of this machine. All clones share the same runtime.
#[derive(Clone)]
pub struct ProcessRuntime {
    inner: Arc<Inner>,
}

struct Inner {
    config: ProcessConfig,
    events: mpsc::Sender<RuntimeEvent>,
    live: Mutex<BTreeMap<AttemptId, Handle>>,
    /// The source of workload tokens.
    tokens: OnceLock<TokenSource>,
    code: OnceLock<CodeCache>,
}

/// An attempt in memory: its latest state, and channels to its task.
#[derive(Clone)]
struct Handle {
    state: Arc<watch::Sender<AttemptState>>,
    stop: Arc<watch::Sender<Option<Stop>>>,
    /// The number of resizes so far.
    resize: Arc<watch::Sender<u64>>,
    /// The end of the attempt's permission to run, if it is fenced and has any.
    until: Arc<watch::Sender<MonotonicMs>>,
    is_unreadable: Arc<AtomicBool>,
}

impl Handle {
    fn new(state: AttemptState) -> Self {
        Self {
            state: Arc::new(watch::Sender::new(state)),
            stop: Arc::new(watch::Sender::new(None)),
            resize: Arc::new(watch::Sender::new(0)),
            until: Arc::new(watch::Sender::new(MonotonicMs(0))),
            is_unreadable: Arc::default(),
        }
    }
}

impl Inner {
    fn attempts_dir(&self) -> PathBuf {
        self.config.data_dir.join("attempts")
    }

    fn record(&self, attempt: AttemptId) -> GuardRecord {
        GuardRecord::at(self.attempts_dir().join(attempt.to_string()))
    }

    fn handle(&self, attempt: AttemptId) -> Option<Handle> {
        self.lock_live().get(&attempt).cloned()
    }

    fn lock_live(&self) -> std::sync::MutexGuard<'_, BTreeMap<AttemptId, Handle>> {
        self.live.lock().expect("no holder of this lock panics")
    }

    fn failed(&self, attempt: AttemptId, source: io::Error) -> RuntimeError {
        RuntimeError::Record {
            attempt: attempt.to_string(),
            place: self.record(attempt).dir().display().to_string(),
            source,
        }
    }

    /// Stores and sends a state. It doesn't matter if nobody receives it, because the state is
    /// durable.
    async fn emit(&self, attempt: AttemptId, handle: &Handle, state: AttemptState) {
        tracing::debug!(%attempt, ?state, "reporting the state of an attempt");
        handle.state.send_replace(state.clone());
        let _ = self.events.send(RuntimeEvent::new(attempt, state)).await;
    }

    /// Reports members as gone.
    async fn report_gone(&self, attempt: AttemptId, handle: &Handle, gone: Vec<(GroupName, u32)>) {
        let state = handle.state.borrow().clone();
        let _ = self.events.send(RuntimeEvent { gone, ..RuntimeEvent::new(attempt, state) }).await;
    }
}

/// Runs file operations outside the async threads, because they sync to disk.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("file operations do not panic")
}

impl ProcessRuntime {
    /// Creates a runtime for `config.data_dir`, and that folder if it is missing. Nothing is
    /// started: `recover` must be called first.
    pub fn new(mut config: ProcessConfig, events: mpsc::Sender<RuntimeEvent>) -> Result<Self, RuntimeError> {
        // Processes get paths below it, and have working directories of their own.
        if let Ok(absolute) = std::path::absolute(&config.data_dir) {
            config.data_dir = absolute;
        }
        let inner = Inner { config, events, live: Mutex::default(), tokens: OnceLock::new(), code: OnceLock::new() };
        let place = inner.attempts_dir();
        let create = || {
            private_dir(&place)?;
            // Nothing else in these folders may be readable for all: jobs can guess its name.
            let mode = inner.config.users.mode_of_parents();
            [&place, &inner.config.data_dir]
                .into_iter()
                .try_for_each(|folder| std::fs::set_permissions(folder, Permissions::from_mode(mode)))
        };
        create().map_err(|source| RuntimeError::DataDir { place: place.display().to_string(), source })?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns true if each attempt has a user of its own.
    pub fn separates_jobs(&self) -> bool {
        self.inner.config.users == JobUsers::Own
    }

    /// Sets the source of workload tokens. Must be called once, before any attempt starts.
    pub fn set_token_source(&self, source: TokenSource) {
        let _ = self.inner.tokens.set(source);
    }

    /// Sets the cache of uploaded code. Must be called once, before any attempt starts.
    pub fn set_code_cache(&self, cache: CodeCache) {
        let _ = self.inner.code.set(cache);
    }

    /// Installs the dependencies of a framework before its first attempt. Returns quickly if they
    /// are already installed. `progress` is called about once a second.
    pub async fn provision(&self, framework: Framework, progress: Progress) -> Result<(), ProvisionError> {
        provision(&self.inner.config.cache_dir, framework, progress).await
    }

    /// Stops all attempts with a readable folder and waits until they are gone. Each becomes
    /// `Failed` as an infrastructure failure.
    pub async fn shutdown(&self, grace_ms: u64) -> Result<(), RuntimeError> {
        let live: Vec<(AttemptId, Handle)> =
            self.inner.lock_live().iter().map(|(id, handle)| (*id, handle.clone())).collect();
        for (attempt, handle) in &live {
            if !handle.state.borrow().is_final() {
                self.order_stop(*attempt, handle, Stop { grace_ms, why: StopWhy::Shutdown }).await?;
            }
        }
        for (_, handle) in live.into_iter().filter(|(_, handle)| !handle.is_unreadable()) {
            // The handle contains the sender, so waiting can't fail before the handle is dropped.
            let _ = handle.state.subscribe().wait_for(AttemptState::is_final).await;
        }
        Ok(())
    }

    /// Returns the logs of an attempt, even of a forgotten one.
    pub fn log_files(&self, attempt: AttemptId) -> Result<Vec<LogFile>, LogError> {
        logs::files(&self.inner.record(attempt))
    }

    /// Opens an attempt's log: that of one member or executor, or all output of the user's program.
    /// With `follow`, it continues until the attempt has ended.
    pub fn logs(&self, attempt: AttemptId, member: Option<&str>, follow: bool) -> Result<LogStream, LogError> {
        LogStream::open(self.inner.record(attempt), member, follow)
    }

    /// Returns the member name of a worker. Workers are numbered from 0, without Ray's head and
    /// Spark's driver.
    pub fn worker(&self, attempt: AttemptId, number: u32) -> Result<String, LogError> {
        logs::worker(&self.inner.record(attempt), number)
    }

    /// Connects to the page that a live attempt serves.
    pub async fn page(&self, attempt: AttemptId) -> Result<Page, PageError> {
        page::open(&self.inner, attempt).await
    }

    /// Connects to a port of a live attempt, or runs a command in it.
    pub async fn enter(&self, attempt: AttemptId, target: protocol::tunnel::Target) -> Result<Page, PageError> {
        page::enter(&self.inner, attempt, target).await
    }

    /// Waits until an attempt is gone. Returns at once if it is unknown.
    pub fn ended(&self, attempt: AttemptId) -> impl Future<Output = ()> + Send + use<> {
        gone(self.inner.handle(attempt).map(|handle| handle.state.subscribe()))
    }

    async fn order_stop(&self, attempt: AttemptId, handle: &Handle, stop: Stop) -> Result<(), RuntimeError> {
        if handle.is_unreadable() {
            tracing::warn!(%attempt, "the attempt can only be stopped by a newer agent: this one can't read its folder");
            return Ok(());
        }
        let record = self.inner.record(attempt);
        match blocking(move || record.order_stop(stop)).await {
            Ok(stop) => drop(handle.stop.send_replace(Some(stop))),
            Err(cause) if unreadable::is_unreadable_file(&cause) => {
                let state = self.inner.mark_unreadable(attempt, handle, &cause);
                self.inner.emit(attempt, handle, state).await;
            }
            // An error would report the attempt as gone while it runs. The agent's journal has the order too.
            Err(cause) => {
                tracing::warn!(%attempt, %cause, "the order to stop is not in the attempt's folder");
                handle.stop.send_replace(Some(stop));
            }
        }
        Ok(())
    }

    /// Returns the attempt's handle, and true if this call created it. That caller must then start
    /// or recover the attempt.
    fn reserve(&self, attempt: AttemptId) -> (Handle, bool) {
        let mut live = self.inner.lock_live();
        match live.get(&attempt) {
            Some(handle) => (handle.clone(), false),
            None => {
                let handle = Handle::new(AttemptState::Accepted);
                live.insert(attempt, handle.clone());
                (handle, true)
            }
        }
    }

    fn release(&self, attempt: AttemptId) {
        self.inner.lock_live().remove(&attempt);
    }
}

impl Runtime for ProcessRuntime {
    async fn start(&self, _number: CommandNumber, order: &LaunchOrder, devices: &Devices) -> Result<(), RuntimeError> {
        let attempt = order.attempt;
        let (handle, is_new) = self.reserve(attempt);
        if !is_new {
            let state = handle.state.borrow().clone();
            self.inner.emit(attempt, &handle, state).await;
            return Ok(());
        }
        let record = self.inner.record(attempt);
        let order = AttemptOrder { launch: order.clone(), devices: devices.clone() };
        let (new_record, new_order) = (record.clone(), order.clone());
        let new = blocking(move || store_order(&new_record, &new_order)).await;
        match new {
            Ok(true) => {
                let span = span::of_attempt(attempt, Some(&order.launch));
                self.inner.emit(attempt, &handle, AttemptState::Accepted).instrument(span.clone()).await;
                tokio::spawn(attempt::run(self.inner.clone(), record, handle, order).instrument(span));
            }
            Ok(false) => {
                let state = attempt::adopt(&self.inner, attempt, record, handle.clone()).await?;
                self.inner.emit(attempt, &handle, state).await;
            }
            Err(e) => {
                self.release(attempt);
                return Err(self.inner.failed(attempt, e));
            }
        }
        Ok(())
    }

    async fn resize(
        &self,
        _number: CommandNumber,
        order: &LaunchOrder,
        members: &[MemberAssignment],
        leaving: &[MemberAssignment],
        grace_ms: u64,
    ) -> Result<(), RuntimeError> {
        let attempt = order.attempt;
        let Some(handle) = self.inner.handle(attempt) else { return Ok(()) };
        let record = self.inner.record(attempt);
        let base = environment::BaseEnvironment::of(order, &self.inner.config, &record);
        let (order, members, leaving) = (order.clone(), members.to_vec(), leaving.to_vec());
        let written = blocking(move || {
            let resize = ray::resize(
                &record,
                &order,
                &base,
                ray::MemberChange { members: &members, leaving: &leaving, grace_ms },
            )?;
            record.order_resize(&resize)
        });
        written.await.map_err(|e| self.inner.failed(attempt, e))?;
        handle.resize.send_modify(|orders| *orders += 1);
        Ok(())
    }

    async fn stop(&self, attempt: AttemptId, grace_ms: u64) -> Result<(), RuntimeError> {
        let (handle, is_new) = self.reserve(attempt);
        if !is_new {
            let state = handle.state.borrow().clone();
            if state.is_final() {
                self.inner.emit(attempt, &handle, state).await;
                return Ok(());
            }
            return self.order_stop(attempt, &handle, Stop { grace_ms, why: StopWhy::Order }).await;
        }
        // This process doesn't know the attempt: it was never accepted, or it is not recovered yet.
        let record = self.inner.record(attempt);
        let made = record.clone();
        if let Err(e) = blocking(move || private_dir(made.dir())).await {
            self.release(attempt);
            return Err(self.inner.failed(attempt, e));
        }
        self.order_stop(attempt, &handle, Stop { grace_ms, why: StopWhy::Order }).await?;
        let state = attempt::adopt(&self.inner, attempt, record, handle.clone()).await?;
        self.inner.emit(attempt, &handle, state).await;
        Ok(())
    }

    fn extend_permission(&self, attempt: AttemptId, until: MonotonicMs) {
        if let Some(handle) = self.inner.handle(attempt) {
            // A late message never shortens the permission.
            handle.until.send_if_modified(|known| until > std::mem::replace(known, until.max(*known)));
        }
    }

    async fn recover(&self) -> Result<Vec<(AttemptId, AttemptState)>, RuntimeError> {
        let place = self.inner.attempts_dir();
        let (dir, retention) = (place.clone(), self.inner.config.log_retention);
        let attempts = blocking(move || recorded_attempts(&dir, retention))
            .await
            .map_err(|source| RuntimeError::DataDir { place: place.display().to_string(), source })?;
        let mut states = Vec::new();
        for attempt in attempts {
            let (handle, is_new) = self.reserve(attempt);
            let state = match is_new {
                true => attempt::adopt(&self.inner, attempt, self.inner.record(attempt), handle).await?,
                false => handle.state.borrow().clone(),
            };
            states.push((attempt, state));
        }
        Ok(states)
    }

    async fn forget(&self, attempt: AttemptId) -> Result<(), RuntimeError> {
        if self.inner.handle(attempt).is_some_and(|h| !h.state.borrow().is_final()) {
            return Ok(());
        }
        let record = self.inner.record(attempt);
        blocking(move || match record.dir().is_dir() {
            true => {
                record.release_space();
                durable::write(&record.path(FORGOTTEN), b"")
            }
            false => Ok(()),
        })
        .await
        .map_err(|e| self.inner.failed(attempt, e))?;
        self.release(attempt);
        Ok(())
    }

    async fn frameworks(&self) -> Vec<FrameworkCheck> {
        frameworks::check().await
    }
}

/// Makes an order durable. Returns false if the attempt already has a record.
fn store_order(record: &GuardRecord, order: &AttemptOrder) -> io::Result<bool> {
    if record.dir().exists() {
        return Ok(false);
    }
    private_dir(&record.path("logs"))?;
    private_dir(&record.path("work"))?;
    record.reserve_space()?;
    order.write(record)?;
    if let Some(parent) = record.dir().parent() {
        std::fs::File::open(parent)?.sync_all()?;
    }
    Ok(true)
}

/// Creates a folder that only this user can access, with its parents.
fn private_dir(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Converts an outcome to the state that is reported.
fn final_state(outcome: &Outcome) -> AttemptState {
    use agent_runtime::guard::record::Ending;
    match &outcome.ending {
        Ending::Succeeded => AttemptState::Succeeded,
        Ending::Stopped if outcome.killed => AttemptState::killed(),
        Ending::Stopped => AttemptState::Stopped,
        Ending::Failed { class, message, exit_code } => {
            AttemptState::Failed { class: *class, message: message.clone(), exit_code: *exit_code }
        }
    }
}
