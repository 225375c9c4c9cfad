//! Lists the nodes of a member cluster.

use axum::Json;
use axum::extract::{Path, Query};
use engine::commands::Refusal;
use protocol::api::{List, NodeStatus};
use protocol::ids::{ClusterName, NodeName};

use crate::errors::ApiError;
use crate::paging::{Page, Remainder};
use crate::params::Params;
use crate::{Api, cordons, objects, quarantines};

/// `GET …/clusters/{name}/nodes`: all nodes in the agent's order, or a page ordered by name.
pub async fn nodes(
    api: Api,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Json<List<NodeStatus>>, ApiError> {
    let name = ClusterName::new(name)?;
    let of = format!("nodes of cluster {name}");
    let page = Page::from_params(&params, of)?;
    page.check_reached(&api).await?;
    let after = page.parse_after(|name| NodeName::new(name).ok())?;
    let (wanted, limit, whole) = (name.clone(), page.limit(), page.is_whole());
    let tenant = api.tenant();
    let found = api.read(params.consistency()?, move |view| {
        view.state.clusters.get(&wanted)?;
        let (mut nodes, more) = match whole {
            true => (objects::nodes(view, &wanted, usize::MAX), 0),
            false => objects::nodes_after(view, &wanted, after.as_ref(), limit),
        };
        let is_visible = |failure: &_| quarantines::is_visible_to(tenant.as_deref(), view, failure);
        quarantines::add_to(&mut nodes, view, &wanted, is_visible);
        cordons::add_to(&mut nodes, view, &wanted);
        Some((nodes, more, view.state.applied))
    });
    let (items, more, version) = found.await?.ok_or(Refusal::NoCluster { cluster: name })?;
    let rest = items.last().and_then(|last| Remainder::after(&last.name, more));
    Ok(Json(page.list("NodeStatusList", version, items, rest)))
}
