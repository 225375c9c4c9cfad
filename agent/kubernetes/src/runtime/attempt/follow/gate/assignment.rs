//! Decides which gated pods of a group are released, and to which nodes. Pure, and the same for all kinds of jobs.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::GroupPlacement;
use protocol::ids::NodeName;
use serde_json::{Value, json};

use crate::kube::labels::{CAPACITY_GATE, PINNED_NODE, PREFERRED_NODE};
use crate::runtime::layout::pod::affinity::{PREFERRED, REQUIRED, narrowed, node_term, without_nodes};
use crate::runtime::objects::pods::{annotation, gates, name_of, node_of, pinned_node, rank};

/// A pod that has passed the gate and still needs capacity.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Occupant<'a> {
    /// The node to which it is bound.
    pub bound: Option<&'a str>,
    /// The node to which it was released.
    pub assigned: Option<&'a str>,
}

impl<'a> Occupant<'a> {
    pub(crate) fn from_pod(pod: &'a Pod) -> Self {
        Self { bound: node_of(pod), assigned: pinned_node(pod).or_else(|| annotation(pod, PREFERRED_NODE)) }
    }
}

/// The members of a group that have no pod, by node.
struct Vacancies<'a>(BTreeMap<&'a str, u32>);

impl<'a> Vacancies<'a> {
    fn count(placement: &'a GroupPlacement, occupants: &[Occupant<'_>]) -> Self {
        let mut free = Self(BTreeMap::new());
        placement.nodes.iter().for_each(|share| *free.0.entry(share.node.as_str()).or_default() += share.members);
        // A pod that landed outside the plan stands in for the member that it was released as.
        let displaced: Vec<_> =
            occupants.iter().filter(|pod| !pod.bound.or(pod.assigned).is_some_and(|node| free.take(node))).collect();
        for node in displaced.into_iter().filter_map(|pod| pod.assigned) {
            free.take(node);
        }
        free
    }

    fn take(&mut self, node: &str) -> bool {
        self.0.get_mut(node).filter(|free| **free > 0).map(|free| *free -= 1).is_some()
    }
}

pub(super) fn nodes_by_rank(placement: &GroupPlacement) -> impl Iterator<Item = &NodeName> {
    placement.nodes.iter().flat_map(|share| (0..share.members).map(|_| &share.node))
}

/// Returns the node of each member of a group that has no pod.
pub(super) fn free_members<'a>(placement: &'a GroupPlacement, occupants: &[Occupant<'_>]) -> Vec<&'a NodeName> {
    let mut free = Vacancies::count(placement, occupants);
    let count = (placement.members() as usize).saturating_sub(occupants.len());
    nodes_by_rank(placement).filter(|node| free.take(node.as_str())).take(count).collect()
}

/// Returns the waiting pods for which the placement has room, each with its node.
pub(crate) fn assign<'a>(
    placement: &'a GroupPlacement,
    occupants: &[Occupant<'_>],
    mut waiting: Vec<&'a Pod>,
) -> Vec<(&'a Pod, &'a str)> {
    let by_rank: Vec<&str> = nodes_by_rank(placement).map(NodeName::as_str).collect();
    let mut free = Vacancies::count(placement, occupants);
    let mut take = |node: &str| free.take(node);

    // Timestamps have whole seconds. Within one, the length puts `exec-9` before `exec-10`.
    waiting.sort_by_key(|pod| {
        let created = pod.metadata.creation_timestamp.as_ref().map(|at| at.0);
        (rank(pod, by_rank.len()), created, name_of(pod).len(), name_of(pod))
    });
    waiting.truncate(by_rank.len().saturating_sub(occupants.len()));
    let mut assigned = vec![];
    let mut others = vec![];
    for pod in waiting {
        match rank(pod, by_rank.len()).map(|index| by_rank[index % by_rank.len()]) {
            Some(node) if take(node) => assigned.push((pod, node)),
            _ => others.push(pod),
        }
    }
    assigned.extend(others.into_iter().zip(by_rank.into_iter().filter(|node| take(node))));
    assigned
}

/// How a released pod is tied to its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tie<'a> {
    /// It runs nowhere else.
    Pinned,
    /// It may use any node that its template allows, except these.
    Preferred(&'a [NodeName]),
}

/// Returns the merge patch that gives a pod its node and removes the gate. It applies only to this version of the pod.
pub(crate) fn release_patch(pod: &Pod, node: &str, tie: Tie<'_>) -> Value {
    let own = json!(pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref()));
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let term = node_term(node);
    let required = items(&own[REQUIRED]["nodeSelectorTerms"]);
    let (affinity, annotations) = match tie {
        Tie::Pinned => {
            let terms = narrowed(required, term);
            (json!({REQUIRED: {"nodeSelectorTerms": terms}}), json!({PINNED_NODE: node, PREFERRED_NODE: null}))
        }
        Tie::Preferred(cordoned) => {
            let mut terms = items(&own[PREFERRED]);
            terms.push(json!({"weight": 100, "preference": term}));
            let mut affinity = json!({PREFERRED: terms});
            if !cordoned.is_empty() {
                affinity[REQUIRED] = json!({"nodeSelectorTerms": without_nodes(required, cordoned)});
            }
            (affinity, json!({PINNED_NODE: null, PREFERRED_NODE: node}))
        }
    };
    let other_gates: Vec<_> = gates(pod).iter().filter(|gate| gate.name != CAPACITY_GATE).collect();
    let metadata = &pod.metadata;
    json!({
        "metadata": {"uid": metadata.uid, "resourceVersion": metadata.resource_version, "annotations": annotations},
        "spec": {"schedulingGates": other_gates, "affinity": {"nodeAffinity": affinity}},
    })
}
