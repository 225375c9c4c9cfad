//! Keeps a gang in few network domains (`docs/design/topology.md`).
//!
//! Domains split no node classes. A search counts the room in each domain, chooses domains (`selection`), and then runs
//! the usual search on the nodes of each (`search`). So models, filters and waste work as they do without topology.

mod levels;
mod search;
mod selection;
mod shortage;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::workload::{GroupNeed, confined_groups};

use super::clusters::TargetCluster;
use super::fit::{GroupAssignment, GroupShape};
pub(crate) use levels::{NetworkLevel, NetworkLevels};
pub(super) use shortage::shortage;

/// The levels that workloads have named during a plan, and their intersections.
pub(crate) type NamedLevels = RefCell<BTreeMap<Vec<String>, Arc<NetworkLevel>>>;

/// The topology of one gang in one cluster. All groups that it confines share it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopologyChoice {
    /// The levels at which it is kept compact, the narrowest first.
    levels: Vec<Arc<NetworkLevel>>,
    /// The index of the preferred one.
    preferred: Option<usize>,
    /// The level at which all members share a domain.
    whole: Option<Arc<NetworkLevel>>,
    /// The size of a segment, and the index of its level.
    segment: Option<(u64, usize)>,
    /// The only domains that it may use, at the level of [`Self::unit`].
    only: Option<BTreeSet<u32>>,
    /// The rows of the running members that it joins.
    beside: Vec<u32>,
}

impl TopologyChoice {
    /// Returns the choice of a gang's shapes, if they have one.
    pub(crate) fn of(gang: &[GroupShape]) -> Option<&Arc<Self>> {
        gang.iter().find_map(|group| group.topology.as_ref())
    }

    /// Returns true if it rules out any placement.
    pub(crate) fn is_required(&self) -> bool {
        self.whole.is_some() || self.segment.is_some()
    }

    /// Returns the level at which all members share a domain.
    pub(crate) fn whole(&self) -> Option<&NetworkLevel> {
        self.whole.as_deref()
    }

    /// Returns the size of a segment, and its level.
    pub(crate) fn segment(&self) -> Option<(u64, &NetworkLevel)> {
        self.segment.map(|(size, index)| (size, &*self.levels[index]))
    }

    /// Returns the widest required level, and how many members have to share one of its domains in a gang of this size.
    pub(crate) fn unit(&self, members: u64) -> Option<(u64, &NetworkLevel)> {
        self.whole().map(|level| (members, level)).or(self.segment())
    }

    /// Returns the same choice within some domains of [`Self::unit`].
    pub(crate) fn within(&self, domains: BTreeSet<u32>) -> Self {
        Self { only: Some(domains), ..self.clone() }
    }

    /// Returns true if a member may use a node.
    pub(crate) fn admits(&self, row: u32) -> bool {
        let is_allowed = |domain| self.only.as_ref().is_none_or(|only| only.contains(&domain));
        self.unit(0).is_none_or(|(_, level)| level.of(row).is_some_and(is_allowed))
            && self.segment().is_none_or(|(_, level)| level.of(row).is_some())
    }

    /// Returns the rows of the confined members, each with their number.
    fn members<'g>(
        gang: &'g [GroupShape],
        assignments: &'g [GroupAssignment],
    ) -> impl Iterator<Item = (u32, u64)> + Clone {
        let confined = gang.iter().zip(assignments).filter(|(group, _)| group.topology.is_some());
        confined.flat_map(|(_, assignment)| assignment.nodes.iter().map(|(row, members)| (*row, *members)))
    }

    /// Returns false if a placement breaks a requirement. Labels may have changed since it was made.
    pub(super) fn holds(&self, gang: &[GroupShape], assignments: &[GroupAssignment]) -> bool {
        let members = Self::members(gang, assignments);
        let has_whole_segments = |(size, level): (u64, &NetworkLevel)| {
            let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
            members.clone().for_each(|(row, members)| *counts.entry(level.key(row)).or_default() += members);
            // A Job that continues with its remaining work may have a shorter last segment.
            counts.values().filter(|count| *count % size > 0).count() <= 1
        };
        members.clone().all(|(row, _)| self.admits(row))
            && self.whole().is_none_or(|level| level.span(members.clone().map(|(row, _)| row)) <= 1)
            && self.segment().is_none_or(has_whole_segments)
    }

    /// Returns the index of the level whose domains are minimised first, for a gang on some of these nodes.
    fn first_level(&self, rows: impl Iterator<Item = u32> + Clone) -> Option<usize> {
        let is_labelled = |level: &Arc<NetworkLevel>| rows.clone().any(|row| level.of(row).is_some());
        self.preferred.or(self.segment.map(|(_, index)| index)).or_else(|| self.levels.iter().position(is_labelled))
    }

    /// Returns the number of domains that a placement has beyond the fewest. Without a preference, that is as many as
    /// the gang needs in the empty cluster. So a cluster loses nothing by having labels.
    pub(super) fn extra_domains(&self, gang: &[GroupShape], assignments: &[GroupAssignment]) -> u64 {
        let rows: BTreeSet<u32> = Self::members(gang, assignments).map(|(row, _)| row).collect();
        let Some(level) = self.first_level(rows.iter().copied()).map(|index| &self.levels[index]) else { return 0 };
        let fewest = if self.preferred.is_some() { 1 } else { rows.len().div_ceil(level.largest()) };
        level.span(rows.into_iter()).saturating_sub(fewest) as u64
    }

    /// Returns a key that orders nodes by rank: those of each segment's domain are adjacent, and then those of all others.
    pub(super) fn position(&self, row: u32) -> Vec<u32> {
        let of_segment = self.segment().map(|(_, level)| level.key(row));
        of_segment.into_iter().chain(NetworkLevels::position(&self.levels, row)).collect()
    }
}

impl TargetCluster<'_> {
    /// Returns the level whose nodes share a domain at all these levels.
    fn level(&self, names: &[String]) -> Option<Arc<NetworkLevel>> {
        let nodes = &self.frame?.nodes;
        if let Some(known) = self.named_levels.borrow().get(names) {
            return Some(Arc::clone(known));
        }
        let levels = names.iter().map(|name| self.levels().find(nodes, name));
        let level = levels.reduce(|one, other| Arc::new(one.intersection(&other)))?;
        self.named_levels.borrow_mut().insert(names.to_vec(), Arc::clone(&level));
        Some(level)
    }

    /// Returns the topology of each group of a gang.
    pub(super) fn topologies(&self, gang: &[GroupNeed]) -> impl Fn(&GroupNeed) -> Option<Arc<TopologyChoice>> + use<> {
        let need = gang.iter().find_map(|group| group.topology.as_deref());
        let is_default = need.is_none();
        let is_compact = !self.levels().is_empty() && gang.iter().any(|group| group.each.gpu_milli > 0);
        let choice = (!is_default || is_compact).then(|| {
            let need = need.cloned().unwrap_or_default();
            let named = |name: &String| self.level(std::slice::from_ref(name));
            let preferred = need.prefer.as_ref().and_then(named);
            let of_segments = need.segment.as_ref().and_then(|(_, level)| named(level));
            let mut levels = self.levels().all.clone();
            let index_in =
                |levels: &[_], level: &Arc<NetworkLevel>| levels.iter().position(|own| Arc::ptr_eq(own, level));
            for level in preferred.iter().chain(&of_segments) {
                if index_in(&levels, level).is_none() {
                    let index =
                        levels.partition_point(|own| !level.is_unknown() && own.is_narrower_than(level).is_lt());
                    levels.insert(index, Arc::clone(level));
                }
            }
            let size = need.segment.map(|(size, _)| u64::from(size.max(1)));
            let whole = self.level(&need.whole);
            let beside: Vec<u32> = need.beside.iter().filter_map(|node| self.row_of(node)).collect();
            let only = whole.as_ref().filter(|_| !need.beside.is_empty());
            Arc::new(TopologyChoice {
                preferred: preferred.and_then(|level| index_in(&levels, &level)),
                segment: size.zip(of_segments.and_then(|level| index_in(&levels, &level))),
                only: only.map(|level| beside.iter().filter_map(|row| level.of(*row)).collect()),
                levels,
                whole,
                beside,
            })
        });
        let is_confined = confined_groups(gang);
        move |group| choice.clone().filter(|_| if is_default { is_confined(group) } else { group.topology.is_some() })
    }
}
