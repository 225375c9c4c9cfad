//! The earliest time at which a gang can start in a cluster if nobody else is placed there: on
//! which nodes, and which attempts have to end first.
//!
//! Attempts are released in the order of their expected ends until the gang fits. If those with a
//! known end do not suffice, the nodes with the fewest attempts are taken: nobody knows which of
//! them end first.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, CommandNumber, Uid, UnixMs};

use super::PlanContext;
use super::estimates::{Estimate, expected_end};
use super::occupants::Occupants;
use crate::placement::clusters::TargetCluster;
use crate::placement::fit::{BestFit, Fit, GroupAssignment, GroupShape, NodeFilter, fit};
use crate::placement::free_capacity::{NodeClass, ReservationId};
use crate::state::reasons::{AwaitedEnd, Basis};
use crate::state::{Attempt, Workload};

/// When and where a gang can start.
pub(super) struct EarliestStart {
    pub(super) rows: Vec<u32>,
    /// `None` if that is unknown.
    pub(super) at: Option<UnixMs>,
    /// How many attempts on these nodes still have to end, without those that are ending already or
    /// were backfilled for the gang.
    pub(super) waits_for: usize,
    /// The last attempt to end, if any has to.
    pub(super) last: Option<AwaitedEnd>,
}

impl EarliestStart {
    /// Returns a key that orders starts, the earliest first.
    pub(super) fn rank(&self) -> (bool, Option<UnixMs>, usize) {
        (self.at.is_none(), self.at, self.waits_for)
    }
}

/// Accepts nodes with this reservation only, or those without any.
struct ReservedBy(Option<ReservationId>);

impl NodeFilter for ReservedBy {
    fn allows(&self, class: &NodeClass) -> bool {
        class.reserved_for() == self.0
    }
}

/// The expected end of an attempt, or of members of it.
#[derive(Clone)]
struct ExpectedEnd<'a> {
    at: Option<Estimate<UnixMs>>,
    workload: &'a Workload,
    attempt: &'a Attempt,
    /// Resources that become free then.
    releases: &'a [GroupPlacement],
    /// Whether it is ending already, or does so as soon as the gang can start.
    is_ending: bool,
    rows: Rc<[u32]>,
}

impl ExpectedEnd<'_> {
    /// Returns a key that orders ends, the first one first. Those that are unknown come last, the
    /// oldest attempt first.
    fn rank(&self) -> (bool, Option<UnixMs>, UnixMs, CommandNumber) {
        let at = self.at.as_ref().map(|at| at.value);
        (at.is_none(), at, self.attempt.bound_at, self.attempt.launch)
    }
}

/// The expected ends of all attempts by cluster. They are the same for all gangs of a plan, and
/// computed once.
pub(super) struct ExpectedEnds<'a> {
    occupants: &'a Occupants,
    by_cluster: BTreeMap<&'a ClusterName, Rc<[ExpectedEnd<'a>]>>,
}

impl<'a> ExpectedEnds<'a> {
    pub(super) fn new(occupants: &'a Occupants) -> Self {
        Self { occupants, by_cluster: BTreeMap::new() }
    }

    /// Returns the expected ends in a cluster, the first one first.
    fn in_cluster(&mut self, target: &mut TargetCluster<'a>, context: PlanContext<'_>) -> Rc<[ExpectedEnd<'a>]> {
        let ends = self.by_cluster.entry(&target.cluster.info.name).or_insert_with(|| {
            let rows = target.node_rows();
            let mut all: Vec<ExpectedEnd<'a>> = vec![];
            for (workload, attempt) in self.occupants.in_cluster(&target.cluster.info.name) {
                for (releases, is_leaving) in [(&attempt.placement[..], false), (attempt.leaving(), true)] {
                    let nodes = releases.iter().flat_map(|group| &group.nodes);
                    let on: Rc<[u32]> = nodes.filter_map(|share| rows.get(&share.node).copied()).collect();
                    if on.is_empty() {
                        continue;
                    }
                    let is_ending = is_leaving || attempt.stop.is_some();
                    let at = match is_leaving {
                        true => {
                            Some(Estimate { value: workload.shrunk_by(attempt, context.now), basis: Basis::Shrinking })
                        }
                        false => expected_end(context, workload, attempt),
                    };
                    all.push(ExpectedEnd { at, workload, attempt, releases, is_ending, rows: on });
                }
            }
            all.sort_by_key(ExpectedEnd::rank);
            all.into()
        });
        Rc::clone(ends)
    }
}

/// Returns the earliest start of a gang on nodes without a reservation, or `None` if it would not
/// fit even once every attempt has ended. Free capacity is restored afterwards.
pub(super) fn earliest_start<'a>(
    target: &mut TargetCluster<'a>,
    ends: &mut ExpectedEnds<'a>,
    shapes: &[GroupShape],
    context: PlanContext<'_>,
    gang: Uid,
) -> Option<EarliestStart> {
    let all = ends.in_cluster(target, context);
    let relevant = relevant_ends(&all, target, shapes, context, gang, &|_| true);
    let known = relevant.iter().take_while(|end| end.at.is_some()).count();
    let one_by_one: Vec<Vec<usize>> = (0..known).map(|index| vec![index]).collect();
    let unreserved = ReservedBy(None);
    let (assignments, ended) = match first_fit(target, shapes, &unreserved, &relevant, &one_by_one) {
        Some(fits) => fits,
        None => {
            let node_by_node = ends_by_node(target, shapes, &relevant);
            first_fit(target, shapes, &unreserved, &relevant, &node_by_node)?
        }
    };
    let rows = assignments.iter().flat_map(|assignment| assignment.nodes.keys().copied()).collect();
    Some(start_after(shapes, rows, &relevant, &ended, context.now))
}

/// Returns the earliest start of a gang on these nodes, all of which are reserved for it, or `None`
/// if it would not fit even once every attempt there has ended. Free capacity is restored
/// afterwards.
pub(super) fn earliest_start_on_reserved<'a>(
    target: &mut TargetCluster<'a>,
    ends: &mut ExpectedEnds<'a>,
    shapes: &[GroupShape],
    context: PlanContext<'_>,
    gang: Uid,
    rows: &[u32],
    id: ReservationId,
) -> Option<EarliestStart> {
    let rows: BTreeSet<u32> = rows.iter().copied().collect();
    let all = ends.in_cluster(target, context);
    let relevant = relevant_ends(&all, target, shapes, context, gang, &|row| rows.contains(&row));
    let one_by_one: Vec<Vec<usize>> = (0..relevant.len()).map(|index| vec![index]).collect();
    let (_, ended) = first_fit(target, shapes, &ReservedBy(Some(id)), &relevant, &one_by_one)?;
    Some(start_after(shapes, rows, &relevant, &ended, context.now))
}

/// Returns the start of a gang on these nodes after these attempts have ended.
fn start_after(
    shapes: &[GroupShape],
    rows: BTreeSet<u32>,
    ends: &[ExpectedEnd<'_>],
    ended: &BTreeSet<usize>,
    now: UnixMs,
) -> EarliestStart {
    let is_anywhere = spans_nodes(shapes);
    let is_there = |end: &&ExpectedEnd<'_>| is_anywhere || end.rows.iter().any(|row| rows.contains(row));
    let there = || ended.iter().filter_map(|index| ends.get(*index)).filter(is_there);
    // They are in the order of their ends.
    let last = there().next_back();
    EarliestStart {
        at: last.map_or(Some(now), |end| end.at.as_ref().map(|at| at.value)),
        waits_for: there().filter(|end| !end.is_ending).count(),
        last: last.map(|end| AwaitedEnd {
            workload: end.workload.key.to_string(),
            basis: end.at.as_ref().map(|at| at.basis.clone()),
        }),
        rows: rows.into_iter().collect(),
    }
}

/// Returns the ends that free capacity for the gang on nodes for which `is_wanted` is true, the
/// first one first.
fn relevant_ends<'a>(
    all: &[ExpectedEnd<'a>],
    target: &TargetCluster<'_>,
    shapes: &[GroupShape],
    context: PlanContext<'_>,
    gang: Uid,
    is_wanted: &dyn Fn(u32) -> bool,
) -> Vec<ExpectedEnd<'a>> {
    let is_accepted = has_accepted_model(target, shapes);
    let is_anywhere = spans_nodes(shapes);
    let there = all.iter().filter(|end| is_anywhere || end.rows.iter().any(|row| is_wanted(*row) && is_accepted(*row)));
    let mut relevant: Vec<ExpectedEnd<'a>> = there.cloned().collect();
    let mut has_backfills = false;
    // Workloads that were backfilled for this gang are stopped as soon as it can start.
    for end in relevant.iter_mut().filter(|end| !end.is_ending && end.attempt.ends_for(gang)) {
        end.at = Some(Estimate { value: end.workload.stopped_by(end.attempt, context.now), basis: Basis::Ending });
        end.is_ending = true;
        has_backfills = true;
    }
    if has_backfills {
        relevant.sort_by_key(ExpectedEnd::rank);
    }
    relevant
}

/// Returns true if a gang may have to wait for attempts on other nodes than its own, such as the user of its volume.
fn spans_nodes(shapes: &[GroupShape]) -> bool {
    shapes.iter().filter_map(|shape| shape.filters.as_ref()).any(|filters| filters.spans_nodes())
}

/// Returns a function that tells whether a node has a model that the gang accepts.
fn has_accepted_model(target: &TargetCluster<'_>, shapes: &[GroupShape]) -> impl Fn(u32) -> bool {
    let accepted: BTreeSet<u16> = shapes.iter().flat_map(GroupShape::models).collect();
    let any = shapes.iter().any(|shape| shape.each.gpu_milli == 0);
    move |row| any || target.free_capacity.sku(row).is_some_and(|sku| accepted.contains(&sku))
}

/// Returns the ends of the attempts on each node that could hold a member if it were empty, the node
/// with the fewest attempts first.
fn ends_by_node(target: &mut TargetCluster<'_>, shapes: &[GroupShape], ends: &[ExpectedEnd<'_>]) -> Vec<Vec<usize>> {
    let mut on: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    {
        let is_accepted = has_accepted_model(target, shapes);
        for (index, end) in ends.iter().enumerate() {
            let rows = end.rows.iter().filter(|row| is_accepted(**row));
            rows.for_each(|row| on.entry(*row).or_default().push(index));
        }
    }
    let healthy = target.healthy();
    let holds = |row: u32, shape: &GroupShape| {
        shape.admitted(healthy, row) > 0 && healthy.on_node(row).members(&shape.each) > 0
    };
    on.retain(|row, _| shapes.iter().any(|shape| holds(*row, shape)));
    let mut nodes: Vec<Vec<usize>> = on.into_values().collect();
    nodes.sort_by_key(|on_node| on_node.iter().filter(|index| !ends[**index].is_ending).count());
    if spans_nodes(shapes) {
        // The gang may also wait for an attempt on a node that it can't use.
        nodes.extend((0..ends.len()).map(|index| vec![index]));
    }
    nodes
}

/// Finds the fewest steps after which a gang fits; each step is the end of some attempts. Returns
/// the gang's assignments and which attempts have ended by then.
///
/// The number of steps is doubled until the gang fits, and then found by bisection: more free
/// capacity never hurts. Free capacity is restored afterwards.
fn first_fit(
    target: &mut TargetCluster<'_>,
    shapes: &[GroupShape],
    allowed: &dyn NodeFilter,
    ends: &[ExpectedEnd<'_>],
    steps: &[Vec<usize>],
) -> Option<(Vec<GroupAssignment>, BTreeSet<usize>)> {
    let rows = target.node_rows();
    let start = target.free_capacity.checkpoint();
    // The checkpoint after each number of steps.
    let mut checkpoints = vec![start];
    // The step with which each attempt was released.
    let mut released: BTreeMap<usize, usize> = BTreeMap::new();
    let mut fits_after = |target: &mut TargetCluster<'_>, count: usize| {
        if let Some(checkpoint) = checkpoints.get(count) {
            target.free_capacity.roll_back_to(*checkpoint);
            checkpoints.truncate(count + 1);
            released.retain(|_, step| *step <= count);
        }
        while checkpoints.len() <= count {
            let step = checkpoints.len();
            for index in &steps[step - 1] {
                if let Entry::Vacant(new) = released.entry(*index) {
                    new.insert(step);
                    target.release(&rows, ends[*index].workload, ends[*index].releases);
                }
            }
            checkpoints.push(target.free_capacity.checkpoint());
        }
        match fit(&mut target.free_capacity, allowed, shapes, &BestFit) {
            Fit::Fits(assignments, _) => Some(assignments),
            Fit::No | Fit::NotFound => None,
        }
    };
    let (mut too_few, mut count) = (None, 0);
    let mut found = loop {
        if let Some(assignments) = fits_after(target, count) {
            break Some((count, assignments));
        }
        if count >= steps.len() {
            break None;
        }
        too_few = Some(count);
        count = (count * 2).max(1).min(steps.len());
    };
    while let (Some(few), Some((enough, _))) = (too_few, &found)
        && few + 1 < *enough
    {
        let middle = few + (enough - few) / 2;
        match fits_after(target, middle) {
            Some(assignments) => found = Some((middle, assignments)),
            None => too_few = Some(middle),
        }
    }
    target.free_capacity.roll_back_to(start);
    let (enough, assignments) = found?;
    let ended = steps[..enough].iter().flatten().copied().collect();
    Some((assignments, ended))
}
