//! The exact search for a gang of several groups: every way to place all groups but the most
//! numerous one is tried, and that one is counted.
//!
//! The answer is exact as long as the searched groups have at most [`MAX_SEARCHED`] members, the
//! search stays within its
//! [`SEARCH_BUDGET`], and only one group needs shares of a GPU. For a Ray head or a Spark driver beside any number of workers of
//! one model that is true for up to 900 classes.

use protocol::workload::Spread;

use super::fit::{BestFit, GroupAssignment, GroupShape, NodeFilter, fitting_members, place_group, usable_classes};
use super::free_capacity::{FreeCapacity, NodeClass, SkuId};

/// How many classes the searches for one gang in one cluster may look at.
pub(super) const SEARCH_BUDGET: u64 = 1_000_000;
/// The most members that are placed one by one: each is one level of recursion.
pub(super) const MAX_SEARCHED: u64 = 512;

pub(super) struct ExactSearch<'a> {
    capacity: &'a mut FreeCapacity,
    allowed: &'a dyn NodeFilter,
    gang: &'a [GroupShape],
    /// The groups, the most numerous last.
    order: Vec<usize>,
    budget: &'a mut u64,
    assignments: Vec<GroupAssignment>,
}

impl<'a> ExactSearch<'a> {
    pub(super) fn new(
        capacity: &'a mut FreeCapacity,
        allowed: &'a dyn NodeFilter,
        gang: &'a [GroupShape],
        models: &[SkuId],
        budget: &'a mut u64,
    ) -> Self {
        let assignments = models.iter().map(|sku| GroupAssignment::on(*sku)).collect();
        let mut order: Vec<usize> = (0..gang.len()).collect();
        order.sort_by_key(|&group| (gang[group].count, group));
        Self { capacity, allowed, gang, order, budget, assignments }
    }

    /// Returns the assignments of the gang if it fits. Free capacity is restored afterwards.
    pub(super) fn run(mut self) -> Option<Vec<GroupAssignment>> {
        let checkpoint = self.capacity.checkpoint();
        let found = self.place_from(0);
        self.capacity.roll_back_to(checkpoint);
        found.then_some(self.assignments)
    }

    /// Pays for one look at every class. Returns false once the budget is used up.
    fn pay(&mut self) -> bool {
        *self.budget = self.budget.saturating_sub(self.capacity.len());
        *self.budget > 0
    }

    /// Places the groups from this one on in the search order.
    fn place_from(&mut self, depth: usize) -> bool {
        let index = self.order[depth];
        if depth + 1 < self.order.len() {
            return self.place_members(depth, self.gang[index].count, None);
        }
        let group = &self.gang[index];
        if !self.pay() {
            return false;
        }
        if fitting_members(self.capacity, self.allowed, group, self.assignments[index].sku) < group.count {
            return false;
        }
        place_group(self.capacity, self.allowed, group, &mut self.assignments[index], &BestFit).0 == group.count
    }

    /// Places the remaining members of a group one by one, and then the other groups.
    ///
    /// Members of a group are equal, so they are placed in descending order of the classes that
    /// they use. Every placement has such an order, because allocating capacity makes a node's
    /// class smaller.
    fn place_members(&mut self, depth: usize, left: u64, below: Option<NodeClass>) -> bool {
        if left == 0 {
            return self.place_from(depth + 1);
        }
        if !self.pay() {
            return false;
        }
        let index = self.order[depth];
        let (each, sku) = (self.gang[index].each, self.assignments[index].sku);
        let is_below = |class: &NodeClass| below.as_ref().is_none_or(|below| class <= below);
        let classes: Vec<NodeClass> = usable_classes(self.capacity, self.allowed, &each, sku)
            .filter(|(class, _)| is_below(class) && self.gang[index].members(class) > 0)
            .map(|(class, _)| class.clone())
            .collect();
        for class in classes {
            if *self.budget == 0 {
                return false;
            }
            let checkpoint = self.capacity.checkpoint();
            let row = match self.gang[index].spread {
                Spread::None => self.capacity.first(&class),
                Spread::Nodes => self.capacity.first_excluding(&class, &self.assignments[index].nodes),
            };
            let Some(row) = row else { continue };
            self.capacity.take(row, &each, 1);
            *self.assignments[index].nodes.entry(row).or_default() += 1;
            if self.place_members(depth, left - 1, Some(class)) {
                return true;
            }
            self.capacity.roll_back_to(checkpoint);
            if let Some(members) = self.assignments[index].nodes.get_mut(&row) {
                *members -= 1;
                if *members == 0 {
                    self.assignments[index].nodes.remove(&row);
                }
            }
        }
        false
    }
}
