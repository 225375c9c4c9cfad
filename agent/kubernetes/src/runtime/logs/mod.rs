//! The logs of pods (`docs/design/logs.md`). A kubelet serves only the latest 10 MiB, and only while the pod exists. So
//! the `copier` follows each pod into the agent's `folder`, and a `reading` takes from the kubelet what the `copy` lacks.

pub(super) mod copier;
mod job_workers;
mod kubelet;
pub(super) mod pod_events;
pub(super) mod reading;
pub(super) mod selection;

use std::sync::Arc;

use super::context::shared::Shared;
use super::log_store::blocking;

/// Deletes the copies that have expired.
pub(super) async fn delete_old(shared: &Arc<Shared>) {
    let own = shared.clone();
    if shared.settings.log_folder.is_some()
        && let Err(error) = blocking(move || own.logs.delete_old()).await
    {
        tracing::warn!(%error, "old logs of attempts can't be deleted");
    }
}
