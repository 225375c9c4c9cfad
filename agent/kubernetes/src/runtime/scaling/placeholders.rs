//! Asks for nodes with pods that need one each, which works with every autoscaler.
//!
//! A placeholder makes way when an attempt is launched on its node. A keeper takes its place first, so that the node
//! never looks unneeded, and no other placeholder takes it before the attempt's own pods do.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use protocol::autoscaling::PLACEHOLDERS;
use protocol::ids::NodeName;
use serde_json::{Value, json};

use super::objects::{Demand, KEEPER, PURPOSE, keeper, selector};
use super::{AT_ONCE, Outcome, create_all};
use crate::runtime::api_client::RequestError;
use crate::runtime::context::shared::Shared;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::objects::pods::{name_of, node_of, phase};

fn pod(name: &str, mut template: Value) -> Manifest {
    template["apiVersion"] = json!("v1");
    template["kind"] = json!("Pod");
    template["metadata"]["name"] = json!(name);
    Manifest { kind: Kind::Pod, name: name.to_owned(), object: template }
}

fn is_keeper(pod: &Pod) -> bool {
    pod.metadata.labels.as_ref().and_then(|labels| labels.get(PURPOSE)).is_some_and(|purpose| purpose == KEEPER)
}

/// Creates and deletes pods. `starting` has the nodes of starting attempts, each with the name of its keeper.
pub(super) async fn reconcile(
    shared: &Shared,
    demands: &[&Demand<'_>],
    starting: &BTreeMap<NodeName, String>,
) -> Result<Outcome, RequestError> {
    let Shared { api, settings, .. } = shared;
    let pods: Api<Pod> = Api::namespaced(api.client(), PLACEHOLDERS);
    let own = selector(settings);
    let (found, _) = api.pages(&pods, &own).await?;
    let mut missing: BTreeMap<String, &Demand<'_>> = BTreeMap::new();
    for &demand in demands {
        missing.extend((0..demand.nodes()).map(|index| (format!("{}-{index}", demand.name), demand)));
    }
    let is_active = !found.is_empty() || !missing.is_empty();
    let demand_of = |pod: &Pod| Some((pod.metadata.uid.clone()?, missing.get(name_of(pod))?.name.clone()));
    let objects = found.iter().filter(|pod| node_of(pod).is_none()).filter_map(demand_of).collect();
    let mut surplus = vec![];
    let mut to_keep = BTreeMap::new();
    let mut kept = BTreeSet::new();
    for pod in &found {
        let has_ended = matches!(phase(pod), "Failed" | "Succeeded");
        let needed = node_of(pod).and_then(|node| starting.get_key_value(&NodeName::new(node).ok()?));
        match needed {
            // An ended pod counts too, because its kubelet would also reject a replacement.
            Some((node, _)) if is_keeper(pod) => _ = kept.insert(node),
            Some((node, name)) => {
                to_keep.insert(node, name);
                surplus.push(name_of(pod).to_owned());
            }
            None if has_ended || missing.remove(name_of(pod)).is_none() => surplus.push(name_of(pod).to_owned()),
            None => {}
        }
    }
    let keepers = to_keep.into_iter().filter(|(node, _)| !kept.contains(node));
    create_all(shared, keepers.map(|(node, name)| (name.clone(), pod(name, keeper(settings, node)))).collect()).await;
    // New placeholders come last, so that an autoscaler never sees more than are ordered.
    let pods = &pods;
    let own = &own;
    let delete = |name: String| async move {
        let this = ListParams::default().labels(own).fields(&format!("metadata.name={name}"));
        api.send(pods.delete_collection(&DeleteParams::default().grace_period(0), &this)).await.map(drop)
    };
    stream::iter(surplus).map(delete).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    let new = missing.into_iter().map(|(name, demand)| (demand.name.clone(), pod(&name, demand.template(settings))));
    let new = new.collect();
    Ok(Outcome { troubles: create_all(shared, new).await, objects, is_active })
}
