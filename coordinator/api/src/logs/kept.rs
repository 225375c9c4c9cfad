//! The logs that the collector has not stored yet.

use coordinator::handle::Consistency;
use protocol::ids::ClusterName;

use crate::Api;
use crate::errors::ApiError;

/// Waits until the logs of a cluster's ended attempts are stored, because its removal disconnects their agent.
pub(crate) async fn finish(api: &Api, cluster: &ClusterName) -> Result<(), ApiError> {
    let Some(backlog) = &api.settings().log_backlog else { return Ok(()) };
    let name = cluster.clone();
    if !api.read(Consistency::Linearizable, move |view| view.agents.contains_key(&name)).await? {
        return Ok(());
    }
    match backlog.finish(cluster, api.settings().timeout / 2).await {
        0 => Ok(()),
        left => Err(ApiError::Conflict(format!(
            "the logs of {} in cluster {cluster} are not stored yet: try again, and look for errors of the store in the \
             coordinator's log; to give them up, first stop the cluster's agent",
            if left == 1 { "1 attempt".into() } else { format!("{left} attempts") }
        ))),
    }
}
