//! Growth of elastic attempts, after the pass: they get capacity that no queued workload could use.
//! Each attempt gets one member after the other in turn, in queue order, until none finds a place.
//!
//! They get nothing that is reserved, and nothing in a cluster where a gang waits for capacity:
//! small free parts there may add up to what it needs. A gang of the same pool takes extra members
//! back as soon as it needs their capacity, and one of another pool after the reclaim delay if theirs
//! exceeds its entitlement (`preemption`). Each change costs the start of a member. So
//! an attempt grows only after it has run unchanged for `reclaim_after_ms`, which limits changes
//! back and forth.

use std::collections::BTreeSet;

use protocol::capacity::NodeState;
use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::{NodeName, Zone};
use protocol::placement::{add, all_members, members, on_node};
use protocol::workload::{GroupNeed, Preemptible, Spread};

use super::SchedulingPass;
use super::fleet_usage::is_usable;
use super::reservations::ReservationAccess;
use crate::commands::Growth;
use crate::lifecycle::Phase;
use crate::placement::architecture::keep_architecture;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::{Constraints, allocate, best_placement};
use crate::placement::free_capacity::{AVOIDED, ReservationId};
use crate::placement::gpu_taints::keep_off_gpu_nodes;
use crate::placement::price::cost_per_hour;
use crate::placement::requirements::Requirements;
use crate::placement::zones::requests_efa;
use crate::quota::admission::AdmissionRequest;
use crate::state::usage::needs;
use crate::state::{Attempt, QueueKey, Workload};

/// The most members that are added in one plan.
const MAX_ADDED: u32 = 256;

/// An attempt that may grow.
struct GrowingAttempt<'a> {
    workload: &'a Workload,
    attempt: &'a Attempt,
    /// Its members, with those that it gets.
    members: Vec<GroupPlacement>,
    added: Vec<GroupPlacement>,
}

impl<'a> SchedulingPass<'a> {
    /// Returns which attempts get members. None do while the queues have more to place, or workloads are preempted.
    pub(crate) fn grow(&mut self) -> Vec<Growth> {
        if self.is_cut_short() || !self.preemptions.is_empty() {
            return vec![];
        }
        let elastic = self.context.state.elastic().filter(|(w, a)| self.may_grow(w, a));
        let mut growing: Vec<GrowingAttempt<'a>> = elastic
            .map(|(workload, attempt)| GrowingAttempt {
                workload,
                attempt,
                members: attempt.placement.clone(),
                added: vec![],
            })
            .collect();
        growing.sort_by_key(|growing| QueueKey::of(growing.workload));
        let mut open: Vec<usize> = (0..growing.len()).collect();
        let mut left = MAX_ADDED;
        while left > 0 && !open.is_empty() {
            open.retain(|&index| {
                let member = if left > 0 { self.add_member(&growing[index]) } else { None };
                let Some(member) = member else { return false };
                left -= 1;
                add(&mut growing[index].members, std::slice::from_ref(&member));
                add(&mut growing[index].added, std::slice::from_ref(&member));
                true
            });
        }
        let grown = growing.into_iter().filter(|growing| all_members(&growing.added) > 0);
        let growth = |growing: GrowingAttempt<'a>| Growth {
            term: self.context.state.term,
            key: growing.workload.key.clone(),
            uid: growing.workload.uid,
            attempt: growing.attempt.number,
            sized_by: growing.attempt.sized_by(),
            members: growing.added,
        };
        grown.map(growth).collect()
    }

    /// Returns whether an attempt runs, has kept its size for a while, and is in a cluster where
    /// nobody waits for capacity.
    fn may_grow(&self, workload: &Workload, attempt: &Attempt) -> bool {
        let now = self.context.now;
        let Some(target) = self.placer.targets.get(&attempt.cluster) else { return false };
        let is_steady =
            attempt.sized_at().is_some_and(|since| since.0.saturating_add(self.memory.reclaim_after_ms) <= now.0);
        let is_settled = attempt.resize.as_ref().is_none_or(|resize| resize.settled);
        workload.phase == Phase::Running
            && attempt.stop.is_none()
            && is_settled
            && is_steady
            && is_usable(target)
            && target.is_fresh()
            && target.cluster.incarnation == attempt.incarnation
            && self.placer.targets.index_of(&attempt.cluster).is_some_and(|cluster| !self.contended.contains(&cluster))
            && !workload.avoids(now).clusters.contains_key(&attempt.cluster)
    }

    /// Adds one member to an attempt if its pool has quota and its cluster has capacity for it.
    fn add_member(&mut self, growing: &GrowingAttempt<'a>) -> Option<GroupPlacement> {
        let GrowingAttempt { workload, attempt, members: all, .. } = growing;

        let elastic: Vec<_> = workload.spec.elastic().collect();
        let is_below_maximum = |group: &&GroupPlacement| {
            let most = elastic.iter().find(|(name, ..)| **name == group.group).map_or(0, |(_, _, most)| *most);
            members(group) < most
        };
        let admission = AdmissionRequest { preemptible: Preemptible::Yes, position: None, end: None, borrows: true };
        for group in all.iter().filter(is_below_maximum) {
            let mut need = GroupNeed {
                name: group.group.clone(),
                count: 1,
                each: group.each,
                skus: group.sku.iter().cloned().collect(),
                spread: Spread::None,
                zones: workload.spec.placement.zones.clone(),
                constraints: workload.spec.constraints_of(&group.group),
            };
            let more = needs(std::slice::from_ref(&need));
            if self.ledger.shortfall(&workload.pool, &more, admission).is_some() || self.ledger.awaits_end_report(&more)
            {
                continue;
            }
            let mut avoids = workload.avoids(self.context.now);
            self.quarantines.add_to(&mut avoids, workload);
            let Some(target) = self.placer.targets.get_mut(&attempt.cluster) else { continue };
            let lacks_object = target.unusable_object(workload, std::slice::from_ref(&need)).is_some();
            if lacks_object
                || !can_pay(target, workload, all, group)
                || !stay_with_gang(target, &mut need, workload, all)
            {
                continue;
            }
            keep_off_gpu_nodes(target, workload, std::slice::from_mut(&mut need));
            let gang = std::slice::from_ref(&need);
            let is_apart = workload.spec.placement.spread == Spread::Nodes;
            let avoided = avoids.nodes.get(&attempt.cluster);
            let closed = close_nodes(target, |name| {
                avoided.is_some_and(|nodes| nodes.contains_key(name))
                    || (is_apart && on_node(all, &need.name, name) > 0)
            });
            let shapes = target.shapes(gang, ModelOrder::InOrder, Some(workload));
            let requirements = Requirements::without_data(&workload.spec);
            let access = ReservationAccess::NONE;
            let constraints = Constraints { requirements: &requirements, allowed: &access, order: ModelOrder::InOrder };
            let found = best_placement(target, &target.scorer(&self.placer.waste_model), gang, &shapes, &constraints);
            closed.into_iter().for_each(|(row, reserved)| target.free_capacity.reserve_for(row, reserved));
            let Some(found) = found else { continue };
            allocate(target, Some(workload), gang, &found.assignments);
            self.ledger.allocate(&workload.pool, &more, Preemptible::Yes);
            let nodes = found.assignments.first()?.nodes.keys().filter_map(|row| target.node(*row));
            let nodes = nodes.map(|node| NodeShare { node: node.name.clone(), members: 1 }).collect();
            return Some(GroupPlacement { nodes, ..group.clone() });
        }
        None
    }
}

/// Keeps a new member on the architecture of the others, and in their zone: as a requirement if they use EFA, else
/// as a preference. Returns false if that required zone is unknown.
fn stay_with_gang(
    target: &mut TargetCluster<'_>,
    need: &mut GroupNeed,
    workload: &Workload,
    all: &[GroupPlacement],
) -> bool {
    let has_zones = !target.profiles().by_zone().is_empty();
    if !has_zones && !target.profiles().has_arm() {
        return true;
    }
    // The group's own members count. It may have none yet.
    let own = all.iter().find(|group| group.group == need.name && !group.nodes.is_empty());
    let nodes = target.nodes_of(own.map_or(all, std::slice::from_ref));
    if target.profiles().has_arm() {
        keep_architecture(need, nodes.iter().copied());
    }
    let zones: BTreeSet<&Zone> = nodes.iter().filter_map(|node| node.zone.as_ref()).collect();
    if has_zones && requests_efa(&workload.spec.gang()) {
        need.zones.require = zones.into_iter().cloned().collect();
        return !need.zones.require.is_empty();
    }
    need.zones.prefer.splice(..0, zones.into_iter().cloned());
    true
}

/// Closes nodes for one search: they get the reservation `AVOIDED`, which no workload may use.
/// Returns them with their real reservations.
fn close_nodes(
    target: &mut TargetCluster<'_>,
    is_closed: impl Fn(&NodeName) -> bool,
) -> Vec<(u32, Option<ReservationId>)> {
    let nodes = (0u32..).zip(target.nodes());
    let nodes = nodes.filter(|(_, node)| node.state == NodeState::Ready && is_closed(&node.name));
    let nodes: Vec<_> = nodes.map(|(row, _)| (row, target.free_capacity.reserved_for(row))).collect();
    nodes.iter().for_each(|(row, _)| target.free_capacity.reserve_for(*row, Some(AVOIDED)));
    nodes
}

/// Returns whether one more member of a group stays within what the workload pays.
fn can_pay(target: &TargetCluster<'_>, workload: &Workload, all: &[GroupPlacement], added: &GroupPlacement) -> bool {
    let Some(most) = workload.spec.placement.max_cost_per_hour else { return true };
    let price = |group: &GroupPlacement| {
        let mut prices = target.cluster.info.prices.iter();
        let known = group.sku.as_ref().and_then(|sku| prices.find(|price| price.sku == *sku));
        known.map_or(u64::MAX, |price| price.milli_per_gpu_hour)
    };
    let cost = |group: &GroupPlacement, members: u32| match group.each.times(u64::from(members)).gpu_milli {
        0 => 0,
        gpu_milli => cost_per_hour(price(group), gpu_milli),
    };
    let now = all.iter().map(|group| cost(group, members(group))).fold(0, u64::saturating_add);
    now.saturating_add(cost(added, 1)) <= most.0
}
