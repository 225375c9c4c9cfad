//! A set of victims that the rights to preempt allow together. A pool loses workloads only while it exceeds its
//! entitlement, so its largest victim is preempted last.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::placement::{add, all_members, beyond, members, take};
use protocol::pool::{Amounts, Resource};

use super::candidates::{Candidates, Kind};
use super::scope::Offer;
use crate::quota::ledger::{PoolAmounts, of};
use crate::quota::reclaim::{Released, Rights};
use crate::state::Workload;
use crate::state::usage::holds;

/// A selected victim.
#[derive(Clone)]
pub(in crate::queue) struct Pick<'a> {
    pub(in crate::queue) workload: &'a Workload,
    /// The indices of its cluster and of its candidate there.
    pub(in crate::queue) cluster: usize,
    pub(super) candidate: usize,
    /// The members that it frees, without those that other picks do.
    pub(in crate::queue) members: Cow<'a, [GroupPlacement]>,
    pub(in crate::queue) held: Amounts,
    pub(super) offer: Offer,
    /// Whether it has turned out not to be needed.
    pub(super) is_spared: bool,
    /// The index of its pool's largest victim before it was picked.
    largest_before: Option<usize>,
}

impl Pick<'_> {
    pub(in crate::queue) fn kind(&self) -> Kind {
        self.offer.tier.kind
    }

    /// Returns the end of its minimum run time, if the gang has to wait for that.
    pub(in crate::queue) fn protected_until(&self) -> Option<UnixMs> {
        self.offer.tier.protected_until
    }

    /// Returns the work that it loses, in thousandths of a GPU times ms.
    pub(in crate::queue) fn lost_work(&self) -> u64 {
        self.offer.cost.work
    }

    fn size(&self) -> (u64, u64) {
        (self.held.of(&Resource::Gpu), self.held.of(&Resource::Cpu))
    }

    /// Returns whether it may be preempted after others of its pool that hold `released`.
    fn is_allowed(&self, rights: &Rights<'_>, released: &Amounts, others: &PoolAmounts) -> bool {
        let released = Released { own: released, others };
        let reason = match self.kind() {
            Kind::Claim if self.workload.pool == rights.by.pool => return true,
            Kind::Claim => rights.reason_for_claim(self.workload, &self.members, released),
            Kind::Member => rights.reason_for_members(self.workload, &self.members, released),
            Kind::Attempt => rights.reason(self.workload, released),
        };
        reason.is_some_and(|reason| !self.offer.frees_gpus || rights.frees_gpus(&reason))
    }
}

pub(super) struct Selection<'s, 'a> {
    rights: &'s Rights<'s>,
    pub(super) picks: Vec<Pick<'a>>,
    /// The resources that pools give up.
    pub(super) released: PoolAmounts,
    /// The part of it that is only claimed. Claims go first, and the rights to attempts don't depend on them.
    unclaimed: PoolAmounts,
    /// The clusters and candidates of the picks.
    picked: BTreeSet<(usize, usize)>,
    /// The index of each pool's largest victim.
    largest: BTreeMap<&'a PoolName, usize>,
    /// The members that elastic attempts lose.
    removed: BTreeMap<Uid, Vec<GroupPlacement>>,
    /// Whether a candidate was denied, so that another order might succeed.
    pub(super) was_hindered: bool,
    /// Whether all that an elastic attempt loses counts as one victim, which may be its pool's last.
    pub(super) merges_members: bool,
}

impl<'s, 'a> Selection<'s, 'a> {
    pub(super) fn new(rights: &'s Rights<'s>) -> Self {
        Self {
            rights,
            picks: vec![],
            released: PoolAmounts::new(),
            unclaimed: PoolAmounts::new(),
            picked: BTreeSet::new(),
            largest: BTreeMap::new(),
            removed: BTreeMap::new(),
            was_hindered: false,
            merges_members: false,
        }
    }

    pub(super) fn contains(&self, cluster: usize, candidate: usize) -> bool {
        self.picked.contains(&(cluster, candidate))
    }

    /// Adds a victim and returns its index, unless it is selected already or may not be preempted with the others.
    pub(super) fn push(&mut self, cluster: usize, candidates: &Candidates<'a>, offer: Offer) -> Option<usize> {
        if self.contains(cluster, offer.candidate) {
            return None;
        }
        let pick = self.pick(cluster, candidates, offer).filter(|pick| self.allows(pick));
        self.was_hindered |= pick.is_none();
        let pick = pick?;
        let index = self.picks.len();
        if self.is_largest(&pick) {
            self.largest.insert(&pick.workload.pool, index);
        }
        self.picked.insert((cluster, offer.candidate));
        self.picks.push(pick);
        self.spare(index, false);
        Some(index)
    }

    /// Removes the last victim.
    pub(super) fn pop(&mut self) {
        let Some(index) = self.picks.len().checked_sub(1) else { return };
        self.spare(index, true);
        let Pick { workload, cluster, candidate, largest_before, .. } = self.picks.remove(index);
        self.picked.remove(&(cluster, candidate));
        self.largest.remove(&workload.pool);
        self.largest.extend(largest_before.map(|before| (&workload.pool, before)));
    }

    /// Leaves a victim out, or counts it again.
    pub(super) fn spare(&mut self, index: usize, is_spared: bool) {
        let pick = &mut self.picks[index];
        pick.is_spared = is_spared;
        let count = |sums: &mut PoolAmounts| {
            let sum = sums.entry(pick.workload.pool.clone()).or_default();
            if is_spared { sum.take_all(&pick.held) } else { sum.add_all(&pick.held) }
        };
        if !self.rights.moves {
            count(&mut self.released);
        }
        if pick.kind() == Kind::Claim {
            count(&mut self.unclaimed);
        }
        if pick.workload.spec.elastic().next().is_some() {
            let removed = self.removed.entry(pick.workload.uid).or_default();
            if is_spared {
                take(removed, &pick.members);
            } else {
                add(removed, &pick.members);
            }
        }
    }

    /// Returns `None` if an elastic attempt has nothing of the kind left to give up.
    fn pick(&self, cluster: usize, candidates: &Candidates<'a>, offer: Offer) -> Option<Pick<'a>> {
        let candidate = &candidates.all[offer.candidate];
        let workload = candidate.workload;
        let removed = [&candidates.removed, &self.removed].into_iter().filter_map(|all| all.get(&workload.uid));
        let mut freed = candidate.members.clone();
        if let (Kind::Member, [member]) = (candidate.kind, &freed[..]) {
            let gone: u32 = removed.flatten().filter(|group| group.group == member.group).map(members).sum();
            let mut groups = workload.elastic_groups(workload.live_attempt()?);
            groups.find(|group| group.placement.group == member.group && gone < group.extra)?;
        } else {
            removed.for_each(|gone| freed = beyond(&freed, gone).into());
        }
        (all_members(&freed) > 0).then(|| Pick {
            workload,
            cluster,
            candidate: offer.candidate,
            held: workload.holds(&*freed),
            members: freed,
            offer,
            is_spared: false,
            largest_before: self.largest.get(&workload.pool).copied(),
        })
    }

    fn is_largest(&self, pick: &Pick<'_>) -> bool {
        pick.kind() == Kind::Attempt
            && pick.offer.tier.is_unconditional
            && pick.largest_before.is_none_or(|largest| pick.size() >= self.picks[largest].size())
    }

    fn allows(&self, pick: &Pick<'_>) -> bool {
        let unclaimed = of(&self.unclaimed, &pick.workload.pool);
        if pick.kind() == Kind::Claim {
            return pick.is_allowed(self.rights, unclaimed, &self.unclaimed);
        }
        let mut released = Cow::Borrowed(of(&self.released, &pick.workload.pool));
        if !unclaimed.is_empty() {
            released.to_mut().take_all(unclaimed);
        }
        let goes_last = self.is_largest(pick) || !pick.offer.tier.is_unconditional;
        let Some(largest) = pick.largest_before.filter(|_| !goes_last).map(|index| &self.picks[index]) else {
            let mut others = released;
            if let Some(own) = self.removed.get(&pick.workload.uid).filter(|_| self.merges_members) {
                others.to_mut().take_all(&holds(own));
            }
            return pick.is_allowed(self.rights, &others, &self.released);
        };
        let mut earlier = released.into_owned();
        earlier.take_all(&largest.held);
        let is_allowed = pick.is_allowed(self.rights, &earlier, &self.released);
        earlier.add_all(&pick.held);
        is_allowed && largest.is_allowed(self.rights, &earlier, &self.released)
    }

    /// Returns the victims in the order in which their preemption is checked, or `None` if that would fail.
    pub(super) fn into_victims(mut self) -> Option<Vec<Pick<'a>>> {
        self.picks.retain(|pick| !pick.is_spared);
        // A preemption does not name the members of an attempt that ends, so they count with that.
        let mut sizes: BTreeMap<Uid, Amounts> = BTreeMap::new();
        self.picks.iter().for_each(|pick| sizes.entry(pick.workload.uid).or_default().add_all(&pick.held));
        let ending = self.ending();
        self.picks.sort_by_cached_key(|pick| {
            let held = &sizes[&pick.workload.uid];
            let ends = ending.contains(&pick.workload.uid);
            (
                ends,
                !pick.offer.tier.is_unconditional,
                held.of(&Resource::Gpu),
                held.of(&Resource::Cpu),
                pick.workload.order,
            )
        });
        let mut released = PoolAmounts::new();
        let by_workload = self.picks.chunk_by(|one, other| one.workload.uid == other.workload.uid);
        // No command names claims, so they are not checked again.
        for picks in by_workload.filter(|picks| picks[0].kind() != Kind::Claim) {
            let pool = &picks[0].workload.pool;
            if !picks.iter().all(|pick| pick.is_allowed(self.rights, of(&released, pool), &released)) {
                return None;
            }
            released.entry(pool.clone()).or_default().add_all(&sizes[&picks[0].workload.uid]);
        }
        Some(self.picks)
    }

    /// Returns the workloads whose attempts end as a whole.
    pub(super) fn ending(&self) -> BTreeSet<Uid> {
        self.picks
            .iter()
            .filter(|pick| !pick.is_spared && pick.kind() == Kind::Attempt)
            .map(|pick| pick.workload.uid)
            .collect()
    }
}
