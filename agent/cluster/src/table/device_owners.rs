//! Owners of the devices of a row. The journal assigns devices by index, but the kubelet decides
//! which ones a container really gets, and its report has precedence. An attempt's devices move to
//! those that its pods have. Devices of any other pod are foreign, even if the API server has
//! already deleted that pod. Devices that no pod has yet stay where the journal has them, or move
//! to free ones. For devices that claims allocate, the API server replaces the kubelet.

use std::collections::{BTreeMap, BTreeSet};

use protocol::autoscaling::PLACEHOLDERS;
use protocol::ids::AttemptId;
use protocol::node::{DeviceReport, PodDevices};

use super::Device;
use super::kubernetes::KubernetesNode;
use crate::allocations::{Allocation, Allocations, DeviceShare, WHOLE_MILLI};
use crate::interface::PodName;

/// The names that a device plugin uses for a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeviceNames {
    /// The UUID of the device.
    pub uuid: Box<str>,
    /// The UUIDs of its MIG devices.
    pub slices: Box<[String]>,
    /// The number of its device file.
    pub minor: Option<u32>,
}

impl DeviceNames {
    /// Returns the names in a report.
    pub fn from_report(report: &DeviceReport) -> Self {
        Self { uuid: report.uuid.as_str().into(), slices: report.slices.clone().into(), minor: report.minor }
    }

    /// Returns true if a report has the same names.
    pub fn match_report(&self, report: &DeviceReport) -> bool {
        *self.uuid == *report.uuid && *self.slices == *report.slices && self.minor == report.minor
    }
}

/// The known facts about the owners of devices.
#[derive(Debug, Clone, Copy)]
pub(super) enum KnownOwners<'a> {
    /// The devices of each pod, as reported by the kubelet.
    ByKubelet(&'a [PodDevices]),
    /// The devices of claims, as reported by the API server, with their attempts.
    ByClaims(&'a BTreeMap<Box<str>, Option<AttemptId>>),
    /// The number of GPUs of foreign pods, if nobody knows which ones they are.
    Unlocated(u64),
}

/// The owners of the devices of a row.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DeviceOwners {
    /// The thousandths of each device that are allocated to attempts.
    pub given: Vec<u16>,
    /// True for each device of which foreign pods have at least a part.
    pub foreign: Vec<bool>,
    /// The number of GPUs requested by foreign pods whose devices are unknown.
    pub unlocated: u64,
}

impl DeviceOwners {
    /// Determines the owners from the journal alone, for nodes outside Kubernetes.
    pub fn by_journal<'a>(devices: usize, on_node: impl Iterator<Item = &'a Allocation>) -> Self {
        let mut owners = Self { given: vec![0; devices], foreign: vec![false; devices], unlocated: 0 };
        on_node
            .flat_map(|allocation| &allocation.devices)
            .for_each(|share| owners.allocate(usize::from(share.device), share.milli));
        owners
    }

    /// Determines the owners from the journal, the API server's pods and the known owners of
    /// devices.
    pub fn in_kubernetes<'a>(
        devices: &[Device],
        on_node: impl Iterator<Item = (&'a AttemptId, &'a Allocation)>,
        node: &KubernetesNode,
        known_owners: KnownOwners<'_>,
        allocations: &Allocations,
    ) -> Self {
        let on_node = Vec::from_iter(on_node);
        let mut owners = Self::by_journal(devices.len(), std::iter::empty());
        let mut found = match known_owners {
            KnownOwners::ByKubelet(held) => owners.add_kubelet_devices(devices, node, held, allocations),
            KnownOwners::ByClaims(claimed) => owners.add_claimed_devices(devices, claimed, allocations),
            KnownOwners::Unlocated(foreign) => {
                owners.unlocated = foreign;
                BTreeMap::new()
            }
        };
        let mut unplaced = vec![];
        let mut unexplained = match known_owners {
            KnownOwners::Unlocated(foreign) => busy_without_owner(devices, &on_node, foreign),
            _ => vec![],
        };
        let mut unassigned = vec![];
        let mut counted: BTreeMap<AttemptId, usize> =
            found.iter().map(|(attempt, has)| (*attempt, has.len())).collect();
        for (attempt, allocation) in on_node {
            let mut has = found.remove(attempt).unwrap_or_default();
            counted.insert(*attempt, has.len().max(allocation.devices.len() + allocation.unassigned.len()));
            let mut unseen = vec![];
            for &DeviceShare { device, milli } in &allocation.devices {
                match has.iter().position(|at| *at == usize::from(device)) {
                    Some(at) => owners.allocate(has.swap_remove(at), milli),
                    None => unseen.push((usize::from(device), milli)),
                }
            }
            if node.pods.attempts.contains_key(attempt) {
                // The kubelet knows nothing of the journal, so a busy device is likelier to be the pod's than an idle one.
                let is_idle = |at: usize| devices.get(at).is_some_and(|device| !device.used && !device.sick);
                for (device, _) in unseen.iter_mut().filter(|(device, _)| is_idle(*device)) {
                    *device = unexplained.pop().unwrap_or(*device);
                }
            }
            let mut unseen = unseen.into_iter();
            let mut moved = allocation.unassigned.iter().copied();
            for device in has {
                // Devices beyond the recorded ones are about to be released.
                let milli = unseen.next().map(|(_, milli)| milli).or_else(|| moved.next()).unwrap_or(WHOLE_MILLI);
                owners.allocate(device, milli);
            }
            unplaced.extend(unseen);
            unassigned.extend(moved);
        }
        // These attempts have pods here, but no members.
        found.into_values().flatten().for_each(|device| owners.allocate(device, WHOLE_MILLI));
        for (device, milli) in unplaced {
            // The attempt's pods won't get a device that Kubernetes allocates to nobody any more.
            let stays = owners.fits(device, milli) && devices.get(device).is_none_or(|device| !device.barred);
            let at = if stays { Some(device) } else { owners.best_free_device(devices, milli) };
            // If no device has enough left, there is no free capacity that must be reduced.
            if let Some(at) = at.or(Some(device).filter(|at| owners.foreign.get(*at) == Some(&false))) {
                owners.allocate(at, milli);
            }
        }
        for (attempt, requested) in node.allocated_units(allocations) {
            let requested = usize::try_from(requested).unwrap_or(usize::MAX).min(devices.len());
            let beyond_members = requested.saturating_sub(counted.get(&attempt).copied().unwrap_or(0));
            unassigned.extend(std::iter::repeat_n(WHOLE_MILLI, beyond_members));
        }
        owners.allocate_anywhere(devices, unassigned, known_owners);
        owners
    }

    /// Allocates devices of pods for which neither the journal nor Kubernetes names any.
    fn allocate_anywhere(&mut self, devices: &[Device], shares: Vec<u16>, known_owners: KnownOwners<'_>) {
        // If no owners are known, a device in use is probably that of such a pod. Otherwise it is a ghost.
        let prefers_used = matches!(known_owners, KnownOwners::Unlocated(_));
        for milli in shares {
            if let Some(at) = self.available(devices, milli).min_by_key(|at| devices[*at].used != prefers_used) {
                self.allocate(at, milli);
            }
        }
    }

    /// Records the devices of foreign pods. Returns those of attempts that the journal knows.
    fn add_kubelet_devices(
        &mut self,
        devices: &[Device],
        node: &KubernetesNode,
        held: &[PodDevices],
        allocations: &Allocations,
    ) -> BTreeMap<AttemptId, Vec<usize>> {
        let known_attempt = |attempt: Option<AttemptId>| attempt.filter(|attempt| allocations.has(*attempt));
        let (mut found, mut located) = (BTreeMap::new(), BTreeMap::new());
        for pod in held.iter().filter(|pod| pod.namespace != PLACEHOLDERS) {
            let name = name_of(pod);
            let known = node.named().get(&name);
            let positions = pod.devices.iter().map(|id| find_device(devices, id));
            match known.and_then(|pod| known_attempt(pod.attempt)) {
                Some(attempt) => found.entry(attempt).or_insert_with(Vec::new).extend(positions.flatten()),
                None => {
                    for place in positions {
                        match place {
                            Some(at) => self.foreign[at] = true,
                            // A known pod is counted by its request.
                            None if known.is_some() => continue,
                            None => self.unlocated += 1,
                        }
                        *located.entry(name.clone()).or_insert(0u64) += 1;
                    }
                }
            }
        }
        for (name, pod) in node.named().iter().filter(|(_, pod)| known_attempt(pod.attempt).is_none()) {
            self.unlocated += u64::from(pod.gpus).saturating_sub(located.get(name).copied().unwrap_or(0));
        }
        found
    }

    /// Does the same for devices that claims allocate.
    fn add_claimed_devices(
        &mut self,
        devices: &[Device],
        claimed: &BTreeMap<Box<str>, Option<AttemptId>>,
        allocations: &Allocations,
    ) -> BTreeMap<AttemptId, Vec<usize>> {
        let mut found: BTreeMap<AttemptId, Vec<usize>> = BTreeMap::new();
        for (id, attempt) in claimed {
            let at = devices.iter().position(|device| is_named(device, id));
            match (attempt.filter(|attempt| allocations.has(*attempt)), at) {
                (Some(attempt), Some(at)) => found.entry(attempt).or_default().push(at),
                // Counted on the device that the journal names.
                (Some(_), None) => {}
                (None, Some(at)) => self.foreign[at] = true,
                (None, None) => self.unlocated += 1,
            }
        }
        found
    }

    fn allocate(&mut self, device: usize, milli: u16) {
        if let Some(given) = self.given.get_mut(device) {
            *given = given.saturating_add(milli);
        }
    }

    /// Returns true if this much of a device is available. A device that doesn't exist can't be
    /// moved.
    fn fits(&self, device: usize, milli: u16) -> bool {
        let fits = |given: &u16| given.saturating_add(milli) <= WHOLE_MILLI;
        self.given.get(device).is_none_or(fits) && self.foreign.get(device) != Some(&true)
    }

    /// Returns the usable devices with enough left.
    fn available(&self, devices: &[Device], milli: u16) -> impl Iterator<Item = usize> {
        (0..devices.len()).filter(move |at| !devices[*at].sick && !devices[*at].barred && self.fits(*at, milli))
    }

    /// Returns the fullest device with enough left, preferably one that is not in use.
    fn best_free_device(&self, devices: &[Device], milli: u16) -> Option<usize> {
        let fit = self.available(devices, milli);
        fit.min_by_key(|at| (WHOLE_MILLI.saturating_sub(self.given[*at]), devices[*at].used, *at))
    }
}

/// Returns the devices in use that the journal gives to no attempt, without as many as foreign pods request.
fn busy_without_owner(devices: &[Device], on_node: &[(&AttemptId, &Allocation)], foreign: u64) -> Vec<usize> {
    let shares = on_node.iter().flat_map(|(_, allocation)| &allocation.devices);
    let assigned: BTreeSet<usize> = shares.map(|share| usize::from(share.device)).collect();
    let is_busy = |at: &usize| devices[*at].used && !devices[*at].sick && !assigned.contains(at);
    (0..devices.len()).rev().filter(is_busy).skip(usize::try_from(foreign).unwrap_or(usize::MAX)).collect()
}

/// Returns the attempts whose pods have a device. `None` if the devices of pods are unknown.
pub(super) fn attempts_on_device(
    devices: &[Device],
    device: usize,
    node: &KubernetesNode,
    known_owners: KnownOwners<'_>,
) -> Option<BTreeSet<AttemptId>> {
    match known_owners {
        KnownOwners::ByKubelet(held) => {
            let has = |pod: &&PodDevices| pod.devices.iter().any(|id| find_device(devices, id) == Some(device));
            Some(held.iter().filter(has).filter_map(|pod| node.named().get(&name_of(pod))?.attempt).collect())
        }
        KnownOwners::ByClaims(claimed) => {
            let this = claimed.iter().filter(|(id, _)| is_named(&devices[device], id));
            Some(this.filter_map(|(_, attempt)| *attempt).collect())
        }
        KnownOwners::Unlocated(_) => None,
    }
}

pub(super) fn name_of(pod: &PodDevices) -> PodName {
    PodName { namespace: pod.namespace.as_str().into(), name: pod.pod.as_str().into() }
}

pub(super) fn is_named(device: &Device, uuid: &str) -> bool {
    device.names.as_ref().is_some_and(|names| *names.uuid == *uuid)
}

/// Returns true if a name would find its device. A UUID or an index that finds none is that of an unread device.
pub(super) fn has_known_scheme(devices: &[Device], id: &str) -> bool {
    let is_index = id.split("::").all(|number| number.parse::<u32>().is_ok());
    id.starts_with("GPU-") || id.starts_with("MIG-") || is_index || find_device(devices, id).is_some()
}

/// Finds a device by the name that its plugin uses: its UUID, the UUID of one of its MIG devices,
/// its index, or in GKE its device file. The parts of a device have a suffix.
pub(super) fn find_device(devices: &[Device], id: &str) -> Option<usize> {
    if let Some(of_gke) = id.strip_prefix("nvidia") {
        let minor = of_gke.split('/').next()?.parse().ok()?;
        return devices.iter().position(|device| device.names.as_ref().is_some_and(|names| names.minor == Some(minor)));
    }
    let device = id.split_once("::").map_or(id, |(device, _)| device);
    let is = |names: &DeviceNames| &*names.uuid == device || names.slices.iter().any(|slice| slice == device);
    let named = devices.iter().position(|d| d.names.as_deref().is_some_and(is));
    let number = || device.split(':').next()?.parse::<usize>().ok();
    named.or_else(|| number().filter(|at| *at < devices.len()))
}
