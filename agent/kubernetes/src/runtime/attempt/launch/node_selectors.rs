//! Reads the nodes of a placement as the attempt is launched, and derives selectors from their labels. Kubernetes
//! compares labels exactly, and each cloud has its own, so a selector repeats what those nodes really have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use kube::api::ListParams;
use kube::core::Request;
use protocol::control::{AttemptState, GroupPlacement, LaunchOrder};
use protocol::ids::NodeName;
use protocol::kubernetes::{ARCH, ARM, HOSTNAME, LabelOperator, LabelRequirement, ZONE};
use protocol::sku::{ModelRule, Sku};
use protocol::workload::is_fixed;
use serde::Deserialize;

use crate::kube::NodeObject;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::kinds;
use crate::runtime::objects::failure::infrastructure;
use crate::runtime::observe::node_health::ObservedNodes;
use crate::runtime::records::launch_context::{GangDevices, GangNodes, GroupNodes};

/// The number of nodes that are read at once.
const AT_ONCE: usize = 16;
/// The most nodes that a pod excludes by name. With more, it requires the planned nodes instead.
const MAX_EXCLUDED: usize = 32;

/// The nodes of a placement that still exist.
pub(crate) type PlacedNodes = BTreeMap<NodeName, Arc<NodeObject>>;

#[derive(Deserialize)]
struct NodeList {
    items: Option<Vec<NodeObject>>,
}

/// Returns the nodes of an order.
pub(crate) fn all(order: &LaunchOrder) -> BTreeSet<NodeName> {
    order.placement.iter().flat_map(|placement| &placement.nodes).map(|share| share.node.clone()).collect()
}

/// Returns the nodes to read for an attempt that follows its plan. Pods that never move need no selectors, only the
/// names of their devices and a toleration for Arm.
pub(crate) fn needed(order: &LaunchOrder, observed: &ObservedNodes) -> BTreeSet<NodeName> {
    let gang = kinds::gang_for(order);
    let mut names = all(order);
    if gang.keeps_its_members && !gang.has_later_completions {
        names.retain(|name| observed.may_be_arm(name.as_str()));
        let with_devices = order.placement.iter().filter(|placement| placement.each.gpu_milli > 0);
        names.extend(with_devices.filter_map(|placement| Some(placement.nodes.first()?.node.clone())));
    }
    names
}

/// Reads these nodes.
pub(crate) async fn read(context: &AttemptContext, names: BTreeSet<NodeName>) -> Result<PlacedNodes, AttemptState> {
    let nodes =
        stream::iter(names).map(|name| async move { Ok(read_one(context, &name).await?.map(|node| (name, node))) });
    let nodes: Result<Vec<_>, AttemptState> = nodes.buffer_unordered(AT_ONCE).try_collect().await;
    Ok(nodes?.into_iter().flatten().collect())
}

async fn read_one(context: &AttemptContext, name: &NodeName) -> Result<Option<Arc<NodeObject>>, AttemptState> {
    let parameters = ListParams::default().fields(&format!("metadata.name={name}"));
    let request = Request::new("/api/v1/nodes").list(&parameters).map_err(|error| infrastructure(error.to_string()))?;
    let api = context.api();
    let list = |()| async {
        let list: NodeList = api.send(api.client().request(request.clone())).await?;
        Ok::<_, RequestError>(list.items.into_iter().flatten().next().map(Arc::new))
    };
    let cache = &context.shared.launch_cache.nodes;
    context.read(&format!("reading node {name}"), || cache.get_or_send(name, async {}, list)).await
}

/// Returns the nodes that each group may use.
pub(crate) fn gang_nodes(
    order: &LaunchOrder,
    nodes: &PlacedNodes,
    devices: &GangDevices,
    rules: &[ModelRule],
    observed: &ObservedNodes,
) -> GangNodes {
    let of_placement = |placement: &GroupPlacement| {
        let has_claim = devices.get(&placement.group).is_some_and(|devices| devices.claim.is_some());
        // A claim's own selector checks the model, and another vendor's resource is its model.
        let model = placement.sku.as_ref().filter(|sku| !has_claim && sku.resource().is_none());
        let nodes: Vec<&NodeObject> =
            placement.nodes.iter().filter_map(|share| Some(&**nodes.get(&share.node)?)).collect();
        let mut group = group_nodes(&nodes, model, rules);
        let planned = placement.nodes.iter().map(|share| share.node.as_str());
        group.lacks_gpu_taint = !planned.clone().any(|node| observed.may_have_gpu_taint(node));
        if model.is_some() {
            let similar_nodes = observed.lookalikes(&planned.collect());
            if similar_nodes.len() > MAX_EXCLUDED {
                // Without selectors, the pods require the planned nodes.
                group.selectors.clear();
            } else {
                group.excluded = similar_nodes;
            }
        }
        (placement.group.clone(), group)
    };
    order.placement.iter().map(of_placement).collect()
}

/// Adds the cordoned nodes for the pods whose node the scheduler chooses. Ray's submitter uses those of the head.
pub(super) fn add_cordons(nodes: &mut GangNodes, order: &LaunchOrder, follows_plan: bool, observed: &ObservedNodes) {
    for placement in order.placement.iter().filter(|placement| !follows_plan || is_fixed(&placement.group)) {
        if let Some(group) = nodes.get_mut(&placement.group) {
            group.cordoned = observed.cordoned_for(placement);
        }
    }
}

fn group_nodes(nodes: &[&NodeObject], model: Option<&Sku>, rules: &[ModelRule]) -> GroupNodes {
    let zones: BTreeSet<&str> = nodes.iter().filter_map(|node| node.label(ZONE)).collect();
    let zones = zones.into_iter().map(str::to_owned).collect();
    let has_arm = nodes.iter().any(|node| node.label(ARCH) == Some(ARM));
    let mut selectors = BTreeSet::new();
    let mut hosts = vec![];
    for node in nodes {
        match (model.map_or(Some(vec![]), |model| node.gpu_selector(model, rules)), node.label(HOSTNAME)) {
            (Some(mut selector), _) => {
                selector.extend(node.label(ARCH).map(|architecture| LabelRequirement::equals(ARCH, architecture)));
                selectors.insert(selector);
            }
            // Only its readings name its GPUs, or nothing does. No other node is known to be like it.
            (None, Some(host)) => hosts.push(host.to_owned()),
            (None, None) => return GroupNodes { zones, has_arm, ..GroupNodes::default() },
        }
    }
    if !hosts.is_empty() {
        selectors.insert(vec![LabelRequirement {
            key: HOSTNAME.to_owned(),
            operator: LabelOperator::In,
            values: hosts,
        }]);
    }
    GroupNodes { selectors: selectors.into_iter().collect(), zones, has_arm, ..GroupNodes::default() }
}
