//! Copies the logs of one ended attempt from its agent into the store.

use std::time::Duration;

use coordinator::handle::{Consistency, Handle, LogFailure, LogQuery};
use engine::state::{Attempt, Workload};
use protocol::control::{AttemptState, GroupPlacement};
use protocol::ids::{AttemptId, ClusterName, Namespace};
use protocol::log_excerpt::{Excerpt, MAX_WORKERS, has_worker_logs};
use protocol::log_position::LogHints;
use protocol::workload::is_fixed;
use tokio::time::Instant;

use super::{LogStore, LogStoreError, Part};

const READ_TIME: Duration = Duration::from_secs(120);
const MAX_MAIN_BYTES: usize = 16 << 20;
/// The limit for each other part.
const MAX_PART_BYTES: usize = 1 << 20;
/// How often a connected agent may fail to open a log before that counts as missing.
const MAX_FAILURES: u32 = 6;

/// An ended attempt whose logs are not stored yet.
pub(super) struct Pending {
    namespace: Namespace,
    pub attempt: AttemptId,
    pub cluster: ClusterName,
    /// The number of planned workers, if they have logs of their own.
    workers: Option<u32>,
    /// How often a connected agent has failed to open one of the logs.
    failures: u32,
    has_events: bool,
    pub tries: u32,
    pub found_at: Instant,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CollectError {
    #[error("its agent is not connected")]
    NoAgent,
    #[error("it was not read to its end")]
    Interrupted,
    #[error(transparent)]
    Store(#[from] LogStoreError),
}

impl Pending {
    pub fn of(workload: &Workload, attempt: &Attempt) -> Self {
        let workers = attempt.full_placement().iter().filter(|group| !is_fixed(&group.group));
        Self {
            namespace: workload.key.namespace.clone(),
            attempt: workload.attempt_id(attempt.number),
            cluster: attempt.cluster.clone(),
            workers: has_worker_logs(&workload.spec).then(|| workers.map(GroupPlacement::members).sum()),
            failures: 0,
            // Each list of events makes the API server read all of the namespace, and those of a success say nothing.
            has_events: attempt.reported != Some(AttemptState::Succeeded),
            tries: 0,
            found_at: Instant::now(),
        }
    }

    pub async fn store(&mut self, handle: &Handle, store: &LogStore) -> Result<(), CollectError> {
        if store.has(&self.namespace, self.attempt).await? {
            return Ok(());
        }
        if let Some(planned) = self.workers {
            // Replacements get the next numbers.
            for number in 0..MAX_WORKERS {
                if !self.store_part(handle, store, Part::Worker(number)).await? && number >= planned {
                    break;
                }
            }
        }
        if self.has_events {
            self.store_part(handle, store, Part::Events).await?;
        }
        // The main log is the last, because it marks the attempt as done.
        self.store_part(handle, store, Part::Main).await.map(drop)
    }

    /// Returns false if the agent has no such log.
    async fn store_part(&mut self, handle: &Handle, store: &LogStore, part: Part) -> Result<bool, CollectError> {
        let read = tokio::time::timeout(READ_TIME, self.read(handle, part)).await;
        let Some(log) = read.unwrap_or(Err(CollectError::Interrupted))? else { return Ok(false) };
        store.put(&self.namespace, self.attempt, part, log).await?;
        Ok(true)
    }

    async fn read(&mut self, handle: &Handle, part: Part) -> Result<Option<Vec<u8>>, CollectError> {
        let max_bytes = if part == Part::Main { MAX_MAIN_BYTES } else { MAX_PART_BYTES };
        let query = LogQuery {
            cluster: self.cluster.clone(),
            attempt: self.attempt,
            follow: false,
            timestamps: true,
            worker: if let Part::Worker(number) = part { Some(number) } else { None },
            container: None,
            events: part == Part::Events,
        };
        let mut chunks = handle.logs_with(query, LogHints { excerpt: Some(max_bytes as u64), ..LogHints::default() });
        let mut excerpt = Excerpt::new(max_bytes / 4, max_bytes / 4 * 3);
        let mut log = vec![];
        while let Some(chunk) = chunks.recv().await {
            match chunk {
                Ok(chunk) => log.extend(excerpt.push(&chunk)),
                Err(LogFailure::NoLog | LogFailure::NoWorkerLog) => return Ok(None),
                Err(LogFailure::NotConnected(_)) => return Err(CollectError::NoAgent),
                Err(LogFailure::Interrupted(_)) if !log.is_empty() => return Err(CollectError::Interrupted),
                Err(LogFailure::Interrupted(_)) => {
                    self.check_agent(handle).await?;
                    // A lasting error, such as a missing right to list events, must not cost the other parts.
                    self.failures += 1;
                    return if self.failures > MAX_FAILURES { Ok(None) } else { Err(CollectError::Interrupted) };
                }
            }
        }
        log.extend(excerpt.finish());
        // A coordinator that stops ends the stream too.
        self.check_agent(handle).await.map(|()| Some(log))
    }

    async fn check_agent(&self, handle: &Handle) -> Result<(), CollectError> {
        let cluster = self.cluster.clone();
        let is_connected = handle.read(Consistency::Stale, move |view| view.agents.contains_key(&cluster)).await;
        if is_connected == Ok(true) { Ok(()) } else { Err(CollectError::NoAgent) }
    }
}
