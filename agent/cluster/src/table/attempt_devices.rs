//! The devices that each attempt may be using on a node.
//!
//! The states of devices are no help here. In Kubernetes, they are estimates wherever neither the kubelet nor a claim
//! names a pod's devices, and a wrong estimate would end a busy job.

use std::collections::BTreeSet;

use protocol::ids::AttemptId;

use super::device_owners::{KnownOwners, find_device, is_named, name_of};
use super::kubernetes::KubernetesNode;
use super::{Device, Row};
use crate::allocations::{Allocation, Allocations, WHOLE_MILLI};

/// Returns the attempts with GPUs on a row in ascending order, each with the indices of the devices that it may be using.
pub(super) fn attempt_devices<'a>(
    row: &'a Row,
    devices: &'a [Device],
    allocations: &'a Allocations,
) -> impl Iterator<Item = (AttemptId, &'a Allocation, Vec<usize>)> {
    let kubernetes = row.kubernetes.as_ref().map(|node| {
        let owners = node.known_owners(devices, row.pod_devices.as_deref(), allocations);
        (node, pod_units(devices, node, owners))
    });
    allocations.on(&row.name).filter(|(_, allocation)| allocation.has_devices()).map(move |(attempt, allocation)| {
        let candidates = match &kubernetes {
            Some((node, units)) => possible_devices(*attempt, allocation, node, units, devices.len()),
            None if allocation.unassigned.is_empty() => {
                allocation.devices.iter().map(|share| usize::from(share.device)).collect()
            }
            None => (0..devices.len()).collect(),
        };
        (*attempt, allocation, candidates)
    })
}

/// Returns the thousandths of each device or share that an attempt has on a node.
pub(super) fn shares(allocation: &Allocation) -> impl Iterator<Item = u16> {
    allocation.devices.iter().map(|share| share.milli).chain(allocation.unassigned.iter().copied())
}

/// A device, or a part of one, that Kubernetes has given to a pod.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PodUnit<'a> {
    /// Tells the parts of a device apart, and keeps a unit that two containers list from counting twice.
    id: &'a str,
    /// The index of the device, if the node role reads it.
    device: Option<usize>,
    attempt: Option<AttemptId>,
}

fn pod_units<'a>(devices: &[Device], node: &KubernetesNode, owners: KnownOwners<'a>) -> BTreeSet<PodUnit<'a>> {
    let mut units = BTreeSet::new();
    match owners {
        KnownOwners::ByKubelet(containers) => {
            for container in containers {
                // A pod that the API server doesn't list may be anybody's, or may have passed its devices on.
                let Some(pod) = node.named().get(&name_of(container)) else { continue };
                for id in &container.devices {
                    units.insert(PodUnit { id, device: find_device(devices, id), attempt: pod.attempt });
                }
            }
        }
        KnownOwners::ByClaims(claimed) => {
            for (id, attempt) in claimed {
                let device = devices.iter().position(|device| is_named(device, id));
                units.insert(PodUnit { id, device, attempt: *attempt });
            }
        }
        KnownOwners::Unlocated(_) => {}
    }
    units
}

/// Returns the devices that an attempt may be using on a Kubernetes node. Empty if one of its devices is not read.
fn possible_devices(
    attempt: AttemptId,
    allocation: &Allocation,
    node: &KubernetesNode,
    units: &BTreeSet<PodUnit<'_>>,
    device_count: usize,
) -> Vec<usize> {
    let own = units.iter().filter(|unit| unit.attempt == Some(attempt));
    let Some(own) = own.map(|unit| unit.device).collect::<Option<Vec<usize>>>() else { return vec![] };
    let requested = node.pods.attempts.get(&attempt).map_or(0, |pods| pods.gpu_milli / u64::from(WHOLE_MILLI));
    if own.len() >= shares(allocation).count() && own.len() as u64 >= requested {
        return own;
    }
    // Several pods can use one claim, or parts of one device.
    let is_exclusive = node.offer.claims.is_none() && !node.offer.is_counted();
    let is_taken = |at: usize| is_exclusive && units.iter().any(|unit| unit.device == Some(at));
    (0..device_count).filter(|at| own.contains(at) || !is_taken(*at)).collect()
}
