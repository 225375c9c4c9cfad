//! Classes of equivalent nodes: those of one model and profile with the same free devices, shares, cpu
//! and memory. A class exists as long as it has nodes. The latest new classes are listed, so that a
//! ranking only has to score those.

use std::cmp::Ordering;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeBounds;

use protocol::resources::Resources;

use super::free_resources::FreeResources;
use super::profiles::ProfileId;

/// A GPU model, as an index of the cluster's sorted models; `None` for nodes without GPUs.
pub(crate) type SkuId = Option<u16>;

/// A reservation, as the index of its pool; or one of the marks below while a workload is being
/// placed.
pub(crate) type ReservationId = u16;
/// A node where the current workload failed `n` times has the mark `FAILED + n`: it is not
/// reserved, and used last. No reservation has such a high number.
pub(super) const FAILED: ReservationId = 1 << 15;
/// The mark of a node that is not used.
pub(crate) const AVOIDED: ReservationId = ReservationId::MAX;

/// Returns the mark of a node that is used after those with fewer failures.
pub(crate) fn failed_mark(failures: u32) -> ReservationId {
    FAILED + ReservationId::try_from(failures.min(1000)).unwrap_or(0)
}

/// Returns the reservation that a mark means, or [`AVOIDED`].
pub(super) fn reservation(mark: Option<ReservationId>) -> Option<ReservationId> {
    mark.filter(|mark| *mark < FAILED || *mark == AVOIDED)
}

/// Returns the number of failures that a mark means.
pub(super) fn failures(mark: Option<ReservationId>) -> ReservationId {
    mark.map_or(0, |mark| mark.saturating_sub(FAILED))
}

/// A class of equivalent nodes. The order is the packing order: nodes without GPUs first, then the
/// fullest that suffice. Allocating capacity moves a node to a smaller class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeClass {
    pub(crate) sku: SkuId,
    pub(crate) profile: ProfileId,
    pub(super) free: FreeResources,
    pub(super) mark: Option<ReservationId>,
}

impl Ord for NodeClass {
    fn cmp(&self, other: &Self) -> Ordering {
        let amounts =
            |class: &Self| (class.sku, class.free.all.gpu_milli, class.free.all.cpu_milli, class.free.all.memory_mib);
        let rest =
            |class: &Self| (class.profile, class.free.sharing, class.free.beside_faults, class.mark, class.free.pods);
        let shares = || self.free.shares.cmp(&other.free.shares);
        amounts(self).cmp(&amounts(other)).then_with(shares).then_with(|| rest(self).cmp(&rest(other)))
    }
}

impl PartialOrd for NodeClass {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl NodeClass {
    /// Returns the reservation of its nodes, or [`AVOIDED`].
    pub(crate) fn reserved_for(&self) -> Option<ReservationId> {
        reservation(self.mark)
    }

    /// Returns how often the current workload failed on its nodes: the more often, the later they
    /// are used.
    pub(crate) fn failures(&self) -> ReservationId {
        failures(self.mark)
    }

    /// Returns what is free on each of its nodes.
    pub(crate) fn free(&self) -> &FreeResources {
        &self.free
    }

    /// Returns how many members of this size fit on each of its nodes.
    pub(crate) fn members(&self, each: &Resources) -> u64 {
        self.free.members(each)
    }
}

/// The order of a node in its class, the least active first. It has four bytes, because there are
/// as many as nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeOrder(u32);

impl NodeOrder {
    /// More than enough for the nodes of a cluster (`protocol::capacity::MAX_NODES`).
    const ROW_BITS: u32 = 28;

    pub(super) fn new(activity: u8, row: u32) -> Self {
        debug_assert!(row >> Self::ROW_BITS == 0, "a cluster has no {row} nodes");
        Self(u32::from(activity) << Self::ROW_BITS | row)
    }

    fn row(self) -> u32 {
        self.0 & ((1 << Self::ROW_BITS) - 1)
    }
}

/// Refers to a class until its last node leaves it. If the class appears again, it has another handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClassHandle {
    pub(super) slot: usize,
    /// The number of classes that were created before it.
    serial: u64,
}

/// A class with its nodes. It is vacant if there are none.
#[derive(Debug, Clone)]
struct Slot {
    class: NodeClass,
    nodes: BTreeSet<NodeOrder>,
}

/// The serial number of a slot without a class.
const VACANT: u64 = u64::MAX;

/// The classes of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeClasses {
    in_order: BTreeMap<NodeClass, usize>,
    slots: Vec<Slot>,
    /// The serial number of the class in each slot, or [`VACANT`]. Most handles that a search checks are outdated, and
    /// this list stays in the CPU's cache.
    serials: Vec<u64>,
    vacant: Vec<usize>,
    /// The slots of the latest classes, the oldest first.
    latest: VecDeque<usize>,
    created: u64,
}

impl PartialEq for NodeClasses {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |class: &NodeClass| self.nodes(class).eq(other.nodes(class));
        self.len() == other.len() && self.in_order.keys().all(is_same)
    }
}

impl NodeClasses {
    pub(super) fn len(&self) -> usize {
        self.in_order.len()
    }

    /// Returns classes in packing order, each with its number of nodes.
    pub(super) fn range(&self, range: impl RangeBounds<NodeClass>) -> impl Iterator<Item = (&NodeClass, u64)> {
        self.in_order.range(range).map(|(class, slot)| (class, self.slots[*slot].nodes.len() as u64))
    }

    /// Returns the most free GPU on any node of a model, in thousandths.
    pub(super) fn most_free_gpu(&self, model: u16) -> u64 {
        let all = Resources { gpu_milli: u64::MAX, ..Resources::ZERO };
        let free = FreeResources { all, ..FreeResources::default() };
        let last = self.in_order.range(..NodeClass { sku: Some(model), profile: 0, free, mark: None }).next_back();
        last.filter(|(class, _)| class.sku == Some(model)).map_or(0, |(class, _)| class.free.all.gpu_milli)
    }

    /// Returns the rows of a class's nodes, the least active first.
    pub(super) fn nodes(&self, class: &NodeClass) -> impl Iterator<Item = u32> + use<'_> {
        self.in_order.get(class).into_iter().flat_map(|slot| self.nodes_in(*slot))
    }

    /// Returns the same for the class in a slot.
    pub(super) fn nodes_in(&self, slot: usize) -> impl ExactSizeIterator<Item = u32> {
        self.slots[slot].nodes.iter().map(|node| node.row())
    }

    pub(super) fn contains(&self, class: &NodeClass, node: NodeOrder) -> bool {
        self.in_order.get(class).is_some_and(|slot| self.slots[*slot].nodes.contains(&node))
    }

    /// Returns a class if it still exists.
    pub(super) fn get(&self, handle: ClassHandle) -> Option<&NodeClass> {
        (self.serials[handle.slot] == handle.serial).then(|| &self.slots[handle.slot].class)
    }

    /// Returns all classes, in no particular order.
    pub(super) fn all(&self) -> impl Iterator<Item = (ClassHandle, &NodeClass)> {
        let used = self.serials.iter().zip(&self.slots).enumerate().filter(|(_, (serial, _))| **serial != VACANT);
        used.map(|(slot, (&serial, used))| (ClassHandle { slot, serial }, &used.class))
    }

    /// Returns how many classes were ever created.
    pub(super) fn created(&self) -> u64 {
        self.created
    }

    /// Returns the classes that appeared after [`Self::created`] had this value, and still exist.
    /// Returns `None` if that is too long ago.
    pub(super) fn since(&self, created: u64) -> Option<impl Iterator<Item = (ClassHandle, &NodeClass)>> {
        let first = self.latest.len().checked_sub(usize::try_from(self.created - created).ok()?)?;
        let handles = self.latest.range(first..).zip(created..).map(|(&slot, serial)| ClassHandle { slot, serial });
        Some(handles.filter_map(|handle| Some((handle, self.get(handle)?))))
    }

    pub(super) fn insert(&mut self, class: NodeClass, node: NodeOrder) {
        let entry = match self.in_order.entry(class) {
            Entry::Occupied(known) => {
                self.slots[*known.get()].nodes.insert(node);
                return;
            }
            Entry::Vacant(entry) => entry,
        };
        let new = Slot { class: entry.key().clone(), nodes: BTreeSet::from([node]) };
        let slot = *entry.insert(self.vacant.pop().unwrap_or(self.slots.len()));
        match self.slots.get_mut(slot) {
            Some(vacant) => *vacant = new,
            None => self.slots.push(new),
        }
        self.serials.resize(self.slots.len(), VACANT);
        self.serials[slot] = self.created;
        self.created += 1;
        self.latest.push_back(slot);
        // Reading a longer list would be slower than scoring all classes.
        if self.latest.len() > 2 * self.slots.len() {
            self.latest.pop_front();
        }
    }

    /// Removes a node from its class. Returns false if it was not there.
    pub(super) fn remove(&mut self, class: NodeClass, node: NodeOrder) -> bool {
        let Entry::Occupied(entry) = self.in_order.entry(class) else { return false };
        let nodes = &mut self.slots[*entry.get()].nodes;
        let was_there = nodes.remove(&node);
        if nodes.is_empty() {
            self.serials[*entry.get()] = VACANT;
            self.vacant.push(entry.remove());
        }
        was_there
    }
}
