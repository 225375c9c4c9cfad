//! The cluster's capacity table. Each row is a node (declared, measured or from Kubernetes) without
//! the resources that attempts and foreign pods use. The table records which values changed, so
//! that nobody ever has to compare ten thousand nodes to find one change.

mod attempt_devices;
mod changed_values;
mod counted;
mod device_owners;
mod faults;
mod held_readings;
mod idle;
mod kubernetes;
mod landing;
mod reading;
mod row;

use std::collections::BTreeMap;

use protocol::capacity::{ANY_PODS, Columns, DeviceState, NodeState, Sharing, Source};
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::{AttemptId, MonotonicMs, NodeName};
use protocol::node::{DriverState, Holders, NodeFrame};
use protocol::sku::Sku;

use self::device_owners::{DeviceNames, DeviceOwners};
use self::faults::Faults;
use self::kubernetes::Kubernetes;
use self::reading::reading;
use self::row::{Device, Measured, Row};
use crate::DeclaredNode;
use crate::allocations::{Allocations, AssignError, FreeCapacity, WHOLE_MILLI, assign};
use crate::attempt::{Assignment, MemberAssignment};

pub(crate) use changed_values::{ChangedValues, DeviceValues, NodeValues};
pub use kubernetes::KUBERNETES_SILENT_AFTER_MS;

/// Age of the last frame after which a measured node is stale, in ms.
pub const STALE_AFTER_MS: u64 = 5_000;
/// Memory that may be in use on an idle GPU, in MiB: the driver itself needs some (480 MiB on an
/// H100). More memory on a device without an attempt means that someone uses it.
pub const IDLE_MEMORY_MIB: u64 = 512;
/// The maximum number of devices of one node. It is far above any real machine, and low enough that
/// a wrong frame can't exhaust the memory.
pub const MAX_DEVICES: u32 = 1024;

/// The result of receiving a node's frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameOutcome {
    /// The table includes it.
    Joined,
    /// An earlier frame is missing. The frame was ignored, and a full one is needed.
    Gap,
}

/// The capacity table.
#[derive(Debug, Default)]
pub struct Table {
    is_disk_full: bool,
    rows: Vec<Row>,
    by_name: BTreeMap<NodeName, usize>,
    devices: Vec<Device>,
    allocations: Allocations,
    faults: Faults,
    kubernetes: Kubernetes,
    /// Increases when nodes or device counts change, which only a snapshot can transmit.
    generation: u64,
    changed: ChangedValues,
}

impl Table {
    /// Creates a table of declared nodes. If a name occurs twice, the last declaration counts.
    pub fn new(nodes: &[DeclaredNode]) -> Self {
        let mut table = Self::default();
        for node in nodes {
            let row = table.row_named(&node.name);
            table.rows[row].sku = node.sku.clone();
            table.rows[row].zone = node.zone.clone();
            table.rows[row].domains.clone_from(&node.domains);
            table.rows[row].cpu_milli = node.cpu_milli;
            table.rows[row].memory_mib = node.memory_mib;
            table.rows[row].count = usize::from(node.devices);
        }
        let mut first = 0;
        for row in &mut table.rows {
            row.first = first;
            first += row.count;
            (row.free_cpu_milli, row.free_memory_mib) = (row.cpu_milli, row.memory_mib);
        }
        table.devices = vec![Device::declared(); first];
        table.reset_changes();
        table
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> usize {
        self.rows.len()
    }

    /// Returns true if the table has all nodes of its Kubernetes cluster.
    pub(crate) fn has_all_nodes(&self) -> bool {
        self.kubernetes.has_all_nodes()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn changed(&self) -> &ChangedValues {
        &self.changed
    }

    /// Clears the record of changes, once all uplinks have noted them.
    pub fn clear_changed(&mut self) {
        self.changed.clear();
    }

    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.rows.len(), self.devices.len())
    }

    /// Adds a node's frame. A declared node counts as measured from then on and keeps its declared
    /// CPU and memory. An undeclared node has neither, so nothing is placed on it until it is
    /// declared.
    pub fn node_frame(&mut self, frame: &NodeFrame, now: MonotonicMs) -> FrameOutcome {
        let at = self.by_name.get(&frame.node).map(|&row| &self.rows[row]);
        if at.is_some_and(Row::has_slices) {
            // The readings are those of the divided GPUs.
            return FrameOutcome::Joined;
        }
        let known = at.and_then(|row| row.measured);
        let never_read_any = matches!(frame.driver, DriverState::Missing { .. })
            && frame.devices.is_empty()
            && (frame.full || !at.is_some_and(|row| row.has_measured_sku));
        if never_read_any && let Some(row) = self.kubernetes_row(&frame.node) {
            // The node role can't reach the driver from its pod, which says nothing of the GPUs.
            self.count_by_kubernetes(row, now);
            return FrameOutcome::Joined;
        }
        if !frame.full && known.is_none_or(|m| m.sequence.checked_add(1) != Some(frame.sequence)) {
            return FrameOutcome::Gap;
        }
        self.record_faults(frame);
        let row = self.row_named(&frame.node);
        if known.is_none() {
            // The node's source changes, which only a snapshot can transmit.
            self.generation += 1;
        }
        let stalled = matches!(frame.driver, DriverState::Stalled { .. });
        self.rows[row].measured = Some(Measured { sequence: frame.sequence, heard_at: now, stalled });
        match &frame.holders {
            Some(Holders::Known { pods }) => self.rows[row].pod_devices = Some(pods.clone()),
            Some(Holders::Unknown { .. }) => self.rows[row].pod_devices = None,
            None if frame.full => self.rows[row].pod_devices = None,
            None => {}
        }
        if matches!(frame.driver, DriverState::Missing { .. }) {
            // Earlier readings are not valid any more. The devices stay in the table as unusable.
            let fresh = known.is_none();
            let count = if fresh { 0 } else { self.rows[row].count };
            self.set_device_count(row, count);
            let first = self.rows[row].first;
            for at in first..first + count {
                self.set_reading(at, &Device::UNREAD);
            }
        } else {
            self.join_devices(row, frame);
        }
        self.refresh(row);
        self.refresh_state(row, now);
        FrameOutcome::Joined
    }

    fn join_devices(&mut self, row: usize, frame: &NodeFrame) {
        let listed =
            frame.devices.iter().map(|d| d.index.saturating_add(1)).filter(|n| *n <= MAX_DEVICES).max().unwrap_or(0)
                as usize;
        let count = if frame.full { listed } else { listed.max(self.rows[row].count) };
        self.set_device_count(row, count);
        let first = self.rows[row].first;
        if frame.full {
            let read: Vec<u32> = frame.devices.iter().map(|d| d.index).collect();
            for index in (0..count).filter(|i| !read.contains(&(*i as u32))) {
                self.set_reading(first + index, &Device::UNREAD);
                self.devices[first + index].names = None;
            }
        }
        for report in frame.devices.iter().filter(|d| (d.index as usize) < count) {
            let at = first + report.index as usize;
            self.set_reading(at, &reading(report));
            if !self.devices[at].names.as_ref().is_some_and(|names| names.match_report(report)) {
                self.devices[at].names = Some(Box::new(DeviceNames::from_report(report)));
            }
        }
        self.update_barred(row);
        if let Some(report) = frame.devices.first() {
            self.rows[row].has_measured_sku = true;
            self.set_sku(row, Some(&report.sku));
        }
    }

    fn set_sku(&mut self, row: usize, sku: Option<&Sku>) {
        if self.rows[row].sku.as_ref() != sku {
            self.rows[row].sku = sku.cloned();
            self.generation += 1;
            self.reset_changes();
        }
    }

    /// Marks nodes as stale that have not reported for too long. Called at each tick.
    pub fn tick(&mut self, now: MonotonicMs) {
        for row in 0..self.rows.len() {
            if self.rows[row].source() != Source::Declared {
                self.refresh_state(row, now);
            }
        }
    }

    /// Closes all nodes while the disk is full. Otherwise each queued job would use up its retries there.
    pub fn set_disk_full(&mut self, is_full: bool, now: MonotonicMs) {
        self.is_disk_full = is_full;
        (0..self.rows.len()).for_each(|row| self.refresh_state(row, now));
    }

    /// Allocates devices for a launch. If some are missing, explains with numbers what is missing
    /// and allocates nothing.
    pub(crate) fn allocate(&mut self, order: &LaunchOrder) -> Result<Assignment, AssignError> {
        let assignment = self.assign(&order.placement)?;
        self.set_allocation(order, &assignment);
        Ok(assignment)
    }

    /// Chooses devices for additional members of a running attempt, or explains what is missing.
    /// Allocates nothing yet.
    pub(crate) fn assign_more(&self, more: &[GroupPlacement]) -> Result<Vec<MemberAssignment>, AssignError> {
        self.assign(more).map(|assignment| assignment.members)
    }

    fn assign(&self, placement: &[GroupPlacement]) -> Result<Assignment, AssignError> {
        assign(placement, |node| {
            let row = &self.rows[*self.by_name.get(node)?];
            let devices = || (0u16..).zip(&self.devices[row.first..row.first + row.count]);
            let shared = devices().filter(|(_, d)| d.left_milli > 0).map(|(i, d)| (d.left_milli, i));
            Some(FreeCapacity {
                sku: row.sku.as_ref(),
                sharing: row.sharing(),
                cpu_milli: row.free_cpu_milli,
                memory_mib: row.free_memory_mib,
                devices: devices().filter(|(_, d)| d.state == DeviceState::Free).map(|(i, _)| i).collect(),
                shared: shared.collect(),
            })
        })
    }

    /// Replaces the resources of an attempt, including those on nodes that have not reported yet.
    pub(crate) fn set_allocation(&mut self, order: &LaunchOrder, assignment: &Assignment) {
        let before = self.allocations.remove(order.attempt);
        let touched = self.allocations.insert(order, assignment);
        self.refresh_named(before.iter().chain(&touched));
        self.refresh_pods_of(order.attempt);
    }

    /// Releases the resources of an attempt once nothing of it is left.
    pub(crate) fn release(&mut self, attempt: AttemptId) {
        self.faults.forget(attempt);
        let touched = self.allocations.remove(attempt);
        self.refresh_named(touched.iter());
        self.refresh_pods_of(attempt);
    }

    fn refresh_named<'a>(&mut self, nodes: impl Iterator<Item = &'a NodeName>) {
        for node in nodes {
            if let Some(&row) = self.by_name.get(node) {
                self.refresh(row);
            }
        }
    }

    /// Returns the row of this name, and creates it if necessary.
    fn row_named(&mut self, name: &NodeName) -> usize {
        if let Some(&row) = self.by_name.get(name) {
            return row;
        }
        let row = self.rows.len();
        self.by_name.insert(name.clone(), row);
        self.rows.push(Row {
            name: name.clone(),
            sku: None,
            zone: None,
            domains: vec![],
            cpu_milli: 0,
            memory_mib: 0,
            first: self.devices.len(),
            count: 0,
            measured: None,
            has_measured_sku: false,
            pod_devices: None,
            kubernetes: None,
            state: NodeState::Ready,
            free_cpu_milli: 0,
            free_memory_mib: 0,
            free_pods: ANY_PODS,
            idle_attempts: vec![],
        });
        self.generation += 1;
        self.reset_changes();
        row
    }

    /// Sets the number of devices of a row. They all count as unread.
    fn set_device_count(&mut self, row: usize, count: usize) {
        let Row { first, count: before, .. } = self.rows[row];
        if before == count {
            return;
        }
        self.devices.splice(first..first + before, std::iter::repeat_n(Device::UNREAD, count));
        self.rows[row].count = count;
        for later in &mut self.rows[row + 1..] {
            later.first = later.first - before + count;
        }
        self.generation += 1;
        self.reset_changes();
    }

    fn reset_changes(&mut self) {
        self.changed = ChangedValues::new(self.rows.len(), self.devices.len());
    }

    /// Stores a reading. `refresh` then updates the state.
    fn set_reading(&mut self, at: usize, read: &Device) {
        let device = &mut self.devices[at];
        device.sick = read.sick;
        device.used = read.used;
        if device.activity != read.activity {
            device.activity = read.activity;
            self.changed.activity.mark(at);
        }
        if device.memory_used_mib != read.memory_used_mib {
            device.memory_used_mib = read.memory_used_mib;
            self.changed.memory_used_mib.mark(at);
        }
    }

    /// Recomputes the free resources, idle attempts and device states of a row.
    fn refresh(&mut self, row: usize) {
        let at = &mut self.rows[row];
        let devices = &mut self.devices[at.first..at.first + at.count];
        let usage = at.usage(&self.allocations);
        let cpu = at.cpu_milli.saturating_sub(usage.resources.cpu_milli);
        let memory = at.memory_mib.saturating_sub(usage.resources.memory_mib);
        if let Some(of) = &at.kubernetes {
            let free_pods = of.free_pods(usage.pods);
            if at.free_pods != free_pods {
                at.free_pods = free_pods;
                self.changed.free_pods.mark(row);
            }
        }
        if at.free_cpu_milli != cpu {
            at.free_cpu_milli = cpu;
            self.changed.free_cpu_milli.mark(row);
        }
        if at.free_memory_mib != memory {
            at.free_memory_mib = memory;
            self.changed.free_memory_mib.mark(row);
        }
        let idle_attempts = idle::idle_attempts(at, devices, &self.allocations);
        if at.idle_attempts != idle_attempts {
            at.idle_attempts = idle_attempts;
            self.changed.idle_attempts.mark(row);
        }
        let device_states = device_states(at, devices, &self.allocations);
        for (device, (state, left)) in device_states.into_iter().enumerate() {
            let index = at.first + device;
            let device = &mut devices[device];
            if device.left_milli != left {
                device.left_milli = left;
                self.changed.left_milli.mark(index);
            }
            if device.state != state {
                device.state = state;
                self.changed.device_state.mark(index);
            }
        }
    }

    fn refresh_state(&mut self, row: usize, now: MonotonicMs) {
        let at = &mut self.rows[row];
        let unheard = at.measured.is_some_and(|m| m.stalled || now.since(m.heard_at) > STALE_AFTER_MS);
        let state = match &at.kubernetes {
            _ if unheard => NodeState::Stale,
            Some(_) if self.kubernetes.is_silent(now) => NodeState::Stale,
            _ if self.is_disk_full => NodeState::Cordoned,
            Some(of) if of.is_closed() => NodeState::Cordoned,
            // It is measured but not a node of this cluster, so nothing can be started there.
            None if self.kubernetes.has_all_nodes() && at.measured.is_some() => NodeState::Cordoned,
            _ => NodeState::Ready,
        };
        if at.state != state {
            at.state = state;
            self.changed.state.mark(row);
        }
    }

    /// Returns the values of a row for a delta.
    pub(crate) fn node_values(&self, row: usize) -> NodeValues {
        let Row { state, free_cpu_milli, free_memory_mib, free_pods, .. } = self.rows[row];
        NodeValues { state, free_cpu_milli, free_memory_mib, free_pods }
    }

    /// Returns the attempts whose GPUs on a row's node are certainly idle.
    pub(crate) fn idle_attempts(&self, row: usize) -> &[AttemptId] {
        &self.rows[row].idle_attempts
    }

    /// Returns the values of a device for a delta.
    pub(crate) fn device_values(&self, at: usize) -> DeviceValues {
        let Device { state, activity, memory_used_mib, left_milli, .. } = self.devices[at];
        DeviceValues { state, activity, memory_used_mib, left_milli }
    }

    /// Returns all values for a snapshot.
    pub fn columns(&self) -> Columns {
        let mut columns = Columns::default();
        let (mut skus, mut zones) = (BTreeMap::new(), BTreeMap::new());
        for row in &self.rows {
            columns.name.push(row.name.clone());
            columns.sku.push(place(row.sku.as_ref(), &mut skus, &mut columns.skus));
            columns.zone.push(place(row.zone.as_ref(), &mut zones, &mut columns.zones));
            columns.devices.push(u16::try_from(row.count).unwrap_or(u16::MAX));
            columns.source.push(row.source());
            columns.sharing.push(row.sharing());
            columns.cpu_milli.push(row.cpu_milli);
            columns.memory_mib.push(row.memory_mib);
            columns.state.push(row.state);
            columns.free_cpu_milli.push(row.free_cpu_milli);
            columns.free_memory_mib.push(row.free_memory_mib);
            columns.idle_attempts.push(row.idle_attempts.clone());
        }
        if self.has_all_nodes() {
            let mut known = BTreeMap::new();
            for (row, of) in self.rows.iter().map(|row| (row, row.kubernetes.as_ref())) {
                columns.node_traits.push(place(of.map(|of| &of.traits), &mut known, &mut columns.traits));
                columns.max_pods.push(of.map_or(ANY_PODS, |of| of.max_pods));
                columns.free_pods.push(row.free_pods);
            }
        }
        if self.rows.iter().any(|row| !row.domains.is_empty()) {
            let mut known = BTreeMap::from([(&[][..], 0)]);
            for row in &self.rows {
                let position = *known.entry(&row.domains[..]).or_insert_with(|| {
                    columns.domains.push(row.domains.clone().into());
                    columns.domains.len() as u32
                });
                columns.node_domains.push(position);
            }
        }
        columns.device_state = self.devices.iter().map(|d| d.state).collect();
        columns.activity = self.devices.iter().map(|d| d.activity).collect();
        columns.memory_used_mib = self.devices.iter().map(|d| d.memory_used_mib).collect();
        columns.left_milli = self.devices.iter().map(|d| d.left_milli).collect();
        columns
    }
}

/// Returns the position of a value in the list of distinct values, from 1. 0 stands for no value.
fn place<'r, T: Ord + Clone>(value: Option<&'r T>, known: &mut BTreeMap<&'r T, u16>, all: &mut Vec<T>) -> u16 {
    value.map_or(0, |value| {
        *known.entry(value).or_insert_with(|| {
            all.push(value.clone());
            u16::try_from(all.len()).unwrap_or(0)
        })
    })
}

/// Returns the state of each device of a row, and the thousandths left of partly allocated ones.
fn device_states(at: &Row, devices: &[Device], allocations: &Allocations) -> Vec<(DeviceState, u16)> {
    let on_node = allocations.on(&at.name);
    let owners = match &at.kubernetes {
        Some(of) if of.traits.gpu_condition.is_some() => return vec![(DeviceState::Sick, 0); devices.len()],
        Some(of) if of.offer.is_counted() => return counted::device_states(devices, of, on_node, allocations),
        Some(of) => {
            let held = of.known_owners(devices, at.pod_devices.as_deref(), allocations);
            DeviceOwners::in_kubernetes(devices, on_node, of, held, allocations)
        }
        None => DeviceOwners::by_journal(at.count, on_node.map(|(_, allocation)| allocation)),
    };
    let had = owners.given.iter().zip(&owners.foreign);
    let mut states: Vec<DeviceState> =
        devices.iter().zip(had).map(|(d, (given, foreign))| d.state_with(*given, *foreign)).collect();
    if let Some(of) = &at.kubernetes {
        of.exclude_foreign(&mut states, owners.unlocated);
    }
    let left = |(device, state): (usize, DeviceState)| {
        let shared = state == DeviceState::Held && !owners.foreign[device] && at.sharing() == Sharing::Any;
        (state, if shared { WHOLE_MILLI.saturating_sub(owners.given[device]) } else { 0 })
    };
    states.into_iter().enumerate().map(left).collect()
}
