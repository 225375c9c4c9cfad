//! Decides whether a gang fits into free capacity, and where.
//!
//! - A gang of one group: exact. The members that fit on each node are counted.
//! - Several groups: bin packing. The groups are packed one after the other, the largest first,
//!   each where it wastes least, and if that fails, each onto the fullest nodes that suffice.
//!   Otherwise `exact_search` tries every way. Its answer may be
//!   [`Fit::NotFound`]: it may be wrong to refuse a gang, never to accept one.
//!
//! A gang with selectors, volumes or affinities is placed node by node (`filters`).
//!
//! Members that are kept apart get a node each, which several groups may share: a node has at most
//! one member of a group.
//!
//! Models are tried in the order of each group, the first group's changing last. Among models that
//! are equal to the workload the one where the gang wastes least is chosen. All members of a group
//! get one model.
//!
//! In a cluster with several zones, all this happens for each of them first (`zones`). In one with
//! network domains, it happens within the fewest of those (`topology`).

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::resources::Resources;
pub(crate) use protocol::resources::packing_order;
use protocol::workload::Spread;
use smallvec::SmallVec;

use super::accepted_models::AcceptedModels;
use super::assignment::{assign, assign_ranked};
use super::exact_search::{ExactSearch, MAX_SEARCHED, SEARCH_BUDGET};
use super::filters::{self, GroupFilters};
use super::free_capacity::{FreeCapacity, NodeClass, SkuId};
use super::free_resources::{DEVICE, FreeResources};
use super::profiles::ProfileRanks;
use super::topology::TopologyChoice;
use super::waste::{NodeWaste, Waste};
use super::zones::ZoneChoice;

/// How many combinations of models are tried for one gang in one cluster.
const MAX_COMBINATIONS: usize = 64;

/// A group with the models and node profiles of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupShape {
    pub(crate) count: u64,
    pub(crate) each: Resources,
    pub(crate) skus: AcceptedModels,
    /// Whether its members are kept apart.
    pub(crate) spread: Spread,
    pub(crate) profiles: ProfileRanks,
    /// The same for all groups of a gang.
    pub(crate) zones: Option<Arc<ZoneChoice>>,
    /// The same for all groups that it confines.
    pub(crate) topology: Option<Arc<TopologyChoice>>,
    /// All groups of a gang have filters, or none.
    pub(crate) filters: Option<Arc<GroupFilters>>,
}

/// The groups of a gang. Most have one.
pub(crate) type GangShape = SmallVec<[GroupShape; 1]>;

impl GroupShape {
    /// Returns the accepted models, the best first.
    pub(crate) fn models(&self) -> impl Iterator<Item = u16> + '_ {
        self.skus.iter()
    }

    /// Returns how many of its members fit on a node of this class.
    pub(super) fn members(&self, class: &NodeClass) -> u64 {
        if self.profiles.accept(class.profile) { self.spread.most(class.members(&self.each)) } else { 0 }
    }

    /// Returns how many of its members fit on a node of this class, but no more than `most`.
    #[inline]
    pub(super) fn members_up_to(&self, class: &NodeClass, most: u64) -> u64 {
        match most {
            // The usual case needs no divisions.
            1 => u64::from(class.free().holds(&self.each) && self.profiles.accept(class.profile)),
            _ => self.members(class).min(most),
        }
    }

    /// Returns how many of its members a node admits, whatever is free on it.
    pub(crate) fn admitted(&self, capacity: &FreeCapacity, row: u32) -> u64 {
        let is_in_domain = self.topology.as_ref().is_none_or(|topology| topology.admits(row));
        if is_in_domain && self.profiles.accept(capacity.profile(row)) { self.admitted_by_filters(row) } else { 0 }
    }

    /// Returns the same without regard to zones, domains and taints.
    pub(crate) fn admitted_by_filters(&self, row: u32) -> u64 {
        self.filters.as_ref().map_or(u64::MAX, |filters| filters.room_on_empty(row, &self.each))
    }

    /// Returns the group by which the classes of one model are ranked.
    pub(super) fn on_model(&self, sku: SkuId) -> Self {
        let skus = AcceptedModels::by_rank(sku.map(|sku| (sku, 0)));
        Self { skus, profiles: self.profiles.clone(), zones: None, topology: None, filters: None, ..*self }
    }

    fn needs_shares(&self) -> bool {
        (1..DEVICE).contains(&self.each.gpu_milli)
    }
}

/// The nodes for the members of one group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupAssignment {
    pub(crate) sku: SkuId,
    /// The number of members by the row of their node.
    pub(crate) nodes: BTreeMap<u32, u64>,
}

impl GroupAssignment {
    pub(super) fn on(sku: SkuId) -> Self {
        Self { sku, nodes: BTreeMap::new() }
    }

    /// Returns how many members with GPUs are on nodes that have sick devices or ghosts.
    pub(crate) fn beside_faults(&self, capacity: &FreeCapacity) -> u64 {
        let is_faulty = |row: &u32| self.sku.is_some() && capacity.on_node(*row).beside_faults;
        self.nodes.iter().filter(|(row, _)| is_faulty(row)).map(|(_, members)| members).sum()
    }
}

/// Whether a gang fits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fit {
    /// It fits with these assignments, one for each group, and wastes this.
    Fits(Vec<GroupAssignment>, Waste),
    /// It does not fit.
    No,
    /// The search reached its limits before it found a way.
    NotFound,
}

/// Decides which nodes may be used.
pub(crate) trait NodeFilter {
    fn allows(&self, class: &NodeClass) -> bool;
}

/// Allows every node.
pub(crate) struct AllNodes;

impl NodeFilter for AllNodes {
    fn allows(&self, _: &NodeClass) -> bool {
        true
    }
}

/// Scores nodes for members: those with the least waste are used first.
pub(crate) trait Scorer {
    /// Returns what is wasted if members of this size are placed on a node of this model.
    fn waste(&self, sku: SkuId, free: &FreeResources, each: &Resources, members: u64) -> Waste;

    /// Returns true if searches keep rankings of these scores. Only one scorer of a cluster may.
    fn is_ranked(&self) -> bool {
        false
    }

    /// Returns what a node wastes as it is.
    fn of_node(&self, _sku: SkuId, _free: &FreeResources) -> NodeWaste {
        NodeWaste::default()
    }

    /// Returns the total waste of one member on a node, unless it exceeds `most`. `before` is the result
    /// of [`Self::of_node`].
    fn waste_up_to(
        &self,
        sku: SkuId,
        free: &FreeResources,
        _before: &NodeWaste,
        each: &Resources,
        most: i64,
    ) -> Option<i64> {
        Some(self.waste(sku, free, each, 1).sum()).filter(|waste| *waste <= most)
    }
}

/// Uses the fullest nodes that suffice.
pub(crate) struct BestFit;

impl Scorer for BestFit {
    fn waste(&self, _: SkuId, _: &FreeResources, _: &Resources, _: u64) -> Waste {
        Waste::default()
    }
}

/// Returns how many members of a group fit on this model, without regard to its filters. It may stop
/// counting at the size of the group.
pub(crate) fn fitting_members(
    capacity: &FreeCapacity,
    allowed: &dyn NodeFilter,
    group: &GroupShape,
    sku: SkuId,
) -> u64 {
    let mut found = 0u64;
    for (class, nodes) in usable_classes(capacity, allowed, &group.each, sku) {
        found = found.saturating_add(nodes.saturating_mul(group.members(class)));
        if found >= group.count {
            break;
        }
    }
    found
}

/// Returns the classes that members of this size may use: of the chosen model if they need GPUs,
/// else all.
pub(super) fn usable_classes<'a>(
    capacity: &'a FreeCapacity,
    allowed: &'a dyn NodeFilter,
    each: &Resources,
    sku: SkuId,
) -> impl Iterator<Item = (&'a NodeClass, u64)> + 'a {
    let (all, of_model) = if each.gpu_milli == 0 {
        (Some(capacity.classes()), None)
    } else {
        (None, Some(capacity.of_model(sku, each.gpu_milli)))
    };
    let classes = all.into_iter().flatten().chain(of_model.into_iter().flatten());
    classes.filter(|(class, _)| allowed.allows(class))
}

/// The criteria between placements of a gang in one cluster. First come the tiers of their models, the workload's
/// earlier failures on their nodes, the worst zone, and members without GPUs on GPU nodes. Then extra network domains,
/// members beside faults, and waste.
type PlacementRank = ((Vec<u16>, u64, Option<u8>, u64), u64, u64, i64);

/// Returns the rank of a placement. The lowest is best.
pub(super) fn rank(
    capacity: &FreeCapacity,
    gang: &[GroupShape],
    assignments: &[GroupAssignment],
    waste: &Waste,
) -> PlacementRank {
    let groups = || gang.iter().zip(assignments);
    let nodes = || groups().flat_map(|(group, assignment)| assignment.nodes.iter().map(move |node| (group, node)));
    let on_gpu_nodes = nodes().filter(|(group, (row, _))| group.each.gpu_milli == 0 && capacity.sku(**row).is_some());
    let choices = (
        groups().map(|(group, assignment)| group.skus.tier(assignment.sku).unwrap_or(0)).collect(),
        nodes().map(|(_, (row, _))| u64::from(capacity.failures(*row))).sum(),
        nodes().map(|(group, (row, _))| group.profiles.of(capacity.profile(*row))).max().flatten(),
        on_gpu_nodes.map(|(_, (_, members))| members).sum(),
    );
    (
        choices,
        extra_domains(gang, assignments),
        assignments.iter().map(|assignment| assignment.beside_faults(capacity)).sum(),
        waste.sum(),
    )
}

/// Returns the number of network domains that a placement has beyond the fewest.
pub(super) fn extra_domains(gang: &[GroupShape], assignments: &[GroupAssignment]) -> u64 {
    TopologyChoice::of(gang).map_or(0, |topology| topology.extra_domains(gang, assignments))
}

/// Places a whole gang where it wastes least, in one zone if possible. Free capacity is restored afterwards.
pub(crate) fn fit(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    scorer: &dyn Scorer,
) -> Fit {
    let mut found = match gang.first().and_then(|group| group.zones.as_deref()) {
        Some(zones) => zones.fit(capacity, allowed, gang, scorer),
        None => fit_anywhere(capacity, allowed, gang, scorer),
    };
    if let ([group @ GroupShape { topology: Some(topology), .. }], Fit::Fits(assignments, _)) = (gang, &mut found)
        && scorer.is_ranked()
    {
        topology.move_to_used_domain(capacity, group, &mut assignments[0]);
    }
    found
}

/// Places a whole gang like [`fit`], in any number of zones.
pub(super) fn fit_anywhere(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    scorer: &dyn Scorer,
) -> Fit {
    if gang.iter().any(|group| group.each.gpu_milli > 0 && group.skus.is_empty()) {
        return Fit::No;
    }
    // A single member can't be split among models, so one ranking serves for all of them.
    if let [member @ GroupShape { count: 1, filters: None, .. }] = gang
        && scorer.is_ranked()
        && member.topology.as_ref().is_none_or(|topology| !topology.is_required())
    {
        // Rankings are the same for all topologies.
        let plain = member.topology.as_ref().map(|_| GroupShape { topology: None, ..member.clone() });
        let mut assignment = GroupAssignment::on(None);
        let (placed, waste) =
            assign_ranked(capacity, allowed, plain.as_ref().unwrap_or(member), &mut assignment, scorer);
        return if placed == 1 { Fit::Fits(vec![assignment], waste) } else { Fit::No };
    }
    // Most gangs have one group and nothing to choose. With many clusters this is most of what an
    // evaluation costs.
    if let [group] = gang
        && group.models().count() < 2
    {
        return fit_on_models(capacity, allowed, gang, &[group.models().next()], &mut 0, scorer);
    }
    let has_equal_models = gang.iter().any(|group| group.skus.has_equals());
    let mut best: Option<(PlacementRank, Vec<GroupAssignment>, Waste)> = None;
    let mut answer = Fit::No;
    let mut budget = SEARCH_BUDGET;
    for (tried, models) in ModelCombinations::new(gang).enumerate() {
        if tried >= MAX_COMBINATIONS {
            answer = Fit::NotFound;
            break;
        }
        match fit_on_models(capacity, allowed, gang, &models, &mut budget, scorer) {
            Fit::Fits(assignments, waste) if !has_equal_models => return Fit::Fits(assignments, waste),
            Fit::Fits(assignments, waste) => {
                let rank = rank(capacity, gang, &assignments, &waste);
                if best.as_ref().is_none_or(|(best, ..)| rank < *best) {
                    best = Some((rank, assignments, waste));
                }
            }
            Fit::NotFound => answer = Fit::NotFound,
            Fit::No => {}
        }
    }
    best.map_or(answer, |(_, assignments, waste)| Fit::Fits(assignments, waste))
}

/// Places a gang with one model for each group. `budget` is what exact searches for this gang may
/// still cost.
fn fit_on_models(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    models: &[SkuId],
    budget: &mut u64,
    scorer: &dyn Scorer,
) -> Fit {
    match TopologyChoice::of(gang) {
        Some(topology) => topology.fit(capacity, allowed, (gang, models), budget, scorer),
        None => fit_on_nodes(capacity, allowed, gang, models, budget, scorer),
    }
}

/// Does the same without regard to network domains.
pub(super) fn fit_on_nodes(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    models: &[SkuId],
    budget: &mut u64,
    scorer: &dyn Scorer,
) -> Fit {
    if let Some(found) = filters::fit(capacity, allowed, gang, models, scorer) {
        return found;
    }
    if let ([group], [sku]) = (gang, models) {
        return match fit_group(capacity, allowed, group, *sku, scorer) {
            Some((assignment, waste)) => Fit::Fits(vec![assignment], waste),
            None => Fit::No,
        };
    }
    // Each group must fit on its own. This is cheap, and most gangs that do not fit fail here.
    let fits_alone =
        |(group, sku): (&GroupShape, &SkuId)| fitting_members(capacity, allowed, group, *sku) >= group.count;
    if !gang.iter().zip(models).all(fits_alone) {
        return Fit::No;
    }
    if let Some((assignments, waste)) = pack(capacity, allowed, gang, models, scorer) {
        return Fit::Fits(assignments, waste);
    }
    if let Some((assignments, _)) = pack(capacity, allowed, gang, models, &BestFit)
        && let Some(waste) = total_waste(capacity, gang, &assignments, scorer)
    {
        return Fit::Fits(assignments, waste);
    }
    let counts = || gang.iter().map(|group| group.count);
    let searched = counts().fold(0, u64::saturating_add).saturating_sub(counts().max().unwrap_or(0));
    if searched > MAX_SEARCHED {
        return Fit::NotFound;
    }
    let found = ExactSearch::new(capacity, allowed, gang, models, budget).run();
    if let Some(assignments) = found
        && let Some(waste) = total_waste(capacity, gang, &assignments, scorer)
    {
        return Fit::Fits(assignments, waste);
    }
    // Shares of several groups could be on the same devices in ways that are not tried.
    let is_certain = *budget > 0 && gang.iter().filter(|group| group.needs_shares()).count() <= 1;
    if is_certain { Fit::No } else { Fit::NotFound }
}

/// Returns what a gang wastes with these assignments, or `None` if its shares do not fit on devices
/// in packing order.
pub(super) fn total_waste(
    capacity: &mut FreeCapacity,
    gang: &[GroupShape],
    assignments: &[GroupAssignment],
    scorer: &dyn Scorer,
) -> Option<Waste> {
    let checkpoint = capacity.checkpoint();
    let (mut waste, mut fits) = (Waste::default(), true);
    for group in packing_order(gang.iter().map(|group| group.each)) {
        let each = &gang[group].each;
        for (row, members) in &assignments[group].nodes {
            fits &= capacity.on_node(*row).members(each) >= *members;
            if fits {
                waste = waste.plus(&scorer.waste(capacity.sku(*row), capacity.on_node(*row), each, *members));
                capacity.take(*row, each, *members);
            }
        }
    }
    capacity.roll_back_to(checkpoint);
    fits.then_some(waste)
}

/// Places a gang of one group if all of it fits. It takes nothing away from itself, so nothing is
/// allocated.
fn fit_group(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    group: &GroupShape,
    sku: SkuId,
    scorer: &dyn Scorer,
) -> Option<(GroupAssignment, Waste)> {
    if fitting_members(capacity, allowed, group, sku) < group.count {
        return None;
    }
    let mut assignment = GroupAssignment::on(sku);
    let (placed, waste) = assign(capacity, allowed, group, &mut assignment, scorer);
    (placed == group.count).then_some((assignment, waste))
}

/// Packs the groups one after the other, the largest first.
fn pack(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    gang: &[GroupShape],
    models: &[SkuId],
    scorer: &dyn Scorer,
) -> Option<(Vec<GroupAssignment>, Waste)> {
    let checkpoint = capacity.checkpoint();
    let mut assignments: Vec<GroupAssignment> = models.iter().map(|sku| GroupAssignment::on(*sku)).collect();
    let mut waste = Waste::default();
    let is_complete = packing_order(gang.iter().map(|group| group.each)).into_iter().all(|group| {
        let (placed, more) = place_group(capacity, allowed, &gang[group], &mut assignments[group], scorer);
        waste = waste.plus(&more);
        placed == gang[group].count
    });
    capacity.roll_back_to(checkpoint);
    is_complete.then_some((assignments, waste))
}

/// Places members of one group where they waste least. Returns how many fit, and what they waste.
pub(crate) fn place_group(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    group: &GroupShape,
    assignment: &mut GroupAssignment,
    scorer: &dyn Scorer,
) -> (u64, Waste) {
    let (placed, waste) = assign(capacity, allowed, group, assignment, scorer);
    for (row, members) in &assignment.nodes {
        capacity.take(*row, &group.each, *members);
    }
    (placed, waste)
}

/// All combinations of models, the first group's changing last.
struct ModelCombinations<'a> {
    gang: &'a [GroupShape],
    next: Option<Vec<usize>>,
}

impl<'a> ModelCombinations<'a> {
    fn new(gang: &'a [GroupShape]) -> Self {
        Self { gang, next: Some(vec![0; gang.len()]) }
    }
}

impl Iterator for ModelCombinations<'_> {
    /// The model of each group.
    type Item = Vec<SkuId>;

    fn next(&mut self) -> Option<Self::Item> {
        let current = self.next.take()?;
        let models: Vec<SkuId> =
            self.gang.iter().zip(&current).map(|(group, &index)| group.models().nth(index)).collect();
        let mut following = current;
        for group in (0..following.len()).rev() {
            following[group] += 1;
            if following[group] < self.gang[group].models().count() {
                self.next = Some(following);
                break;
            }
            following[group] = 0;
        }
        Some(models)
    }
}
