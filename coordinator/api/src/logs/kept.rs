//! Logs from the store, for attempts whose agents can't provide them any more.

use axum::body::Body;
use coordinator::handle::{Consistency, LogQuery};
use history::logs::Part;
use protocol::ids::{ClusterName, Namespace};
use protocol::log_lines::TimeRule;

use super::window::filtered;
use crate::Api;
use crate::errors::ApiError;

/// Returns the kept log that a query selects, or else the agent's error.
pub(crate) async fn read(
    api: &Api,
    namespace: &Namespace,
    query: &LogQuery,
    of_agent: ApiError,
) -> Result<Body, ApiError> {
    let Some(store) = api.settings().logs.as_ref().filter(|_| query.container.is_none()) else { return Err(of_agent) };
    let part = if query.events { Part::Events } else { query.worker.map_or(Part::Main, Part::Worker) };
    match store.get(namespace, query.attempt, part).await {
        Ok(Some(log)) if query.timestamps => Ok(log.into()),
        Ok(Some(log)) => Ok(filtered(log.into(), TimeRule::new(None, false))),
        Ok(None) => Err(ApiError::Unavailable(format!("{of_agent}; this coordinator has no copy"))),
        Err(error) => Err(ApiError::Unavailable(format!("{of_agent}; {error}"))),
    }
}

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
