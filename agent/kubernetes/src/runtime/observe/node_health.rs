//! The health of the cluster's nodes. Each update wakes the attempts with pods on a node that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, Node};
use kube::Api;
use kube::api::ListParams;
use protocol::control::GroupPlacement;
use protocol::ids::{NodeName, UnixMs};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::store::ObservedObjects;
use crate::kube::{NodeHealth, WatchUpdate, WatchedNode, follow_terminations};
use crate::runtime::api_client::response_cache::ResponseCache;
use crate::runtime::api_client::{ApiClient, RequestError};
use crate::runtime::objects::departed::{INTERRUPTIONS, UNHEALTHY};

/// The namespace of events about nodes.
pub(crate) const NODE_EVENTS: &str = "default";
/// How often attempts look for the event of an interruption while Karpenter removes one of their nodes.
pub(crate) const INTERRUPTION_INTERVAL: Duration = Duration::from_millis(750);
/// How long the termination of a machine is remembered, in ms.
const TERMINATION_MEMORY_MS: u64 = 6 * 3_600_000;
/// Updates that may wait to be applied.
pub(crate) const QUEUED_UPDATES: usize = 1024;

/// The nodes of an attempt that are not healthy, by name.
pub(crate) type NodeTroubles = BTreeMap<String, NodeHealth>;

/// The last known health of all nodes.
pub(crate) struct ObservedNodes {
    health: Mutex<BTreeMap<String, WatchedNode>>,
    /// The nodes that are cordoned in Tidewater, of which the scheduler knows nothing.
    cordoned: Mutex<Vec<NodeName>>,
    /// Cancelled once the nodes were listed.
    listed: CancellationToken,
    /// The nodes for which Karpenter has reported an interruption, with the reason of its event.
    interrupted: ResponseCache<(), Arc<BTreeMap<String, String>>>,
    /// When Karpenter had the machines of nodes terminated. It deletes their NodeClaims soon afterwards.
    terminated: Mutex<BTreeMap<String, UnixMs>>,
}

impl ObservedNodes {
    pub(crate) fn new() -> Self {
        let interrupted = ResponseCache::new(INTERRUPTION_INTERVAL / 2, INTERRUPTION_INTERVAL);
        let listed = CancellationToken::new();
        Self { health: Mutex::default(), cordoned: Mutex::default(), listed, interrupted, terminated: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, WatchedNode>> {
        self.health.lock().expect("no holder of this lock panics")
    }

    /// Follows the nodes until dropped.
    pub(crate) async fn follow(
        &self,
        api: &ApiClient,
        seen: &ObservedObjects,
        mut received: mpsc::Receiver<WatchUpdate<WatchedNode>>,
    ) {
        let apply = async {
            while let Some(update) = received.recv().await {
                let changed = self.apply(update);
                if !changed.is_empty() {
                    seen.wake_attempts_on(&changed);
                }
            }
        };
        tokio::join!(apply, Box::pin(self.note_terminations(api)));
    }

    async fn note_terminations(&self, api: &ApiClient) {
        let (updates, mut received) = mpsc::channel(QUEUED_UPDATES);
        let note = async {
            while let Some(update) = received.recv().await {
                let new = match update {
                    WatchUpdate::Listed(all) => all,
                    WatchUpdate::Applied(node, at) => vec![(node, at)],
                    _ => continue,
                };
                let mut terminated = self.terminated.lock().expect("no holder of this lock panics");
                terminated.extend(new);
                let latest = terminated.values().max().copied().unwrap_or_default();
                terminated.retain(|_, at| latest.0 - at.0 < TERMINATION_MEMORY_MS);
            }
        };
        tokio::join!(follow_terminations(api.client(), updates), note);
    }

    /// Returns when Karpenter had the machine of a node terminated.
    pub(crate) fn terminated_at(&self, name: &str) -> Option<UnixMs> {
        self.terminated.lock().expect("no holder of this lock panics").get(name).copied()
    }

    /// Returns the nodes whose health has changed.
    fn apply(&self, update: WatchUpdate<WatchedNode>) -> BTreeSet<String> {
        let mut known = self.lock();
        match update {
            WatchUpdate::Listed(all) => {
                let before =
                    std::mem::replace(&mut *known, all.into_iter().map(|(name, node)| (name.into(), node)).collect());
                self.listed.cancel();
                before
                    .keys()
                    .chain(known.keys())
                    .filter(|name| before.get(*name) != known.get(*name))
                    .cloned()
                    .collect()
            }
            WatchUpdate::Applied(name, health) if known.get(&*name) != Some(&health) => {
                tracing::debug!(node = &*name, health = ?health.health, is_cordoned = health.is_cordoned, "a node has changed");
                known.insert(name.to_string(), health);
                BTreeSet::from([name.into()])
            }
            WatchUpdate::Deleted(name) => {
                known.remove(&*name);
                BTreeSet::from([name.into()])
            }
            // The feed logs failures.
            _ => BTreeSet::new(),
        }
    }

    /// Waits until the nodes were listed. Until then, all of them count as healthy.
    pub(crate) async fn wait_until_listed(&self) {
        self.listed.cancelled().await;
    }

    /// Returns the nodes that may have the labels of these planned ones, but whose GPUs are sick or divided otherwise.
    pub(crate) fn lookalikes(&self, planned: &BTreeSet<&str>) -> Vec<String> {
        let known = self.lock();
        let mut wanted: Vec<_> = planned.iter().filter_map(|name| Some(&known.get(*name)?.gpus)).collect();
        wanted.dedup();
        let unfit = known
            .iter()
            .filter(|(name, node)| node.gpus.is_no_substitute_for(&wanted) && !planned.contains(name.as_str()));
        unfit.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn set_cordoned(&self, nodes: Vec<NodeName>) {
        *self.cordoned.lock().expect("no holder of this lock panics") = nodes;
    }

    /// Returns the cordoned nodes that a group must stay off. It keeps those on which it was placed before.
    pub(crate) fn cordoned_for(&self, group: &GroupPlacement) -> Vec<NodeName> {
        let mut nodes = self.cordoned.lock().expect("no holder of this lock panics").clone();
        let known = self.lock();
        nodes.retain(|node| !self.listed.is_cancelled() || known.contains_key(node.as_str()));
        nodes.retain(|node| group.nodes.iter().all(|share| share.node != *node));
        nodes
    }

    /// Returns true if a node is deleted or not ready.
    pub(crate) fn is_lost(&self, name: &str) -> bool {
        self.listed.is_cancelled()
            && self.lock().get(name).is_none_or(|node| matches!(node.health, NodeHealth::Lost(_)))
    }

    /// Returns true if a node is known to take no new pods.
    pub(crate) fn is_closed(&self, name: &str) -> bool {
        self.listed.is_cancelled()
            && self.lock().get(name).is_none_or(|node| node.is_cordoned || node.health != NodeHealth::Healthy)
    }

    /// Returns true unless a node is known to have another architecture than Arm.
    pub(crate) fn may_be_arm(&self, name: &str) -> bool {
        self.lock().get(name).is_none_or(|node| node.is_arm)
    }

    /// Returns true unless a node is known not to be tainted for GPUs.
    pub(crate) fn may_have_gpu_taint(&self, name: &str) -> bool {
        self.lock().get(name).is_none_or(|node| node.has_gpu_taint)
    }

    /// Returns those of these nodes that are not healthy.
    pub(crate) async fn troubles(&self, api: &ApiClient, names: BTreeSet<&str>) -> NodeTroubles {
        let mut troubles = NodeTroubles::new();
        if !self.listed.is_cancelled() {
            return troubles;
        }
        for name in names {
            let known = self.lock().get(name).map(|node| node.health.clone());
            let health = match known {
                Some(NodeHealth::Draining) => match Box::pin(self.interruption(api, name)).await {
                    Some(reason) => NodeHealth::Notice(format!("Karpenter reports an interruption ({reason})")),
                    None => NodeHealth::Draining,
                },
                Some(health) => health,
                // The watch may not have reported a new node yet.
                None => match Box::pin(read_node(api, name)).await {
                    Ok(None) => NodeHealth::Lost("its Node object was deleted".to_owned()),
                    Ok(Some(_)) | Err(_) => NodeHealth::Healthy,
                },
            };
            if health != NodeHealth::Healthy {
                troubles.insert(name.to_owned(), health);
            }
        }
        troubles
    }

    async fn interruption(&self, api: &ApiClient, node: &str) -> Option<String> {
        let list = |()| async { Ok::<_, Infallible>(Some(Arc::new(interrupted_nodes(api).await))) };
        let Ok(interrupted) = self.interrupted.get_or_send(&(), async {}, list).await;
        interrupted?.get(node).cloned()
    }
}

/// Returns a node. Lists need no other right than the capacity table does.
pub(crate) async fn read_node(api: &ApiClient, name: &str) -> Result<Option<Node>, RequestError> {
    let nodes: Api<Node> = Api::all(api.client());
    let this = ListParams::default().fields(&format!("metadata.name={name}"));
    Ok(api.send(nodes.list(&this)).await?.items.into_iter().next())
}

/// Returns no nodes if the events can't be read: attempts ask again.
async fn interrupted_nodes(api: &ApiClient) -> BTreeMap<String, String> {
    let events: Api<Event> = Api::namespaced(api.client(), NODE_EVENTS);
    let warnings = ListParams::default().fields("involvedObject.kind=Node,type!=Normal");
    let interruption = |event: Event| {
        event
            .involved_object
            .name
            .zip(event.reason.filter(|reason| INTERRUPTIONS.contains(&reason.as_str()) || reason == UNHEALTHY))
    };
    match api.pages_with(&events, warnings).await {
        Ok((events, _)) => events.into_iter().filter_map(interruption).collect(),
        Err(error) => {
            tracing::debug!(%error, "events about interruptions can't be read");
            BTreeMap::new()
        }
    }
}
