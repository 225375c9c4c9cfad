//! The best classes of a cluster for each kind of group, kept from one search to the next, and from
//! plan to plan. So a search costs as much as has changed, however many nodes there are.
//!
//! The rank of a class depends on nothing but the class, the group and the waste model. A ranking
//! therefore only adds the classes that have appeared since its last use, and skips those that are
//! gone. It keeps the best few. Once these are used up, it scores all classes again.
//!
//! The result is the same as that of a look at every class: a property test checks that.

use smallvec::SmallVec;

use super::fit::{GroupShape, NodeFilter, Scorer};
use super::node_classes::{ClassHandle, NodeClass, NodeClasses, SkuId};
use super::waste::NodeWaste;

/// How many classes a ranking keeps at least. Few in tests, so that small clusters reach the cases of
/// large ones.
const KEPT: usize = if cfg!(test) { 2 } else { 16 };
/// How many it keeps at most for no other reason than that they are often used up. Scoring all classes again is
/// most of what a busy group's searches cost.
const KEPT_IF_BUSY: usize = 4 * KEPT;
/// The most rankings of a cluster.
const MAX_RANKINGS: usize = 1024;

/// The criteria that outweigh waste, packed into a number because comparing them is much of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Preference(u64);

impl Preference {
    /// Returns how a group prefers a class, or `None` if it does not accept its model.
    #[inline]
    pub(super) fn of(group: &GroupShape, class: &NodeClass) -> Option<Self> {
        let needs_gpus = group.each.gpu_milli > 0;
        let tier = if needs_gpus { group.skus.tier(class.sku)? } else { 0 };
        let zone = group.profiles.of(class.profile).map_or(0, |rank| 1 + u16::from(rank));
        // Members without GPUs stay off GPU nodes as long as they fit elsewhere.
        let is_last_resort = if needs_gpus { class.free().beside_faults } else { class.sku.is_some() };
        let by_importance = [tier, class.failures(), zone, is_last_resort.into()];
        Some(Self(by_importance.into_iter().fold(0, |packed, criterion| packed << 16 | u64::from(criterion))))
    }
}

/// How good a class is for a group. The lowest is best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    preference: Preference,
    /// The mean waste of a member.
    waste: i64,
    /// The index of the model among those that the group accepts.
    model: u16,
    gpu_milli: u64,
    /// The rest is the beginning of the packing order, which decides among equals.
    sku: SkuId,
    cpu_milli: u64,
}

/// The best classes for one group.
#[derive(Debug, Clone, Default)]
struct Ranking {
    /// The best first. It has all classes below `limit` on which a member fits, and some that are gone.
    best: Vec<(Rank, ClassHandle)>,
    limit: Option<Rank>,
    /// The length at which `best` is cut off; 0 before its first use.
    kept: usize,
    /// The number of classes that had been created at its last use.
    seen: u64,
}

/// The rankings of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Rankings {
    by_group: Vec<(GroupShape, Ranking)>,
    /// The fingerprint of each group. In a large fleet, rankings are rarely in the CPU's cache, and a scan of these
    /// reads far less memory than a search in a tree.
    fingerprints: Vec<u16>,
    /// The current waste of the class in each slot, which is the same for all groups.
    wastes: Vec<Option<(ClassHandle, NodeWaste)>>,
}

/// Classes in the order in which a group uses them.
pub(super) type BestClasses = SmallVec<[ClassHandle; 4]>;

impl Rankings {
    /// Returns the best classes for a group, until they hold all of it, or all on which members fit.
    pub(super) fn best(
        &mut self,
        classes: &NodeClasses,
        group: &GroupShape,
        allowed: &dyn NodeFilter,
        scorer: &dyn Scorer,
    ) -> BestClasses {
        let index = match self.index_of(group) {
            Some(index) => index,
            // On a full fleet this is true of thousands of groups, whose rankings would displace the useful ones.
            None if lacks_gpus(classes, group) => return BestClasses::new(),
            None => self.add(group),
        };
        RankingSearch { classes, group, scorer, wastes: &mut self.wastes }.run(&mut self.by_group[index].1, allowed)
    }

    fn index_of(&self, group: &GroupShape) -> Option<usize> {
        let fingerprint = fingerprint(group);
        let mut known = self.fingerprints.iter().zip(&self.by_group);
        known.position(|(other, (shape, _))| *other == fingerprint && shape == group)
    }

    /// Adds an empty ranking, and returns its index.
    fn add(&mut self, group: &GroupShape) -> usize {
        if self.by_group.len() >= MAX_RANKINGS {
            (self.by_group, self.fingerprints) = Default::default();
        }
        self.fingerprints.push(fingerprint(group));
        self.by_group.push((group.clone(), Ranking::default()));
        self.by_group.len() - 1
    }
}

/// Returns true if no node of an accepted model has enough free GPU for one member.
fn lacks_gpus(classes: &NodeClasses, group: &GroupShape) -> bool {
    group.each.gpu_milli > 0 && group.models().all(|model| classes.most_free_gpu(model) < group.each.gpu_milli)
}

/// Returns a multiplicative hash of a group's size and models.
fn fingerprint(group: &GroupShape) -> u16 {
    let size = [group.count, group.each.cpu_milli, group.each.memory_mib, group.each.gpu_milli];
    let numbers = size.into_iter().chain(group.models().map(u64::from));
    (numbers.fold(0, |hash: u64, number| (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 48) as u16
}

/// One use of a ranking.
struct RankingSearch<'s> {
    classes: &'s NodeClasses,
    group: &'s GroupShape,
    scorer: &'s dyn Scorer,
    wastes: &'s mut Vec<Option<(ClassHandle, NodeWaste)>>,
}

impl RankingSearch<'_> {
    fn run(&mut self, ranking: &mut Ranking, allowed: &dyn NodeFilter) -> BestClasses {
        let classes = self.classes;
        if let Some(new) = classes.since(ranking.seen).filter(|_| ranking.kept > 0) {
            new.for_each(|(handle, class)| self.add(ranking, handle, class));
            ranking.seen = classes.created();
            if let Some(best) = self.select(ranking, allowed) {
                return best;
            }
            ranking.kept = ranking.kept.max((2 * ranking.kept).min(KEPT_IF_BUSY));
        }
        let mut kept = ranking.kept.max(KEPT);
        loop {
            *ranking = self.rank_all(kept);
            if let Some(best) = self.select(ranking, allowed) {
                return best;
            }
            // The group is large, or the best nodes are reserved for others.
            kept *= 4;
        }
    }

    /// Scores all classes. Most that are among the best so far are displaced later, so only the last ones are sorted.
    fn rank_all(&mut self, kept: usize) -> Ranking {
        let (mut best, mut limit) = (vec![], None);
        for (handle, class) in self.classes.all() {
            best.extend(self.rank_below(limit.as_ref(), handle, class).map(|rank| (rank, handle)));
            if best.len() >= 2 * kept {
                let (_, &mut (first_dropped, _), _) = best.select_nth_unstable_by_key(kept, |(rank, _)| *rank);
                best.truncate(kept);
                best.retain(|(rank, _)| *rank < first_dropped);
                limit = Some(first_dropped);
            }
        }
        best.sort_unstable_by_key(|(rank, _)| *rank);
        Ranking { best, limit, kept, seen: self.classes.created() }
    }

    /// Selects classes for the group. Returns `None` if it needs some beyond the ranking's limit.
    fn select(&self, ranking: &mut Ranking, allowed: &dyn NodeFilter) -> Option<BestClasses> {
        let gone = ranking.best.iter().take_while(|(_, handle)| self.classes.get(*handle).is_none()).count();
        ranking.best.drain(..gone);
        let (mut selected, mut left) = (BestClasses::new(), self.group.count);
        for equals in ranking.best.chunk_by_mut(|a, b| a.0 == b.0) {
            equals.sort_unstable_by_key(|(_, handle)| self.classes.get(*handle));
            for (_, handle) in equals {
                let Some(class) = self.classes.get(*handle).filter(|class| allowed.allows(class)) else { continue };
                selected.push(*handle);
                let nodes = self.classes.nodes_in(handle.slot).len() as u64;
                left = left.saturating_sub(nodes.saturating_mul(self.group.members_up_to(class, left)));
                if left == 0 {
                    return Some(selected);
                }
            }
        }
        ranking.limit.is_none().then_some(selected)
    }

    fn add(&mut self, ranking: &mut Ranking, handle: ClassHandle, class: &NodeClass) {
        let Some(rank) = self.rank_below(ranking.limit.as_ref(), handle, class) else { return };
        let best = &mut ranking.best;
        best.insert(best.partition_point(|(other, _)| *other <= rank), (rank, handle));
        if best.len() >= 2 * ranking.kept {
            best.retain(|(_, handle)| self.classes.get(*handle).is_some());
            if let Some(&(limit, _)) = best.get(ranking.kept) {
                best.truncate(best.partition_point(|(other, _)| *other < limit));
                ranking.limit = Some(limit);
            }
        }
    }

    /// Returns the rank of a class if members fit there, and it is below the limit.
    #[inline]
    fn rank_below(&mut self, limit: Option<&Rank>, handle: ClassHandle, class: &NodeClass) -> Option<Rank> {
        let (group, sku, free) = (self.group, class.sku, class.free());
        let members = Some(group.members_up_to(class, group.count)).filter(|members| *members > 0)?;
        let preference = Preference::of(group, class)?;
        let most = match limit {
            Some(limit) if limit.preference < preference => return None,
            Some(limit) if limit.preference == preference => limit.waste,
            _ => i64::MAX,
        };
        let waste = match members {
            1 => self.scorer.waste_up_to(sku, free, &self.waste_of(handle, class), &group.each, most)?,
            _ => self.scorer.waste(sku, free, &group.each, members).sum() / members as i64,
        };
        let model = group.models().position(|model| Some(model) == sku).unwrap_or(0) as u16;
        let rank = Rank { preference, waste, model, gpu_milli: free.all.gpu_milli, sku, cpu_milli: free.all.cpu_milli };
        limit.is_none_or(|limit| rank < *limit).then_some(rank)
    }

    fn waste_of(&mut self, handle: ClassHandle, class: &NodeClass) -> NodeWaste {
        if self.wastes.len() <= handle.slot {
            self.wastes.resize(handle.slot + 1, None);
        }
        match &mut self.wastes[handle.slot] {
            Some((of, waste)) if *of == handle => *waste,
            other => other.insert((handle, self.scorer.of_node(class.sku, class.free()))).1,
        }
    }
}

#[cfg(test)]
mod tests;
