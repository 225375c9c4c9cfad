//! Assigns the members of one group to the nodes where they waste least. Nothing is allocated: each
//! node gets all members that fit on it, so none is chosen twice.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::fit::{GroupAssignment, GroupShape, NodeFilter, Scorer, usable_classes};
use super::free_capacity::{FreeCapacity, NodeClass, SkuId};
use super::node_classes::ClassHandle;
use super::ranking::Preference;
use super::waste::Waste;

/// Assigns members to nodes of the assignment's model. Returns how many fit, and what they waste.
pub(super) fn assign(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    group: &GroupShape,
    assignment: &mut GroupAssignment,
    scorer: &dyn Scorer,
) -> (u64, Waste) {
    if scorer.is_ranked() {
        return assign_ranked(capacity, allowed, &group.on_model(assignment.sku), assignment, scorer);
    }
    let best = classes_by_rank(capacity, allowed, group, assignment.sku, scorer);
    fill(best.map(|class| (class, capacity.nodes(class))), group, assignment, scorer)
}

/// Returns the classes of one model that hold a member, the best first.
pub(super) fn classes_by_rank<'c>(
    capacity: &'c FreeCapacity,
    allowed: &'c dyn NodeFilter,
    group: &GroupShape,
    sku: SkuId,
    scorer: &dyn Scorer,
) -> impl Iterator<Item = &'c NodeClass> + use<'c> {
    let classes = usable_classes(capacity, allowed, &group.each, sku);
    let ranks = classes.enumerate().filter_map(|(packing_order, (class, _))| {
        let members = Some(group.members_up_to(class, group.count)).filter(|members| *members > 0)?;
        let mean = scorer.waste(class.sku, class.free(), &group.each, members).sum() / members as i64;
        Some(Reverse((Preference::of(group, class), mean, class.free().all.gpu_milli, packing_order, class)))
    });
    // A heap and no sort: most groups use one of thousands of classes.
    let mut ranks: BinaryHeap<_> = ranks.collect();
    std::iter::from_fn(move || ranks.pop()).map(|Reverse((.., class))| class)
}

/// Assigns members by the group's ranking, which also chooses the model. So the group must have one
/// model or one member.
pub(super) fn assign_ranked(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    group: &GroupShape,
    assignment: &mut GroupAssignment,
    scorer: &dyn Scorer,
) -> (u64, Waste) {
    let (rankings, classes, _) = capacity.rankings();
    let best = rankings.best(classes, group, allowed, scorer);
    let best = best.iter().filter_map(|handle| Some((classes.get(*handle)?, classes.nodes_in(handle.slot))));
    fill(best, group, assignment, scorer)
}

/// A node in one state: it differs from another if anything that decides a score does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeVersion {
    class: ClassHandle,
    row: u32,
}

/// Returns the node that [`assign_ranked`] would give to a single member.
pub(super) fn best_node(
    capacity: &mut FreeCapacity,
    allowed: &dyn NodeFilter,
    member: &GroupShape,
    scorer: &dyn Scorer,
) -> Option<NodeVersion> {
    let (rankings, classes, _) = capacity.rankings();
    let class = *rankings.best(classes, member, allowed, scorer).first()?;
    Some(NodeVersion { class, row: classes.nodes_in(class.slot).next()? })
}

/// Fills the nodes of these classes, in this order.
fn fill<'c>(
    classes: impl Iterator<Item = (&'c NodeClass, impl Iterator<Item = u32>)>,
    group: &GroupShape,
    assignment: &mut GroupAssignment,
    scorer: &dyn Scorer,
) -> (u64, Waste) {
    let (mut left, mut waste) = (group.count, Waste::default());
    for (class, rows) in classes {
        assignment.sku = class.sku.filter(|_| group.each.gpu_milli > 0);
        let waste_of = |members| scorer.waste(class.sku, class.free(), &group.each, members);
        let most = group.members_up_to(class, left);
        let of_most = waste_of(most);
        for row in rows {
            let members = most.min(left);
            waste = waste.plus(&if members == most { of_most } else { waste_of(members) });
            *assignment.nodes.entry(row).or_default() += members;
            left -= members;
            if left == 0 {
                return (group.count, waste);
            }
        }
    }
    (group.count - left, waste)
}
