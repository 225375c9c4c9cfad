//! Priorities among victims. Lost work gives each pool its places in the order of victims, and priorities and attained
//! service only decide which of the pool's own workloads takes each place. So priorities change nothing between pools.

use std::cmp::Reverse;

use itertools::Itertools;

use super::candidates::Candidate;

/// A position among victims that are otherwise equal. The least is preempted first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    work: u64,
    submission: Reverse<u64>,
}

impl Candidate<'_> {
    /// Returns the place that it would have without priorities.
    pub(super) fn own_place(&self) -> Place {
        Place { work: self.cost.work, submission: Reverse(self.workload.order) }
    }

    /// Returns its rank within its pool. The lowest is preempted first.
    pub(super) fn rank(&self) -> (i32, Reverse<u64>) {
        (self.workload.spec.priority, Reverse(self.attained))
    }
}

/// Returns the place of each candidate, if the choice is among exactly these candidates.
pub(super) fn places_among(candidates: &[&Candidate<'_>]) -> Vec<Place> {
    let group = |index: usize| {
        let candidate = candidates[index];
        (&candidate.workload.pool, candidate.kind, candidate.cost.is_busy)
    };
    let own: Vec<Place> = candidates.iter().map(|candidate| candidate.own_place()).collect();
    let by_place = (0..own.len()).sorted_by_key(|index| (group(*index), own[*index]));
    let by_rank = by_place.clone().sorted_by_key(|index| (group(*index), candidates[*index].rank()));
    let mut places = own.clone();
    for (taker, giver) in by_rank.zip(by_place) {
        places[taker] = own[giver];
    }
    places
}
