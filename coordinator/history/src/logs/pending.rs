//! Copies the logs of one ended attempt from its agent into the store.

use std::time::Duration;

use coordinator::handle::{Consistency, Handle, LogQuery};
use engine::state::{Attempt, Workload};
use protocol::control::{AttemptState, GroupPlacement};
use protocol::ids::{AttemptId, ClusterName, Namespace};
use protocol::workload::{Framework, is_fixed};
use tokio::time::Instant;

use super::excerpt::Excerpt;
use super::{LogStore, LogStoreError, Part};

const READ_TIME: Duration = Duration::from_secs(120);
const MAX_MAIN_BYTES: usize = 16 << 20;
/// The limit for each other part.
const MAX_PART_BYTES: usize = 1 << 20;
const MAX_WORKERS: u32 = 128;

/// An ended attempt whose logs are not stored yet.
pub(super) struct Pending {
    namespace: Namespace,
    pub attempt: AttemptId,
    pub cluster: ClusterName,
    /// The number of workers with logs of their own.
    workers: u32,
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
        let is_merged = workload.spec.framework() == Ok(Framework::Batch) && workload.spec.defined_kind().is_none();
        let workers = attempt.full_placement().iter().filter(|group| !is_merged && !is_fixed(&group.group));
        Self {
            namespace: workload.key.namespace.clone(),
            attempt: workload.attempt_id(attempt.number),
            cluster: attempt.cluster.clone(),
            workers: workers.map(GroupPlacement::members).sum::<u32>().min(MAX_WORKERS),
            // Each list of events makes the API server read all of the namespace, and those of a success say nothing.
            has_events: attempt.reported != Some(AttemptState::Succeeded),
            tries: 0,
            found_at: Instant::now(),
        }
    }

    pub async fn store(&self, handle: &Handle, store: &LogStore) -> Result<(), CollectError> {
        if store.has(&self.namespace, self.attempt).await? {
            return Ok(());
        }
        // The main log is the last, because it marks the attempt as done.
        for part in
            (0..self.workers).map(Part::Worker).chain(self.has_events.then_some(Part::Events)).chain([Part::Main])
        {
            let read = tokio::time::timeout(READ_TIME, self.read(handle, part)).await;
            if let Some(log) = read.unwrap_or(Err(CollectError::Interrupted))? {
                store.put(&self.namespace, self.attempt, part, log).await?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the agent has no such log.
    async fn read(&self, handle: &Handle, part: Part) -> Result<Option<Vec<u8>>, CollectError> {
        let mut chunks = handle.logs(LogQuery {
            cluster: self.cluster.clone(),
            attempt: self.attempt,
            follow: false,
            timestamps: true,
            worker: if let Part::Worker(number) = part { Some(number) } else { None },
            container: None,
            events: part == Part::Events,
        });
        let mut excerpt = Excerpt::new(if part == Part::Main { MAX_MAIN_BYTES } else { MAX_PART_BYTES });
        let mut has_begun = false;
        while let Some(chunk) = chunks.recv().await {
            match chunk {
                Ok(chunk) => excerpt.push(&chunk),
                Err(_) if has_begun => return Err(CollectError::Interrupted),
                Err(_) => return self.check_agent(handle).await.map(|()| None),
            }
            has_begun = true;
        }
        // A coordinator that stops ends the stream too.
        self.check_agent(handle).await.map(|()| Some(excerpt.finish()))
    }

    async fn check_agent(&self, handle: &Handle) -> Result<(), CollectError> {
        let cluster = self.cluster.clone();
        let is_connected = handle.read(Consistency::Stale, move |view| view.agents.contains_key(&cluster)).await;
        if is_connected == Ok(true) { Ok(()) } else { Err(CollectError::NoAgent) }
    }
}
