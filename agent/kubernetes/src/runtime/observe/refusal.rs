//! Recognises members that the scheduler or a kubelet does not accept on their planned nodes. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::{AttemptState, GroupPlacement};
use protocol::ids::NodeName;
use protocol::incident::Refusal;
use tokio::time::Instant;

use super::store::AttemptObjects;
use crate::runtime::objects::failure::{Rejection, names_missing_object, pod_failure};
use crate::runtime::objects::pods::{conditions, group_of, has_gate, is_terminating, name_of, node_of, pinned_node};

/// The most bytes of the node names in a failure. Messages are cut at 1,000 characters, and the scheduler's words come last.
const MAX_NODES_TEXT: usize = 700;
/// Parts of the scheduler's messages about volumes that are still being provisioned.
const PROVISIONING: [&str; 2] = ["unbound immediate PersistentVolumeClaims", "waiting for ephemeral volume controller"];

/// A member that can't start on its planned node.
pub(crate) struct RefusedPod<'a> {
    pub pod: &'a Pod,
    pub node: &'a str,
    /// The words of the scheduler or the kubelet.
    message: &'a str,
}

impl<'a> RefusedPod<'a> {
    pub(crate) fn from_pod(pod: &'a Pod) -> Option<Self> {
        Self::on(pod, pinned_node(pod)?)
    }

    fn on(pod: &'a Pod, node: &'a str) -> Option<Self> {
        Some(Self { pod, node, message: by_kubelet(pod).or_else(|| by_scheduler(pod))? })
    }

    /// Returns true if its kubelet has rejected it. The scheduler would try again.
    pub(crate) fn is_final(&self) -> bool {
        node_of(self.pod).is_some()
    }
}

fn by_kubelet(pod: &Pod) -> Option<&str> {
    let status = Rejection::from_pod(pod).and(pod.status.as_ref())?;
    status.message.as_deref().or(status.reason.as_deref())
}

fn by_scheduler(pod: &Pod) -> Option<&str> {
    let condition =
        conditions(pod).find(|c| c.type_ == "PodScheduled" && c.reason.as_deref() == Some("Unschedulable"))?;
    let message = condition.message.as_deref().unwrap_or_default();
    let is_nominated = pod.status.as_ref()?.nominated_node_name.as_ref().is_some_and(|node| !node.is_empty());
    let waits_for_object = names_missing_object(message) || PROVISIONING.iter().any(|text| message.contains(text));
    (node_of(pod).is_none() && !is_terminating(pod) && !is_nominated && !waits_for_object).then_some(message)
}

/// Returns the first planned node of a group that has fewer of these pods than members.
fn vacant_node<'a>(placement: &'a GroupPlacement, pods: impl Iterator<Item = &'a Pod>) -> Option<&'a str> {
    let mut bound: BTreeMap<&str, u32> = BTreeMap::new();
    for node in pods.filter(|pod| group_of(pod) == Some(placement.group.as_str())).filter_map(node_of) {
        *bound.entry(node).or_default() += 1;
    }
    let is_incomplete = bound.values().sum::<u32>() < placement.members();
    let mut shares = placement.nodes.iter().filter(|_| is_incomplete);
    shares.find(|share| bound.get(share.node.as_str()) < Some(&share.members)).map(|share| share.node.as_str())
}

/// Returns the refused members of an attempt. A pod of an `unpinned` group that finds no node at all was also refused
/// on the planned one.
pub(crate) fn refused_pods<'a>(objects: &'a AttemptObjects, unpinned: &'a [GroupPlacement]) -> Vec<RefusedPod<'a>> {
    let members = || objects.pods.values().filter(|pod| group_of(pod).is_some() && !has_gate(pod));
    let mut refused: Vec<_> = members().filter_map(RefusedPod::from_pod).collect();
    for placement in unpinned {
        let Some(node) = vacant_node(placement, members()) else { continue };
        let unbound = members().filter(|pod| group_of(pod) == Some(placement.group.as_str()) && node_of(pod).is_none());
        refused.extend(unbound.filter_map(|pod| RefusedPod::on(pod, node)));
    }
    // The pod that an affinity asks for may be a member that is still on its way.
    if members().any(|pod| node_of(pod).is_none() && !is_terminating(pod) && by_scheduler(pod).is_none()) {
        refused.retain(|refused| !refused.message.contains("pod affinity rules"));
    }
    refused
}

/// Returns the final state of an attempt that is withdrawn because of `first`. It names the nodes of `all` too.
pub(crate) fn failure(first: &RefusedPod<'_>, all: &[RefusedPod<'_>]) -> AttemptState {
    // A refusal would keep only this workload off the node, but a faulty node must be quarantined for all.
    let mut faults = all.iter().filter(|refused| Rejection::from_pod(refused.pod) == Some(Rejection::NodeFault));
    if let Some(fault) = faults.find_map(|refused| pod_failure(refused.pod)) {
        return fault;
    }
    let others: BTreeSet<&str> = all.iter().map(|refused| refused.node).filter(|node| *node != first.node).collect();
    let mut length = 0;
    let names = [first.node].into_iter().chain(others).take_while(|node| {
        length += node.len() + ", ".len();
        length <= MAX_NODES_TEXT
    });
    // The rest of the scheduler's message only says that it could not make room either.
    let ends = [". no new claims to deallocate", ". preemption: "].map(|tail| first.message.find(tail));
    let reason = &first.message[..ends.into_iter().flatten().min().unwrap_or(first.message.len())];
    Refusal { nodes: names.filter_map(|node| NodeName::new(node).ok()).collect() }.failure(reason)
}

/// Measures how long pods have been refused.
#[derive(Default)]
pub(crate) struct RefusalClock {
    since: BTreeMap<String, Instant>,
}

impl RefusalClock {
    /// Takes in the current refusals. Returns how much of `patience` each has left.
    pub(crate) fn update(&mut self, refused: &[RefusedPod<'_>], patience: Duration, now: Instant) -> Vec<Duration> {
        let before = std::mem::take(&mut self.since);
        let time_left = |refused: &RefusedPod<'_>| {
            let name = name_of(refused.pod);
            let since = before.get(name).copied().unwrap_or(now);
            self.since.insert(name.to_owned(), since);
            if refused.is_final() { Duration::ZERO } else { patience.saturating_sub(now - since) }
        };
        refused.iter().map(time_left).collect()
    }
}
