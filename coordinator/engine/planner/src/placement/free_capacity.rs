//! The free capacity of a cluster's nodes. A search looks at classes of equivalent nodes. Allocating
//! capacity moves a node to another class, and can be rolled back.
//!
//! Among equivalent nodes those whose GPUs are measured to be least active are used first, in
//! coarse steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::capacity::Sharing;
use protocol::resources::Resources;

use super::filters::{Occupancy, Present};
use super::free_resources::FreeResources;
pub(crate) use super::node_classes::{AVOIDED, NodeClass, ReservationId, SkuId, failed_mark};
use super::node_classes::{ClassHandle, FAILED, NodeClasses, NodeOrder, failures, reservation};
use super::profiles::ProfileId;
use super::ranking::Rankings;
use crate::pods::Members;

/// Identifies the free capacity of a cluster at one time: it is equal if the generations are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

/// A change that can be rolled back.
#[derive(Debug, Clone, PartialEq, Eq)]
struct UndoEntry {
    row: u32,
    free_before: FreeResources,
    before: Generation,
    after: Generation,
}

/// A node that is added.
pub(crate) struct NewNode {
    pub(crate) sku: SkuId,
    pub(crate) profile: ProfileId,
    /// `None` if it accepts no members.
    pub(crate) free: Option<FreeResources>,
    /// How active its GPUs are, in steps.
    pub(crate) activity: u8,
}

/// The free capacity of a cluster. Nodes are named by their rows in its capacity frame.
#[derive(Debug, Clone, Default)]
pub(crate) struct FreeCapacity {
    skus: Vec<SkuId>,
    profiles: Vec<ProfileId>,
    activity: Vec<u8>,
    free: Vec<FreeResources>,
    /// Reservations and marks; shorter than `free` if the other nodes have none.
    marks: Vec<Option<ReservationId>>,
    classes: NodeClasses,
    rankings: Rankings,
    occupancy: Occupancy,
    undo_log: Vec<UndoEntry>,
    generation: Generation,
    /// The last generation that was given out.
    last_generation: u64,
}

impl PartialEq for FreeCapacity {
    /// Compares what is free and reserved, not how it came about.
    fn eq(&self, other: &Self) -> bool {
        (&self.skus, &self.profiles, &self.activity) == (&other.skus, &other.profiles, &other.activity)
            && (&self.free, &self.classes) == (&other.free, &other.classes)
    }
}

impl FreeCapacity {
    pub(crate) fn new(nodes: impl IntoIterator<Item = NewNode>) -> Self {
        let mut capacity = Self::default();
        for (row, NewNode { sku, profile, free, activity }) in (0u32..).zip(nodes) {
            capacity.skus.push(sku);
            capacity.profiles.push(profile);
            capacity.activity.push(activity);
            let is_open = free.is_some();
            capacity.free.push(free.unwrap_or_default());
            if is_open {
                capacity.insert(row);
            }
        }
        capacity
    }

    /// Makes it a view of the cluster in which only these pods are present.
    pub(super) fn with_only(self, present: Present) -> Self {
        Self { occupancy: Occupancy::new(present), ..self }
    }

    pub(super) fn occupancy(&self) -> &Occupancy {
        &self.occupancy
    }

    /// Returns the classes in packing order, each with its number of nodes.
    pub(crate) fn classes(&self) -> impl Iterator<Item = (&NodeClass, u64)> + '_ {
        self.classes.range(..)
    }

    /// Returns the model of each node, and what is free on it.
    pub(crate) fn by_node(&self) -> impl Iterator<Item = (SkuId, &Resources)> + '_ {
        self.skus.iter().copied().zip(self.free.iter().map(|free| &free.all))
    }

    /// Returns the classes of one model with at least this much free GPU.
    pub(crate) fn of_model(&self, sku: SkuId, gpu_milli: u64) -> impl Iterator<Item = (&NodeClass, u64)> + '_ {
        let least = Resources { gpu_milli, ..Resources::default() };
        let first = NodeClass { sku, profile: 0, free: FreeResources::whole(least, Sharing::Any), mark: None };
        self.classes.range(first..).take_while(move |(class, _)| class.sku == sku)
    }

    /// Returns the number of classes.
    pub(crate) fn len(&self) -> u64 {
        self.classes.len() as u64
    }

    /// Returns the nodes of a class, the least active first.
    pub(crate) fn nodes(&self, class: &NodeClass) -> impl Iterator<Item = u32> + '_ {
        self.classes.nodes(class)
    }

    /// Returns the same for a class of a ranking.
    pub(super) fn nodes_in(&self, class: ClassHandle) -> impl Iterator<Item = u32> {
        self.classes.nodes_in(class.slot)
    }

    /// Returns the first node of a class.
    pub(crate) fn first(&self, class: &NodeClass) -> Option<u32> {
        self.nodes(class).next()
    }

    /// Returns the first node of a class that is not in `excluded`.
    pub(crate) fn first_excluding(&self, class: &NodeClass, excluded: &BTreeMap<u32, u64>) -> Option<u32> {
        self.nodes(class).find(|row| !excluded.contains_key(row))
    }

    /// Returns what is free on a node.
    pub(crate) fn on_node(&self, row: u32) -> &FreeResources {
        &self.free[row as usize]
    }

    /// Returns the rankings, with the classes that they rank.
    pub(super) fn rankings(&mut self) -> (&mut Rankings, &NodeClasses, &Occupancy) {
        (&mut self.rankings, &self.classes, &self.occupancy)
    }

    /// Drops the rankings, because classes are scored differently from now on.
    pub(super) fn forget_rankings(&mut self) {
        self.rankings = Rankings::default();
    }

    /// Replaces what is free on a node, and its activity. `None` stands for a node that accepts no
    /// members. This is not rolled back.
    pub(crate) fn replace(&mut self, row: u32, free: Option<FreeResources>, activity: u8) {
        let (is_open, free) = (free.is_some(), free.unwrap_or_default());
        // Nothing is free on a closed node, so that value alone does not tell whether it was open.
        if free == *self.on_node(row) && free != FreeResources::default() && activity == self.activity[row as usize] {
            return;
        }
        self.remove(row);
        (self.free[row as usize], self.activity[row as usize]) = (free, activity);
        if is_open {
            self.insert(row);
        }
        self.begin_generation();
    }

    pub(crate) fn sku(&self, row: u32) -> SkuId {
        self.skus[row as usize]
    }

    pub(crate) fn profile(&self, row: u32) -> ProfileId {
        self.profiles[row as usize]
    }

    /// Returns how often the current workload failed on a node that it uses all the same.
    pub(crate) fn failures(&self, row: u32) -> ReservationId {
        failures(self.marks.get(row as usize).copied().flatten())
    }

    /// Allocates members on a node. They must fit.
    pub(crate) fn take(&mut self, row: u32, each: &Resources, members: u64) {
        let before = self.free[row as usize].clone();
        debug_assert!(before.members(each) >= members, "more is taken than is free");
        let after = before.after(each, members);
        self.set_with_undo(row, before, after);
    }

    /// Releases members on a node, as far as it is known what they held.
    pub(crate) fn give(&mut self, row: u32, each: &Resources, members: u64) {
        let before = self.free[row as usize].clone();
        let mut after = before.clone();
        after.give(each, members);
        self.set_with_undo(row, before, after);
    }

    /// Allocates members like [`Self::take`], and shows their pods to the filters.
    pub(crate) fn take_for(&mut self, pods: Option<&Arc<Members>>, row: u32, each: &Resources, members: u64) {
        if let Some(pods) = pods {
            self.occupancy.record(self.checkpoint(), pods, row, members.cast_signed());
        }
        self.take(row, each, members);
    }

    /// Releases members like [`Self::give`], and hides their pods from the filters.
    pub(crate) fn give_for(&mut self, pods: Option<&Arc<Members>>, row: u32, each: &Resources, members: u64) {
        if let Some(pods) = pods {
            self.occupancy.record(self.checkpoint(), pods, row, -members.cast_signed());
        }
        self.give(row, each, members);
    }

    /// Sets what is free on a node, because this many members have arrived there, or have left if it is negative.
    pub(crate) fn set_for(&mut self, pods: Option<&Arc<Members>>, row: u32, members: i64, free: FreeResources) {
        if let Some(pods) = pods {
            self.occupancy.record(self.checkpoint(), pods, row, members);
        }
        self.set_with_undo(row, self.on_node(row).clone(), free);
    }

    /// Runs a search that sees only these nodes. It must use no rankings, and roll back what it allocates.
    pub(super) fn within<T>(&mut self, rows: impl IntoIterator<Item = u32>, search: impl FnOnce(&mut Self) -> T) -> T {
        let all = std::mem::take(&mut self.classes);
        for row in rows {
            let (class, order) = (self.class_with(row, self.on_node(row)), self.order(row));
            if all.contains(&class, order) {
                self.classes.insert(class, order);
            }
        }
        let found = search(self);
        self.classes = all;
        found
    }

    /// Returns the nodes of a node's class, the least active first.
    pub(super) fn equivalents(&self, row: u32) -> impl Iterator<Item = u32> {
        self.classes.nodes(&self.class_with(row, self.on_node(row)))
    }

    /// Returns a copy for searches that need no rankings.
    pub(crate) fn unranked_copy(&mut self) -> Self {
        let rankings = std::mem::take(&mut self.rankings);
        let copy = self.clone();
        self.rankings = rankings;
        copy
    }

    fn set_with_undo(&mut self, row: u32, free_before: FreeResources, after: FreeResources) {
        let before = self.generation;
        self.set(row, after);
        self.undo_log.push(UndoEntry { row, free_before, before, after: self.generation });
    }

    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    fn begin_generation(&mut self) {
        self.last_generation += 1;
        self.generation = Generation(self.last_generation);
    }

    /// Returns a checkpoint to which changes can be rolled back.
    pub(crate) fn checkpoint(&self) -> usize {
        self.undo_log.len()
    }

    /// Rolls back every change since the checkpoint.
    pub(crate) fn roll_back_to(&mut self, checkpoint: usize) {
        self.occupancy.roll_back_to(checkpoint);
        while self.undo_log.len() > checkpoint {
            let Some(entry) = self.undo_log.pop() else { return };
            let is_last_change = self.generation == entry.after;
            self.set(entry.row, entry.free_before);
            if is_last_change {
                self.generation = entry.before;
            }
        }
    }

    /// Makes all changes so far permanent, and returns the rows that they concern.
    pub(crate) fn commit(&mut self) -> Vec<u32> {
        // The next plan finds these pods in the state.
        self.occupancy.roll_back_to(0);
        self.undo_log.drain(..).map(|entry| entry.row).collect()
    }

    /// Removes all reservations and marks.
    pub(crate) fn clear_marks(&mut self) {
        for row in (0u32..).take(self.marks.len()) {
            if self.mark_of(row).is_some() {
                self.reserve_for(row, None);
            }
        }
        self.marks.clear();
    }

    /// Returns the reservations and marks by row; none if no node has any.
    pub(crate) fn marks(&self) -> &[Option<ReservationId>] {
        &self.marks
    }

    /// Replaces all reservations and marks. Nodes whose mark stays keep their class and its rank.
    pub(crate) fn set_marks(&mut self, marks: &[Option<ReservationId>]) {
        if marks.is_empty() {
            self.clear_marks();
        }
        for (row, mark) in (0u32..).zip(marks) {
            if self.mark_of(row) != *mark {
                self.reserve_for(row, *mark);
            }
        }
    }

    /// Returns the reservation of a node, or [`AVOIDED`].
    pub(crate) fn reserved_for(&self, row: u32) -> Option<ReservationId> {
        reservation(self.mark_of(row))
    }

    fn mark_of(&self, row: u32) -> Option<ReservationId> {
        self.marks.get(row as usize).copied().flatten()
    }

    /// Removes the mark that a node got while a workload was being placed, and restores its
    /// reservation. A node that was reserved since stays so.
    pub(crate) fn unmark(&mut self, row: u32, before: Option<ReservationId>) {
        if self.mark_of(row).is_some_and(|mark| mark >= FAILED) {
            self.reserve_for(row, before);
        }
    }

    /// Reserves a node, or ends its reservation. This is not rolled back.
    pub(crate) fn reserve_for(&mut self, row: u32, reservation: Option<ReservationId>) {
        let was_there = self.remove(row);
        self.marks.resize(self.free.len(), None);
        self.marks[row as usize] = reservation;
        self.begin_generation();
        if was_there {
            self.insert(row);
        }
    }

    fn order(&self, row: u32) -> NodeOrder {
        NodeOrder::new(self.activity[row as usize], row)
    }

    /// Returns the class in which a node would be with this free on it.
    fn class_with(&self, row: u32, free: &FreeResources) -> NodeClass {
        NodeClass { sku: self.sku(row), profile: self.profile(row), free: free.clone(), mark: self.mark_of(row) }
    }

    /// Inserts a node into its class.
    fn insert(&mut self, row: u32) {
        let (class, order) = (self.class_with(row, self.on_node(row)), self.order(row));
        self.classes.insert(class, order);
    }

    /// Removes a node from its class. Returns false if it was in none.
    fn remove(&mut self, row: u32) -> bool {
        let (class, order) = (self.class_with(row, self.on_node(row)), self.order(row));
        self.classes.remove(class, order)
    }

    fn set(&mut self, row: u32, free: FreeResources) {
        self.remove(row);
        self.free[row as usize] = free;
        self.insert(row);
        self.begin_generation();
    }
}
