//! Attempts with a folder that this version can't read because a later one wrote to it. Their
//! guards are permitted to run on, and nothing else is done: they are neither stopped nor reported
//! as ended. A newer agent will continue with them.

use std::io;
use std::sync::atomic::Ordering;

use protocol::control::AttemptState;
use protocol::ids::AttemptId;

use super::{Handle, Inner};

/// Returns true if the file exists but this version can't interpret it.
pub(super) fn is_unreadable_file(cause: &io::Error) -> bool {
    cause.kind() == io::ErrorKind::InvalidData
}

impl Handle {
    /// Returns true if this version must not act on the attempt.
    pub(super) fn is_unreadable(&self) -> bool {
        self.is_unreadable.load(Ordering::Acquire)
    }
}

impl Inner {
    /// Marks the attempt as unreadable and returns the state that is reported from now on.
    pub(super) fn mark_unreadable(&self, attempt: AttemptId, handle: &Handle, cause: &io::Error) -> AttemptState {
        let version = env!("CARGO_PKG_VERSION");
        let waiting_for = format!(
            "a newer agent: this one ({version}) can't read the attempt's folder and only lets it run ({cause})"
        );
        if !handle.is_unreadable.swap(true, Ordering::AcqRel) {
            tracing::error!(%attempt, "the attempt waits for {waiting_for}");
        }
        let state = AttemptState::Starting { waiting_for };
        handle.state.send_replace(state.clone());
        state
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use agent_runtime::{Devices, Runtime};
    use protocol::ids::CommandNumber;
    use serde_json::json;
    use tokio::sync::mpsc;

    use super::*;
    use crate::{JobUsers, ProcessConfig, ProcessRuntime};

    #[tokio::test]
    async fn attempt_with_newer_record_is_left_alone() {
        let attempt: AttemptId = "00000000-0000-0000-0000-00000000000a-1".parse().unwrap();
        let order = serde_json::from_value(json!({
            "attempt": attempt, "key": {"namespace": "a", "name": "b"}, "spec": {}, "placement": [],
        }));
        let order = order.unwrap();
        for (name, text) in [
            ("outcome.json", r#"{"ending": {"result": "moved"}, "gone": true}"#),
            ("plan.json", r#"{"critical": ["x"]}"#),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let record = folder.path().join("attempts").join(attempt.to_string());
            std::fs::create_dir_all(&record).unwrap();
            std::fs::write(record.join(name), text).unwrap();
            let place = folder.path().to_owned();
            let config = ProcessConfig {
                data_dir: place.clone(),
                cache_dir: place.clone(),
                runtime_dir: place,
                guard: vec![],
                cluster: "c".parse().unwrap(),
                log_retention: Duration::ZERO,
                users: JobUsers::Agent,
            };
            let (final_state, mut events) = mpsc::channel(100);
            let runtime = ProcessRuntime::new(config, final_state).unwrap();
            let found = runtime.recover().await.unwrap();
            let [(_, AttemptState::Starting { waiting_for })] = &found[..] else { panic!("{found:?}") };
            assert!(waiting_for.starts_with("a newer agent") && waiting_for.contains(name), "{waiting_for}");
            runtime.start(CommandNumber(1), &order, &Devices::default()).await.unwrap();
            runtime.stop(attempt, 0).await.unwrap();
            runtime.shutdown(0).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
            while let Ok(event) = events.try_recv() {
                assert!(!event.state.is_final(), "{event:?}");
            }
            assert_eq!(std::fs::read_to_string(record.join(name)).unwrap(), text);
            assert!(!record.join("revoked").exists() && !record.join("stop.json").exists());
        }
    }
}
