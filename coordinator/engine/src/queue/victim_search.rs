//! A cheap set of victims that lets a gang start in a cluster: the better result of two greedy
//! searches.
//!
//! Both add victims until the gang fits: one takes them one by one, the cheapest
//! first, and finds scattered capacity. The other takes all of a node at once, and finds whole
//! nodes. Each then drops what turns out not to be needed, the most expensive first. Whole attempts
//! are considered only if all extra members together do not suffice.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::Uid;
use protocol::placement::{add, members, take};
use protocol::resources::Resources;

use super::preemption::BlockedGang;
use super::reservations::ReservationAccess;
use super::victims::{Ending, PreemptionCost, VictimCandidate, VictimSet, assignments};
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::fit::{BestFit, packing_order};
use crate::placement::free_resources::FreeResources;
use crate::placement::plan_cache::NodeRows;
use crate::quota::reclaim::{Preemptor, ReclaimRights};
use crate::state::{State, Workload};

/// The most attempts that end for one gang.
const MAX_VICTIMS: usize = 256;
/// The most members that leave for one gang while their attempts go on.
const MAX_REMOVED: usize = 1024;

/// For whom victims are searched.
#[derive(Clone, Copy)]
pub(super) struct VictimQuery<'s, 'a> {
    pub(super) gang: &'s BlockedGang<'a>,
    pub(super) preemptor: &'s Preemptor<'a>,
    pub(super) access: &'s ReservationAccess,
    pub(super) rights: &'s ReclaimRights,
    pub(super) state: &'s State,
}

/// Selected victims, as indices of the candidates.
type Selection = Vec<usize>;

/// The cost of a selection: its most expensive victim, then all lost work, then the number of
/// victims. A consolidation loses nothing but the work, so it has no most expensive victim.
type SelectionCost = (Option<PreemptionCost>, u128, usize);

/// The resources that a growing selection has freed, and the pools' rights after that.
#[derive(Clone)]
struct Released {
    rights: ReclaimRights,
    /// Extra members by workload.
    members: BTreeMap<Uid, Vec<GroupPlacement>>,
}

impl Released {
    /// Adds a victim and returns the members that it frees. Returns `None`, and changes nothing, if
    /// it may not be preempted any more.
    fn add<'c>(
        &mut self,
        query: &VictimQuery<'_, '_>,
        candidate: &'c VictimCandidate<'_>,
    ) -> Option<Cow<'c, [GroupPlacement]>> {
        candidate.preemption_reason(&self.rights, query.state, query.preemptor)?;
        let (workload, attempt) = (candidate.workload(), candidate.attempt());
        let before = self.members.get(&workload.uid);
        let frees = match (&candidate.member, before) {
            (Some(member), _) => {
                let one = std::slice::from_ref(member);
                let mut gone = before.cloned().unwrap_or_default();
                add(&mut gone, one);
                attempt.without(&gone, &workload.spec).ok()?;
                self.members.insert(workload.uid, gone);
                Cow::Borrowed(one)
            }
            (None, None) => Cow::Borrowed(&attempt.placement[..]),
            (None, Some(before)) => {
                let mut rest = attempt.placement.clone();
                take(&mut rest, before);
                Cow::Owned(rest)
            }
        };
        self.rights.release_members(query.state, workload, &frees);
        Some(frees)
    }
}

/// A selection that grows step by step.
#[derive(Clone)]
struct GrowingSelection {
    selection: Selection,
    /// By candidate: whether it is selected.
    is_selected: Vec<bool>,
    /// How many whole attempts are selected.
    attempts: usize,
    released: Released,
    /// The index of the next step.
    next: usize,
    /// How many steps have added something.
    steps: usize,
    /// The free capacity with all of the selection released.
    checkpoint: usize,
}

struct VictimSearch<'s, 'c, 'a> {
    query: VictimQuery<'s, 'a>,
    candidates: &'s [&'c VictimCandidate<'a>],
    rows: Arc<NodeRows>,
}

impl<'a> VictimQuery<'_, 'a> {
    /// Returns a cheap set of candidates whose end lets the gang start, after what is ending
    /// already. The candidates must be sorted: extra members first, then whole attempts.
    pub(super) fn cheapest_set<'c>(
        &self,
        target: &mut TargetCluster<'a>,
        candidates: &[&'c VictimCandidate<'a>],
        ending: &[Ending<'_>],
    ) -> Option<VictimSet<'c, 'a>> {
        let extra = candidates.iter().take_while(|candidate| !candidate.is_whole()).count();
        let search = VictimSearch { query: *self, candidates, rows: target.node_rows() };
        let checkpoint = target.free_capacity.checkpoint();
        ending.iter().for_each(|(workload, members)| target.release(&search.rows, workload, members));
        let is_possible = search.could_suffice(target);
        let mut selection = if extra > 0 && is_possible { search.greedy(target, 0..extra, &[]) } else { None };
        if is_possible && selection.is_none() && extra < candidates.len() {
            // All extra members first; those that are not needed beside whole attempts are dropped
            // again.
            let first: Vec<Selection> = (0..extra).map(|index| vec![index]).collect();
            selection = search.greedy(target, extra..candidates.len(), &first);
        }
        let set = selection.and_then(|selection| {
            search.release(target, &selection)?;
            let rows = search.rows_of_gang(target)?;
            let victims =
                search.drop_members_of_ending_attempts(&selection).iter().map(|&index| candidates[index]).collect();
            Some(VictimSet { victims, rows })
        });
        target.free_capacity.roll_back_to(checkpoint);
        set
    }
}

impl<'a> VictimSearch<'_, '_, 'a> {
    /// Returns the cheaper result of both greedy searches over these candidates. Each adds the
    /// selections in `first` before them.
    fn greedy(&self, target: &mut TargetCluster<'_>, among: Range<usize>, first: &[Selection]) -> Option<Selection> {
        let one_by_one: Vec<Selection> = among.clone().map(|index| vec![index]).collect();
        let node_by_node = self.by_node(target, among);
        let mut best: Option<(SelectionCost, Selection)> = None;
        for steps in [node_by_node, one_by_one] {
            let steps: Vec<&Selection> = first.iter().chain(&steps).collect();
            let Some(selection) = self.add_until_gang_fits(target, &steps) else { continue };
            let cost = self.cost(&selection);
            if best.as_ref().is_none_or(|(least, _)| cost < *least) {
                best = Some((cost, selection));
            }
        }
        best.map(|(_, selection)| selection)
    }

    /// Returns a selection without members of attempts that end as a whole.
    fn drop_members_of_ending_attempts(&self, selection: &[usize]) -> Selection {
        let ends = |workload: &Workload| {
            let selected = selection.iter().map(|&index| self.candidates[index]);
            selected.into_iter().any(|c| c.is_whole() && c.workload().uid == workload.uid)
        };
        let is_needed = |index: &usize| {
            let candidate = self.candidates[*index];
            candidate.is_whole() || !ends(candidate.workload())
        };
        selection.iter().copied().filter(is_needed).collect()
    }

    /// Returns whether the gang could fit if all candidates ended and each of its groups were
    /// alone. If not, no selection lets it start. Most searches end here.
    fn could_suffice(&self, target: &TargetCluster<'_>) -> bool {
        let VictimQuery { gang, preemptor, access, rights, .. } = self.query;
        let is_of_pool = |c: &&&VictimCandidate<'_>| c.workload().pool == gang.workload.pool;
        let gpu_milli = |candidate: &VictimCandidate<'_>| {
            let groups = candidate.frees().iter();
            groups.map(|group| group.each.times(u64::from(members(group))).gpu_milli).fold(0, u64::saturating_add)
        };
        let of_pool = self.candidates.iter().filter(is_of_pool);
        let freed = of_pool.map(|candidate| gpu_milli(candidate)).fold(0, u64::saturating_add);
        if !rights.could_hold_gang(preemptor, freed) {
            return false;
        }
        let mut free: BTreeMap<u32, FreeResources> = BTreeMap::new();
        for group in self.candidates.iter().flat_map(|candidate| candidate.frees()) {
            for share in &group.nodes {
                let Some(row) = self.rows.get(&share.node) else { continue };
                let on_node = free.entry(*row).or_insert_with(|| target.free_capacity.on_node(*row).clone());
                on_node.give(&group.each, u64::from(share.members));
            }
        }
        let is_open = |row: &u32| access.allows_node(target.free_capacity.reserved_for(*row));
        let open: Vec<u32> = self.rows.values().copied().filter(is_open).collect();
        target.shapes(&gang.gang, ModelOrder::InOrder, Some(gang.workload)).iter().all(|shape| {
            let models: BTreeSet<u16> = shape.models().collect();
            let has_model = |row: u32| {
                shape.each.gpu_milli == 0 || target.free_capacity.sku(row).is_some_and(|sku| models.contains(&sku))
            };
            let fits_on = |row: u32| {
                let on_node = free.get(&row).unwrap_or(target.free_capacity.on_node(row));
                shape.spread.most(on_node.members(&shape.each)).min(shape.admitted(&target.free_capacity, row))
            };
            let fit = open.iter().filter(|row| has_model(**row)).map(|row| fits_on(*row));
            fit.fold(0, u64::saturating_add) >= shape.count
        })
    }

    fn cost(&self, selection: &[usize]) -> SelectionCost {
        let costs = || selection.iter().map(|&index| self.candidates[index].cost);
        let highest = if self.query.rights.are_for_consolidation() { None } else { costs().max() };
        (highest, costs().map(|cost| cost.work).fold(0, u128::saturating_add), selection.len())
    }

    fn nothing_released(&self) -> Released {
        Released { rights: self.query.rights.clone(), members: BTreeMap::new() }
    }

    /// Returns the rows on which the gang fits now.
    fn rows_of_gang(&self, target: &mut TargetCluster<'_>) -> Option<BTreeSet<u32>> {
        let assignments =
            assignments(target, self.query.gang.workload, &self.query.gang.gang, self.query.access, &BestFit)?;
        Some(assignments.iter().flat_map(|assignment| assignment.nodes.keys().copied()).collect())
    }

    /// Releases the capacity of a selection in its order. Returns `None`, with a part of it
    /// released, if one of the victims may not be preempted.
    fn release(&self, target: &mut TargetCluster<'_>, selection: &[usize]) -> Option<Released> {
        let mut released = self.nothing_released();
        for &index in selection {
            let frees = released.add(&self.query, self.candidates[index])?;
            target.release(&self.rows, self.candidates[index].workload(), &frees);
        }
        Some(released)
    }

    /// Returns whether the gang has quota and capacity enough.
    fn suffices(&self, target: &mut TargetCluster<'_>, released: &Released) -> bool {
        released.rights.hold_gang(self.query.state, self.query.preemptor) && self.rows_of_gang(target).is_some()
    }

    /// Adds steps until the gang fits, and then drops victims that are not needed: whole attempts
    /// before members, the most expensive first. Free capacity is restored afterwards.
    fn add_until_gang_fits(&self, target: &mut TargetCluster<'_>, steps: &[&Selection]) -> Option<Selection> {
        let checkpoint = target.free_capacity.checkpoint();
        let found = self.fewest_steps(target, steps);
        target.free_capacity.roll_back_to(checkpoint);
        let mut selection = found?;
        let mut most_expensive_first: Vec<usize> = selection.clone();
        most_expensive_first
            .sort_by_key(|&index| (!self.candidates[index].is_whole(), Reverse(self.candidates[index].cost)));
        for dropped in most_expensive_first {
            let fewer: Selection = selection.iter().copied().filter(|index| *index != dropped).collect();
            target.free_capacity.roll_back_to(checkpoint);
            let released = self.release(target, &fewer).filter(|_| !fewer.is_empty());
            if released.is_some_and(|released| self.suffices(target, &released)) {
                selection = fewer;
            }
        }
        target.free_capacity.roll_back_to(checkpoint);
        Some(selection)
    }

    /// Returns the victims of the fewest steps after which the gang fits. The number of steps is
    /// doubled until it does, and then found by bisection: more free capacity never hurts. Leaves
    /// free capacity changed.
    fn fewest_steps(&self, target: &mut TargetCluster<'_>, steps: &[&Selection]) -> Option<Selection> {
        let mut few = GrowingSelection {
            selection: vec![],
            is_selected: vec![false; self.candidates.len()],
            attempts: 0,
            released: self.nothing_released(),
            next: 0,
            steps: 0,
            checkpoint: target.free_capacity.checkpoint(),
        };
        let mut enough = loop {
            let mut more = few.clone();
            self.grow(target, steps, &mut more, few.steps.max(1));
            if more.steps == few.steps {
                return None;
            }
            if self.suffices(target, &more.released) {
                break more;
            }
            few = more;
        };
        while few.steps + 1 < enough.steps {
            target.free_capacity.roll_back_to(few.checkpoint);
            let mut more = few.clone();
            self.grow(target, steps, &mut more, (enough.steps - few.steps) / 2);
            if self.suffices(target, &more.released) {
                enough = more;
            } else {
                few = more;
            }
        }
        Some(enough.selection)
    }

    /// Adds `count` more steps, or as many as there are that free anything.
    fn grow(&self, target: &mut TargetCluster<'_>, steps: &[&Selection], growing: &mut GrowingSelection, count: usize) {
        let until = growing.steps + count;
        while growing.steps < until
            && let Some(step) = steps.get(growing.next)
        {
            growing.next += 1;
            let new: Selection = step.iter().copied().filter(|index| !growing.is_selected[*index]).collect();
            let attempts = growing.attempts + new.iter().filter(|&&index| self.candidates[index].is_whole()).count();
            let extra = growing.selection.len() + new.len() - attempts;
            let is_within_limits = attempts <= MAX_VICTIMS && extra <= MAX_REMOVED;
            // An earlier victim may have brought its pool back to its entitlement.
            if new.is_empty() || !is_within_limits || !self.release_step(target, &mut growing.released, &new) {
                continue;
            }
            new.iter().for_each(|&index| growing.is_selected[index] = true);
            growing.selection.extend(new);
            growing.attempts = attempts;
            growing.steps += 1;
        }
        growing.checkpoint = target.free_capacity.checkpoint();
    }

    /// Releases all victims of a step, or none of them.
    fn release_step(&self, target: &mut TargetCluster<'_>, released: &mut Released, step: &[usize]) -> bool {
        if let [one] = step {
            let Some(frees) = released.add(&self.query, self.candidates[*one]) else { return false };
            target.release(&self.rows, self.candidates[*one].workload(), &frees);
            return true;
        }
        let mut after = released.clone();
        let all: Option<Vec<_>> = step.iter().map(|&index| after.add(&self.query, self.candidates[index])).collect();
        let Some(all) = all else { return false };
        for (index, frees) in step.iter().zip(&all) {
            target.release(&self.rows, self.candidates[*index].workload(), frees);
        }
        *released = after;
        true
    }

    /// Returns for each node the victims whose end makes room on it for a member of the gang's
    /// largest group, the cheapest node first.
    fn by_node(&self, target: &TargetCluster<'_>, among: Range<usize>) -> Vec<Selection> {
        let (gang, candidates) = (&self.query.gang.gang, self.candidates);
        let Some(&largest) = packing_order(gang.iter().map(|group| group.each)).first() else { return vec![] };
        let each = &gang[largest].each;
        let shape = &target.shapes(gang, ModelOrder::InOrder, Some(self.query.gang.workload))[largest];
        let mut on_node: BTreeMap<u32, Vec<(usize, Resources, u64)>> = BTreeMap::new();
        for index in among {
            for group in candidates[index].frees() {
                for share in &group.nodes {
                    if let Some(row) = self.rows.get(&share.node) {
                        on_node.entry(*row).or_default().push((index, group.each, u64::from(share.members)));
                    }
                }
            }
        }
        on_node.retain(|row, _| shape.admitted(&target.free_capacity, *row) > 0);
        let mut nodes: Vec<(SelectionCost, Selection)> = vec![];
        for (row, held) in on_node {
            let free = target.free_capacity.on_node(row);
            let free_after = |selection: &Selection| {
                let freed = held.iter().filter(|(index, ..)| selection.contains(index));
                freed.fold(free.clone(), |mut sum, (_, each, members)| {
                    sum.give(each, *members);
                    sum
                })
            };
            let suffices = |selection: &Selection| free_after(selection).members(each) > free.members(each);
            let mut selection: Selection = held.iter().map(|(index, ..)| *index).collect();
            selection.sort_unstable();
            selection.dedup();
            if !suffices(&selection) {
                continue;
            }
            // The most expensive are dropped first.
            for index in selection.clone().into_iter().rev() {
                let fewer: Selection = selection.iter().copied().filter(|other| *other != index).collect();
                if suffices(&fewer) {
                    selection = fewer;
                }
            }
            nodes.push((self.cost(&selection), selection));
        }
        nodes.sort();
        nodes.into_iter().map(|(_, selection)| selection).collect()
    }
}
