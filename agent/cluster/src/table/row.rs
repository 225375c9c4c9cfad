//! The rows of the capacity table: nodes and their devices.

use protocol::capacity::{ACTIVITY_UNKNOWN, DeviceState, MEMORY_UNKNOWN, NodeState, Sharing, Source};
use protocol::ids::{AttemptId, MonotonicMs, NodeName, Zone};
use protocol::node::PodDevices;
use protocol::resources::Resources;
use protocol::sku::Sku;

use super::device_owners::DeviceNames;
use super::kubernetes::KubernetesNode;
use crate::allocations::Allocations;

/// The published values of one device, and the facts that they are computed from.
#[derive(Debug, Clone)]
pub(super) struct Device {
    pub(super) state: DeviceState,
    pub(super) activity: u8,
    pub(super) memory_used_mib: u32,
    /// The thousandths left for more shares, if some shares are allocated.
    pub(super) left_milli: u16,
    /// True if it is excluded for a fault, lost or not read at all.
    pub(super) sick: bool,
    /// True if someone uses it. Without an attempt, that makes it a ghost.
    pub(super) used: bool,
    /// True if Kubernetes allocates it to nobody because of a taint.
    pub(super) barred: bool,
    /// Its names, if a node role reads it or claims allocate it.
    pub(super) names: Option<Box<DeviceNames>>,
}

impl Device {
    pub(super) const UNREAD: Device = Device {
        state: DeviceState::Sick,
        activity: ACTIVITY_UNKNOWN,
        memory_used_mib: MEMORY_UNKNOWN,
        left_milli: 0,
        sick: true,
        used: false,
        barred: false,
        names: None,
    };

    pub(super) fn declared() -> Self {
        Device { state: DeviceState::Free, sick: false, ..Device::UNREAD }
    }

    /// Assumes that an unread device is healthy and idle.
    pub(super) fn assume_healthy(&mut self) {
        (self.sick, self.used) = (false, false);
    }

    /// Returns its state. `given` is the number of thousandths allocated to attempts; `foreign` is
    /// true if other pods have at least a part of it.
    pub(super) fn state_with(&self, given: u16, foreign: bool) -> DeviceState {
        match (self.sick || self.barred, given > 0, foreign, self.used) {
            (true, ..) => DeviceState::Sick,
            // Also if shares hold only a part: any other use is attributed to them.
            (_, true, ..) => DeviceState::Held,
            (.., true, _) => DeviceState::Foreign,
            (.., true) => DeviceState::Ghost,
            _ => DeviceState::Free,
        }
    }
}

/// The frames of a measured node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measured {
    pub(super) sequence: u64,
    pub(super) heard_at: MonotonicMs,
    pub(super) stalled: bool,
}

/// One node.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) name: NodeName,
    /// The published model: read from the devices, else from the label, else declared.
    pub(super) sku: Option<Sku>,
    pub(super) zone: Option<Zone>,
    pub(super) domains: protocol::topology::Domains,
    pub(super) cpu_milli: u64,
    pub(super) memory_mib: u64,
    /// Its devices are `devices[first..first + count]` of the table.
    pub(super) first: usize,
    pub(super) count: usize,
    pub(super) measured: Option<Measured>,
    /// True if its model was read from the devices.
    pub(super) has_measured_sku: bool,
    /// The devices of its containers, as reported by its kubelet. `None` if that is unknown.
    pub(super) pod_devices: Option<Vec<PodDevices>>,
    pub(super) kubernetes: Option<KubernetesNode>,
    pub(super) state: NodeState,
    pub(super) free_cpu_milli: u64,
    pub(super) free_memory_mib: u64,
    pub(super) free_pods: u16,
    pub(super) idle_attempts: Vec<AttemptId>,
}

/// The used and reserved resources of a node.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) resources: Resources,
    pub(super) pods: usize,
}

impl Row {
    /// Returns the real requests of its pods, plus the planned ones of members that have no pod here.
    pub(super) fn usage(&self, allocations: &Allocations) -> Usage {
        let pods = self.kubernetes.as_ref().map(|of| &of.pods);
        let mut usage = pods.map_or_else(Usage::default, |pods| Usage {
            resources: pods.attempts.values().fold(pods.others, |sum, requests| sum + *requests),
            pods: pods.count,
        });
        for (attempt, allocation) in allocations.on(&self.name) {
            for (group, members) in &allocation.groups {
                let bound = pods.map_or(0, |pods| pods.members.of_group(*attempt, group).all);
                let awaited = members.count.saturating_sub(bound);
                usage.resources += members.each.times(awaited as u64);
                usage.pods += awaited;
            }
        }
        usage
    }

    pub(super) fn source(&self) -> Source {
        match (&self.measured, &self.kubernetes) {
            (Some(_), _) => Source::Measured,
            (None, Some(_)) => Source::Label,
            (None, None) => Source::Declared,
        }
    }

    /// Returns how its devices are allocated. Outside Kubernetes, processes may share them freely.
    pub(super) fn sharing(&self) -> Sharing {
        self.kubernetes.as_ref().map_or(Sharing::Any, |of| of.offer.sharing)
    }

    /// Returns true if its devices are slices of GPUs. Nothing is measured for those.
    pub(super) fn has_slices(&self) -> bool {
        self.kubernetes.as_ref().is_some_and(|of| of.offer.slices)
    }
}
