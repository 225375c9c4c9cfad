//! Chooses the domains for a number of members, from the room on each node.
//!
//! The roomiest domains tell how few suffice. Of all ways to use that few, it takes one that spares the roomiest
//! domains, so that they stay whole for later gangs.

use std::cmp::Reverse;
use std::sync::Arc;

use super::NetworkLevel;

/// A node with room for members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) row: u32,
    pub(super) members: u64,
}

/// Nodes that get a number of members.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) slots: Vec<Slot>,
    pub(super) members: u64,
}

pub(super) fn room(slots: &[Slot]) -> u64 {
    slots.iter().map(|slot| slot.members).fold(0, u64::saturating_add)
}

/// Sorts nodes into their domains.
pub(super) fn split(slots: &[Slot], level: &NetworkLevel) -> Vec<Vec<Slot>> {
    let mut sorted = slots.to_vec();
    sorted.sort_unstable_by_key(|slot| (level.key(slot.row), slot.row));
    sorted.chunk_by(|one, other| level.key(one.row) == level.key(other.row)).map(<[Slot]>::to_vec).collect()
}

/// Does the same without the unlabelled nodes, which meet no requirement.
pub(super) fn split_labelled(slots: &[Slot], level: &NetworkLevel) -> Vec<Vec<Slot>> {
    let mut all = split(slots, level);
    all.retain(|domain| level.of(domain[0].row).is_some());
    all
}

/// Returns the fewest domains that hold `need` members, each with its share of them.
fn fewest(slots: &[Slot], level: &NetworkLevel, need: u64) -> Option<Vec<Part>> {
    let mut domains: Vec<(u64, Vec<Slot>)> = split(slots, level).into_iter().map(|own| (room(&own), own)).collect();
    // Later ones win below, and among equals that should be the first by path.
    domains.reverse();
    domains.sort_by_key(|(room, _)| Reverse(*room));
    let mut sums = vec![0u128];
    domains.iter().for_each(|(room, _)| sums.push(sums[sums.len() - 1] + u128::from(*room)));
    let count = sums.iter().position(|sum| *sum >= need.into()).filter(|count| *count > 0)?;
    let first = (0..=domains.len() - count).take_while(|at| sums[at + count] - sums[*at] >= need.into()).last()?;
    let end = first + count - 1;
    let rest = need - (sums[end] - sums[first]) as u64;
    let last = domains.partition_point(|(room, _)| *room >= rest) - 1;
    let tightest = Part { slots: domains.swap_remove(last).1, members: rest };
    Some(domains.drain(first..end).map(|(members, slots)| Part { slots, members }).chain([tightest]).collect())
}

/// Returns a key that orders domains which each hold a gang, the best first: by the span at the narrowest of `levels`,
/// and then the tightest.
pub(super) fn tightness(domain: &[Slot], levels: &[Arc<NetworkLevel>], need: u64) -> (usize, u64) {
    let span = levels.first().map_or(Some(1), |level| fewest(domain, level, need).map(|parts| parts.len()));
    (span.unwrap_or(usize::MAX), room(domain))
}

/// Divides `need` members among as few domains of `levels[first]` as possible, and then does the same within each.
/// `levels` has the narrowest first.
pub(super) fn choose(slots: Vec<Slot>, need: u64, levels: &[Arc<NetworkLevel>], first: usize) -> Option<Vec<Part>> {
    let Some(level) = levels.get(first) else {
        return (room(&slots) >= need).then(|| vec![Part { slots, members: need }]);
    };
    let (narrower, wider) = (&levels[..first], &levels[first + 1..]);
    let mut parts = fewest(&slots, level, need)?;
    if parts.len() == 1 {
        let holding = split(&slots, level).into_iter().filter(|domain| room(domain) >= need);
        let slots = holding.min_by_key(|domain| tightness(domain, narrower, need))?;
        parts = vec![Part { slots, members: need }];
    } else if let Some(near) = wider.iter().find_map(|wider| within_one(&slots, (wider, level), need, parts.len())) {
        parts = near;
    }
    let within = parts.into_iter().map(|part| choose(part.slots, part.members, narrower, 0));
    Some(within.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}

/// Returns `count` domains of `level` within one of `wider`, if there are any that suffice.
fn within_one(
    slots: &[Slot],
    (wider, level): (&NetworkLevel, &NetworkLevel),
    need: u64,
    count: usize,
) -> Option<Vec<Part>> {
    let choices = split(slots, wider).into_iter().filter_map(|scope| {
        let parts = fewest(&scope, level, need).filter(|parts| parts.len() == count)?;
        let touched = parts.iter().map(|part| room(&part.slots)).fold(0, u64::saturating_add);
        Some(((touched, room(&scope)), parts))
    });
    choices.min_by_key(|(key, _)| *key).map(|(_, parts)| parts)
}

/// Does the same as [`choose`], but each domain of `levels[of_segments]` gets only whole segments of this size.
pub(super) fn choose_segments(
    slots: &[Slot],
    (need, size): (u64, u64),
    levels: &[Arc<NetworkLevel>],
    (first, of_segments): (usize, usize),
) -> Option<Vec<Part>> {
    let mut domains = split_labelled(slots, &levels[of_segments]);
    domains.sort_unstable_by_key(|domain| domain[0].row);
    // Each domain takes the part of a node, and each segment that of a member.
    let blocks = domains.iter().map(|domain| Slot { row: domain[0].row, members: room(domain) / size });
    let blocks = blocks.filter(|block| block.members > 0).collect();
    let chosen = choose(blocks, need.div_ceil(size), &levels[of_segments..], first.saturating_sub(of_segments))?;
    let within = chosen.into_iter().map(|part| {
        let index = domains.binary_search_by_key(&part.slots[0].row, |domain| domain[0].row).ok()?;
        choose(
            domains[index].clone(),
            part.members * size,
            &levels[..of_segments],
            if first < of_segments { first } else { 0 },
        )
    });
    Some(within.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}
