//! Lays out which nodes the pods of a group may use, and which they should: affinity and tolerations. Also keeps
//! autoscalers from taking those nodes away.

use std::collections::BTreeSet;

use protocol::control::GroupPlacement;
use protocol::ids::NodeName;
use protocol::kubernetes::{ARCH, EFA, HOSTNAME, Toleration, ZONE};
use protocol::placement::all_members;
use protocol::workload::{Spread, is_fixed};
use serde_json::{Value, json};

use super::binding::Binding;
use crate::kube::GPU;
use crate::kube::labels::{ATTEMPT, GROUP};
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{list, map, push};

pub(crate) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
pub(crate) const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
/// The annotations with which Karpenter and the Cluster Autoscaler leave a pod's node alone. One evicted member ends
/// its whole gang.
const KEEP_NODE: [(&str, &str); 2] =
    [("karpenter.sh/do-not-disrupt", "true"), ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false")];
/// The most nodes that a pod prefers. Each is a term that the scheduler evaluates for every node.
const MAX_PREFERRED: usize = 512;

/// Returns a term that selects a node. The label with its host name often differs from its name, and a
/// selector of fields takes only one value.
pub(crate) fn node_term(node: &str) -> Value {
    json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]})
}

/// Adds the fields of one more term to each of the required terms, which is all that the API server allows for a pod.
pub(crate) fn narrowed(mut terms: Vec<Value>, by: Value) -> Vec<Value> {
    if terms.is_empty() {
        return vec![by];
    }
    for term in terms.iter_mut().filter(|term| has_conditions(term)) {
        push(&mut term["matchFields"], by["matchFields"].as_array().into_iter().flatten().cloned());
    }
    terms
}

/// Excludes nodes from the required terms.
pub(crate) fn without_nodes(mut terms: Vec<Value>, nodes: &[NodeName]) -> Vec<Value> {
    if terms.is_empty() && !nodes.is_empty() {
        return vec![json!({"matchFields": nodes.iter().map(other_than).collect::<Vec<_>>()})];
    }
    for term in terms.iter_mut().filter(|term| has_conditions(term)) {
        // A large gang has a term for each of its nodes, and those need no long lists.
        let mut fields = term["matchFields"].as_array().into_iter().flatten();
        let only = fields.find(|field| field["operator"] == "In").map(|field| field["values"][0].clone());
        for node in nodes.iter().filter(|node| only.as_ref().is_none_or(|only| only == node.as_str())) {
            push(&mut term["matchFields"], [other_than(node)]);
        }
    }
    terms
}

/// Returns false for an empty term. It matches no node, and must stay empty.
fn has_conditions(term: &Value) -> bool {
    !term["matchExpressions"][0].is_null() || !term["matchFields"][0].is_null()
}

fn other_than(node: impl serde::Serialize) -> Value {
    json!({"key": "metadata.name", "operator": "NotIn", "values": [node]})
}

/// Makes pods with this affinity prefer these nodes to all others that they may use.
pub(crate) fn prefer_nodes<'a>(affinity: &mut Value, nodes: impl Iterator<Item = &'a NodeName>) {
    for node in nodes.take(MAX_PREFERRED) {
        push(
            &mut affinity["nodeAffinity"][PREFERRED],
            [json!({"weight": 100, "preference": node_term(node.as_str())})],
        );
    }
}

/// Protects the pods of a template from the scale-down of autoscalers, unless its annotations say otherwise.
pub(crate) fn keep_node(template: &mut Value) {
    let annotations = map(&mut template["metadata"]["annotations"]);
    for (key, value) in KEEP_NODE {
        annotations.entry(key).or_insert_with(|| json!(value));
    }
}

fn in_zones(zones: impl serde::Serialize) -> Value {
    json!({"key": ZONE, "operator": "In", "values": zones})
}

impl Layout<'_> {
    /// Adds the affinity and tolerations of the placement. The template's own restrictions stay.
    pub(crate) fn set_affinity(&self, template: &mut Value, placement: &GroupPlacement) {
        let decided = self.affinity(placement);
        let spec = &mut template["spec"];
        let tolerations = list(&mut spec["tolerations"]);
        for toleration in self.tolerations(Some(placement)) {
            if !tolerations.contains(&toleration) {
                tolerations.push(toleration);
            }
        }
        let affinity = map(&mut spec["affinity"]);
        let node = affinity.entry("nodeAffinity").or_insert_with(|| json!({}));
        let ours = &decided["nodeAffinity"];
        if let Some(preferred) = ours[PREFERRED].as_array() {
            push(&mut node[PREFERRED], preferred.iter().cloned());
        }
        if let Some(our_terms) = ours[REQUIRED]["nodeSelectorTerms"].as_array() {
            let terms = list(&mut node[REQUIRED]["nodeSelectorTerms"]);
            if terms.is_empty() {
                terms.push(json!({}));
            }
            // A node must match one of the template's terms and one of ours.
            *terms = terms.iter().flat_map(|term| our_terms.iter().map(|ours| both(term, ours))).collect();
        }
        if let Some(apart) = decided["podAntiAffinity"][REQUIRED].as_array() {
            let pods = affinity.entry("podAntiAffinity").or_insert_with(|| json!({}));
            push(&mut pods[REQUIRED], apart.iter().cloned());
        }
    }

    /// Returns the affinity of a group's pods.
    pub(crate) fn affinity(&self, placement: &GroupPlacement) -> Value {
        let mut affinity = json!({"nodeAffinity": {}});
        let nodes = placement.nodes.iter().map(|share| &share.node);
        let binding = self.binding(placement);
        let may_move = self.gang.gets_later_pods(placement.group.as_str()) && !self.order.spec.is_serving();
        let terms: Vec<Value> = if binding == Binding::Gate && !may_move {
            // The gate pins every one of these pods.
            vec![]
        } else if matches!(binding, Binding::Template(_)) || self.settings.requires_planned_nodes(&self.order.spec) {
            nodes.map(|node| node_term(node.as_str())).collect()
        } else {
            if binding == Binding::Loose {
                prefer_nodes(&mut affinity, nodes);
            }
            // A preference only: a volume may tie a pod to another zone.
            if let Some(zone) = self.zone_of_gang() {
                let term = json!({"matchExpressions": [in_zones([zone])]});
                // Scores are scaled to the best node that fits, so this counts fully once no planned node does.
                // More would shrink the lead of the planned nodes over the rest of their zone.
                push(&mut affinity["nodeAffinity"][PREFERRED], [json!({"weight": 1, "preference": term})]);
            }
            // A template outlasts the cordons, so gated pods get them at their release instead.
            let loose = self.launch.gang_nodes.get(&placement.group).filter(|_| binding == Binding::Loose);
            without_nodes(self.equivalent_nodes(placement), loose.map_or(&[], |nodes| &nodes.cordoned))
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

    /// Keeps a pod that uses the image of Ray's head on the head's architecture.
    pub(crate) fn set_architecture_of_head(&self, template: &mut Value) {
        let head = self.launch.gang_nodes.iter().filter(|(group, _)| is_fixed(group));
        let mut requirements = head.flat_map(|(_, nodes)| nodes.selectors.iter().flatten());
        if let Some(architecture) = requirements.find(|requirement| requirement.key == ARCH) {
            map(&mut template["spec"]["nodeSelector"])
                .entry(ARCH)
                .or_insert_with(|| json!(architecture.values.first()));
        }
    }

    /// Keeps Ray's submitter off cordoned nodes. The scheduler would favour them, because they are empty.
    pub(crate) fn avoid_cordoned_nodes(&self, template: &mut Value) {
        if let Some((_, head)) =
            self.launch.gang_nodes.iter().find(|(group, nodes)| is_fixed(group) && !nodes.cordoned.is_empty())
        {
            let path = ["spec", "affinity", "nodeAffinity", REQUIRED, "nodeSelectorTerms"];
            let terms =
                list(path.into_iter().fold(template, |value, key| map(value).entry(key).or_insert(Value::Null)));
            *terms = without_nodes(std::mem::take(terms), &head.cordoned);
        }
    }

    /// Returns the zone of a gang of several members, if it was placed in one.
    fn zone_of_gang(&self) -> Option<&String> {
        let mut zones: BTreeSet<&String> = self.launch.gang_nodes.values().flat_map(|nodes| &nodes.zones).collect();
        let has_several = all_members(&self.order.placement) > 1 || self.order.spec.elastic().next().is_some();
        zones.pop_first().filter(|_| has_several && zones.is_empty())
    }

    fn uses_efa(&self) -> bool {
        let mut pods = self.order.placement.iter().filter_map(|placed| self.order.spec.constraints_of(&placed.group));
        pods.any(|pod| pod.resources.contains_key(EFA))
    }

    /// Returns the terms for the nodes that the cluster's scheduler may use: the placement's, and those like them.
    fn equivalent_nodes(&self, placement: &GroupPlacement) -> Vec<Value> {
        let by_name = placement.nodes.iter().map(|share| node_term(share.node.as_str()));
        let mut selectors = self.launch.gang_nodes.get(&placement.group).map_or(&[][..], |nodes| &nodes.selectors);
        if selectors.is_empty() {
            let needs_model = placement.sku.as_ref().is_some_and(|sku| sku.resource().is_none());
            if needs_model && self.claim(placement).is_none() {
                return by_name.collect();
            }
            selectors = const { &[Vec::new()] };
        }
        let required = &self.order.spec.placement.zones.require;
        let zones = match self.zone_of_gang().filter(|_| self.uses_efa()) {
            Some(zone) => Some(in_zones([zone])),
            None => (!required.is_empty()).then(|| in_zones(required)),
        };
        if zones.is_none() && selectors.iter().any(Vec::is_empty) {
            return vec![];
        }
        let term = |selector: &Vec<_>| {
            let expressions = selector.iter().map(|requirement| json!(requirement)).chain(zones.clone());
            let mut term = json!({"matchExpressions": expressions.collect::<Vec<_>>()});
            for node in self.launch.gang_nodes.get(&placement.group).iter().flat_map(|nodes| &nodes.excluded) {
                push(&mut term["matchFields"], [other_than(node)]);
            }
            term
        };
        // The nodes that an elastic group gets later may have other labels.
        let may_grow = self.is_elastic(placement);
        selectors.iter().map(term).chain(by_name.filter(|_| may_grow)).collect()
    }

    /// Returns the tolerations of a group's pods, or of a pod that is no member: those of the settings, and
    /// those for nodes whose taint keeps away pods that don't request their resource or select their architecture.
    pub(crate) fn tolerations(&self, placement: Option<&GroupPlacement>) -> Vec<Value> {
        let constraints = placement.and_then(|placement| self.order.spec.constraints_of(&placement.group));
        let extended = constraints.iter().flat_map(|constraints| constraints.resources.keys().map(String::as_str));
        let accelerator = placement.and_then(|placement| placement.sku.as_ref()?.resource());
        // GKE taints its Arm nodes.
        let arm = self.launch.gang_nodes.values().any(|nodes| nodes.has_arm).then_some(ARCH);
        // No room is planned for a pod that is no member, so it may need any node.
        let gpu = placement.is_none_or(|placement| self.may_use_gpu_nodes(placement)).then_some(GPU);
        let of_resources = gpu.into_iter().chain(accelerator).chain(extended).chain(arm).map(Toleration::of_resource);
        of_resources.chain(self.settings.tolerations.iter().cloned()).map(toleration).collect()
    }

    /// Returns true if the job has GPUs, or if the planner may choose nodes for a group that are tainted for them.
    /// The later nodes of an elastic or serving group are unknown, and its template can't be changed.
    fn may_use_gpu_nodes(&self, placement: &GroupPlacement) -> bool {
        self.order.placement.iter().any(|group| group.each.gpu_milli > 0)
            || self.is_elastic(placement)
            || self.order.spec.is_serving()
            || !self.launch.gang_nodes.get(&placement.group).is_some_and(|nodes| nodes.lacks_gpu_taint)
    }
}

pub(crate) fn toleration(Toleration { key, value, effect }: Toleration) -> Value {
    let operator = if value.is_some() { "Equal" } else { "Exists" };
    let fields = [("key", key), ("operator", Some(operator.to_owned())), ("value", value), ("effect", effect)];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns a term with the conditions of two others.
fn both(first: &Value, second: &Value) -> Value {
    let mut term = first.clone();
    for kind in ["matchExpressions", "matchFields"] {
        if let Some(conditions) = second[kind].as_array() {
            push(map(&mut term).entry(kind).or_insert(Value::Null), conditions.iter().cloned());
        }
    }
    term
}
