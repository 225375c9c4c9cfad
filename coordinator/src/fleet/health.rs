//! The conditions of nodes that follow from their agents' reports, and when this replica first saw them.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::capacity::NodeCapacity;
use protocol::api::NodeConditionKind;
use protocol::capacity::{DeviceState, NodeState};
use protocol::control::DiskState;
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::kubernetes::NodeTraits;

use super::Fleet;
use super::columns::CapacityTable;
use crate::replica::Now;

/// The time between two passes over all nodes, in ms. They keep this work out of the intake of frames.
const CHECK_EVERY_MS: u64 = 5_000;

/// When each current condition was first seen.
pub type Onsets = BTreeMap<(ClusterName, NodeName, NodeConditionKind), UnixMs>;

/// The parts of an agent's report that tell whether a node is in service.
#[derive(Debug, Clone, Copy)]
pub struct Symptoms<'a> {
    state: NodeState,
    traits: Option<&'a NodeTraits>,
    sick: usize,
    ghosts: usize,
    is_disk_full: bool,
}

impl<'a> Symptoms<'a> {
    /// Returns those of a node.
    pub fn of(node: &'a NodeCapacity) -> Self {
        let traits = node.traits.as_deref();
        Self { state: node.state, traits, sick: node.sick.into(), ghosts: node.ghosts.into(), is_disk_full: false }
    }

    /// Adds the state of the agent's disk. An agent with a full disk reports all its nodes as cordoned.
    pub fn with_disk(self, disk: DiskState) -> Self {
        Self { is_disk_full: disk == DiskState::Full, ..self }
    }

    fn of_row(table: &'a CapacityTable, row: usize) -> Self {
        let devices = &table.columns.device_state[table.devices_of(row)];
        let count = |state| devices.iter().filter(|device| **device == state).count();
        Self {
            state: table.columns.state_of(row),
            traits: table.columns.traits_of(row).map(Arc::as_ref),
            sick: count(DeviceState::Sick),
            ghosts: count(DeviceState::Ghost),
            is_disk_full: false,
        }
    }

    /// Returns the node's conditions, each with its reason.
    pub fn conditions(self) -> impl Iterator<Item = (NodeConditionKind, String)> {
        let is_unschedulable = self.traits.is_some_and(|traits| traits.is_unschedulable);
        let mut faults = Vec::from_iter(self.traits.and_then(|traits| traits.fault.clone()));
        match self.state {
            NodeState::Stale => faults.push("its agent has no recent data about it".into()),
            NodeState::Cordoned if self.is_disk_full => faults.push("the disk of its agent is full".into()),
            // Agents before 0.3.0 give no reason.
            NodeState::Cordoned if faults.is_empty() && !is_unschedulable => {
                faults.push("it is not ready, cordoned or unknown in Kubernetes".into());
            }
            NodeState::Cordoned | NodeState::Ready => {}
        }
        faults.extend(self.traits.and_then(|traits| traits.gpu_condition.clone()));
        for (count, state) in [(self.sick, "sick"), (self.ghosts, "ghost")] {
            if count > 0 {
                faults.push(format!("{count} {state} GPU{}", if count == 1 { "" } else { "s" }));
            }
        }
        let unhealthy = (!faults.is_empty()).then(|| (NodeConditionKind::Unhealthy, faults.join(", ")));
        let cordoned = is_unschedulable.then(|| (NodeConditionKind::Unschedulable, "cordoned in Kubernetes".into()));
        unhealthy.into_iter().chain(cordoned)
    }
}

impl Fleet {
    /// Notes new conditions and forgets those that are over, if it is time to.
    pub fn check_health(&mut self, now: Now) {
        if now.mono < self.health_due_at {
            return;
        }
        self.health_due_at = now.mono.plus(CHECK_EVERY_MS);
        let mut onsets = Onsets::new();
        for (cluster, stream) in &self.streams {
            let Some(table) = &stream.table else { continue };
            for (row, node) in table.columns.name.iter().enumerate() {
                for (kind, _) in Symptoms::of_row(table, row).conditions() {
                    let key = (cluster.clone(), node.clone(), kind);
                    let since = self.onsets.get(&key).copied().unwrap_or(now.unix);
                    onsets.insert(key, since);
                }
            }
        }
        self.onsets = Arc::new(onsets);
    }
}
