//! Free resources of one node, device by device: a share of a GPU is on one device, and whole
//! devices are exclusive.
//!
//! Which device a share gets follows from a rule: the fullest one that still holds it. So a binding
//! need not name devices. Whoever counts it, this plan, the next one or the agent, finds the same
//! devices. If devices are divided into equal parts, a share takes one part, however small it is.

use protocol::capacity::{ANY_PODS, Sharing};
use protocol::resources::Resources;
use smallvec::SmallVec;

use crate::capacity::NodeCapacity;

/// One device, in thousandths.
pub(crate) const DEVICE: u64 = 1000;

/// The free parts of partly allocated devices, in thousandths. Nodes with up to eight of them need
/// no heap memory for this.
pub(crate) type Shares = SmallVec<[u16; 8]>;

/// The number of pods that can be added to a node. Each member is one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PodSlots(u16);

impl Default for PodSlots {
    fn default() -> Self {
        Self(ANY_PODS)
    }
}

impl PodSlots {
    #[inline]
    fn free(self) -> u64 {
        if self.0 == ANY_PODS { u64::MAX } else { self.0.into() }
    }

    /// Sets the number to the result of `change`, unless there is no limit.
    fn update(&mut self, change: impl FnOnce(u64) -> u64) {
        if self.0 != ANY_PODS {
            self.0 = change(self.0.into()).min(u64::from(ANY_PODS - 1)) as u16;
        }
    }
}

/// The free resources of one node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FreeResources {
    /// All of it. `gpu_milli` has the free devices and what is left of shared ones.
    pub(crate) all: Resources,
    /// The free part of each partly allocated device, in ascending order; never 0.
    pub(crate) shares: Shares,
    /// How the devices may be shared.
    pub(crate) sharing: Sharing,
    /// Whether other devices of the node are sick or ghosts: what breaks one often breaks its
    /// neighbours.
    pub(crate) beside_faults: bool,
    pub(crate) pods: PodSlots,
}

/// Free resources with borrowed shares: they need not be copied to look at them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FreeView<'f> {
    pub(crate) all: Resources,
    pub(crate) shares: &'f [u16],
    pub(crate) sharing: Sharing,
}

impl Clone for FreeResources {
    /// Copies the shares as memory and not one by one: every look at a node starts with a copy.
    fn clone(&self) -> Self {
        Self { shares: Shares::from_slice(&self.shares), ..*self }
    }
}

impl FreeResources {
    /// Returns these resources on a node whose devices are all unshared and healthy.
    pub(crate) fn whole(all: Resources, sharing: Sharing) -> Self {
        Self { all, shares: Shares::new(), sharing, beside_faults: false, pods: PodSlots::default() }
    }

    /// Returns what would be free on a node if it were empty and healthy.
    pub(crate) fn of_empty(node: &NodeCapacity) -> Self {
        Self { pods: PodSlots(node.max_pods), ..Self::whole(node.total, node.sharing) }
    }

    /// Returns what a frame says is free on a node.
    pub(crate) fn of(node: &NodeCapacity) -> Self {
        let mut shares = Shares::from_slice(&node.shares);
        shares.sort_unstable();
        Self {
            all: node.free,
            shares,
            sharing: node.sharing,
            beside_faults: node.ghosts > 0 || node.sick > 0,
            pods: PodSlots(node.free_pods),
        }
    }

    /// Returns what is free on a node once no attempt runs on it, without its ghosts, sick and
    /// foreign devices.
    pub(crate) fn after_attempts(node: &NodeCapacity) -> Self {
        let unusable = (u64::from(node.ghosts) + u64::from(node.sick) + u64::from(node.foreign)) * DEVICE;
        let left = Resources { gpu_milli: node.total.gpu_milli.saturating_sub(unusable), ..node.total };
        Self { all: left, ..Self::of_empty(node) }
    }

    #[inline]
    pub(crate) fn view(&self) -> FreeView<'_> {
        FreeView { all: self.all, shares: &self.shares, sharing: self.sharing }
    }

    /// Returns what a member of this size takes here, or `None` if devices can't be shared like
    /// that.
    #[inline]
    fn taken_by(&self, each: &Resources) -> Option<Resources> {
        Some(Resources { gpu_milli: self.sharing.takes(each.gpu_milli)?, ..*each })
    }

    /// Returns the number of devices that are completely free.
    #[inline]
    pub(crate) fn devices(&self) -> u64 {
        let shared: u64 = self.shares.iter().map(|s| u64::from(*s)).sum();
        self.all.gpu_milli.saturating_sub(shared) / DEVICE
    }

    /// Returns how many members of this size fit.
    pub(crate) fn members(&self, each: &Resources) -> u64 {
        let Some(each) = self.taken_by(each).filter(|each| each.fits_in(&self.all)) else { return 0 };
        let ratio = |have: u64, need: u64| have.checked_div(need).unwrap_or(u64::MAX);
        let others = ratio(self.all.cpu_milli, each.cpu_milli).min(ratio(self.all.memory_mib, each.memory_mib));
        others.min(self.pods.free()).min(match each.gpu_milli {
            0 => u64::MAX,
            share if share < DEVICE => {
                let shared: u64 = self.shares.iter().map(|s| u64::from(*s) / share).sum();
                shared + self.devices() * self.sharing.on_a_device(share)
            }
            whole => self.devices() / whole.div_ceil(DEVICE),
        })
    }

    /// Returns whether one member of this size fits.
    #[inline]
    pub(crate) fn holds(&self, each: &Resources) -> bool {
        let Some(each) = self.taken_by(each).filter(|each| each.fits_in(&self.all) && self.pods.free() > 0) else {
            return false;
        };
        match each.gpu_milli {
            0 => true,
            share if share < DEVICE => {
                self.shares.last().is_some_and(|left| u64::from(*left) >= share) || self.devices() > 0
            }
            whole => self.devices() >= whole.div_ceil(DEVICE),
        }
    }

    /// Allocates one member, which must fit.
    pub(crate) fn take(&mut self, each: &Resources) {
        debug_assert!(self.members(each) > 0, "more is taken than is free");
        self.pods.update(|free| free.saturating_sub(1));
        let each = &self.taken_by(each).unwrap_or(*each);
        let gpus = if each.gpu_milli > DEVICE { each.gpus() * DEVICE } else { each.gpu_milli };
        self.all = self.all.saturating_sub(&Resources { gpu_milli: gpus, ..*each });
        let Some(share) = u16::try_from(each.gpu_milli).ok().filter(|s| *s > 0 && u64::from(*s) < DEVICE) else {
            return;
        };
        let fullest = self.shares.partition_point(|left| *left < share);
        let left = match fullest < self.shares.len() {
            true => self.shares.remove(fullest) - share,
            false => {
                let left = self.sharing.left_after_first(share);
                // Parts need not add up to a whole device.
                let lost = DEVICE.saturating_sub(u64::from(share) + u64::from(left));
                self.all.gpu_milli = self.all.gpu_milli.saturating_sub(lost);
                left
            }
        };
        if left > 0 {
            let index = self.shares.partition_point(|other| *other < left);
            self.shares.insert(index, left);
        }
    }

    /// Releases members. On which device a share was is unknown, so shares release cpu and memory
    /// alone: no device is called free that may not be.
    pub(crate) fn give(&mut self, each: &Resources, members: u64) {
        let gpus = if each.gpu_milli < DEVICE { 0 } else { each.gpus() * DEVICE };
        self.pods.update(|free| free.saturating_add(members));
        self.all += Resources { gpu_milli: gpus, ..*each }.times(members);
    }

    /// Returns what is free after allocating several members, which must fit.
    pub(crate) fn after(&self, each: &Resources, members: u64) -> Self {
        let mut after = self.clone();
        after.take_all(each, members);
        after
    }

    /// Allocates several members, which must fit.
    pub(crate) fn take_all(&mut self, each: &Resources, members: u64) {
        if (1..DEVICE).contains(&each.gpu_milli) {
            (0..members).for_each(|_| self.take(each));
        } else if members > 0 {
            self.pods.update(|free| free.saturating_sub(members));
            let gpus = each.gpus() * DEVICE;
            self.all = self.all.saturating_sub(&Resources { gpu_milli: gpus, ..*each }.times(members));
        }
    }

    /// Removes what is free of the needs of several members, and returns it. Members with shares get all partly
    /// allocated devices, since it is open which of them they will use.
    pub(crate) fn withhold(&mut self, each: &Resources, members: u64) -> Self {
        let wanted = each.times(members);
        let (devices, shares) = match self.sharing.takes(each.gpu_milli) {
            Some(share @ 1..DEVICE) => (members.div_ceil(self.sharing.on_a_device(share)), self.shares.clone()),
            _ => (each.gpus().saturating_mul(members), Shares::new()),
        };
        let all = Resources {
            cpu_milli: wanted.cpu_milli.min(self.all.cpu_milli),
            memory_mib: wanted.memory_mib.min(self.all.memory_mib),
            gpu_milli: devices.min(self.devices()) * DEVICE + shares.iter().copied().map(u64::from).sum::<u64>(),
        };
        let mut pods = self.pods;
        pods.update(|free| free.min(members));
        self.pods.update(|free| free.saturating_sub(members));
        self.all = self.all.saturating_sub(&all);
        self.shares.truncate(self.shares.len() - shares.len());
        Self { all, shares, pods, ..*self }
    }

    /// Adds what [`Self::withhold`] has removed.
    pub(crate) fn put_back(&mut self, withheld: &Self) {
        self.all += withheld.all;
        self.pods.update(|free| free.saturating_add(withheld.pods.free()));
        self.shares.extend_from_slice(&withheld.shares);
        self.shares.sort_unstable();
    }

    /// Releases members, but frees no more than `most` in all: the frame may show them as free already. Each share
    /// counts as the free part of another device.
    pub(crate) fn give_up_to(&mut self, each: &Resources, members: u64, most: &Resources) {
        let gap = most.saturating_sub(&self.all);
        let all = each.times(members);
        self.pods.update(|free| free.saturating_add(members));
        self.all.cpu_milli += all.cpu_milli.min(gap.cpu_milli);
        self.all.memory_mib += all.memory_mib.min(gap.memory_mib);
        if let Some(share @ 1..DEVICE) = self.sharing.takes(each.gpu_milli) {
            let shares = members.min(gap.gpu_milli / share);
            self.all.gpu_milli += shares * share;
            self.shares.extend((0..shares).map(|_| share as u16));
            self.shares.sort_unstable();
        } else {
            self.all.gpu_milli += each.gpus().saturating_mul(members).min(gap.gpu_milli / DEVICE) * DEVICE;
        }
    }

    /// Allocates several members that may need more than is free.
    pub(crate) fn take_at_most(&mut self, each: &Resources, members: u64) {
        let fitting = self.members(each).min(members);
        self.take_all(each, fitting);
        if fitting < members {
            self.pods.update(|free| free.saturating_sub(members - fitting));
            let more = each.times(members - fitting);
            self.all.cpu_milli = self.all.cpu_milli.saturating_sub(more.cpu_milli);
            self.all.memory_mib = self.all.memory_mib.saturating_sub(more.memory_mib);
            if more.gpu_milli > 0 {
                // Which devices they took is unknown, so none of the shared ones is allocated
                // again.
                let devices = self.devices().saturating_mul(DEVICE);
                self.all.gpu_milli = devices.saturating_sub(more.gpu_milli.next_multiple_of(DEVICE));
                self.shares.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free(gpu_milli: u64, shares: &[u16]) -> FreeResources {
        let all = Resources { cpu_milli: 64_000, memory_mib: 64_000, gpu_milli };
        FreeResources { all, shares: shares.into(), ..FreeResources::default() }
    }

    fn share(gpu_milli: u64) -> Resources {
        Resources { cpu_milli: 1, memory_mib: 1, gpu_milli }
    }

    #[test]
    fn share_takes_fullest_device_that_fits() {
        let mut node = free(2 * 1000 + 300 + 600, &[300, 600]);
        node.take(&share(300));
        assert_eq!((node.shares.as_slice(), node.devices()), (&[600][..], 2));
        node.take(&share(500));
        assert_eq!((node.shares.as_slice(), node.devices()), (&[100][..], 2));
        node.take(&share(500));
        assert_eq!((node.shares.as_slice(), node.devices()), (&[100, 500][..], 1));
        assert_eq!(node.all.gpu_milli, 1600);
    }

    #[test]
    fn sharing_mode_determines_allocation_size() {
        let mut node = FreeResources { sharing: Sharing::Parts(3), ..free(2000, &[]) };
        assert_eq!([1, 333, 334, 1000].map(|milli| node.members(&share(milli))), [6, 6, 0, 0]);
        node.take(&share(100));
        assert_eq!((node.shares.as_slice(), node.devices(), node.all.gpu_milli), (&[666][..], 1, 1666));
        assert_eq!(node.members(&share(10)), 5, "a part, however little is asked for");
        node.take_all(&share(333), 3);
        assert_eq!((node.shares.as_slice(), node.devices(), node.all.gpu_milli), (&[666][..], 0, 666));
        node.take_all(&share(200), 2);
        assert_eq!((node.shares.as_slice(), node.all.gpu_milli), (&[][..], 0));
        let node = FreeResources { sharing: Sharing::Whole, ..free(2000, &[]) };
        assert_eq!([0, 1, 999, 1000, 2000].map(|milli| node.members(&share(milli))), [64_000, 0, 0, 2, 1]);
    }

    #[test]
    fn holds_agrees_with_member_count() {
        for sharing in [Sharing::Any, Sharing::Whole, Sharing::Parts(3)] {
            for (gpu_milli, shares) in [(0, &[][..]), (333, &[333]), (1000, &[400, 600]), (1000, &[]), (2300, &[300])] {
                let node = FreeResources { sharing, ..free(gpu_milli, shares) };
                for milli in [0, 1, 300, 333, 334, 600, 999, 1000, 1500, 2000, 3000] {
                    let cores = Resources { cpu_milli: 64_001, ..share(milli) };
                    assert_eq!(node.holds(&share(milli)), node.members(&share(milli)) > 0, "{milli} of {node:?}");
                    assert!(!node.holds(&cores), "{milli} of {node:?}");
                }
            }
        }
    }

    #[test]
    fn member_never_spans_device_remainders() {
        let node = free(1000, &[400, 600]);
        assert_eq!(node.members(&share(1000)), 0);
        assert_eq!(node.members(&share(700)), 0);
        assert_eq!(node.members(&share(200)), 5);
        assert_eq!(free(3000, &[]).members(&share(2000)), 1);
        assert_eq!(free(3000, &[]).members(&share(400)), 6);
    }
}
