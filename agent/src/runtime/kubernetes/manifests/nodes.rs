//! Lays out which nodes the pods of a group may use, and which they should: affinity and tolerations.

use protocol::control::GroupPlacement;
use protocol::ids::NodeName;
use protocol::kubernetes::{Toleration, ZONE};
use protocol::sku::Sku;
use protocol::workload::Spread;
use serde_json::{Value, json};

use super::super::labels::{ATTEMPT, GROUP};
use super::super::records::launch_context::GroupDevices;
use super::super::settings::Pin;
use super::fields::push;
use super::layout::Layout;
use crate::kube::{GPU, own_name, shared_product};

pub(super) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
pub(super) const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The most nodes that a pod prefers. Each is a term that the scheduler evaluates for every node.
const MAX_PREFERRED: usize = 512;

/// Returns a term that selects a node. The label with its host name often differs from its name, and a
/// selector of fields takes only one value.
fn named(node: &NodeName) -> Value {
    json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]})
}

/// Makes pods with this affinity prefer these nodes to all others that they may use.
pub(super) fn prefer_nodes<'a>(affinity: &mut Value, nodes: impl Iterator<Item = &'a NodeName>) {
    for node in nodes.take(MAX_PREFERRED) {
        push(&mut affinity["nodeAffinity"][PREFERRED], [json!({"weight": 100, "preference": named(node)})]);
    }
}

impl Layout<'_> {
    /// Returns the affinity of a group's pods.
    pub(super) fn affinity(&self, placement: &GroupPlacement) -> Value {
        let mut affinity = json!({"nodeAffinity": {}});
        let nodes = placement.nodes.iter().map(|share| &share.node);
        let terms: Vec<Value> = if self.order.spec.placement.pin || self.settings.pin == Pin::Required {
            nodes.map(named).collect()
        } else {
            prefer_nodes(&mut affinity, nodes);
            let expressions = Some(self.equivalent_nodes(placement)).filter(|all| !all.is_empty());
            expressions.into_iter().map(|all| json!({"matchExpressions": all})).collect()
        };
        if !terms.is_empty() {
            affinity["nodeAffinity"][REQUIRED] = json!({"nodeSelectorTerms": terms});
        }
        if self.order.spec.placement.spread == Spread::Nodes {
            let alike = json!({ATTEMPT: self.order.attempt.to_string(), GROUP: placement.group});
            affinity["podAntiAffinity"] =
                json!({REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": alike}}]});
        }
        affinity
    }

    /// Returns the conditions for nodes that the cluster's scheduler may use instead of the placement's.
    fn equivalent_nodes(&self, placement: &GroupPlacement) -> Vec<Value> {
        let mut required = vec![];
        // If claims allocate the devices, their selector checks the model. Other vendors' resources are
        // their model.
        let by_label = |sku: &&Sku| sku.resource().is_none() && self.claim(placement).is_none();
        if let Some(sku) = placement.sku.as_ref().filter(by_label).filter(|_| placement.each.gpu_milli > 0) {
            // Shared and sliced devices have other labels than whole ones of the same model.
            let devices = self.devices.get(&placement.group);
            let label = |what: &str| format!("{}.{what}", own_name(devices.map_or(GPU, |devices| &devices.resource)));
            let mut products = sku.product_labels();
            if let Some(GroupDevices { resource, parts: Some(parts), .. }) = devices {
                products = products.iter().map(|product| shared_product(product, resource)).collect();
                required.push(json!({"key": label("replicas"), "operator": "In", "values": [parts.to_string()]}));
            }
            required.push(json!({"key": label("product"), "operator": "In", "values": products}));
        }
        let zones = &self.order.spec.placement.zones.require;
        if !zones.is_empty() {
            required.push(json!({"key": ZONE, "operator": "In", "values": zones}));
        }
        required
    }

    /// Returns the tolerations of a group's pods, or of a pod that is no member: those of the settings, and
    /// those for nodes whose taint keeps away pods that don't request their resource.
    pub(super) fn tolerations(&self, placement: Option<&GroupPlacement>) -> Vec<Value> {
        let constraints = placement.and_then(|placement| self.order.spec.constraints_of(&placement.group));
        let extended = constraints.iter().flat_map(|constraints| constraints.resources.keys().map(String::as_str));
        let accelerator = placement.and_then(|placement| placement.sku.as_ref()?.resource());
        let of_resources = [GPU].into_iter().chain(accelerator).chain(extended).map(Toleration::of_resource);
        of_resources.chain(self.settings.tolerations.iter().cloned()).map(toleration).collect()
    }
}

fn toleration(Toleration { key, value, effect }: Toleration) -> Value {
    let operator = if value.is_some() { "Equal" } else { "Exists" };
    let fields = [("key", key), ("operator", Some(operator.to_owned())), ("value", value), ("effect", effect)];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
