//! The folders of attempts after their end, which stay for their logs.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use agent_runtime::logs::AttemptLogs;
use protocol::ids::AttemptId;

use super::{ProcessRuntime, blocking};

/// The file that marks an attempt whose end the coordinators know.
pub(super) const FORGOTTEN: &str = "forgotten";

impl ProcessRuntime {
    /// Returns the folder in which guards find the limit on their logs.
    pub fn log_root(&self) -> PathBuf {
        self.inner.config.data_dir.clone()
    }

    /// Returns the folders with the logs of all attempts. Blocks.
    pub fn attempt_logs(&self) -> io::Result<Vec<AttemptLogs>> {
        let mut all = vec![];
        for entry in std::fs::read_dir(self.inner.attempts_dir())? {
            let entry = entry?;
            let Some(attempt) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            let is_live = self.inner.handle(attempt).is_some_and(|handle| !handle.state.borrow().is_final());
            all.push(AttemptLogs { path: entry.path().join("logs"), is_live });
        }
        Ok(all)
    }

    /// Deletes the folders of attempts whose logs have expired.
    pub async fn delete_expired(&self) {
        let folder = self.inner.attempts_dir();
        let retention = self.inner.config.log_retention;
        if let Err(error) = blocking(move || recorded_attempts(&folder, retention)).await {
            tracing::warn!(%error, "the folders of old attempts can't be deleted");
        }
    }
}

/// Returns the attempts that are not forgotten. Deletes forgotten ones after the retention time.
pub(super) fn recorded_attempts(attempts: &Path, retention: Duration) -> io::Result<Vec<AttemptId>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(attempts)? {
        let entry = entry?;
        let Some(attempt) = entry.file_name().to_str().and_then(|name| name.parse::<AttemptId>().ok()) else {
            continue;
        };
        match std::fs::metadata(entry.path().join(FORGOTTEN)) {
            Err(_) => found.push(attempt),
            Ok(meta) => {
                let age = SystemTime::now().duration_since(meta.modified()?).unwrap_or_default();
                if age > retention {
                    std::fs::remove_dir_all(entry.path())?;
                }
            }
        }
    }
    found.sort();
    Ok(found)
}
