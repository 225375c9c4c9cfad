//! Waiting for a workload.

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;

use crate::{Change, Client, ClientError, Phase, Scope};

/// Returns the phase of a workload, or `None` if it has no status, or a phase that this version does not know.
pub fn phase_of(workload: &WorkloadObject) -> Option<Phase> {
    let name = &workload.status.as_ref()?.phase;
    Phase::ALL.into_iter().find(|phase| phase.to_string() == *name)
}

impl Client {
    /// Waits until a workload has succeeded, failed or been cancelled, and returns it.
    ///
    /// # Errors
    /// [`ClientError::Gone`] if it does not exist, or if its record is deleted before its end is seen.
    /// [`ClientError::Blocked`] if it depends on a workload that has failed or was cancelled.
    /// [`ClientError::Unreachable`] after an outage that is longer than [`Client::with_retry_for`] allows.
    pub async fn wait(&self, key: &WorkloadKey) -> Result<WorkloadObject, ClientError> {
        self.wait_until(key, |_| false).await
    }

    /// Fails with [`ClientError::Blocked`] if a failed dependency keeps this workload from starting.
    pub async fn check_not_blocked(&self, key: &WorkloadKey, workload: &WorkloadObject) -> Result<(), ClientError> {
        let Some(dependency) = workload.status.as_ref().and_then(|status| status.blocked_by.clone()) else {
            return Ok(());
        };
        let failed = key.sibling(&dependency.workload);
        let cause = match self.get(&failed).await {
            // A rerun has begun since, so the workload is about to change again.
            Ok(stage) if !matches!(phase_of(&stage), Some(Phase::Failed | Phase::Cancelled)) => return Ok(()),
            Ok(stage) => self.cause_of_end(&failed, &stage).await,
            Err(_) => None,
        };
        Err(ClientError::Blocked { workload: key.clone(), dependency, cause })
    }

    /// Returns the message of an ended workload. For an array, that of its first failed task follows.
    pub async fn cause_of_end(&self, key: &WorkloadKey, workload: &WorkloadObject) -> Option<String> {
        let status = workload.status.as_ref().filter(|status| !status.message.is_empty())?;
        if let Some(index) = status.tasks.as_ref().and_then(|tasks| tasks.first_failed_indexes.iter().next())
            && let Ok(Some(task)) = self.task(key, index).await
        {
            return Some(format!("{}; task {index}: {}", status.message, task.message));
        }
        // Callers have named the phase already.
        Some(status.message.trim_start_matches("cancelled: ").to_owned())
    }

    /// Waits like [`Client::wait`], but also returns once the workload meets a condition. Brief states may be missed.
    pub async fn wait_until(
        &self,
        key: &WorkloadKey,
        condition: impl Fn(&WorkloadObject) -> bool,
    ) -> Result<WorkloadObject, ClientError> {
        let gone = || ClientError::Gone { workload: key.clone() };
        let has_ended = |workload: &WorkloadObject| phase_of(workload).is_some_and(Phase::is_terminal);
        let mut changes = self.changes(Scope::Workload(key.clone()));
        changes.first().await?.ok_or_else(gone)?;
        loop {
            match changes.next().await? {
                Change::Updated(workload) | Change::Deleted(workload) if has_ended(&workload) => return Ok(*workload),
                Change::Updated(workload) if condition(&workload) => return Ok(*workload),
                Change::Updated(workload) => Box::pin(self.check_not_blocked(key, &workload)).await?,
                Change::Deleted(_) => return Err(gone()),
            }
        }
    }
}
