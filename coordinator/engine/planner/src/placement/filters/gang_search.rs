//! Places a gang with filters. Its groups are placed one after the other. If that fails, the smallest group goes
//! first, starting on each distinct node in turn. So the search is exact for a head or driver beside one group of
//! workers, within its budget. It never accepts a gang that breaks a filter.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::domains::DomainRule;
use super::group_search::{Group, assign};
use crate::placement::fit::{
    Fit, GroupAssignment, GroupShape, NodeFilter, Scorer, fitting_members, packing_order, total_waste,
};
use crate::placement::free_capacity::{FreeCapacity, SkuId};
use crate::placement::waste::Waste;

/// How many nodes the search for one gang may look at after its first tries.
const SEARCH_BUDGET: usize = 200_000;

/// Returns the order in which groups are placed: the packing order, but those that follow other pods come last.
pub(crate) fn placing_order(gang: &[GroupShape]) -> Vec<usize> {
    let mut order = packing_order(gang.iter().map(|group| group.each));
    order.sort_by_key(|group| follows_others(&gang[*group]));
    order
}

fn follows_others(group: &GroupShape) -> bool {
    group.filters.as_ref().is_some_and(|filters| filters.rules.iter().any(DomainRule::follows_others))
}

fn groups(gang: &[GroupShape], models: impl Iterator<Item = SkuId>) -> Option<Vec<Group<'_>>> {
    gang.iter().zip(models).map(|(shape, sku)| Some(Group { shape, filters: shape.filters.as_deref()?, sku })).collect()
}

/// Places a gang with one model for each group. Returns `None` if it has no filters.
pub(crate) fn fit(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    models: &[SkuId],
    scorer: &dyn Scorer,
) -> Option<Fit> {
    let groups = groups(gang, models.iter().copied())?;
    // On a full fleet most gangs fail here, without a look at single nodes.
    if groups.iter().any(|group| fitting_members(capacity, allowed, group.shape, group.sku) < group.shape.count) {
        return Some(Fit::No);
    }
    if let [group] = groups[..] {
        return Some(fit_group(capacity, allowed, group, scorer));
    }
    let with_room = |group: &Group<'_>| {
        group.candidates(capacity, allowed, scorer).filter(|row| group.room(capacity, *row) > 0).collect()
    };
    let candidates = groups.iter().map(with_room).collect();
    Some(GangSearch { gang, groups, candidates, scorer }.run(capacity))
}

/// Returns false if a gang has filters, and no longer fits on the nodes of these assignments.
pub(crate) fn fits_on(
    capacity: &mut FreeCapacity,
    gang: &[GroupShape],
    assignments: &[GroupAssignment],
    scorer: &dyn Scorer,
) -> bool {
    let Some(groups) = groups(gang, assignments.iter().map(|assignment| assignment.sku)) else { return true };
    let candidates = assignments.iter().map(|assignment| assignment.nodes.keys().copied().collect()).collect();
    matches!(GangSearch { gang, groups, candidates, scorer }.run(capacity), Fit::Fits(..))
}

fn fit_group(capacity: &mut FreeCapacity, allowed: &dyn NodeFilter, group: Group<'_>, scorer: &dyn Scorer) -> Fit {
    let nodes = assign(capacity, allowed, (group.shape, group.filters), group.sku, scorer);
    if !group.is_complete(&nodes) {
        return Fit::No;
    }
    let waste = nodes.iter().fold(Waste::default(), |sum, (row, members)| {
        sum.plus(&scorer.waste(capacity.sku(*row), capacity.on_node(*row), &group.shape.each, *members))
    });
    Fit::Fits(vec![GroupAssignment { sku: group.sku, nodes }], waste)
}

struct GangSearch<'s> {
    gang: &'s [GroupShape],
    groups: Vec<Group<'s>>,
    /// The nodes of each group, the best first.
    candidates: Vec<Vec<u32>>,
    scorer: &'s dyn Scorer,
}

impl GangSearch<'_> {
    fn run(&self, capacity: &mut FreeCapacity) -> Fit {
        let mut order = placing_order(self.gang);
        if let Some(found) = self.place(capacity, &order, None) {
            return found;
        }
        let has_room = |(group, rows): (&Group<'_>, &Vec<u32>)| {
            rows.iter().map(|row| group.room(capacity, *row)).fold(0, u64::saturating_add) >= group.shape.count
        };
        if !self.groups.iter().zip(&self.candidates).all(has_room) {
            return Fit::No;
        }
        order.sort_by_key(|&index| {
            let group = &self.gang[index];
            (group.count == 0, follows_others(group), group.count, index)
        });
        let starts = self.starts(capacity, &order);
        let tries = SEARCH_BUDGET.div_ceil(self.candidates.iter().map(Vec::len).sum::<usize>().max(1));
        let found = starts.iter().take(tries).find_map(|start| self.place(capacity, &order, Some(*start)));
        found.unwrap_or(if starts.len() > tries { Fit::NotFound } else { Fit::No })
    }

    /// Places the groups in this order, the first one beginning on `start`. Free capacity is restored afterwards.
    fn place(&self, capacity: &mut FreeCapacity, order: &[usize], mut start: Option<u32>) -> Option<Fit> {
        let checkpoint = capacity.checkpoint();
        let mut assignments: Vec<_> = self.groups.iter().map(|group| GroupAssignment::on(group.sku)).collect();
        let is_complete = order.iter().all(|&index| {
            let group = self.groups[index];
            let first = start.take();
            let rest = self.candidates[index].iter().copied().filter(|row| Some(*row) != first);
            assignments[index].nodes = group.fill(capacity, first.into_iter().chain(rest));
            for (row, members) in &assignments[index].nodes {
                capacity.take_for(group.filters.members.as_ref(), *row, &group.shape.each, *members);
            }
            group.is_complete(&assignments[index].nodes)
        });
        capacity.roll_back_to(checkpoint);
        let waste = is_complete.then(|| total_waste(capacity, self.gang, &assignments, self.scorer))??;
        Some(Fit::Fits(assignments, waste))
    }

    /// Returns the distinct nodes on which the first group can start. If the gang stays together, those come first
    /// whose domains hold most of it.
    fn starts(&self, capacity: &FreeCapacity, order: &[usize]) -> Vec<u32> {
        let rules = || self.groups.iter().flat_map(|group| &group.filters.rules);
        let mut seen = BTreeSet::new();
        let mut starts = order.first().map(|first| self.candidates[*first].clone()).unwrap_or_default();
        starts.retain(|&row| {
            let rooms: Vec<u64> = self.groups.iter().map(|group| group.room(capacity, row)).collect();
            let domains: Vec<_> = rules().map(|rule| rule.domains.of(row)).collect();
            seen.insert((capacity.sku(row), capacity.profile(row), capacity.on_node(row).all, rooms, domains))
        });
        if let Some(rule) = rules().filter(|rule| rule.demand.attracts()).max_by_key(|rule| rule.domains.count) {
            let mut held: BTreeMap<(Option<usize>, usize), u64> = BTreeMap::new();
            for (index, group) in self.groups.iter().enumerate() {
                for &row in &self.candidates[index] {
                    let members = held.entry((rule.domains.of(row), index)).or_default();
                    *members = members.saturating_add(group.room(capacity, row)).min(group.shape.count);
                }
            }
            let in_domain = |domain| order.iter().filter_map(|index| held.get(&(domain, *index))).sum::<u64>();
            starts.sort_by_cached_key(|row| Reverse(in_domain(rule.domains.of(*row))));
        }
        starts
    }
}
