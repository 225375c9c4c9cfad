//! Operations on member clusters and their nodes: cordon, drain, uncordon and remove. All of them can safely be
//! repeated.

use axum::Json;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use engine::commands::{Command, Cordoning, MAX_REASON, Outcome};
use protocol::api::{ClusterObject, CordonRequest, CordonStatus, DrainRequest, FleetNode, NodeStatus, Status};
use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, NodeName};

use super::nodes;
use crate::body::RequestBody;
use crate::dry_run::{Deletion, DryRun};
use crate::errors::ApiError;
use crate::params::Params;
use crate::workloads::{ignore_state, submit};
use crate::{Api, format, objects};
use coordinator::handle::{Consistency, View};

/// `POST …/clusters/{name}/cordon`: places nothing new in the cluster. It also stops a drain.
pub async fn cordon(
    api: Api,
    Path(name): Path<String>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Response, ApiError> {
    set(&api, dry_run, name, requested_cordon(body)?).await
}

/// `POST …/clusters/{name}/drain`: places nothing new in the cluster, and moves its workloads
/// elsewhere.
pub async fn drain(
    api: Api,
    Path(name): Path<String>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Response, ApiError> {
    set(&api, dry_run, name, requested_drain(body)?).await
}

/// `POST …/clusters/{name}/uncordon`: uses the cluster again, or lets a removed cluster join again.
pub async fn uncordon(api: Api, Path(name): Path<String>, dry_run: DryRun) -> Result<Response, ApiError> {
    set(&api, dry_run, name, Cordoning::Lift).await
}

/// `DELETE …/clusters/{name}?reason=TEXT&lostForGood=true`: removes the cluster and rejects its
/// agent.
pub async fn remove(
    api: Api,
    Path(name): Path<String>,
    Query(params): Query<Params>,
    deletion: Deletion,
) -> Result<Json<Status>, ApiError> {
    let dry_run = deletion.without_preconditions()?;
    let cluster = ClusterName::new(name)?;
    let reason = checked(params.text("reason").map(str::to_owned))?.unwrap_or_default();
    let lost_for_good = params.switch("lostForGood")?;
    if !dry_run.is_on() && !lost_for_good {
        crate::logs::kept::finish(&api, &cluster).await?;
    }
    let command = Command::RemoveCluster { cluster: cluster.clone(), reason, lost_for_good };
    submit(&api, dry_run, &command, ignore_state).await?;
    Ok(Json(Status::success(dry_run.annotate(format!(
        "cluster {cluster} is removed; its agent is rejected until `tidewater cluster uncordon {cluster}`"
    )))))
}

/// `POST …/clusters/{name}/nodes/{node}/cordon`: places nothing new on the node. It also stops a drain.
pub async fn cordon_node(
    api: Api,
    Path(names): Path<(String, String)>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Json<FleetNode>, ApiError> {
    set_node(&api, dry_run, names, requested_cordon(body)?).await
}

/// `POST …/clusters/{name}/nodes/{node}/drain`: cordons the node, and moves its workloads elsewhere.
pub async fn drain_node(
    api: Api,
    Path(names): Path<(String, String)>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Json<FleetNode>, ApiError> {
    set_node(&api, dry_run, names, requested_drain(body)?).await
}

/// `POST …/clusters/{name}/nodes/{node}/uncordon`: uses the node again.
pub async fn uncordon_node(
    api: Api,
    Path(names): Path<(String, String)>,
    dry_run: DryRun,
) -> Result<Json<FleetNode>, ApiError> {
    set_node(&api, dry_run, names, Cordoning::Lift).await
}

fn requested_cordon(body: RequestBody) -> Result<Cordoning, ApiError> {
    let asked: CordonRequest = body.parse_or_default()?;
    Ok(Cordoning::Cordon { reason: checked(asked.reason)? })
}

fn requested_drain(body: RequestBody) -> Result<Cordoning, ApiError> {
    let DrainRequest { reason, force, max_at_once } = body.parse_or_default()?;
    if max_at_once == Some(0) {
        return Err(ApiError::Malformed("maxAtOnce: 0 would end nothing; leave it out to end all at once".into()));
    }
    Ok(Cordoning::Drain { reason: checked(reason)?, force, max_at_once })
}

/// Checks that a reason is short enough and on one line.
fn checked(reason: Option<String>) -> Result<Option<String>, ApiError> {
    let Some(reason) = reason else { return Ok(None) };
    let reason = reason.trim();
    if reason.chars().count() > MAX_REASON {
        return Err(ApiError::Malformed(format!("reason: at most {MAX_REASON} characters are allowed")));
    }
    if reason.chars().any(char::is_control) {
        return Err(ApiError::Malformed("reason: write it on one line, without control characters".into()));
    }
    Ok(Some(reason.to_owned()))
}

/// Applies an operation and returns the cluster, or a `Status` if the cluster has not joined again
/// yet.
async fn set(api: &Api, dry_run: DryRun, name: String, to: Cordoning) -> Result<Response, ApiError> {
    let cluster = ClusterName::new(name)?;
    let shown = cluster.clone();
    let look = move |_: &Outcome, view: &View<'_>| -> Option<ClusterObject> {
        let member = view.state.clusters.get(&shown)?;
        Some(objects::cluster(view, member, None))
    };
    let seen = submit(api, dry_run, &Command::Cordon { cluster: cluster.clone(), to }, look).await?;
    Ok(match seen {
        Some(mut object) => {
            dry_run.strip_version(&mut object.metadata);
            Json(object).into_response()
        }
        None => Json(Status::success(dry_run.annotate(format!("cluster {cluster} may join again")))).into_response(),
    })
}

/// Applies an operation and returns the node.
async fn set_node(
    api: &Api,
    dry_run: DryRun,
    (cluster, node): (String, String),
    to: Cordoning,
) -> Result<Json<FleetNode>, ApiError> {
    let cluster = ClusterName::new(cluster)?;
    let node = NodeName::new(node)?;
    let names = (cluster.clone(), node.clone());
    api.read(Consistency::Linearizable, move |view| nodes::check_exists(view, &names.0, &names.1)).await??;
    let command = Command::CordonNode { cluster: cluster.clone(), node: node.clone(), to };
    let look = move |_: &Outcome, view: &View<'_>| nodes::one(view, &nodes::onsets(view), &cluster, &node, None);
    submit(api, dry_run, &command, look).await?.map(Json)
}

/// Adds their cordons to nodes of a cluster.
pub(crate) fn add_to(nodes: &mut [NodeStatus], view: &View<'_>, name: &ClusterName) {
    let Some(cluster) = view.state.clusters.get(name) else { return };
    for node in nodes {
        let Some(cordon) = cluster.cordon_of(Some(&node.name)) else { continue };
        if node.state == NodeState::Ready {
            node.state = NodeState::Cordoned;
        }
        node.cordon = Some(CordonStatus {
            since: format::timestamp(cordon.since),
            reason: cordon.reason.clone(),
            message: format::cordoned_node(name, &node.name, cordon),
            drain: None,
        });
    }
}
