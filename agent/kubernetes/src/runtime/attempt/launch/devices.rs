//! Finds out how the pods of each group have to request their devices.
//!
//! Whole GPUs of the device plugin are `nvidia.com/gpu`. Shares and slices have other names, and
//! resource claims may allocate devices instead of the plugin. So the nodes are asked as the
//! attempt is launched, and the result is recorded.

use std::collections::BTreeSet;

use agent_cluster::ClusterNode;
use protocol::capacity::Sharing;
use protocol::control::{AttemptState, GroupPlacement, LaunchOrder};
use protocol::ids::NodeName;
use protocol::resources::Gpus;
use protocol::sku::Sku;

use super::node_selectors::PlacedNodes;
use crate::kube::{NodeSlices, any_slice, read_node, slices_of};
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::objects::failure::infrastructure;
use crate::runtime::records::launch_context::{GangDevices, GroupClaim, GroupDevices};

/// Returns the devices of an order's groups. The first node of each group counts, since its pods
/// only go to nodes that offer the same.
pub(crate) async fn find(
    context: &AttemptContext,
    order: &LaunchOrder,
    nodes: &PlacedNodes,
) -> Result<GangDevices, AttemptState> {
    let mut devices = GangDevices::new();
    // A manifest with its own claim for GPUs already says how to request them.
    let needs_request = |placed: &&GroupPlacement| placed.each.gpu_milli > 0 && !order.spec.claims_gpus(&placed.group);
    for placement in order.placement.iter().filter(needs_request) {
        let Some(first) = placement.nodes.first() else { continue };
        let slices = if has_resource_slices(context).await? {
            read_slices(context, &first.node).await?
        } else {
            NodeSlices::default()
        };
        if slices.is_empty() && !has_other_name(placement) {
            continue;
        }
        let node =
            nodes.get(&first.node).ok_or_else(|| infrastructure(format!("node {} no longer exists", first.node)))?;
        let node = read_node(node, &context.shared.settings.model_rules, &slices)
            .map_err(|error| infrastructure(error.to_string()))?;
        if node.offer.claims.is_none() && !has_other_name(placement) {
            continue;
        }
        devices.insert(placement.group.clone(), devices_on(&node, placement).map_err(infrastructure)?);
    }
    Ok(devices)
}

/// Returns whether a group's devices have another name than `nvidia.com/gpu`, even if the device
/// plugin offers them.
fn has_other_name(placement: &GroupPlacement) -> bool {
    placement.sku.as_ref().is_some_and(|sku| !sku.is_whole_gpu()) || placement.each.gpu_milli < 1000
}

/// Reads the resource slices of a node: the devices that claims can allocate there.
async fn read_slices(context: &AttemptContext, node: &NodeName) -> Result<NodeSlices, AttemptState> {
    let request = slices_of(node).map_err(|error| infrastructure(error.to_string()))?;
    let what = format!("reading the resource slices of node {node}");
    context.read(&what, || send_for_slices(context, &request)).await
}

/// Requests resource slices. A cluster without that API has none.
async fn send_for_slices(
    context: &AttemptContext,
    request: &http::Request<Vec<u8>>,
) -> Result<NodeSlices, RequestError> {
    let api = context.api();
    match api.send(api.client().request(request.clone())).await {
        Err(error) if error.is_not_found() => Ok(NodeSlices::default()),
        response => response,
    }
}

/// Returns whether the cluster has any resource slices, so that launches in other clusters need no
/// request for each node.
async fn has_resource_slices(context: &AttemptContext) -> Result<bool, AttemptState> {
    let request = any_slice().map_err(|error| infrastructure(error.to_string()))?;
    let has_any = || async {
        let list = |()| async { send_for_slices(context, &request).await.map(|slices| Some(!slices.is_empty())) };
        context.shared.launch_cache.has_resource_slices.get_or_send(&(), async {}, list).await
    };
    Ok(context.read("reading resource slices", has_any).await?.unwrap_or_default())
}

/// Returns how a node offers the devices that a group was placed on. The error says why it does
/// not, or no longer does.
fn devices_on(node: &ClusterNode, placement: &GroupPlacement) -> Result<GroupDevices, String> {
    let ClusterNode { name, sku, offer, .. } = node;
    let group = &placement.group;
    let asked = Gpus(placement.each.gpu_milli);
    // The model of whole GPUs may come from their readings, which go before labels.
    let may_be_measured =
        offer.claims.is_none() && [sku, &placement.sku].iter().all(|sku| sku.as_ref().is_some_and(Sku::is_whole_gpu));
    if *sku != placement.sku && !may_be_measured {
        let has = sku.as_ref().map_or("no GPUs", |sku| sku.as_str());
        let wants = placement.sku.as_ref().map_or("", |sku| sku.as_str());
        return Err(format!("node {name} has {has} now, and group {group} is placed on {wants}"));
    }
    if offer.sharing.takes(placement.each.gpu_milli).is_none() {
        return Err(format!(
            "node {name} offers {} now (shares: {}), and group {group} asks for {asked}",
            offer.resource, offer.sharing
        ));
    }
    let parts = match offer.sharing {
        Sharing::Parts(parts) => Some(parts),
        Sharing::Any | Sharing::Whole => None,
    };
    let claim = offer.claims.as_ref().map(|claims| {
        // Other nodes of the group may report the same model under another of its names.
        let other_names = sku.iter().flat_map(|sku| sku.product_names());
        let names = claims.products.iter().map(|product| product.to_string());
        let products: BTreeSet<String> = names.chain(other_names).collect();
        GroupClaim {
            products: products.into_iter().collect(),
            profile: claims.profile.as_ref().map(|profile| profile.to_string()),
        }
    });
    Ok(GroupDevices { resource: offer.resource.to_string(), parts, claim })
}
