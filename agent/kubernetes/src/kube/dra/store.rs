//! The known ResourceSlices and ResourceClaims: which devices each node offers, and who holds them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use agent_cluster::{ClusterNode, NodePods, PodGpus, PodName};
use protocol::ids::{AttemptId, NodeName};
use protocol::resources::Resources;

use super::offer::{NodeWithSlices, PoolDevice, add_slices, devices, newest_generation};
use super::summary::{ClaimSummary, SliceSummary};
use super::{DRIVER, TaintRule};
use crate::kube::follow::WatchUpdate;
use crate::kube::node_error::NodeError;

type Key = Box<str>;

/// All slices, and all claims that hold devices.
#[derive(Debug, Default)]
pub(in crate::kube) struct DeviceStore {
    slices: HashMap<Key, SliceSummary>,
    slices_of: BTreeMap<NodeName, BTreeSet<Key>>,
    /// The nodes of each pool, with the number of their slices.
    pools: BTreeMap<Box<str>, BTreeMap<NodeName, usize>>,
    claims: HashMap<Key, ClaimSummary>,
    /// The claims that hold a device, by its pool and name.
    claims_on: HashMap<(Box<str>, Box<str>), BTreeSet<Key>>,
    taint_rules: BTreeMap<Key, TaintRule>,
}

/// The owner of a device.
struct Holder {
    attempt: Option<AttemptId>,
    pod: PodName,
}

impl DeviceStore {
    /// Applies an update of slices, and adds the affected nodes to `changed`.
    pub fn slices(&mut self, update: WatchUpdate<SliceSummary>, changed: &mut BTreeSet<NodeName>) {
        match update {
            WatchUpdate::Listed(all) => {
                let all: HashMap<Key, _> = all.into_iter().collect();
                let vanished: Vec<Key> = self.slices.keys().filter(|key| !all.contains_key(*key)).cloned().collect();
                vanished.into_iter().for_each(|key| self.remove_slice(&key, changed));
                all.into_iter().for_each(|(key, slice)| self.put_slice(key, slice, changed));
            }
            WatchUpdate::NotServed => self.slices(WatchUpdate::Listed(vec![]), changed),
            WatchUpdate::Applied(key, slice) => self.put_slice(key, slice, changed),
            WatchUpdate::Deleted(key) => self.remove_slice(&key, changed),
            WatchUpdate::Current | WatchUpdate::Failed(_) => {}
        }
    }

    /// Applies an update of claims, and adds the affected nodes to `changed`.
    pub fn claims(&mut self, update: WatchUpdate<ClaimSummary>, changed: &mut BTreeSet<NodeName>) {
        match update {
            WatchUpdate::Listed(all) => {
                let all: HashMap<Key, _> = all.into_iter().collect();
                let vanished: Vec<Key> = self.claims.keys().filter(|key| !all.contains_key(*key)).cloned().collect();
                vanished.into_iter().for_each(|key| self.remove_claim(&key, changed));
                all.into_iter().for_each(|(key, claim)| self.put_claim(key, claim, changed));
            }
            WatchUpdate::NotServed => self.claims(WatchUpdate::Listed(vec![]), changed),
            WatchUpdate::Applied(key, claim) => self.put_claim(key, claim, changed),
            WatchUpdate::Deleted(key) => self.remove_claim(&key, changed),
            WatchUpdate::Current | WatchUpdate::Failed(_) => {}
        }
    }

    /// Applies an update of DeviceTaintRules, and adds the affected nodes to `changed`.
    pub fn taint_rules(&mut self, update: WatchUpdate<TaintRule>, changed: &mut BTreeSet<NodeName>) {
        let affected: Vec<TaintRule> = match update {
            WatchUpdate::Listed(all) => {
                let before = std::mem::replace(&mut self.taint_rules, all.into_iter().collect());
                before.into_values().chain(self.taint_rules.values().cloned()).collect()
            }
            WatchUpdate::NotServed => std::mem::take(&mut self.taint_rules).into_values().collect(),
            WatchUpdate::Applied(key, rule) => {
                self.taint_rules.insert(key, rule.clone()).into_iter().chain([rule]).collect()
            }
            WatchUpdate::Deleted(key) => self.taint_rules.remove(&key).into_iter().collect(),
            WatchUpdate::Current | WatchUpdate::Failed(_) => return,
        };
        for rule in affected {
            match rule.pool() {
                Some(pool) => changed.extend(self.pools.get(pool).into_iter().flat_map(BTreeMap::keys).cloned()),
                None => changed.extend(self.slices_of.keys().cloned()),
            }
        }
    }

    /// Returns a slice with the taints that rules add to its devices.
    fn with_taint_rules<'a>(&self, slice: &'a SliceSummary) -> Cow<'a, SliceSummary> {
        let mut tainted = Cow::Borrowed(slice);
        for rule in self.taint_rules.values().filter(|rule| rule.pool().is_none_or(|pool| *pool == *slice.pool)) {
            for (index, device) in slice.devices.iter().enumerate() {
                if rule.selects(DRIVER, &slice.pool, &device.name) {
                    tainted.to_mut().devices[index].taint.get_or_insert_with(|| rule.taint.clone());
                }
            }
        }
        tainted
    }

    fn put_slice(&mut self, key: Key, slice: SliceSummary, changed: &mut BTreeSet<NodeName>) {
        if self.slices.get(&key) == Some(&slice) {
            return;
        }
        self.remove_slice(&key, changed);
        changed.insert(slice.node.clone());
        self.slices_of.entry(slice.node.clone()).or_default().insert(key.clone());
        *self.pools.entry(slice.pool.clone()).or_default().entry(slice.node.clone()).or_default() += 1;
        self.slices.insert(key, slice);
    }

    fn remove_slice(&mut self, key: &str, changed: &mut BTreeSet<NodeName>) {
        let Some(slice) = self.slices.remove(key) else { return };
        if let Some(keys) = self.slices_of.get_mut(&slice.node) {
            keys.remove(key);
            if keys.is_empty() {
                self.slices_of.remove(&slice.node);
            }
        }
        if let Some(nodes) = self.pools.get_mut(&slice.pool) {
            if let Some(count) = nodes.get_mut(&slice.node) {
                *count -= 1;
                if *count == 0 {
                    nodes.remove(&slice.node);
                }
            }
            if nodes.is_empty() {
                self.pools.remove(&slice.pool);
            }
        }
        changed.insert(slice.node);
    }

    fn put_claim(&mut self, key: Key, claim: ClaimSummary, changed: &mut BTreeSet<NodeName>) {
        if self.claims.get(&key) == Some(&claim) {
            return;
        }
        self.remove_claim(&key, changed);
        for device in &claim.devices {
            self.claims_on.entry(device.clone()).or_default().insert(key.clone());
        }
        self.add_nodes_of(&claim, changed);
        self.claims.insert(key, claim);
    }

    fn remove_claim(&mut self, key: &str, changed: &mut BTreeSet<NodeName>) {
        let Some(claim) = self.claims.remove(key) else { return };
        for device in &claim.devices {
            if let Some(keys) = self.claims_on.get_mut(device) {
                keys.remove(key);
                if keys.is_empty() {
                    self.claims_on.remove(device);
                }
            }
        }
        self.add_nodes_of(&claim, changed);
    }

    fn add_nodes_of(&self, claim: &ClaimSummary, changed: &mut BTreeSet<NodeName>) {
        let nodes = claim.devices.iter().filter_map(|(pool, _)| self.pools.get(pool));
        changed.extend(nodes.flat_map(BTreeMap::keys).cloned());
    }

    /// Returns a node with the devices of its slices, and the usage of its pods with the devices
    /// that claims hold. `pods` returns their other usage, and `attempt` the attempt of a pod by
    /// its uid. Fails if a number is out of range.
    pub fn add_to(
        &self,
        node: &ClusterNode,
        pods: impl FnOnce(&ClusterNode) -> NodePods,
        attempt: impl Fn(&str) -> Option<AttemptId>,
    ) -> Result<(ClusterNode, NodePods), NodeError> {
        let Some(keys) = self.slices_of.get(&node.name) else { return Ok((node.clone(), pods(node))) };
        let tainted = Vec::from_iter(keys.iter().filter_map(|key| Some(self.with_taint_rules(self.slices.get(key)?))));
        let slices: Vec<&SliceSummary> = tainted.iter().map(AsRef::as_ref).collect();
        let NodeWithSlices { node, counted } = add_slices(node, &slices)?;
        let mut pods = pods(&node);
        // Includes devices of incomplete pools: their holders continue.
        let all: Vec<PoolDevice<'_>> =
            newest_generation(&slices).into_values().flat_map(|slices| devices(&slices).collect::<Vec<_>>()).collect();
        let held: Vec<(PoolDevice<'_>, Holder)> =
            all.into_iter().filter_map(|device| Some((device, self.holder(&device, &attempt)?))).collect();
        if node.offer.claims.is_some() {
            for (id, device) in counted {
                let holds = |(other, _): &&(PoolDevice<'_>, Holder)| other.is_same(&device) || other.overlaps(&device);
                if let Some((_, holder)) = held.iter().find(holds) {
                    add_units(&mut pods, holder.attempt, 1);
                    pods.claimed.insert(id, holder.attempt);
                }
            }
            return Ok((node, pods));
        }
        let mut added: Vec<PoolDevice<'_>> = vec![];
        for (device, holder) in held {
            if added.iter().any(|other| other.overlaps(&device)) {
                continue;
            }
            added.push(device);
            // All units of the device.
            let units = node.offer.parts();
            add_units(&mut pods, holder.attempt, units);
            let named = pods.named.entry(holder.pod).or_insert(PodGpus { attempt: holder.attempt, gpus: 0 });
            named.gpus = named.gpus.saturating_add(u16::try_from(units).unwrap_or(u16::MAX));
        }
        Ok((node, pods))
    }

    fn holder(&self, device: &PoolDevice<'_>, attempt: impl Fn(&str) -> Option<AttemptId>) -> Option<Holder> {
        let device = (Box::from(device.pool), device.device.name.clone());
        let claim = self.claims.get(self.claims_on.get(&device)?.first()?)?;
        let uid = claim.pod.as_ref().map(|(uid, _)| &**uid);
        // A claim that no pod has reserved gets an empty name, which no pod has.
        let name = claim.pod.as_ref().map_or_else(Box::default, |(_, name)| name.clone());
        let pod = PodName { namespace: claim.namespace.clone(), name };
        Some(Holder { attempt: claim.attempt.or_else(|| attempt(uid?)), pod })
    }
}

fn add_units(pods: &mut NodePods, attempt: Option<AttemptId>, units: u32) {
    let gpus = Resources { gpu_milli: 1000 * u64::from(units), ..Resources::ZERO };
    match attempt {
        Some(attempt) => *pods.attempts.entry(attempt).or_default() += gpus,
        None => pods.others += gpus,
    }
}
