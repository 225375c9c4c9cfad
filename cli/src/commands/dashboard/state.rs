//! Messages about the state of a workload while its dashboard is forwarded, until the workload
//! ends.

use std::time::Duration;

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;
use tidewater_client::{Change, Client, ClientError, Scope};

use crate::exit::Failure;
use crate::render::Out;
use crate::render::workload::{is_terminal, phase_of};

/// The pause before the next request if the server is unreachable.
const PAUSE: Duration = Duration::from_secs(1);

/// Whether the dashboard of a workload is available.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DashboardState {
    /// The dashboard of this attempt is available.
    Available(u32),
    /// The next attempt has not started yet.
    Pending,
    /// This cluster is unreachable.
    Unreachable(String),
}

impl DashboardState {
    fn of(object: &WorkloadObject) -> Self {
        let status = object.status.as_ref();
        let attempt = status.and_then(|status| status.attempts.last());
        match phase_of(object) {
            "Queued" | "Bound" | "Launching" => DashboardState::Pending,
            "Unknown" => {
                let cluster = status.and_then(|status| status.cluster.as_ref());
                DashboardState::Unreachable(cluster.map(ToString::to_string).unwrap_or_default())
            }
            _ => DashboardState::Available(attempt.map_or(0, |attempt| attempt.id.number.0)),
        }
    }

    /// Returns a message about the change from an earlier state.
    fn message_after(&self, before: &DashboardState) -> Option<String> {
        match (self, before) {
            (now, before) if now == before => None,
            (DashboardState::Pending, DashboardState::Available(attempt)) => Some(format!(
                "attempt {attempt} has ended; the dashboard of the next attempt will be available here once it runs"
            )),
            (DashboardState::Pending, _) => {
                Some("the dashboard of the next attempt will be available here once it runs".to_owned())
            }
            (DashboardState::Unreachable(cluster), _) => {
                Some(format!("cluster {cluster} is unreachable, and so is the dashboard until it reconnects"))
            }
            (DashboardState::Available(attempt), _) => Some(format!("this is now the dashboard of attempt {attempt}")),
        }
    }
}

/// Waits until the workload has ended. Fails unless it succeeded. `attempt` is the one whose
/// dashboard was shown first.
pub(super) async fn until_ended(client: &Client, key: &WorkloadKey, attempt: u32, out: &Out) -> anyhow::Result<()> {
    let mut changes = client.changes(Scope::Workload(key.clone()));
    let (mut state, mut unreachable) = (DashboardState::Available(attempt), false);
    loop {
        let object = match changes.next().await {
            Ok(Change::Updated(object)) if object.metadata.name == key.name => object,
            Ok(Change::Deleted(object)) if object.metadata.name == key.name => {
                return Err(
                    Failure::Workload(format!("{key} was deleted; its dashboard is no longer available")).into()
                );
            }
            Ok(_) => continue,
            Err(error) if may_come_back(&error) => {
                if !std::mem::replace(&mut unreachable, true) {
                    out.warn(&error.to_string());
                }
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        unreachable = false;
        if is_terminal(&object) {
            let phase = phase_of(&object);
            let reported = format!("{key} has ended ({phase}); its dashboard is no longer available");
            if phase != "Succeeded" {
                return Err(Failure::Workload(reported).into());
            }
            out.note(&reported);
            return Ok(());
        }
        let now = DashboardState::of(&object);
        if let Some(reported) = now.message_after(&state) {
            out.note(&reported);
        }
        state = now;
    }
}

/// Returns true if the server may respond again later.
pub fn may_come_back(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { .. } => true,
        ClientError::Refused { status, .. } => status.code == 503,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_changes_are_reported_once() {
        let steps = [
            (DashboardState::Available(1), None),
            (DashboardState::Unreachable("eu".into()), Some("cluster eu is unreachable")),
            (DashboardState::Available(1), Some("the dashboard of attempt 1")),
            (DashboardState::Pending, Some("attempt 1 has ended")),
            (DashboardState::Pending, None),
            (DashboardState::Available(2), Some("the dashboard of attempt 2")),
            (DashboardState::Available(3), Some("the dashboard of attempt 3")),
        ];
        let mut before = DashboardState::Available(1);
        for (now, wanted) in steps {
            let reported = now.message_after(&before);
            match wanted {
                Some(words) => {
                    assert!(reported.is_some_and(|reported| reported.contains(words)), "{now:?} after {before:?}")
                }
                None => assert_eq!(reported, None),
            }
            before = now;
        }
    }
}
