//! Finds the taint, filter, zone or limit of pods that keeps a group from nodes where it would fit.

use std::borrow::Cow;

use protocol::api::reasons::Exclusion;
use protocol::capacity::{ANY_PODS, NodeState};
use protocol::kubernetes::Mismatch;
use protocol::workload::GroupNeed;

use super::clusters::TargetCluster;
use super::fit::GroupShape;
use super::free_resources::{FreeResources, PodSlots};
use super::profiles::mismatch;
use crate::capacity::NodeCapacity;
use crate::state::reasons::ExcludedNodes;

/// The longest description of a cause, in characters. Decisions are in the log, and a selector can have
/// thousands of values.
const MAX_CAUSE: usize = 200;

/// Returns the nodes on which a member would fit if it might use them. A taint is named before other
/// causes, because such a node is one that the group asks for. `need` is `requested`, unless the gang
/// needs one zone: then it is confined to the best one. `filtered` are the nodes that its filters exclude.
pub(super) fn excluded_nodes<'f>(
    target: &TargetCluster<'_>,
    need: &GroupNeed,
    shape: &GroupShape,
    requested: &GroupNeed,
    filtered: Option<ExcludedNodes>,
    free: impl Fn(u32, &NodeCapacity) -> Cow<'f, FreeResources>,
) -> Option<ExcludedNodes> {
    let has_model = |node: &NodeCapacity| {
        need.each.gpu_milli == 0 || node.sku.as_ref().is_some_and(|sku| target.accepts(need, sku))
    };
    let is_wanted = |node: &NodeCapacity| has_model(node) && need.zones.allow(node.zone.as_ref());
    let pod = shape.filters.as_ref().map(|filters| &*filters.constraints).or(need.constraints.as_deref());
    let all_nodes = || (0u32..).zip(target.nodes());
    // Few nodes of a full fleet have room, so numbers are compared before zones, models and taints.
    let would_fit =
        |&(row, node): &(u32, &NodeCapacity)| free(row, node).holds(&need.each) && shape.admitted_by_filters(row) > 0;
    if need.zones != requested.zones {
        let is_elsewhere = |(_, node): &(u32, &NodeCapacity)| {
            let is_accepted =
                requested.zones.allow(node.zone.as_ref()) && mismatch(pod, node.traits.as_deref()).is_none();
            has_model(node) && !is_wanted(node) && is_accepted
        };
        let nodes = all_nodes().filter(would_fit).filter(is_elsewhere).count() as u32;
        if nodes > 0 {
            let cause = "are in other zones, and EFA does not cross zones".to_owned();
            return Some(ExcludedNodes { nodes, cause, exclusion: Exclusion::OtherZone });
        }
    }
    let rejected = all_nodes().filter(|(row, _)| !shape.profiles.accept(target.free_capacity.profile(*row)));
    let wanted = rejected.filter(would_fit).filter(|(_, node)| is_wanted(node));
    let all: Vec<Mismatch<'_>> = wanted.filter_map(|(_, node)| mismatch(pod, node.traits.as_deref())).collect();
    let taint = all.iter().find(|mismatch| matches!(mismatch, Mismatch::Taint(_)));
    let Some(cause) = taint.or(all.first()) else {
        if filtered.is_some() {
            return filtered;
        }
        let lacks_pods = |(row, node): &(u32, &NodeCapacity)| {
            node.max_pods != ANY_PODS && is_limited_by_pods(&free(*row, node), need) && is_wanted(node)
        };
        let nodes = all_nodes().filter(lacks_pods).count() as u32;
        return (nodes > 0).then(|| ExcludedNodes::new(nodes, "allow no more pods".into()));
    };
    let nodes = all.iter().filter(|other| *other == cause).count() as u32;
    Some(with_others(ExcludedNodes::new(nodes, shortened(cause)), filtered))
}

/// Describes a cause in at most [`MAX_CAUSE`] characters.
pub(super) fn shortened(cause: impl std::fmt::Display) -> String {
    cause.to_string().chars().take(MAX_CAUSE).collect()
}

/// Appends nodes that are excluded for other causes.
pub(super) fn with_others(mut first: ExcludedNodes, others: impl IntoIterator<Item = ExcludedNodes>) -> ExcludedNodes {
    for other in others {
        first.cause += &format!(", or {}", other.cause);
        first.nodes += other.nodes;
    }
    first
}

/// Returns the nodes on which a member would fit, now or after their attempts, if they were not cordoned.
pub(super) fn cordoned_nodes(
    target: &TargetCluster<'_>,
    need: &GroupNeed,
    is_accepted: impl Fn(u32) -> bool,
) -> Option<ExcludedNodes> {
    if target.cluster.node_cordons.is_empty() {
        return None;
    }
    let closed = (0u32..).zip(target.nodes()).filter(|(_, node)| node.state == NodeState::Cordoned);
    let mut cordoned = closed.filter_map(|(row, node)| {
        let cordon = target.cluster.cordon_of(Some(&node.name))?;
        (is_accepted(row) && FreeResources::after_attempts(node).holds(&need.each)).then_some((&node.name, cordon))
    });
    let (name, cordon) = cordoned.next()?;
    let others = cordoned.count() as u32;
    let reason = if cordon.reason.is_empty() { String::new() } else { format!(" ({})", shortened(&cordon.reason)) };
    let more = if others == 0 { String::new() } else { format!(" and {others} more") };
    let cause = format!("are cordoned: {name}{reason}{more}");
    Some(ExcludedNodes { nodes: 1 + others, cause, exclusion: Exclusion::Cordoned })
}

/// Returns the nodes on which a member would fit if they were not quarantined for everyone.
pub(super) fn quarantined_nodes(
    target: &TargetCluster<'_>,
    need: &GroupNeed,
    is_accepted: impl Fn(u32) -> bool,
) -> Option<ExcludedNodes> {
    let suspects = &target.cluster.suspects.nodes;
    if suspects.is_empty() {
        return None;
    }
    let closed = (0u32..).zip(target.nodes()).filter(|(_, node)| node.state == NodeState::Cordoned);
    let mut quarantined = closed.filter_map(|(row, node)| {
        let suspect = suspects.get(&node.name).filter(|suspect| suspect.fails_everyone())?;
        let until = suspect.quarantine_at(target.now())?.until;
        (is_accepted(row) && FreeResources::of(node).holds(&need.each)).then_some((&node.name, suspect, until))
    });
    let (name, suspect, until) = quarantined.next()?;
    let cause = format!(
        "are quarantined: {} workloads failed on {name}, which is tried again at {}",
        suspect.failures.len(),
        until.date()
    );
    Some(ExcludedNodes::new(1 + quarantined.count() as u32, cause))
}

fn is_limited_by_pods(free: &FreeResources, need: &GroupNeed) -> bool {
    let unlimited = || FreeResources { pods: PodSlots::default(), ..free.clone() };
    need.each.fits_in(&free.all) && free.members(&need.each) < unlimited().members(&need.each)
}
