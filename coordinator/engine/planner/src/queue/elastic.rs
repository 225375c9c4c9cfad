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
use std::sync::Arc;

use protocol::capacity::NodeState;
use protocol::control::GroupPlacement;
use protocol::ids::{NodeName, Term, Zone};
use protocol::placement::{add, all_members, members, on_node};
use protocol::pool::{Amounts, Resource};
use protocol::sku::Sku;
use protocol::workload::{GroupNeed, Preemptible, Spread, TopologyNeed, confined_groups};

use super::cycle::Cycle;
use super::fleet_usage::is_usable;
use super::reservations::ReservationAccess;
use crate::commands::Growth;
use crate::placement::architecture::keep_architecture;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::{Constraints, allocate, best_placement, placements};
use crate::placement::free_capacity::{AVOIDED, ReservationId};
use crate::placement::gpu_taints::keep_off_gpu_nodes;
use crate::placement::price::cost_per_hour;
use crate::placement::zones::requests_efa;
use crate::quota::admission::AdmissionRequest;
use crate::quota::ledger::Ledger;
use crate::requirements::Requirements;
use crate::state::usage::{count_placed, needs};
use crate::state::{Attempt, QueueKey, Workload};

/// The most members that are added in one round.
pub(super) const MAX_ADDED: u32 = 256;

/// An attempt that may grow.
pub(super) struct GrowingAttempt<'a> {
    workload: &'a Workload,
    attempt: &'a Attempt,
    /// Its members, with those that it gets.
    members: Vec<GroupPlacement>,
    added: Vec<GroupPlacement>,
}

impl<'a> GrowingAttempt<'a> {
    pub(super) fn of(workload: &'a Workload, attempt: &'a Attempt) -> Self {
        Self { workload, attempt, members: attempt.placement.clone(), added: vec![] }
    }

    pub(super) fn add(&mut self, member: &GroupPlacement) {
        add(&mut self.members, std::slice::from_ref(member));
        add(&mut self.added, std::slice::from_ref(member));
    }

    /// Returns `None` if it got no member.
    pub(super) fn into_growth(self, term: Term) -> Option<Growth> {
        (all_members(&self.added) > 0).then(|| Growth {
            term,
            key: self.workload.key.clone(),
            uid: self.workload.uid,
            attempt: self.attempt.number,
            sized_by: self.attempt.sized_by(),
            members: self.added,
        })
    }
}

pub(super) struct Grower<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
}

impl<'a> Grower<'_, 'a> {
    /// Gives attempts more members. None borrow any while the queues have more to place, or workloads are preempted.
    pub(super) fn grow(&mut self) {
        if !self.cycle.is_cut_short() && self.cycle.decisions.preemptions.is_empty() {
            self.grow_serving(true);
            self.grow_elastic();
        }
    }

    fn grow_elastic(&mut self) {
        let elastic = self.cycle.context.state.elastic().filter(|(w, a)| self.may_grow(w, a));
        let mut growing: Vec<GrowingAttempt<'a>> = elastic.map(|(w, a)| GrowingAttempt::of(w, a)).collect();
        growing.sort_by_key(|growing| QueueKey::of(growing.workload));
        let mut open: Vec<usize> = (0..growing.len()).collect();
        let mut left = MAX_ADDED;
        while left > 0 && !open.is_empty() {
            open.retain(|&index| {
                let member = if left > 0 { self.add_member(&growing[index]) } else { None };
                let Some(member) = member else { return false };
                left -= 1;
                growing[index].add(&member);
                true
            });
        }
        let term = self.cycle.context.state.term;
        self.cycle.decisions.growths.extend(growing.into_iter().filter_map(|growing| growing.into_growth(term)));
    }

    /// Returns whether an attempt runs, has kept its size for a while, and is in a cluster where
    /// nobody waits for capacity.
    fn may_grow(&self, workload: &Workload, attempt: &Attempt) -> bool {
        let now = self.cycle.context.now;
        let is_steady =
            attempt.sized_at().is_some_and(|since| since.0.saturating_add(self.cycle.memory.reclaim_after_ms) <= now.0);
        is_steady && self.can_resize(workload, attempt) && !self.is_contended(attempt)
    }

    /// Returns whether an attempt has completed its last resize, and its cluster can take members.
    pub(super) fn can_resize(&self, workload: &Workload, attempt: &Attempt) -> bool {
        let Some(target) = self.cycle.placer.targets.get(&attempt.cluster) else { return false };
        workload.can_be_resized()
            && attempt.resize.as_ref().is_none_or(|resize| resize.settled)
            && is_usable(target)
            && target.is_fresh()
            && target.cluster.incarnation == attempt.incarnation
            && !workload.avoids(self.cycle.context.now).clusters.contains_key(&attempt.cluster)
    }

    /// Returns whether a gang waits for capacity in an attempt's cluster.
    pub(super) fn is_contended(&self, attempt: &Attempt) -> bool {
        self.cycle
            .placer
            .targets
            .index_of(&attempt.cluster)
            .is_none_or(|cluster| self.cycle.contended.contains(&cluster))
    }

    /// Adds one member to the first elastic group of an attempt that can get one.
    fn add_member(&mut self, growing: &GrowingAttempt<'a>) -> Option<GroupPlacement> {
        let spec = &growing.workload.spec;
        let is_below_maximum = |group: &&GroupPlacement| {
            spec.elastic().any(|(name, _, most)| *name == group.group && members(group) < most)
        };
        let admission = AdmissionRequest { preemptible: Preemptible::Yes, position: None, end: None, borrows: true };
        growing.members.iter().filter(is_below_maximum).find_map(|group| {
            let need = GroupNeed {
                name: group.group.clone(),
                count: 1,
                each: group.each,
                skus: group.sku.iter().cloned().collect(),
                spread: Spread::None,
                zones: spec.placement.zones.clone(),
                constraints: spec.constraints_of(&group.group),
                topology: None,
            };
            self.place_member(growing, need, admission)
        })
    }

    /// Places one more member of an attempt if its pool has quota and its cluster has capacity for it.
    pub(super) fn place_member(
        &mut self,
        growing: &GrowingAttempt<'_>,
        mut need: GroupNeed,
        admission: AdmissionRequest,
    ) -> Option<GroupPlacement> {
        let GrowingAttempt { workload, attempt, members: all, .. } = growing;
        let has_quota = |ledger: &Ledger<'_>, more: &Amounts| {
            ledger.shortfall(&workload.pool, more, admission).is_none() && !ledger.awaits_end_report(more)
        };
        if !has_quota(&self.cycle.ledger, &needs(std::slice::from_ref(&need))) {
            return None;
        }
        let mut avoids = workload.avoids(self.cycle.context.now);
        self.cycle.inputs.quarantines.add_to(&mut avoids, workload);
        let target = self.cycle.placer.targets.get_mut(&attempt.cluster)?;
        let lacks_object = target.unusable_object(workload, std::slice::from_ref(&need)).is_some();
        if lacks_object || !stay_with_gang(target, &mut need, workload, all) {
            return None;
        }
        // A new group may choose among models, which differ in price and quota.
        let is_affordable = |sku: Option<&Sku>| {
            let mut more = Amounts::default();
            count_placed(&one_of(&need, sku), 1, |resource, amount| more.add(resource, amount));
            more.add(Resource::Disk, needs(std::slice::from_ref(&need)).of(&Resource::Disk));
            can_pay(target, workload, all, &one_of(&need, sku)) && has_quota(&self.cycle.ledger, &more)
        };
        if need.each.gpu_milli == 0 {
            is_affordable(None).then_some(())?;
        } else {
            let accepted = || target.models().skus().filter(|sku| target.accepts(&need, sku));
            let affordable: Vec<Sku> = accepted().filter(|sku| is_affordable(Some(sku))).cloned().collect();
            if affordable.is_empty() {
                return None;
            } else if need.prefers_models() {
                need.skus.retain(|sku| affordable.contains(sku));
            } else if affordable.len() < accepted().count() {
                need.skus = affordable;
                Arc::make_mut(need.constraints.get_or_insert_default()).has_equal_models = true;
            }
        }
        need.topology = topology_beside(target, workload, &need, all);
        keep_off_gpu_nodes(target, workload, std::slice::from_mut(&mut need));
        let gang = std::slice::from_ref(&need);
        let is_apart = workload.spec.placement.spread == Spread::Nodes;
        let avoided = avoids.nodes.get(&attempt.cluster);
        let closed = close_nodes(target, |name| {
            avoided.is_some_and(|nodes| nodes.contains_key(name)) || (is_apart && on_node(all, &need.name, name) > 0)
        });
        let shapes = target.shapes(gang, ModelOrder::InOrder, Some(workload));
        let requirements = Requirements::without_data(&workload.spec);
        let access = ReservationAccess::NONE;
        let constraints = Constraints { requirements: &requirements, allowed: &access, order: ModelOrder::InOrder };
        let found = best_placement(target, &target.scorer(&self.cycle.placer.waste_model), gang, &shapes, &constraints);
        closed.into_iter().for_each(|(row, reserved)| target.free_capacity.reserve_for(row, reserved));
        let found = found?;
        let member = placements(target, gang, &found.assignments).pop()?;
        allocate(target, Some(workload), gang, &found.assignments);
        self.cycle.ledger.allocate(&workload.pool, &workload.holds([&member]), admission.preemptible);
        Some(member)
    }
}

/// Returns a group on a model, before it has nodes.
fn one_of(need: &GroupNeed, sku: Option<&Sku>) -> GroupPlacement {
    GroupPlacement { group: need.name.clone(), each: need.each, sku: sku.cloned(), nodes: vec![] }
}

/// Returns the topology of a new member: it stays in a required domain of the others, and prefers any of theirs.
fn topology_beside(
    target: &TargetCluster<'_>,
    workload: &Workload,
    need: &GroupNeed,
    all: &[GroupPlacement],
) -> Option<Arc<TopologyNeed>> {
    let own = workload.spec.placement.topology.need();
    if own.is_none() && (target.levels().is_empty() || need.each.gpu_milli == 0) {
        return None;
    }
    let is_confined = confined_groups(&workload.spec.gang());
    let is_peer = |group: &&GroupPlacement| {
        is_confined(&GroupNeed { name: group.group.clone(), each: group.each, ..need.clone() })
    };
    let beside = all.iter().filter(is_peer).flat_map(|group| &group.nodes).map(|share| share.node.clone()).collect();
    is_confined(need).then(|| Arc::new(TopologyNeed { beside, ..own.unwrap_or_default() }))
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
