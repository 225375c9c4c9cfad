//! The values of the capacity table that change often, and a record of which ones changed.

use protocol::capacity::{DeviceState, NodeState};

use crate::bits::Bits;

/// The values of a node that deltas can transmit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeValues {
    pub state: NodeState,
    pub free_cpu_milli: u64,
    pub free_memory_mib: u64,
    pub free_pods: u16,
}

/// The values of a device that deltas can transmit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeviceValues {
    pub state: DeviceState,
    pub activity: u8,
    pub memory_used_mib: u32,
    pub left_milli: u16,
}

/// The values that changed, by column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangedValues {
    pub state: Bits,
    pub free_cpu_milli: Bits,
    pub free_memory_mib: Bits,
    pub free_pods: Bits,
    pub idle_attempts: Bits,
    pub device_state: Bits,
    pub activity: Bits,
    pub memory_used_mib: Bits,
    pub left_milli: Bits,
}

impl ChangedValues {
    pub fn new(nodes: usize, devices: usize) -> Self {
        Self {
            state: Bits::new(nodes),
            free_cpu_milli: Bits::new(nodes),
            free_memory_mib: Bits::new(nodes),
            free_pods: Bits::new(nodes),
            idle_attempts: Bits::new(nodes),
            device_state: Bits::new(devices),
            activity: Bits::new(devices),
            memory_used_mib: Bits::new(devices),
            left_milli: Bits::new(devices),
        }
    }

    fn columns(&self) -> [&Bits; 9] {
        let Self {
            state,
            free_cpu_milli,
            free_memory_mib,
            free_pods,
            idle_attempts,
            device_state,
            activity,
            memory_used_mib,
            left_milli,
        } = self;
        [
            state,
            free_cpu_milli,
            free_memory_mib,
            free_pods,
            idle_attempts,
            device_state,
            activity,
            memory_used_mib,
            left_milli,
        ]
    }

    fn columns_mut(&mut self) -> [&mut Bits; 9] {
        let Self {
            state,
            free_cpu_milli,
            free_memory_mib,
            free_pods,
            idle_attempts,
            device_state,
            activity,
            memory_used_mib,
            left_milli,
        } = self;
        [
            state,
            free_cpu_milli,
            free_memory_mib,
            free_pods,
            idle_attempts,
            device_state,
            activity,
            memory_used_mib,
            left_milli,
        ]
    }

    pub fn is_empty(&self) -> bool {
        self.columns().iter().all(|c| c.is_empty())
    }

    pub fn join(&mut self, other: &ChangedValues) {
        for (mine, theirs) in self.columns_mut().into_iter().zip(other.columns()) {
            mine.join(theirs);
        }
    }

    pub fn clear(&mut self) {
        self.columns_mut().into_iter().for_each(Bits::clear);
    }
}
