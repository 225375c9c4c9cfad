//! All that is known of the cluster, added up by node. Pure: [`super::feed`] passes updates in and
//! changes on.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use agent_cluster::{ClusterNode, KubernetesInput, MemberPods, NodePods, PodGpus, PodName};
use protocol::ids::{AttemptId, NodeName};
use protocol::kubernetes::Toleration;

use super::amounts::Takes;
use super::dra::{ClaimObject, DeviceStore, SliceObject, TaintRuleObject};
use super::follow::{UpdateOf, WatchUpdate};
use super::node_error::NodeError;
use super::summary::PodSummary;

/// The key of an object, as in [`super::follow`].
type Key = Box<str>;

/// The sum of what the pods of a node request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NodeUsage {
    pods: usize,
    /// Pods of no attempt.
    others: Takes,
    /// The number of pods and their sum, by the attempt in their labels.
    attempts: BTreeMap<AttemptId, (usize, Takes)>,
    members: MemberPods,
    /// Pods that the kubelet may report as having devices.
    with_devices: BTreeMap<PodName, (Option<AttemptId>, Takes)>,
    /// Pods with unreadable requests, and the reasons.
    unreadable: BTreeMap<Key, Box<str>>,
}

impl NodeUsage {
    fn add(&mut self, key: &str, pod: &PodSummary) {
        self.pods += 1;
        if let (Some(attempt), Some(member)) = (pod.attempt, &pod.member) {
            self.members.add(attempt, member);
        }
        if let Some(name) = &pod.name {
            let takes = pod.takes.clone().unwrap_or_default();
            self.with_devices.insert((**name).clone(), (pod.attempt, takes));
        }
        match (&pod.takes, pod.attempt) {
            (Err(reason), _) => drop(self.unreadable.insert(key.into(), reason.clone())),
            (Ok(takes), None) => self.others.add(takes),
            (Ok(takes), Some(attempt)) => {
                let (count, sum) = self.attempts.entry(attempt).or_default();
                *count += 1;
                sum.add(takes);
            }
        }
    }

    /// Subtracts exactly what `add` added: amounts are limited as they are read, so no sum ever
    /// saturates.
    fn remove(&mut self, key: &str, pod: &PodSummary) {
        self.pods -= 1;
        if let (Some(attempt), Some(member)) = (pod.attempt, &pod.member) {
            self.members.remove(attempt, member);
        }
        if let Some(name) = &pod.name {
            self.with_devices.remove(name);
        }
        match (&pod.takes, pod.attempt) {
            (Err(_), _) => drop(self.unreadable.remove(key)),
            (Ok(takes), None) => self.others.take_out(takes),
            (Ok(takes), Some(attempt)) => {
                if let Some((count, sum)) = self.attempts.get_mut(&attempt) {
                    *count -= 1;
                    sum.take_out(takes);
                    if *count == 0 {
                        self.attempts.remove(&attempt);
                    }
                }
            }
        }
    }

    /// Returns the usage in units of `resource`, which is the one that the node offers.
    fn in_units_of(&self, resource: &str) -> NodePods {
        let attempts = self.attempts.iter().map(|(attempt, (_, sum))| (*attempt, sum.of(resource))).collect();
        let gpus = |takes: &Takes| u16::try_from(takes.units(resource)).unwrap_or(u16::MAX);
        let named = self.with_devices.iter().map(|(name, (attempt, takes))| {
            let gpus = PodGpus { attempt: *attempt, gpus: gpus(takes) };
            (name.clone(), gpus)
        });
        NodePods {
            others: self.others.of(resource),
            attempts,
            named: named.collect(),
            claimed: BTreeMap::new(),
            count: self.pods,
            members: self.members.clone(),
        }
    }
}

/// The kinds that have been listed. Nothing is said of any node before all of them are.
#[derive(Debug, Default, PartialEq, Eq)]
struct ListedKinds {
    nodes: bool,
    pods: bool,
    slices: bool,
    claims: bool,
}

impl ListedKinds {
    const ALL: ListedKinds = ListedKinds { nodes: true, pods: true, slices: true, claims: true };
}

/// The known objects, and which nodes have changed since the last call of [`Store::take_changes`].
#[derive(Debug, Default)]
pub(super) struct Store {
    nodes: BTreeMap<Key, Result<ClusterNode, NodeError>>,
    pods: HashMap<Key, PodSummary>,
    usage: BTreeMap<NodeName, NodeUsage>,
    devices: DeviceStore,
    listed: ListedKinds,
    /// True once changes were taken. The first ones count even if empty: they say that a cluster has no nodes.
    has_reported: bool,
    changed: BTreeSet<NodeName>,
    /// Nodes that the cluster role has.
    reported: BTreeSet<NodeName>,
    /// The reasons why nodes are excluded, each of which is logged once.
    excluded: BTreeMap<Key, String>,
    /// The last log message about each node's devices.
    device_notes: BTreeMap<NodeName, String>,
    /// Messages for the log.
    warnings: Vec<String>,
    /// The tolerations that the agent gives to all pods.
    tolerations: Vec<Toleration>,
}

impl Store {
    /// Creates a store that leaves out the taints that all pods of attempts tolerate.
    pub fn tolerating(tolerations: Vec<Toleration>) -> Self {
        Self { tolerations, ..Self::default() }
    }

    /// Applies an update of nodes.
    pub fn nodes(&mut self, update: WatchUpdate<Result<ClusterNode, NodeError>>) {
        match update {
            WatchUpdate::Listed(all) => {
                self.listed.nodes = true;
                let all: BTreeMap<Key, _> = all.into_iter().collect();
                let vanished: Vec<Key> = self.nodes.keys().filter(|key| !all.contains_key(*key)).cloned().collect();
                vanished.into_iter().for_each(|key| self.remove_node(&key));
                all.into_iter().for_each(|(key, node)| self.put_node(key, node));
            }
            WatchUpdate::Applied(key, node) => self.put_node(key, node),
            WatchUpdate::Deleted(key) => self.remove_node(&key),
            WatchUpdate::Current | WatchUpdate::Failed(_) | WatchUpdate::NotServed => {}
        }
    }

    /// Applies an update of pods.
    pub fn pods(&mut self, update: WatchUpdate<PodSummary>) {
        match update {
            WatchUpdate::Listed(all) => {
                self.listed.pods = true;
                let all: HashMap<Key, _> = all.into_iter().collect();
                let vanished: Vec<Key> = self.pods.keys().filter(|key| !all.contains_key(*key)).cloned().collect();
                vanished.into_iter().for_each(|key| self.remove_pod(&key));
                all.into_iter().for_each(|(key, pod)| self.put_pod(key, pod));
            }
            WatchUpdate::Applied(key, pod) => self.put_pod(key, pod),
            WatchUpdate::Deleted(key) => self.remove_pod(&key),
            WatchUpdate::Current | WatchUpdate::Failed(_) | WatchUpdate::NotServed => {}
        }
    }

    /// Applies an update of ResourceSlices.
    pub fn slices(&mut self, update: UpdateOf<SliceObject>) {
        self.listed.slices |= update.is_complete();
        self.devices.slices(update, &mut self.changed);
    }

    /// Applies an update of ResourceClaims.
    pub fn claims(&mut self, update: UpdateOf<ClaimObject>) {
        self.listed.claims |= update.is_complete();
        self.devices.claims(update, &mut self.changed);
    }

    /// Applies an update of DeviceTaintRules.
    pub fn taint_rules(&mut self, update: UpdateOf<TaintRuleObject>) {
        self.devices.taint_rules(update, &mut self.changed);
    }

    /// True if [`Store::take_changes`] would return something.
    pub fn has_changes(&self) -> bool {
        self.listed == ListedKinds::ALL && (!self.has_reported || !self.changed.is_empty())
    }

    /// Returns the log messages since the last call: excluded nodes and devices that don't count.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns the nodes that have changed since the last call.
    pub fn take_changes(&mut self) -> Option<KubernetesInput> {
        if !self.has_changes() {
            return None;
        }
        self.has_reported = true;
        let (mut nodes, mut gone) = (vec![], vec![]);
        for name in std::mem::take(&mut self.changed) {
            match self.node_with_pods(&name) {
                Some(Ok((node, pods))) => {
                    self.reported.insert(name.clone());
                    self.excluded.remove(name.as_str());
                    self.note_devices(name, node.passed_over.as_ref());
                    nodes.push((node, pods));
                }
                unusable => {
                    if let Some(Err(reason)) = unusable {
                        self.exclude(name.as_str(), reason.to_string());
                    }
                    if self.reported.remove(&name) {
                        gone.push(name);
                    }
                }
            }
        }
        Some(KubernetesInput::Changed { nodes, gone })
    }

    /// Returns a node with the usage of its pods and claims, or the reason why that can't be known.
    /// `None` if there is no such node.
    fn node_with_pods(&self, name: &NodeName) -> Option<Result<(ClusterNode, NodePods), NodeError>> {
        let node = self.nodes.get(name.as_str())?.as_ref().ok()?;
        let usage = self.usage.get(name);
        if let Some(reason) = usage.and_then(|usage| usage.unreadable.values().next()) {
            return Some(Err(NodeError::Pod(reason.to_string())));
        }
        let pods = |node: &ClusterNode| usage.map(|usage| usage.in_units_of(&node.offer.resource)).unwrap_or_default();
        Some(self.devices.add_to(node, pods, |uid| self.pods.get(uid)?.attempt))
    }

    fn put_node(&mut self, key: Key, mut node: Result<ClusterNode, NodeError>) {
        if let Ok(node) = &mut node {
            for taints in [&mut node.traits.taints, &mut node.traits.gpu_taints] {
                taints.retain(|taint| !self.tolerations.iter().any(|toleration| toleration.tolerates(taint)));
            }
        }
        if self.nodes.get(&key) == Some(&node) {
            return;
        }
        self.changed.extend(NodeName::new(&key));
        if let Err(reason) = &node {
            self.exclude(&key, reason.to_string());
        }
        self.nodes.insert(key, node);
    }

    fn exclude(&mut self, node: &str, reason: String) {
        if self.excluded.get(node) != Some(&reason) {
            self.warnings.push(format!("node {node} is excluded from the capacity table: {reason}"));
            self.excluded.insert(node.into(), reason);
        }
    }

    /// Logs once which of a node's devices don't count or are given to nobody.
    fn note_devices(&mut self, node: NodeName, note: Option<&String>) {
        if self.device_notes.get(&node) == note {
            return;
        }
        match note {
            Some(note) => {
                self.warnings.push(format!("devices of node {node}: {note}"));
                self.device_notes.insert(node, note.clone());
            }
            None => drop(self.device_notes.remove(&node)),
        }
    }

    fn remove_node(&mut self, key: &str) {
        self.excluded.remove(key);
        self.device_notes.retain(|node, _| node.as_str() != key);
        if self.nodes.remove(key).is_some() {
            self.changed.extend(NodeName::new(key));
        }
    }

    fn put_pod(&mut self, key: Key, pod: PodSummary) {
        if self.pods.get(&key) == Some(&pod) {
            return;
        }
        self.remove_pod(&key);
        self.usage.entry(pod.node.clone()).or_default().add(&key, &pod);
        self.changed.insert(pod.node.clone());
        self.pods.insert(key, pod);
    }

    fn remove_pod(&mut self, key: &str) {
        let Some(pod) = self.pods.remove(key) else { return };
        if let Some(usage) = self.usage.get_mut(&pod.node) {
            usage.remove(key, &pod);
            if usage.pods == 0 {
                self.usage.remove(&pod.node);
            }
        }
        self.changed.insert(pod.node);
    }
}
