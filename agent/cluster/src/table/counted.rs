//! Device states of Kubernetes nodes whose devices are counted but not told apart: slices of GPUs
//! and shared GPUs. Which of them a pod has makes no difference to the free capacity, so only the
//! numbers of the kubelet and the journal matter.
//!
//! An attempt's units stay on the devices that the journal names, as the planner counts them. Units
//! of foreign pods, units that an attempt has beyond its record, and units that Kubernetes doesn't
//! offer are taken from the last devices. Memory in use on a device indicates a ghost only if no
//! units of the node are allocated; otherwise its owner is unknown.

use std::collections::BTreeMap;

use protocol::capacity::DeviceState;
use protocol::ids::AttemptId;

use super::Device;
use super::kubernetes::KubernetesNode;
use crate::allocations::{Allocation, Allocations, DeviceShare, WHOLE_MILLI};

/// Returns the state of each device, and the thousandths left of partly allocated ones.
pub(super) fn device_states<'a>(
    devices: &[Device],
    node: &KubernetesNode,
    on_node: impl Iterator<Item = (&'a AttemptId, &'a Allocation)>,
    allocations: &Allocations,
) -> Vec<(DeviceState, u16)> {
    let (offer, parts) = (&node.offer, u64::from(node.offer.parts()));
    // An attempt that holds whole devices was launched before they were divided.
    let units = |milli: u16| if milli < WHOLE_MILLI { 1 } else { parts };
    let mut given = vec![0u64; devices.len()];
    let mut elsewhere = 0;
    let mut unassigned = 0;
    let mut held: BTreeMap<AttemptId, u64> = BTreeMap::new();
    for (attempt, allocation) in on_node {
        for &milli in &allocation.unassigned {
            *held.entry(*attempt).or_default() += units(milli);
            unassigned += units(milli);
        }
        for &DeviceShare { device, milli } in &allocation.devices {
            *held.entry(*attempt).or_default() += units(milli);
            match given.get_mut(usize::from(device)) {
                Some(given) => *given += units(milli),
                None => elsewhere += units(milli),
            }
        }
    }
    // Members that have moved here fill the first devices.
    for (given, _) in given.iter_mut().zip(devices).filter(|(_, device)| !device.sick) {
        let taken = parts.saturating_sub(*given).min(unassigned);
        *given += taken;
        unassigned -= taken;
    }
    let unrecorded = node.allocated_units(allocations).map(|(attempt, has)| {
        // It has more pods here than members, or they request more than was planned.
        has.saturating_sub(held.get(&attempt).copied().unwrap_or(0))
    });
    let others: u64 = node.foreign(allocations).gpu_milli / u64::from(WHOLE_MILLI) + unrecorded.sum::<u64>();
    let nothing_is_given = others == 0 && elsewhere == 0 && held.is_empty();
    let ghost = |device: &Device| device.used && nothing_is_given;
    let healthy = devices.iter().filter(|device| !device.sick).count() as u64 * parts;
    let mut unavailable = others.saturating_add(elsewhere).saturating_add(healthy.saturating_sub(offer.units.into()));
    let mut states = vec![(DeviceState::Free, 0); devices.len()];
    for (at, device) in devices.iter().enumerate().rev() {
        states[at] = if device.sick {
            (DeviceState::Sick, 0)
        } else if ghost(device) {
            unavailable = unavailable.saturating_sub(parts);
            (DeviceState::Ghost, 0)
        } else {
            let free = parts.saturating_sub(given[at]);
            let taken = free.min(unavailable);
            unavailable -= taken;
            let left = u16::try_from(free - taken).unwrap_or(0) * offer.sharing.part_milli();
            match (given[at], taken) {
                (0, 0) => (DeviceState::Free, 0),
                (0, _) if taken == parts => (DeviceState::Foreign, 0),
                _ if parts == 1 => (DeviceState::Held, 0),
                _ => (DeviceState::Held, left),
            }
        };
    }
    states
}
