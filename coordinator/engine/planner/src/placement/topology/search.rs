//! Places a gang in the domains that `selection` chooses.
//!
//! Room is counted in members of the largest confined group. That is exact for equal members, which nearly all gangs
//! have. For others the usual search decides, on all nodes of one domain or else of the cluster. Segments have no such
//! fallback, so they may be refused although they fit.

use std::collections::BTreeMap;

use itertools::Itertools;
use protocol::resources::Resources;

use super::TopologyChoice;
use super::selection::{Part, Slot, choose, choose_segments, room, split_labelled, tightness};
use crate::placement::fit::{
    Fit, GangShape, GroupAssignment, GroupShape, NodeFilter, Scorer, fit_on_nodes, fitting_members, packing_order,
    rank, total_waste, usable_classes,
};
use crate::placement::free_capacity::{FreeCapacity, SkuId};
use crate::placement::free_resources::FreeResources;
use crate::placement::waste::Waste;

/// How many required domains are tried for a gang that their room should hold.
const MAX_DOMAINS: usize = 256;
/// How many are tried for unequal members that require none.
const MAX_PREFERRED_DOMAINS: usize = 16;

/// Scores like another scorer, but without its rankings, which cover the whole cluster.
struct Unranked<'s>(&'s dyn Scorer);

impl Scorer for Unranked<'_> {
    fn waste(&self, sku: SkuId, free: &FreeResources, each: &Resources, members: u64) -> Waste {
        self.0.waste(sku, free, each, members)
    }
}

/// Returns the index of the confined group that requests most, and the number of all confined members.
pub(super) fn main_and_size(gang: &[GroupShape]) -> Option<(usize, u64)> {
    let confined = || (0..gang.len()).filter(|index| gang[*index].topology.is_some() && gang[*index].count > 0);
    let main = confined().max_by_key(|index| {
        let all = gang[*index].each.times(gang[*index].count);
        (all.gpu_milli, all.cpu_milli)
    });
    Some((main?, confined().map(|index| gang[index].count).fold(0, u64::saturating_add)))
}

/// Returns how many members of a group a node's filters admit.
fn admitted(capacity: &FreeCapacity, group: &GroupShape, row: u32) -> u64 {
    group.filters.as_ref().map_or(u64::MAX, |filters| filters.room_in_domain(capacity, row, &group.each))
}

impl TopologyChoice {
    /// Returns the nodes of a model that have room for members of a group.
    pub(super) fn slots(
        &self,
        capacity: &mut FreeCapacity,
        allowed: &dyn NodeFilter,
        group: &GroupShape,
        sku: SkuId,
    ) -> Vec<Slot> {
        let all = |capacity: &mut FreeCapacity| {
            let mut slots = vec![];
            for (class, _) in usable_classes(capacity, allowed, &group.each, sku) {
                let most = group.members(class).min(u32::MAX.into());
                let rows = capacity.nodes(class).take_while(|_| most > 0).filter(|row| self.admits(*row));
                let with_room = rows.map(|row| Slot { row, members: most.min(admitted(capacity, group, row)) });
                slots.extend(with_room.filter(|slot| slot.members > 0));
            }
            slots
        };
        match self.only.as_ref().zip(self.unit(0)) {
            Some((only, (_, level))) => {
                capacity.within(only.iter().flat_map(|domain| level.rows(*domain)).copied(), all)
            }
            None => all(capacity),
        }
    }

    /// Places a gang with one model for each group. Free capacity is restored afterwards.
    pub(in crate::placement) fn fit(
        &self,
        capacity: &mut FreeCapacity,
        allowed: &dyn NodeFilter,
        (gang, models): (&[GroupShape], &[SkuId]),
        budget: &mut u64,
        scorer: &dyn Scorer,
    ) -> Fit {
        let Some((main, size)) = main_and_size(gang) else {
            return fit_on_nodes(capacity, allowed, gang, models, budget, scorer);
        };
        let mut search = Search { choice: self, allowed, gang, models, main, size, budget, scorer };
        if self.is_required() { search.required(capacity) } else { search.compact(capacity) }
    }

    /// Moves a group that has one node to the equivalent node whose domains have least left, or are those of its
    /// running members. Whole domains then stay free for gangs, and nothing more is wasted.
    pub(in crate::placement) fn move_to_used_domain(
        &self,
        capacity: &FreeCapacity,
        group: &GroupShape,
        assignment: &mut GroupAssignment,
    ) {
        let Some((&chosen, &members)) = assignment.nodes.first_key_value().filter(|_| assignment.nodes.len() == 1)
        else {
            return;
        };
        if self.is_required() || group.filters.as_ref().is_some_and(|filters| filters.spans_nodes()) {
            return;
        }
        let mut rows: Vec<u32> = capacity
            .equivalents(chosen)
            .filter(|row| *row == chosen || admitted(capacity, group, *row) >= members)
            .collect();
        for level in self.preferred.map(|index| &self.levels[index]).into_iter().chain(&self.levels) {
            let mut known = BTreeMap::new();
            let mut cost = |row: u32| {
                let domain = level.of(row).map_or(&[][..], |domain| level.rows(domain));
                *known.entry(level.of(row)).or_insert_with(|| {
                    let is_apart = !self.beside.iter().any(|other| level.key(*other) == level.key(row));
                    (is_apart, domain.iter().map(|row| capacity.on_node(*row).all.gpu_milli).sum::<u64>())
                })
            };
            let least = rows.iter().map(|row| cost(*row)).min();
            rows.retain(|row| Some(cost(*row)) == least);
        }
        assignment.nodes = [(rows.first().copied().unwrap_or(chosen), members)].into();
    }
}

struct Search<'s> {
    choice: &'s TopologyChoice,
    allowed: &'s dyn NodeFilter,
    gang: &'s [GroupShape],
    models: &'s [SkuId],
    /// The index of the group in whose members room is counted.
    main: usize,
    /// The number of confined members.
    size: u64,
    budget: &'s mut u64,
    scorer: &'s dyn Scorer,
}

impl Search<'_> {
    fn slots(&self, capacity: &mut FreeCapacity) -> Vec<Slot> {
        self.choice.slots(capacity, self.allowed, &self.gang[self.main], self.models[self.main])
    }

    /// Places a gang that requires nothing. Searches that only ask whether it fits need no look at domains.
    fn compact(&mut self, capacity: &mut FreeCapacity) -> Fit {
        let plain = fit_on_nodes(capacity, self.allowed, self.gang, self.models, self.budget, self.scorer);
        let Fit::Fits(assignments, waste) = &plain else { return plain };
        if !self.scorer.is_ranked() || TopologyChoice::members(self.gang, assignments).map(|(row, _)| row).all_equal() {
            return plain;
        }
        let slots = self.slots(capacity);
        let Some(first) = self.choice.first_level(slots.iter().map(|slot| slot.row)) else { return plain };
        let in_one = self.unequal_in_one_domain(capacity, &slots, first);
        let Some((compact, its_waste)) = in_one.or_else(|| self.in_fewest_domains(capacity, slots)) else {
            return plain;
        };
        // Earlier failures and preferred zones come before the span.
        let before_span = |assignments, waste| rank(capacity, self.gang, assignments, waste).0;
        if before_span(&compact, &its_waste) <= before_span(assignments, waste) {
            Fit::Fits(compact, its_waste)
        } else {
            plain
        }
    }

    /// Tries single domains for unequal members, which may need less room than is counted for them.
    fn unequal_in_one_domain(
        &mut self,
        capacity: &mut FreeCapacity,
        slots: &[Slot],
        level: usize,
    ) -> Option<(Vec<GroupAssignment>, Waste)> {
        let confined = self.gang.iter().zip(self.models).filter(|(group, _)| group.topology.is_some());
        if confined.map(|(group, sku)| (group.each, *sku)).all_equal() {
            return None;
        }
        let choice = self.choice;
        let level = &choice.levels[level];
        let mut domains = split_labelled(slots, level);
        domains.retain(|domain| room(domain) >= self.gang[self.main].count);
        // The closer its room is to what is counted, the likelier a domain suffices and leaves little.
        domains.sort_by_cached_key(|domain| room(domain).abs_diff(self.size));
        let mut tried = domains.iter().take(MAX_PREFERRED_DOMAINS);
        tried.find_map(|domain| self.anywhere_in(capacity, level.rows(level.of(domain[0].row)?)))
    }

    fn required(&mut self, capacity: &mut FreeCapacity) -> Fit {
        // On a full fleet most gangs fail here, without a look at single nodes.
        let mut groups = self.gang.iter().zip(self.models);
        if groups.any(|(group, sku)| fitting_members(capacity, self.allowed, group, *sku) < group.count) {
            return Fit::No;
        }
        let choice = self.choice;
        let slots = self.slots(capacity);
        let fits = |(assignments, waste)| Fit::Fits(assignments, waste);
        let Some(level) = choice.whole() else { return self.in_fewest_domains(capacity, slots).map_or(Fit::No, fits) };
        let main = &self.gang[self.main];
        let mut domains = split_labelled(&slots, level);
        domains.retain(|domain| room(domain) >= main.count);
        // Unequal members may need less room than is counted. Domains without their GPUs must not use up the tries.
        let confined = self.gang.iter().filter(|group| group.topology.is_some());
        let gpu_milli = confined.map(|group| group.each.times(group.count).gpu_milli).fold(0, u64::saturating_add);
        domains.retain(|domain| {
            let rows = level.of(domain[0].row).map_or(&[][..], |own| level.rows(own));
            room(domain) >= self.size
                || rows.iter().map(|row| capacity.on_node(*row).all.gpu_milli).sum::<u64>() >= gpu_milli
        });
        let first = choice.first_level(slots.iter().map(|slot| slot.row)).unwrap_or(0);
        domains.sort_by_cached_key(|domain| {
            let failed =
                domain.iter().filter(|slot| capacity.failures(slot.row) > 0).map(|slot| slot.members).sum::<u64>();
            let zone = domain.iter().map(|slot| main.profiles.of(capacity.profile(slot.row))).max();
            (room(domain) - failed < self.size, zone, tightness(domain, &choice.levels[first..], self.size))
        });
        let otherwise = if domains.len() > MAX_DOMAINS { Fit::NotFound } else { Fit::No };
        let found = domains.into_iter().take(MAX_DOMAINS).find_map(|domain| {
            let rows = level.rows(level.of(domain[0].row)?);
            let found = self.in_fewest_domains(capacity, domain);
            if found.is_some() || choice.segment.is_some() { found } else { self.anywhere_in(capacity, rows) }
        });
        found.map_or(otherwise, fits)
    }

    /// Places the confined members on some of these nodes, in the order of their ranks.
    fn in_fewest_domains(
        &mut self,
        capacity: &mut FreeCapacity,
        slots: Vec<Slot>,
    ) -> Option<(Vec<GroupAssignment>, Waste)> {
        let TopologyChoice { levels, segment, .. } = self.choice;
        let first = self.choice.first_level(slots.iter().map(|slot| slot.row)).unwrap_or(levels.len());
        // A level at which none of the nodes has a label would make a domain of each.
        let is_used = |index: &usize| {
            *index == first
                || segment.is_some_and(|(_, own)| own == *index)
                || slots.iter().any(|slot| levels[*index].of(slot.row).is_some())
        };
        let used: Vec<usize> = (0..levels.len()).filter(is_used).collect();
        let position = |index: usize| used.partition_point(|other| *other < index);
        let levels: Vec<_> = used.iter().map(|index| levels[*index].clone()).collect();
        let mut parts = match *segment {
            Some((size, own)) => choose_segments(&slots, (self.size, size), &levels, (position(first), position(own)))?,
            None => choose(slots, self.size, &levels, position(first))?,
        };
        parts.sort_by_cached_key(|part| self.choice.position(part.slots[0].row));
        let mut left = self.counts(|group| group.topology.is_some());
        let step = |Part { slots, mut members }| {
            let take = |left: &mut u64| {
                let taken = members.min(*left);
                members -= taken;
                *left -= taken;
                taken
            };
            (Some(slots.iter().map(|slot| slot.row).collect()), left.iter_mut().map(take).collect())
        };
        let exempt = (None, self.counts(|group| group.topology.is_none()));
        let steps = parts.into_iter().map(step).chain([exempt]).collect();
        self.place(capacity, steps)
    }

    /// Places the confined members anywhere on these nodes. If the others then don't fit, they may need to be there too.
    fn anywhere_in(&mut self, capacity: &mut FreeCapacity, rows: &[u32]) -> Option<(Vec<GroupAssignment>, Waste)> {
        let confined = (Some(rows.to_vec()), self.counts(|group| group.topology.is_some()));
        let exempt = self.counts(|group| group.topology.is_none());
        let has_exempt = exempt.iter().any(|count| *count > 0);
        let all = (Some(rows.to_vec()), self.counts(|_| true));
        self.place(capacity, vec![confined, (None, exempt)])
            .or_else(|| has_exempt.then(|| self.place(capacity, vec![all]))?)
    }

    fn counts(&self, is_wanted: impl Fn(&GroupShape) -> bool) -> Vec<u64> {
        self.gang.iter().map(|group| if is_wanted(group) { group.count } else { 0 }).collect()
    }

    /// Places members step by step: this many of each group, on these nodes or on any.
    fn place(
        &mut self,
        capacity: &mut FreeCapacity,
        steps: Vec<(Option<Vec<u32>>, Vec<u64>)>,
    ) -> Option<(Vec<GroupAssignment>, Waste)> {
        let checkpoint = capacity.checkpoint();
        let mut assignments: Vec<_> = self.models.iter().map(|sku| GroupAssignment::on(*sku)).collect();
        let is_complete = steps.into_iter().all(|(rows, counts)| self.add(capacity, rows, &counts, &mut assignments));
        capacity.roll_back_to(checkpoint);
        let waste = is_complete.then(|| total_waste(capacity, self.gang, &assignments, self.scorer))??;
        Some((assignments, waste))
    }

    fn add(
        &mut self,
        capacity: &mut FreeCapacity,
        rows: Option<Vec<u32>>,
        counts: &[u64],
        assignments: &mut [GroupAssignment],
    ) -> bool {
        let groups: Vec<usize> = (0..counts.len()).filter(|index| counts[*index] > 0).collect();
        let shape = |index: &usize| GroupShape { count: counts[*index], topology: None, ..self.gang[*index].clone() };
        let shapes: GangShape = groups.iter().map(shape).collect();
        let models: Vec<SkuId> = groups.iter().map(|index| self.models[*index]).collect();
        let found = match rows {
            _ if groups.is_empty() => return true,
            Some(rows) => capacity.within(rows, |capacity| {
                fit_on_nodes(capacity, self.allowed, &shapes, &models, self.budget, &Unranked(self.scorer))
            }),
            None => fit_on_nodes(capacity, self.allowed, &shapes, &models, self.budget, self.scorer),
        };
        let Fit::Fits(found, _) = found else { return false };
        for index in packing_order(shapes.iter().map(|shape| shape.each)) {
            let pods = shapes[index].filters.as_ref().and_then(|filters| filters.members.as_ref());
            for (row, members) in &found[index].nodes {
                capacity.take_for(pods, *row, &shapes[index].each, *members);
                *assignments[groups[index]].nodes.entry(*row).or_default() += members;
            }
        }
        true
    }
}
