//! The runtime that an agent was started with.

use std::path::PathBuf;

use agent_runtime::logs::AttemptLogs;
use bytes::Bytes;
use protocol::control::{AttemptState, LaunchOrder, LogRequest};
use protocol::ids::{AttemptId, CommandNumber, MonotonicMs};
use protocol::tunnel::Target;
use protocol::workload::{Features, Framework};

use super::code::CodeCache;
use super::kubernetes::{self, KubernetesLog, KubernetesRuntime};
use super::page::{Page, PageError};
use super::process::{self, LogStream, ProcessRuntime, Progress, ProvisionError};
use super::tokens::TokenSource;
use super::{Devices, FrameworkCheck, Runtime, RuntimeError};
use crate::cluster::MemberAssignment;

/// One of the runtimes. All clones share the same runtime.
#[derive(Clone)]
pub enum AnyRuntime {
    /// Attempts run as processes of this machine.
    Process(ProcessRuntime),
    /// Attempts run as objects of a Kubernetes cluster.
    Kubernetes(KubernetesRuntime),
}

/// An open log of an attempt.
pub enum AnyLog {
    /// A log in this machine's files.
    Process(LogStream),
    /// A log of the cluster's pods.
    Kubernetes(KubernetesLog),
}

/// An error while reading a log.
#[derive(Debug, thiserror::Error)]
pub enum AnyLogError {
    /// In this machine's files.
    #[error(transparent)]
    Process(#[from] process::LogError),
    /// In the cluster's pods.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::LogError),
}

impl AnyLogError {
    /// Returns true if there is no such log. After other errors there may be one.
    pub fn is_missing(&self) -> bool {
        matches!(
            self,
            AnyLogError::Process(process::LogError::Unknown) | AnyLogError::Kubernetes(kubernetes::LogError::Unknown)
        )
    }

    /// Returns true if the attempt has a log, but not of the requested worker.
    pub fn is_missing_worker(&self) -> bool {
        matches!(
            self,
            AnyLogError::Process(process::LogError::NoMember { .. })
                | AnyLogError::Kubernetes(kubernetes::LogError::NoWorker(_))
        )
    }
}

impl AnyLog {
    /// Lets each line begin with its time, if that is known.
    pub fn with_times(self) -> Self {
        match self {
            AnyLog::Process(log) => AnyLog::Process(log.with_times()),
            AnyLog::Kubernetes(log) => AnyLog::Kubernetes(log.with_times()),
        }
    }

    /// Returns the next piece, or `None` at the end. The call may only be cancelled between pieces.
    pub async fn next(&mut self) -> Option<std::io::Result<Bytes>> {
        match self {
            AnyLog::Process(log) => log.next().await,
            AnyLog::Kubernetes(log) => log.next().await,
        }
    }
}

impl AnyRuntime {
    /// Opens the log that a coordinator requests.
    pub async fn read_log(&self, request: &LogRequest) -> Result<AnyLog, AnyLogError> {
        let LogRequest { attempt, worker, follow, .. } = *request;
        match self {
            _ if request.events => self.events(attempt).await,
            AnyRuntime::Kubernetes(runtime) => Ok(AnyLog::Kubernetes(runtime.read_log(request).await?)),
            AnyRuntime::Process(_) if request.container.is_some() => Err(process::LogError::Unknown.into()),
            AnyRuntime::Process(runtime) => {
                let member = worker.map(|number| runtime.worker(attempt, number)).transpose()?;
                let log = runtime.logs(attempt, member.as_deref(), follow)?;
                Ok(AnyLog::Process(log.with_hints(&request.hints.clone().unwrap_or_default())))
            }
        }
    }

    /// Returns the folder below which it stores logs, if it does.
    pub fn log_root(&self) -> Option<PathBuf> {
        match self {
            AnyRuntime::Process(runtime) => Some(runtime.log_root()),
            AnyRuntime::Kubernetes(runtime) => runtime.log_root(),
        }
    }

    /// Returns the logs of all attempts there. Blocks.
    pub fn attempt_logs(&self) -> std::io::Result<Vec<AttemptLogs>> {
        match self {
            AnyRuntime::Process(runtime) => runtime.attempt_logs(),
            AnyRuntime::Kubernetes(runtime) => runtime.attempt_logs(),
        }
    }

    /// Opens an attempt's log: all output of the user's program, or that of one worker.
    pub async fn logs(&self, attempt: AttemptId, worker: Option<u32>, follow: bool) -> Result<AnyLog, AnyLogError> {
        match self {
            AnyRuntime::Process(runtime) => {
                let member = worker.map(|number| runtime.worker(attempt, number)).transpose()?;
                Ok(AnyLog::Process(runtime.logs(attempt, member.as_deref(), follow)?))
            }
            AnyRuntime::Kubernetes(runtime) => Ok(AnyLog::Kubernetes(runtime.logs(attempt, worker, follow).await?)),
        }
    }

    /// Opens the events of an attempt's pods. Processes have none.
    pub async fn events(&self, attempt: AttemptId) -> Result<AnyLog, AnyLogError> {
        match self {
            AnyRuntime::Process(_) => Err(process::LogError::Unknown.into()),
            AnyRuntime::Kubernetes(runtime) => Ok(AnyLog::Kubernetes(runtime.pod_events(attempt).await?)),
        }
    }

    /// Opens the log of another container than a member's main one. Only pods have these.
    pub async fn container_log(
        &self,
        attempt: AttemptId,
        worker: Option<u32>,
        container: &str,
        follow: bool,
    ) -> Result<AnyLog, AnyLogError> {
        match self {
            AnyRuntime::Process(_) => Err(process::LogError::Unknown.into()),
            AnyRuntime::Kubernetes(runtime) => {
                Ok(AnyLog::Kubernetes(runtime.container_log(attempt, worker, container, follow).await?))
            }
        }
    }

    /// Connects to the page that a live attempt serves.
    pub async fn page(&self, attempt: AttemptId) -> Result<Page, PageError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.page(attempt).await,
            AnyRuntime::Kubernetes(runtime) => runtime.page(attempt).await,
        }
    }

    /// Opens a tunnel into a live attempt: to a target, or else to its page.
    pub async fn tunnel(&self, attempt: AttemptId, target: Option<Target>) -> Result<Page, PageError> {
        match (self, target) {
            (_, None) => self.page(attempt).await,
            (AnyRuntime::Process(runtime), Some(target)) => runtime.enter(attempt, target).await,
            (AnyRuntime::Kubernetes(runtime), Some(target)) => Box::pin(runtime.enter(attempt, target)).await,
        }
    }

    /// Sets the source of workload tokens. Must be called once, before any attempt starts.
    pub fn set_token_source(&self, source: TokenSource) {
        match self {
            AnyRuntime::Process(runtime) => runtime.set_token_source(source),
            AnyRuntime::Kubernetes(runtime) => runtime.set_token_source(source),
        }
    }

    /// Sets the cache of uploaded code. Must be called once, before any attempt starts.
    pub fn set_code_cache(&self, cache: CodeCache) {
        match self {
            AnyRuntime::Process(runtime) => runtime.set_code_cache(cache),
            AnyRuntime::Kubernetes(runtime) => runtime.set_code_cache(cache),
        }
    }

    /// Waits until an attempt is gone. Returns at once if it is unknown.
    pub async fn ended(&self, attempt: AttemptId) {
        match self {
            AnyRuntime::Process(runtime) => runtime.ended(attempt).await,
            AnyRuntime::Kubernetes(runtime) => runtime.ended(attempt).await,
        }
    }

    /// Returns true if fenced attempts end themselves when their permission expires.
    pub fn fences(&self) -> bool {
        match self {
            AnyRuntime::Process(_) => true,
            AnyRuntime::Kubernetes(runtime) => runtime.fences(),
        }
    }

    /// Returns true if workloads can refer to secrets.
    pub fn has_secrets(&self) -> bool {
        match self {
            AnyRuntime::Process(_) => false,
            AnyRuntime::Kubernetes(_) => true,
        }
    }

    /// Returns the optional fields of workloads that it carries out.
    pub fn features(&self) -> Features {
        match self {
            AnyRuntime::Process(_) => Features::OF_PROCESSES,
            // Pods get their code with the guard's program.
            AnyRuntime::Kubernetes(runtime) => Features { code: runtime.fences(), ..Features::OF_KUBERNETES },
        }
    }

    /// Returns true if attempts can't read each other's files and the agent's key.
    pub fn separates_jobs(&self) -> bool {
        match self {
            AnyRuntime::Process(runtime) => runtime.separates_jobs(),
            AnyRuntime::Kubernetes(_) => true,
        }
    }

    /// Stops all attempts and waits until they are gone.
    pub async fn shutdown(&self, grace_ms: u64) -> Result<(), RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.shutdown(grace_ms).await,
            AnyRuntime::Kubernetes(runtime) => runtime.shutdown(grace_ms).await,
        }
    }

    /// Installs the dependencies of a framework before its first attempt. In Kubernetes, the
    /// container images contain them.
    pub async fn provision(&self, framework: Framework, progress: Progress) -> Result<(), ProvisionError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.provision(framework, progress).await,
            AnyRuntime::Kubernetes(_) => Ok(()),
        }
    }
}

impl Runtime for AnyRuntime {
    async fn start(&self, number: CommandNumber, order: &LaunchOrder, devices: &Devices) -> Result<(), RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.start(number, order, devices).await,
            AnyRuntime::Kubernetes(runtime) => runtime.start(number, order, devices).await,
        }
    }

    async fn resize(
        &self,
        number: CommandNumber,
        order: &LaunchOrder,
        members: &[MemberAssignment],
        leaving: &[MemberAssignment],
        grace_ms: u64,
    ) -> Result<(), RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.resize(number, order, members, leaving, grace_ms).await,
            AnyRuntime::Kubernetes(runtime) => runtime.resize(number, order, members, leaving, grace_ms).await,
        }
    }

    async fn stop(&self, attempt: AttemptId, grace_ms: u64) -> Result<(), RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.stop(attempt, grace_ms).await,
            AnyRuntime::Kubernetes(runtime) => runtime.stop(attempt, grace_ms).await,
        }
    }

    fn extend_permission(&self, attempt: AttemptId, until: MonotonicMs) {
        match self {
            AnyRuntime::Process(runtime) => runtime.extend_permission(attempt, until),
            AnyRuntime::Kubernetes(runtime) => runtime.extend_permission(attempt, until),
        }
    }

    async fn recover(&self) -> Result<Vec<(AttemptId, AttemptState)>, RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.recover().await,
            AnyRuntime::Kubernetes(runtime) => runtime.recover().await,
        }
    }

    async fn forget(&self, attempt: AttemptId) -> Result<(), RuntimeError> {
        match self {
            AnyRuntime::Process(runtime) => runtime.forget(attempt).await,
            AnyRuntime::Kubernetes(runtime) => runtime.forget(attempt).await,
        }
    }

    async fn frameworks(&self) -> Vec<FrameworkCheck> {
        match self {
            AnyRuntime::Process(runtime) => runtime.frameworks().await,
            AnyRuntime::Kubernetes(runtime) => runtime.frameworks().await,
        }
    }
}
