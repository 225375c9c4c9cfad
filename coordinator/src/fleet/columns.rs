//! The capacity of a cluster in columns, as they are sent, with marks for rows that the planner has
//! not seen yet.

use std::sync::Arc;

use engine::capacity::{NodeCapacity, Nodes};
use protocol::capacity::{ANY_PODS, Columns, DeviceState, Snapshot};
use protocol::ids::{AttemptId, CommandNumber};
use protocol::resources::Resources;

/// The capacity of a cluster.
#[derive(Debug)]
pub(crate) struct CapacityTable {
    pub sequence: u64,
    pub watermark: CommandNumber,
    pub columns: Columns,
    /// The devices of row r are `first[r]..first[r + 1]` of the device columns.
    first: Vec<u32>,
    /// The row of each device, for marking it.
    row_of: Vec<u32>,
    /// One bit per row; set if the planner's view of it is outdated.
    pub dirty: Vec<u64>,
    pub any_dirty: bool,
    /// True if the whole view is outdated.
    rebuilt: bool,
}

impl CapacityTable {
    /// Creates the table from a validated snapshot.
    pub fn new(snapshot: Snapshot) -> Self {
        let Snapshot { sequence, watermark, columns } = snapshot;
        let mut first = Vec::with_capacity(columns.name.len() + 1);
        let mut row_of = Vec::with_capacity(columns.device_state.len());
        first.push(0);
        for (row, count) in (0u32..).zip(&columns.devices) {
            row_of.extend(std::iter::repeat_n(row, usize::from(*count)));
            first
                .push(u32::try_from(row_of.len()).expect(
                    "250,000 nodes of 65,535 devices are fewer than 2^34, and a frame's limit holds far fewer",
                ));
        }
        let words = columns.name.len().div_ceil(64);
        Self { sequence, watermark, first, row_of, dirty: vec![0; words], any_dirty: false, rebuilt: true, columns }
    }

    pub fn nodes(&self) -> usize {
        self.columns.name.len()
    }

    pub fn devices(&self) -> usize {
        self.row_of.len()
    }

    pub fn devices_of(&self, row: usize) -> std::ops::Range<usize> {
        self.first[row] as usize..self.first[row + 1] as usize
    }

    /// Returns the columns for writing, the row of each device, and the marks.
    pub fn parts(&mut self) -> (&mut Columns, &[u32], &mut [u64]) {
        (&mut self.columns, &self.row_of, &mut self.dirty)
    }

    pub fn total(&self, row: usize) -> Resources {
        Resources {
            cpu_milli: self.columns.cpu_milli[row],
            memory_mib: self.columns.memory_mib[row],
            gpu_milli: 1000 * u64::from(self.columns.devices[row]),
        }
    }

    pub fn free(&self, row: usize) -> Resources {
        let devices = self.devices_of(row);
        let states = &self.columns.device_state[devices.clone()];
        let gpus = states.iter().filter(|s| **s == DeviceState::Free).count() as u64;
        let left: u64 = self.shares(devices).map(u64::from).sum();
        Resources {
            cpu_milli: self.columns.free_cpu_milli[row],
            memory_mib: self.columns.free_memory_mib[row],
            gpu_milli: 1000 * gpus + left,
        }
    }

    fn free_pods(&self, row: usize) -> u16 {
        self.columns.free_pods.get(row).copied().unwrap_or(ANY_PODS)
    }

    /// Returns the free parts of devices that are partly in use.
    fn shares(&self, devices: std::ops::Range<usize>) -> impl Iterator<Item = u16> + '_ {
        let states = self.columns.device_state[devices.clone()].iter();
        let left = states.zip(&self.columns.left_milli[devices]);
        left.filter(|(state, left)| **state == DeviceState::Held && **left > 0).map(|(_, left)| *left)
    }

    /// Returns the mean activity of these devices in percent. `None` if none is known.
    pub fn activity_percent(&self, devices: std::ops::Range<usize>) -> Option<u8> {
        let known = self.columns.activity[devices].iter().filter(|a| **a <= 100);
        let (sum, count) = known.fold((0u32, 0u32), |(sum, count), a| (sum + u32::from(*a), count + 1));
        u8::try_from(sum.checked_div(count)?).ok()
    }

    /// Returns the sum of the activities, in percent, of those devices that are held by attempts.
    /// `None` if there are none, or if one is unknown.
    fn held_activity(&self, devices: std::ops::Range<usize>) -> Option<u32> {
        let states = &self.columns.device_state[devices.clone()];
        let held = states.iter().zip(&self.columns.activity[devices]).filter(|(s, _)| **s == DeviceState::Held);
        let known = |activity: u8| Some(u32::from(activity)).filter(|a| *a <= 100);
        held.map(|(_, activity)| known(*activity)).reduce(|sum, more| Some(sum? + more?)).flatten()
    }

    fn idle_attempts(&self, row: usize) -> Option<&[AttemptId]> {
        self.columns.idle_attempts.get(row).map(Vec::as_slice)
    }

    fn node(&self, row: usize) -> NodeCapacity {
        let devices = self.devices_of(row);
        let states = &self.columns.device_state[devices.clone()];
        let count = |state| u16::try_from(states.iter().filter(|s| **s == state).count()).unwrap_or(u16::MAX);
        NodeCapacity {
            name: self.columns.name[row].clone(),
            sku: self.columns.sku_of(row).cloned(),
            zone: self.columns.zone_of(row).cloned(),
            domains: self.columns.domains_of(row).cloned(),
            traits: self.columns.traits_of(row).cloned(),
            max_pods: self.columns.max_pods.get(row).copied().unwrap_or(ANY_PODS),
            free_pods: self.free_pods(row),
            state: self.columns.state_of(row),
            source: self.columns.source[row],
            sharing: self.columns.sharing[row],
            total: self.total(row),
            free: self.free(row),
            shares: self.shares(devices.clone()).collect(),
            ghosts: count(DeviceState::Ghost),
            sick: count(DeviceState::Sick),
            foreign: count(DeviceState::Foreign),
            activity_percent: self.activity_percent(devices.clone()),
            held_activity: self.held_activity(devices),
            idle_attempts: self.idle_attempts(row).map(Arc::from),
        }
    }

    /// Updates the planner's rows. If nothing changed, the nodes are not accessed mutably, so that
    /// the planner can detect that.
    pub fn refresh(&mut self, nodes: &mut Nodes) {
        if self.rebuilt {
            *nodes = (0..self.nodes()).map(|row| self.node(row)).collect();
        } else if self.any_dirty {
            let nodes: &mut Vec<NodeCapacity> = nodes;
            for word in 0..self.dirty.len() {
                let mut left = self.dirty[word];
                while left != 0 {
                    let row = word * 64 + left.trailing_zeros() as usize;
                    left &= left - 1;
                    self.refresh_row(row, &mut nodes[row]);
                }
            }
        }
        self.rebuilt = false;
        self.any_dirty = false;
        self.dirty.fill(0);
    }

    /// Updates a row in place. Name, model, zone, domains, traits, source, sharing and totals only change with a
    /// snapshot.
    fn refresh_row(&self, row: usize, node: &mut NodeCapacity) {
        let range = self.devices_of(row);
        let (mut ghosts, mut sick, mut foreign) = (0u16, 0u16, 0u16);
        for state in &self.columns.device_state[range.clone()] {
            match state {
                DeviceState::Ghost => ghosts += 1,
                DeviceState::Sick => sick += 1,
                DeviceState::Foreign => foreign += 1,
                DeviceState::Free | DeviceState::Held => {}
            }
        }
        (node.state, node.free_pods) = (self.columns.state_of(row), self.free_pods(row));
        node.free = self.free(row);
        node.shares.clear();
        node.shares.extend(self.shares(range.clone()));
        (node.ghosts, node.sick, node.foreign) = (ghosts, sick, foreign);
        node.activity_percent = self.activity_percent(range.clone());
        node.held_activity = self.held_activity(range);
        if node.idle_attempts.as_deref() != self.idle_attempts(row) {
            node.idle_attempts = self.idle_attempts(row).map(Arc::from);
        }
    }
}
