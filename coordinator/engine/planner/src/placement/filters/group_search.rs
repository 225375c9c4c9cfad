//! Assigns the members of one group with filters. It takes nodes in the same order as a group without any.

use std::collections::{BTreeMap, VecDeque};

use super::GroupFilters;
use super::cause::Cause;
use super::occupancy::Occupancy;
use super::tally::Tally;
use crate::placement::assignment::classes_by_rank;
use crate::placement::exclusions::{shortened, with_others};
use crate::placement::fit::{GroupShape, NodeFilter, Scorer};
use crate::placement::free_capacity::{FreeCapacity, NodeClass, SkuId};
use crate::placement::node_classes::NodeClasses;
use crate::state::reasons::ExcludedNodes;

/// The number of members by row.
pub(super) type Rows = BTreeMap<u32, u64>;

/// A group with its filters and its model.
#[derive(Clone, Copy)]
pub(super) struct Group<'g> {
    pub(super) shape: &'g GroupShape,
    pub(super) filters: &'g GroupFilters,
    pub(super) sku: SkuId,
}

/// Assigns as many members as fit on nodes of one model. Nothing is allocated.
pub(crate) fn assign(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    (shape, filters): (&GroupShape, &GroupFilters),
    sku: SkuId,
    scorer: &dyn Scorer,
) -> Rows {
    let group = Group { shape, filters, sku };
    // The kept ranking spares most groups a look at every class.
    if scorer.is_ranked() && !filters.spans_nodes() {
        let (rankings, classes, occupancy) = capacity.rankings();
        let admitting = Admitting { group, allowed, classes, occupancy };
        let best = rankings.best(classes, &shape.on_model(sku), &admitting, scorer);
        let rows = group.fill(capacity, best.iter().flat_map(|handle| capacity.nodes_in(*handle)));
        if best.is_empty() || group.is_complete(&rows) {
            return rows;
        }
    }
    group.fill(capacity, group.candidates(capacity, allowed, scorer))
}

/// Allows the classes that have a node for a member.
struct Admitting<'a> {
    group: Group<'a>,
    allowed: &'a dyn NodeFilter,
    classes: &'a NodeClasses,
    occupancy: &'a Occupancy,
}

impl NodeFilter for Admitting<'_> {
    fn allows(&self, class: &NodeClass) -> bool {
        let admits = |row| self.group.filters.room(row, class.free(), &self.group.shape.each, self.occupancy).is_ok();
        self.allowed.allows(class) && self.classes.nodes(class).any(admits)
    }
}

impl<'g> Group<'g> {
    pub(super) fn is_complete(self, rows: &Rows) -> bool {
        rows.values().sum::<u64>() == self.shape.count
    }

    /// Returns the nodes whose classes hold a member, the best first.
    pub(super) fn candidates(
        self,
        capacity: &'g FreeCapacity,
        allowed: &'g dyn NodeFilter,
        scorer: &dyn Scorer,
    ) -> impl Iterator<Item = u32> {
        classes_by_rank(capacity, allowed, self.shape, self.sku, scorer).flat_map(|class| capacity.nodes(class))
    }

    /// Returns how many members fit on a node, without regard to domain rules.
    pub(super) fn room(self, capacity: &FreeCapacity, row: u32) -> u64 {
        let free = capacity.on_node(row);
        let by_filters = self.filters.room(row, free, &self.shape.each, capacity.occupancy()).unwrap_or(0);
        self.shape.spread.most(free.members(&self.shape.each)).min(by_filters)
    }

    /// Assigns as many members as fit on these nodes. If they stay together, they get the first domain that holds
    /// them all, or else the one that holds most.
    pub(super) fn fill(self, capacity: &FreeCapacity, candidates: impl Iterator<Item = u32>) -> Rows {
        let mut tally = Tally::new(self.filters, capacity.occupancy());
        let undecided = tally.undecided();
        if undecided.is_empty() || self.shape.count == 1 {
            return self.fill_in_order(capacity, &mut tally, candidates);
        }
        let mut indices = BTreeMap::new();
        let mut domains: Vec<Vec<u32>> = vec![];
        for row in candidates {
            let key: Vec<_> = undecided.iter().map(|rule| rule.domains.of(row)).collect();
            let index = *indices.entry(key).or_insert(domains.len());
            domains.resize(indices.len(), vec![]);
            domains[index].push(row);
        }
        let mut best = Rows::new();
        for domain in domains {
            let rows = self.fill_in_order(capacity, &mut tally, domain.into_iter());
            if self.is_complete(&rows) {
                return rows;
            }
            rows.iter().for_each(|(row, members)| tally.add(*row, -members.cast_signed()));
            best = std::cmp::max_by_key(rows, best, |rows| rows.values().sum::<u64>());
        }
        best
    }

    /// Gives each member the first node that admits it, as the scheduler would if it preferred them in this order.
    fn fill_in_order(
        self,
        capacity: &FreeCapacity,
        tally: &mut Tally<'_>,
        mut candidates: impl Iterator<Item = u32>,
    ) -> Rows {
        let mut rows = Rows::new();
        let mut left = self.shape.count;
        // Nodes with room that a spread constraint may open again, the best first.
        let mut waiting: VecDeque<(u32, u64)> = VecDeque::new();
        let mut index = 0;
        while left > 0 {
            if index == waiting.len() {
                let Some(row) = candidates.next() else { break };
                waiting.push_back((row, self.room(capacity, row)));
            }
            let (row, room) = &mut waiting[index];
            let members = tally.room(*row).unwrap_or(0).min(*room).min(left);
            if members > 0 {
                tally.add(*row, members.cast_signed());
                *rows.entry(*row).or_default() += members;
                *room -= members;
                left -= members;
            }
            if *room == 0 || !tally.has_spread() {
                waiting.remove(index);
            } else {
                index += 1;
            }
            if members > 0 {
                index = 0;
            }
        }
        rows
    }
}

/// Returns the nodes on which one more member would fit but for a filter. Causes that other pods bring about come
/// before selectors: such a node is one that the group asks for.
pub(crate) fn excluded_nodes(
    capacity: &FreeCapacity,
    allowed: &dyn NodeFilter,
    shape: &GroupShape,
) -> Option<ExcludedNodes> {
    let filters = shape.filters.as_deref()?;
    let mut tally = None;
    let mut causes: BTreeMap<Cause<'_>, (u32, Cause<'_>)> = BTreeMap::new();
    let has_model = |class: &NodeClass| shape.each.gpu_milli == 0 || shape.skus.tier(class.sku).is_some();
    let holds_member = |class: &NodeClass| has_model(class) && allowed.allows(class) && shape.members(class) > 0;
    for (class, _) in capacity.classes().filter(|(class, _)| holds_member(class)) {
        let tally = tally.get_or_insert_with(|| Tally::new(filters, capacity.occupancy()));
        for row in capacity.nodes(class) {
            let room = filters.room(row, class.free(), &shape.each, capacity.occupancy());
            let Err(cause) = room.and_then(|_| tally.room(row)) else { continue };
            let (nodes, closest) = causes.entry(cause.in_general()).or_insert((0, cause));
            *nodes += 1;
            *closest = cause.max(*closest);
        }
    }
    let mut causes = causes.into_values().map(|(nodes, cause)| ExcludedNodes::new(nodes, shortened(cause)));
    Some(with_others(causes.next()?, causes.take(2)))
}
