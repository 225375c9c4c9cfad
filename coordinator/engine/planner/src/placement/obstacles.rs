//! The obstacles that keep a gang out of a cluster: the first condition that fails, with its
//! numbers.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use itertools::Itertools;
use protocol::capacity::{NodeState, Sharing};
use protocol::ids::Zone;
use protocol::resources::{Gpus, Resources};
use protocol::workload::{Framework, GroupNeed};
use smallvec::SmallVec;

use super::accepted_models::AcceptedModels;
use super::avoidance::NotAvoided;
use super::clusters::{ModelOrder, TargetCluster};
use super::exclusions::{cordoned_nodes, excluded_nodes, quarantined_nodes, with_others};
use super::filters::{self, placing_order};
use super::fit::{AllNodes, BestFit, Fit, GroupAssignment, GroupShape, NodeFilter, fit, fitting_members, place_group};
use super::free_capacity::{AVOIDED, FreeCapacity, SkuId};
use super::free_resources::{DEVICE, FreeResources};
use super::price::within_budget;
use super::topology::shortage;
use super::zones::{in_zone, needs_one_zone};
use crate::capacity::FRESH_MS;
use crate::requirements::{Requirements, unmet_requirement};
use crate::state::Workload;
use crate::state::reasons::{ExcludedNodes, Obstacle};

/// Returns the first obstacle that has nothing to do with free capacity.
pub(crate) fn obstacle_to_cluster(
    target: &TargetCluster<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
) -> Option<Obstacle> {
    if let Some(unmet) = unmet_requirement(&target.cluster.info, requirements, framework) {
        return Some(unmet);
    }
    if let Some(since) = target.cluster.lost_since {
        return Some(Obstacle::ClusterLost { since });
    }
    if let Some(cordon) = target.cluster.cordon.as_ref().filter(|_| !target.cluster.accepts_members()) {
        let (since, reason) = (cordon.since, cordon.reason.clone());
        return Some(Obstacle::Cordoned { since, reason, drained: cordon.drain.is_some() });
    }
    if target.frame.is_none() {
        return Some(Obstacle::NoCapacityYet);
    }
    let required = &requirements.spec.placement.zones.require;
    if !required.is_empty() && !target.profiles().zones().any(|zone| required.contains(zone)) {
        let mut zones: Vec<Zone> = target.profiles().zones().cloned().collect();
        zones.dedup();
        return Some(Obstacle::WrongZone { zones, required: required.clone() });
    }
    if let Some(avoided) = target.marks.cluster {
        return Some(Obstacle::Avoided(avoided));
    }
    let models: SmallVec<[_; 2]> = gang.iter().map(|need| target.accepted_models(need, ModelOrder::InOrder)).collect();
    let groups = || gang.iter().zip(&models);
    if let Some((need, _)) = groups().find(|(need, models)| need.each.gpu_milli > 0 && models.is_empty()) {
        return Some(Obstacle::NoSku { group: need.name.clone(), accepted: need.skus.clone() });
    }
    let other_sharing = groups().find_map(|(need, models)| other_sharing(target, need, models));
    other_sharing
        .or_else(|| within_budget(target, requirements.spec, gang).err().map(|obstacle| *obstacle))
        .or_else(|| target.unusable_object(requirements.workload?, gang))
}

/// Returns an obstacle if no node of an accepted model shares its devices as a group needs it.
fn other_sharing(target: &TargetCluster<'_>, need: &GroupNeed, models: &AcceptedModels) -> Option<Obstacle> {
    let given = || models.iter().filter_map(|sku| target.models().at(sku)).flat_map(|model| &model.sharing).copied();
    let asked = need.each.gpu_milli;
    if given().next().is_none() || given().any(|sharing| sharing.takes(asked).is_some()) {
        return None;
    }
    let given: BTreeSet<Sharing> = given().collect();
    Some(Obstacle::OtherSharing { group: need.name.clone(), asked: Gpus(asked), given: given.into_iter().collect() })
}

/// Returns an obstacle if the last capacity frame is too old.
pub(crate) fn stale_capacity(target: &TargetCluster<'_>) -> Option<Obstacle> {
    let frame = target.frame.filter(|frame| !frame.fresh)?;
    Some(Obstacle::StaleCapacity { age_ms: frame.age_ms, bound_ms: FRESH_MS })
}

/// Returns whether an obstacle stays until the cluster itself changes.
pub(crate) fn is_permanent(obstacle: &Obstacle) -> bool {
    matches!(
        obstacle,
        Obstacle::WrongRegion { .. }
            | Obstacle::WrongCluster { .. }
            | Obstacle::WrongZone { .. }
            | Obstacle::NoRuntime { .. }
            | Obstacle::NoFence
            | Obstacle::UnusableObject { .. }
            | Obstacle::NoSecrets
            | Obstacle::ClaimElsewhere { .. }
            | Obstacle::NoFeature { .. }
            | Obstacle::NoKind { .. }
            | Obstacle::NoManifests { .. }
            | Obstacle::NoSku { .. }
            | Obstacle::OtherSharing { .. }
            | Obstacle::TooSmall { .. }
            | Obstacle::TooDear { .. }
            | Obstacle::NoPrice { .. }
            | Obstacle::ElsewhereThan { .. }
            | Obstacle::NoCopy { .. }
    )
}

/// Returns an obstacle if it is certain that the gang would not fit in the empty cluster.
pub(crate) fn too_small(
    target: &mut TargetCluster<'_>,
    owner: Option<&Workload>,
    gang: &[GroupNeed],
    shapes: &[GroupShape],
) -> Option<Obstacle> {
    if fit(target.empty(), &AllNodes, shapes, &BestFit) != Fit::No {
        return None;
    }
    let (confined, first) = closest_to_fitting(target, owner, gang, &AllNodes, |target| target.empty());
    // If no node at all suits a member, that says more than the size of the domains.
    if let Some(short) = shortage(target, shapes, &AllNodes, |target| target.empty())
        && (first.fitting > 0 || !short.reason.known.is_empty())
    {
        let GroupNeed { name, spread, zones, .. } = gang[short.group].clone();
        let (needs, holds, domains) = (narrow(short.needs), narrow(short.fits), Some(short.reason));
        return Some(Obstacle::TooSmall {
            group: name,
            needs,
            holds,
            spread,
            zones: zones.require,
            excluded: None,
            domains,
        });
    }
    let need = &confined[first.group];
    let excluded = excluded_nodes(target, need, &shapes[first.group], &gang[first.group], first.filtered, |_, node| {
        Cow::Owned(FreeResources::of_empty(node))
    });
    Some(Obstacle::TooSmall {
        group: need.name.clone(),
        needs: need.count,
        holds: narrow(first.fitting),
        spread: need.spread,
        zones: need.zones.require.clone(),
        excluded,
        domains: None,
    })
}

/// Returns the obstacle to a gang that does not fit now, with its numbers.
///
/// `fits` counts members of the first group that does not fit after the groups before it are
/// placed. Each `held_by_…` counts how many more members of this group alone would fit if only that
/// were gone.
pub(crate) fn too_little_free(
    target: &mut TargetCluster<'_>,
    owner: Option<&Workload>,
    gang: &[GroupNeed],
) -> Obstacle {
    let (confined, mut first) =
        closest_to_fitting(target, owner, gang, &NotAvoided, |target| &mut target.free_capacity);
    let shapes = target.shapes(&confined, ModelOrder::InOrder, owner);
    let short = shortage(target, &shapes, &NotAvoided, |target| &mut target.free_capacity);
    if let Some(short) = &short {
        first = FirstThatDoesNotFit { group: short.group, sku: short.sku, fitting: short.fits, ..first };
    }
    let (need, shape) = (&confined[first.group], &shapes[first.group]);
    let best_domain = short.as_ref().and_then(|short| short.rows.as_ref());
    let admitted = |row: u32| {
        let has_model = need.each.gpu_milli == 0 || target.free_capacity.sku(row) == first.sku;
        if has_model && best_domain.is_none_or(|rows| rows.binary_search(&row).is_ok()) {
            shape.admitted(&target.free_capacity, row)
        } else {
            0
        }
    };
    let is_accepted = |row: u32| admitted(row) > 0;
    let (on_avoided, avoided) = target.fit_on_avoided(need, is_accepted);
    let held = held_members(target, need, admitted);
    let [held_by_ghosts, held_by_sick, held_by_foreign, held_by_attempts] = held.map(narrow);
    let excluded = quarantined_nodes(target, need, is_accepted).or_else(|| {
        excluded_nodes(target, need, shape, &gang[first.group], first.filtered, |row, _| {
            Cow::Borrowed(target.free_capacity.on_node(row))
        })
    });
    let mut causes = cordoned_nodes(target, need, is_accepted).into_iter().chain(excluded);
    Obstacle::NoRoom {
        group: need.name.clone(),
        each: need.each,
        sku: target.sku(first.sku).cloned(),
        spread: need.spread,
        zones: need.zones.require.clone(),
        needs: short.as_ref().map_or(need.count, |short| narrow(short.needs)),
        fits: narrow(first.fitting),
        held_by_ghosts,
        held_by_sick,
        held_by_foreign,
        held_by_attempts,
        on_avoided: narrow(on_avoided),
        avoided,
        excluded: causes.next().map(|cause| with_others(cause, causes)),
        domains: short.as_ref().map(|short| short.reason.clone()),
    }
}

/// Returns how many more members would fit without ghosts, sick devices, foreign devices and attempts. `admitted`
/// says how many the node in a row takes at most.
fn held_members(target: &TargetCluster<'_>, need: &GroupNeed, admitted: impl Fn(u32) -> u64) -> [u64; 4] {
    let capacity = &target.free_capacity;
    let mut held = [0u64; 4];
    // Counting members takes several divisions, and most nodes equal the previous one when they are idle.
    let mut last_kind = None;
    let mut when_idle = 0;
    for (row, node) in (0u32..).zip(target.nodes()) {
        let most = need.spread.most(admitted(row));
        if most == 0 || node.state != NodeState::Ready || capacity.reserved_for(row) == Some(AVOIDED) {
            continue;
        }
        let unusable = [node.ghosts, node.sick, node.foreign];
        let kind = Some((node.total, node.sharing, node.max_pods, unusable));
        if kind != last_kind {
            last_kind = kind;
            when_idle = FreeResources::after_attempts(node).members(&need.each);
        }
        let free = capacity.on_node(row);
        let now = if need.each.fits_in(&free.all) { free.members(&need.each) } else { 0 };
        let add = |sum: &mut u64, then: u64| *sum = sum.saturating_add(then.min(most).saturating_sub(now));
        let [by_devices @ .., by_attempts] = &mut held;
        add(by_attempts, when_idle);
        for (sum, devices) in by_devices.iter_mut().zip(unusable).filter(|(_, devices)| *devices > 0) {
            let all = Resources { gpu_milli: free.all.gpu_milli + u64::from(devices) * DEVICE, ..free.all };
            add(sum, FreeResources { all, ..free.clone() }.members(&need.each));
        }
    }
    held
}

/// The first group of a gang that does not fit.
struct FirstThatDoesNotFit {
    /// Its index in the gang.
    group: usize,
    /// The number of groups that were placed before it.
    groups_before: usize,
    /// The model on which most of its members fit.
    sku: SkuId,
    /// How many of its members fit.
    fitting: u64,
    /// The nodes from which its filters keep the next member.
    filtered: Option<ExcludedNodes>,
}

/// Returns the first group of a gang that does not fit. A gang that needs one zone is returned with the zone that
/// holds most of it.
fn closest_to_fitting<'g, 'a>(
    target: &mut TargetCluster<'a>,
    owner: Option<&Workload>,
    gang: &'g [GroupNeed],
    allowed: &dyn NodeFilter,
    capacity: impl for<'t> Fn(&'t mut TargetCluster<'a>) -> &'t mut FreeCapacity,
) -> (Cow<'g, [GroupNeed]>, FirstThatDoesNotFit) {
    let is_allowed = |zone: &&Zone| gang.iter().all(|need| need.zones.allow(Some(zone)));
    let zones = needs_one_zone(gang).then(|| target.profiles().zones().filter(is_allowed).dedup());
    let forms: Vec<Vec<GroupNeed>> = zones.into_iter().flatten().map(|zone| in_zone(gang, zone)).collect();
    let mut first_of = |form: Cow<'g, [GroupNeed]>| {
        let shapes = target.shapes(&form, ModelOrder::InOrder, owner);
        (form, first_that_does_not_fit(capacity(target), allowed, &shapes))
    };
    let in_zones = forms.into_iter().map(|form| first_of(Cow::Owned(form)));
    let closest = in_zones.min_by_key(|(_, first)| Reverse((first.groups_before, first.fitting)));
    closest.unwrap_or_else(|| first_of(Cow::Borrowed(gang)))
}

/// Places the groups in packing order, and returns the first that does not fit. If each fits and
/// only all together do not, that is the last.
fn first_that_does_not_fit(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    shapes: &[GroupShape],
) -> FirstThatDoesNotFit {
    let checkpoint = capacity.checkpoint();
    let mut first = FirstThatDoesNotFit { group: 0, groups_before: 0, sku: None, fitting: 0, filtered: None };
    for (groups_before, group) in placing_order(shapes).into_iter().enumerate() {
        let shape = &shapes[group];
        let (sku, fitting) = best_model(capacity, allowed, shape);
        first = FirstThatDoesNotFit { group, groups_before, sku, fitting: fitting.min(shape.count), filtered: None };
        if let Some(own) = &shape.filters {
            for (row, members) in filters::assign(capacity, allowed, (shape, own), sku, &BestFit) {
                capacity.take_for(own.members.as_ref(), row, &shape.each, members);
            }
        } else if fitting >= shape.count {
            place_group(capacity, allowed, shape, &mut GroupAssignment::on(sku), &BestFit);
        }
        if fitting < shape.count {
            first.filtered = filters::excluded_nodes(capacity, allowed, shape);
            break;
        }
    }
    capacity.roll_back_to(checkpoint);
    first
}

/// Returns the first model on which the whole group fits, else the one on which most members do,
/// with their number.
fn best_model(capacity: &mut FreeCapacity, allowed: &dyn NodeFilter, shape: &GroupShape) -> (SkuId, u64) {
    let mut fitting_on = |sku| match &shape.filters {
        Some(own) => filters::assign(capacity, allowed, (shape, own), sku, &BestFit).values().sum(),
        None => fitting_members(capacity, allowed, shape, sku),
    };
    if shape.each.gpu_milli == 0 {
        return (None, fitting_on(None));
    }
    let mut best = (None, 0);
    for sku in shape.models() {
        let fitting = fitting_on(Some(sku));
        if best.0.is_none() || fitting > best.1 {
            best = (Some(sku), fitting);
        }
        if fitting >= shape.count {
            break;
        }
    }
    best
}

fn narrow(members: u64) -> u32 {
    u32::try_from(members).unwrap_or(u32::MAX)
}
