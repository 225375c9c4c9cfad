//! Rows of Kubernetes nodes. The resources of foreign pods are not free, but the API server doesn't
//! know which devices they have. If the kubelet doesn't report that either (`device_owners`), as
//! many devices as they request count as taken: first those that are in use without an attempt.
//! Measured devices that Kubernetes doesn't offer are excluded as well. If claims allocate the
//! devices, the API server knows them all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::capacity::{ANY_PODS, DeviceState};
use protocol::ids::{AttemptId, MonotonicMs, NodeName};
use protocol::kubernetes::NodeTraits;
use protocol::node::PodDevices;
use protocol::resources::Resources;
use protocol::sku::Sku;

use super::device_owners::{DeviceNames, KnownOwners, has_known_scheme};
use super::{Device, Row, Table};
use crate::allocations::Allocations;
use crate::interface::{ClusterNode, NodePods, PodGpus, PodName};
use crate::offer::Offer;

/// Time without news from the API server after which its nodes are stale, in ms.
pub const KUBERNETES_SILENT_AFTER_MS: u64 = 30_000;

/// The state of a row's node in Kubernetes.
#[derive(Debug, Clone)]
pub(super) struct KubernetesNode {
    /// Its GPU model by its labels or its resource slices.
    sku: Option<Sku>,
    /// How it allocates its devices.
    pub(super) offer: Offer,
    pub(super) traits: Arc<NodeTraits>,
    pub(super) max_pods: u16,
    closed: bool,
    pub(super) pods: NodePods,
}

impl KubernetesNode {
    /// Returns true if the node accepts no new members, or only those that tolerate its taints.
    pub fn is_closed(&self) -> bool {
        self.closed || !self.traits.taints.is_empty()
    }

    /// Returns the number of pods that can be added to `used` ones.
    pub fn free_pods(&self, used: usize) -> u16 {
        if self.max_pods == ANY_PODS {
            return ANY_PODS;
        }
        self.max_pods.saturating_sub(u16::try_from(used).unwrap_or(u16::MAX))
    }

    /// Returns the resources of pods that are not allocated to an attempt in the table.
    pub fn foreign(&self, allocations: &Allocations) -> Resources {
        let unknown = self.pods.attempts.iter().filter(|(attempt, _)| !allocations.has(**attempt));
        unknown.fold(self.pods.others, |sum, (_, takes)| sum + *takes)
    }

    /// Returns the units in use by pods of attempts that have an allocation in the table.
    pub fn allocated_units(&self, allocations: &Allocations) -> impl Iterator<Item = (AttemptId, u64)> {
        let known = self.pods.attempts.iter().filter(|(attempt, _)| allocations.has(**attempt));
        known.map(|(attempt, takes)| (*attempt, takes.gpu_milli / 1000))
    }

    /// Returns the pods that may have devices.
    pub fn named(&self) -> &BTreeMap<PodName, PodGpus> {
        &self.pods.named
    }

    /// Returns what is known about the owners of devices. `by_kubelet` is the kubelet's report, if
    /// there is one. A report in an unknown naming scheme is ignored: a pod's busy device would look like a ghost,
    /// and its faults like nobody's.
    pub fn known_owners<'a>(
        &'a self,
        devices: &[Device],
        by_kubelet: Option<&'a [PodDevices]>,
        allocations: &Allocations,
    ) -> KnownOwners<'a> {
        let is_understood = |pod: &PodDevices| pod.devices.iter().all(|id| has_known_scheme(devices, id));
        match by_kubelet.filter(|pods| pods.iter().all(is_understood)) {
            // The kubelet doesn't report claims.
            _ if self.offer.claims.is_some() => KnownOwners::ByClaims(&self.pods.claimed),
            Some(held) => KnownOwners::ByKubelet(held),
            None => KnownOwners::Unlocated(self.foreign(allocations).gpus()),
        }
    }

    /// Marks devices as foreign: `gpus` of them for pods whose devices are unknown, and those that
    /// Kubernetes doesn't offer.
    pub fn exclude_foreign(&self, states: &mut [DeviceState], gpus: u64) {
        let healthy = states.iter().filter(|state| **state != DeviceState::Sick).count();
        let offered = usize::try_from(self.offer.units).unwrap_or(usize::MAX);
        let unoffered = healthy.saturating_sub(offered);
        let mut out = usize::try_from(gpus).unwrap_or(usize::MAX).saturating_add(unoffered);
        // Attempts get the lowest free devices, so the highest ones are taken here.
        for taken_first in [DeviceState::Ghost, DeviceState::Free] {
            for state in states.iter_mut().rev().filter(|state| **state == taken_first) {
                if out == 0 {
                    return;
                }
                *state = DeviceState::Foreign;
                out -= 1;
            }
        }
    }
}

/// The state of the Kubernetes cluster as a whole.
#[derive(Debug, Default)]
pub(super) struct Kubernetes {
    /// The time up to which all events are known. `None` before the first report.
    current: Option<MonotonicMs>,
    has_all_nodes: bool,
    /// The nodes with pods of each attempt, by their labels.
    pub(super) pods_of: BTreeMap<AttemptId, BTreeSet<NodeName>>,
    /// Attempts whose pods or members have changed since they were last compared.
    pub(super) changed_attempts: BTreeSet<AttemptId>,
}

impl Kubernetes {
    /// Returns true if the information is too old for placement.
    pub fn is_silent(&self, now: MonotonicMs) -> bool {
        self.current.is_none_or(|at| now.since(at) > KUBERNETES_SILENT_AFTER_MS)
    }

    /// Returns true if the table has all nodes of the cluster.
    pub fn has_all_nodes(&self) -> bool {
        self.has_all_nodes
    }

    fn update_pod_nodes(&mut self, node: &NodeName, before: &NodePods, after: &NodePods) {
        self.changed_attempts.extend(after.members.changed_since(&before.members));
        for attempt in before.attempts.keys().filter(|a| !after.attempts.contains_key(a)) {
            if let Some(nodes) = self.pods_of.get_mut(attempt) {
                nodes.remove(node);
                if nodes.is_empty() {
                    self.pods_of.remove(attempt);
                }
            }
        }
        for attempt in after.attempts.keys().filter(|a| !before.attempts.contains_key(a)) {
            self.pods_of.entry(*attempt).or_default().insert(node.clone());
        }
    }
}

impl Table {
    /// Processes changed and deleted nodes.
    pub(crate) fn kubernetes_changed(
        &mut self,
        nodes: Vec<(ClusterNode, NodePods)>,
        gone: &[NodeName],
        now: MonotonicMs,
    ) {
        let first = !std::mem::replace(&mut self.kubernetes.has_all_nodes, true);
        if first {
            self.kubernetes.current = Some(now);
            // The table gains the columns of Kubernetes nodes, which only a snapshot can transmit.
            self.generation += 1;
        }
        gone.iter().for_each(|name| self.remove_kubernetes_node(name));
        for (node, pods) in nodes {
            self.update_kubernetes_node(node, pods, now);
        }
        if first {
            // Only now is it known which measured nodes Kubernetes doesn't have.
            self.tick(now);
        }
    }

    /// Records that all events up to `age_ms` ago have been delivered.
    pub(crate) fn kubernetes_current(&mut self, age_ms: u64, now: MonotonicMs) {
        self.kubernetes.current = Some(MonotonicMs(now.0.saturating_sub(age_ms)));
    }

    fn update_kubernetes_node(&mut self, node: ClusterNode, pods: NodePods, now: MonotonicMs) {
        if let Some(condition) = &node.traits.gpu_condition {
            self.record_condition(&node.name, condition);
        }
        let row = self.row_named(&node.name);
        let at = &mut self.rows[row];
        let shape = |at: &Row| {
            let of_kubernetes = at.kubernetes.as_ref().map(|of| (of.max_pods, of.traits.clone()));
            (at.cpu_milli, at.memory_mib, at.source(), at.sharing(), at.zone.clone(), of_kubernetes)
        };
        let before = shape(at);
        let has_moved = at.domains != node.domains;
        at.domains = node.domains;
        let had = at.kubernetes.take().map(|of| of.pods).unwrap_or_default();
        self.kubernetes.update_pod_nodes(&node.name, &had, &pods);
        let slices = node.offer.slices;
        let (traits, max_pods) = (Arc::new(node.traits), node.max_pods);
        at.kubernetes = Some(KubernetesNode {
            sku: node.sku,
            offer: node.offer,
            traits,
            max_pods,
            closed: node.closed.is_some(),
            pods,
        });
        (at.cpu_milli, at.memory_mib, at.zone) = (node.cpu_milli, node.memory_mib, node.zone);
        if slices {
            // The readings are those of whole GPUs.
            self.drop_readings(row);
        }
        if has_moved || before != shape(&self.rows[row]) {
            // Only a snapshot can transmit these.
            self.generation += 1;
        }
        self.apply_offer(row, now);
    }

    /// Returns the row of a node that Kubernetes has.
    pub(super) fn kubernetes_row(&self, name: &NodeName) -> Option<usize> {
        self.by_name.get(name).copied().filter(|row| self.rows[*row].kubernetes.is_some())
    }

    /// Lets a node's labels and resources count in place of its readings.
    pub(super) fn count_by_kubernetes(&mut self, row: usize, now: MonotonicMs) {
        self.drop_readings(row);
        self.apply_offer(row, now);
    }

    /// Drops a node's readings. Once it has useful ones, its next frame triggers a request for a full one.
    fn drop_readings(&mut self, row: usize) {
        let at = &mut self.rows[row];
        if at.measured.take().is_some() {
            (at.pod_devices, at.has_measured_sku) = (None, false);
            self.set_device_count(row, 0);
            // The node's source changes, which only a snapshot can transmit.
            self.generation += 1;
        }
    }

    /// Takes from Kubernetes what a row has no readings for, and recomputes it.
    fn apply_offer(&mut self, row: usize, now: MonotonicMs) {
        let Some(of) = &self.rows[row].kubernetes else { return };
        let devices = usize::from(of.offer.devices());
        if !self.rows[row].has_measured_sku {
            self.set_sku(row, of.sku.clone().as_ref());
        }
        if self.rows[row].measured.is_none() {
            self.set_device_count(row, devices);
            let first = self.rows[row].first;
            self.devices[first..first + devices].iter_mut().for_each(Device::assume_healthy);
            self.name(row);
        }
        self.update_barred(row);
        self.refresh(row);
        self.refresh_state(row, now);
    }

    /// Names unread devices after those of the claims, in order.
    fn name(&mut self, row: usize) {
        let Row { first, count, kubernetes, .. } = &self.rows[row];
        let listed =
            kubernetes.as_ref().and_then(|of| of.offer.claims.as_ref()).map_or(&[][..], |claims| &claims.devices);
        for (at, device) in self.devices[*first..first + count].iter_mut().enumerate() {
            let id = listed.get(at).map(|listed| &listed.id);
            if device.names.as_ref().map(|names| &names.uuid) != id {
                device.names =
                    id.map(|id| Box::new(DeviceNames { uuid: id.clone(), slices: Box::default(), minor: None }));
            }
        }
    }

    /// Updates which devices Kubernetes allocates to nobody.
    pub(super) fn update_barred(&mut self, row: usize) {
        let Row { first, count, kubernetes, .. } = &self.rows[row];
        let claims = kubernetes.as_ref().and_then(|of| of.offer.claims.as_ref());
        for device in &mut self.devices[*first..first + count] {
            let is_barred = |uuid: &str| claims.is_some_and(|c| c.devices.iter().any(|d| !d.open && *d.id == *uuid));
            device.barred = device.names.as_ref().is_some_and(|names| is_barred(&names.uuid));
        }
    }

    /// Removes the row of a deleted node. If it still reports, its next full frame creates a new
    /// row.
    fn remove_kubernetes_node(&mut self, name: &NodeName) {
        let Some(&row) = self.by_name.get(name) else { return };
        let Some(of) = &self.rows[row].kubernetes else { return };
        self.kubernetes.update_pod_nodes(name, &of.pods, &NodePods::default());
        let removed = self.rows.remove(row);
        self.devices.drain(removed.first..removed.first + removed.count);
        self.by_name.remove(name);
        self.by_name.values_mut().filter(|at| **at > row).for_each(|at| *at -= 1);
        self.rows[row..].iter_mut().for_each(|later| later.first -= removed.count);
        self.generation += 1;
        self.reset_changes();
    }

    /// Recomputes the nodes with pods of an attempt, after its allocation changed.
    pub(super) fn refresh_pods_of(&mut self, attempt: AttemptId) {
        let Some(nodes) = self.kubernetes.pods_of.get(&attempt).cloned() else { return };
        self.kubernetes.changed_attempts.insert(attempt);
        self.refresh_named(nodes.iter());
    }
}
