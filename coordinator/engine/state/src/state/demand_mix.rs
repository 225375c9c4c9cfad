//! The demand mix: members of all workloads on record, counted by what each requests. Placement
//! keeps capacity free for the next workloads, and this is its only estimate of them: more of the
//! same.
//!
//! Every plan compares the mix with that of its waste model, and scoring a node can take a look at each request. So
//! a mix with many distinct requests is read with rounded cpu and memory.

use imbl::OrdMap;
use itertools::{EitherOrBoth, Itertools};
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::GroupNeed;
use record::Record;

/// The precisions at which cpu and memory are counted, in significant bits: exact, in four steps for each doubling,
/// and in powers of two.
const PRECISIONS: [u32; 3] = [u64::BITS, 3, 1];
/// A mix is read at the finest precision that leaves at most this many requests, or else at the coarsest.
const MAX_REQUESTS: usize = 1024;

/// The request of one member, and which GPU models it accepts, sorted. An empty list accepts any
/// model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
pub struct MemberRequest {
    /// The resources of one member.
    pub each: Resources,
    /// The GPU models that the member accepts.
    pub skus: Vec<Sku>,
}

impl MemberRequest {
    fn of(need: &GroupNeed) -> Self {
        let mut skus = need.skus.clone();
        skus.sort_unstable();
        skus.dedup();
        Self { each: need.each, skus }
    }

    /// Rounds cpu and memory down, so that a request for a whole node still fits on one.
    fn rounded(&self, precision: u32) -> Self {
        let round = |amount: u64| {
            let dropped = (u64::BITS - amount.leading_zeros()).saturating_sub(precision);
            amount >> dropped << dropped
        };
        let each =
            Resources { cpu_milli: round(self.each.cpu_milli), memory_mib: round(self.each.memory_mib), ..self.each };
        Self { each, skus: self.skus.clone() }
    }

    fn cpu_with_gpus(&self, members: u64) -> u128 {
        if self.each.gpu_milli == 0 { 0 } else { u128::from(self.each.cpu_milli) * u128::from(members) }
    }
}

/// The requests of a gang's members, each with how many members do.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Record)]
pub(crate) struct GangRequest(Vec<(MemberRequest, u64)>);

impl GangRequest {
    pub(crate) fn of(gang: &[GroupNeed]) -> Self {
        Self(gang.iter().map(|need| (MemberRequest::of(need), need.count.into())).collect())
    }
}

/// Members by what they request. Clones share their memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DemandMix {
    /// The same members at each of the [`PRECISIONS`].
    requests: [OrdMap<MemberRequest, u64>; PRECISIONS.len()],
    members: u64,
    cpu_with_gpus: u128,
}

impl DemandMix {
    /// Adds a gang's members.
    pub fn add_gang(&mut self, gang: &[GroupNeed]) {
        self.add(&GangRequest::of(gang));
    }

    /// Adds what a gang's members request.
    pub(crate) fn add(&mut self, gang: &GangRequest) {
        gang.0.iter().for_each(|(request, members)| self.add_members(request.clone(), *members));
    }

    /// Removes what a gang's members request.
    pub(crate) fn remove(&mut self, gang: &GangRequest) {
        for (request, members) in &gang.0 {
            let gone = self.requests[0].get(request).map_or(0, |count| *members.min(count));
            self.members -= gone;
            self.cpu_with_gpus -= request.cpu_with_gpus(gone);
            for (requests, precision) in self.requests.iter_mut().zip(PRECISIONS) {
                let request = request.rounded(precision);
                let Some(count) = requests.get_mut(&request) else { continue };
                *count -= gone;
                if *count == 0 {
                    requests.remove(&request);
                }
            }
        }
    }

    /// Adds members that request the same.
    pub fn add_members(&mut self, request: MemberRequest, members: u64) {
        if members == 0 {
            return;
        }
        for (requests, precision) in self.requests.iter_mut().zip(PRECISIONS) {
            let request = request.rounded(precision);
            match requests.get_mut(&request) {
                Some(count) => *count = count.saturating_add(members),
                None => _ = requests.insert(request, members),
            }
        }
        self.members = self.members.saturating_add(members);
        self.cpu_with_gpus = self.cpu_with_gpus.saturating_add(request.cpu_with_gpus(members));
    }

    /// Returns the index of the precision at which the mix is read.
    fn precision(&self) -> usize {
        self.requests.iter().position(|requests| requests.len() <= MAX_REQUESTS).unwrap_or(PRECISIONS.len() - 1)
    }

    /// Returns each request with how many members have it. They are rounded if there are many.
    pub fn requests(&self) -> impl Iterator<Item = (&MemberRequest, u64)> {
        self.requests[self.precision()].iter().map(|(request, members)| (request, *members))
    }

    /// Returns the exact cpu of all members that request GPUs, in thousandths of a core.
    pub fn cpu_with_gpus(&self) -> u128 {
        self.cpu_with_gpus
    }

    /// Returns true if the mixes differ in nothing but what rounding hides.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        self.cpu_with_gpus == other.cpu_with_gpus && self.requests().eq(other.requests())
    }

    /// Returns the members in this mix and in the other, for each request that both have.
    fn in_both(&self, other: &Self) -> impl Iterator<Item = (u64, u64)> {
        let precision = self.precision().max(other.precision());
        let all = self.requests[precision].iter().merge_join_by(&other.requests[precision], |a, b| a.0.cmp(b.0));
        all.filter_map(EitherOrBoth::both).map(|((_, here), (_, there))| (*here, *there))
    }

    /// Returns how many members would have to be added or removed to get the other mix.
    pub fn distance(&self, other: &Self) -> u64 {
        let in_both = self.in_both(other).map(|(here, there)| here.min(there)).fold(0, u64::saturating_add);
        self.members.saturating_sub(in_both).saturating_add(other.members.saturating_sub(in_both))
    }

    /// Returns true if this mix is large, and 99% of it have the same proportions in the other.
    pub fn has_settled_like(&self, other: &Self) -> bool {
        const LARGE: u64 = 50_000;
        let millionths = |members: u64, of: &Self| u128::from(members) * 1_000_000 / u128::from(of.members.max(1));
        let common = |(here, there)| millionths(here, self).min(millionths(there, other));
        self.members >= LARGE && self.in_both(other).map(common).sum::<u128>() >= 990_000
    }

    /// Returns the number of all members.
    pub fn members(&self) -> u64 {
        self.members
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const LIMIT: u64 = MAX_REQUESTS as u64;

    /// Returns distinct requests, each of one member.
    fn distinct(numbers: Range<u64>) -> GangRequest {
        let each = |n| Resources { cpu_milli: 1000 + n, memory_mib: 1 + n * 7919 % 500_009, gpu_milli: 470 };
        GangRequest(numbers.map(|n| (MemberRequest { each: each(n), skus: vec![] }, 1)).collect())
    }

    fn mix(requests: u64) -> DemandMix {
        let mut mix = DemandMix::default();
        mix.add(&distinct(0..requests));
        mix
    }

    #[test]
    fn small_mix_is_exact() {
        assert!(mix(LIMIT).requests().map(|(request, members)| (request.clone(), members)).eq(distinct(0..LIMIT).0));
    }

    #[test]
    fn rounding_keeps_totals_and_gpus() {
        for (requests, precision) in [(LIMIT + 1, 1), (100_000, 2)] {
            let mix = mix(requests);
            assert_eq!(mix.precision(), precision);
            assert!(mix.requests().count() <= MAX_REQUESTS);
            assert!(mix.requests().all(|(request, _)| request.each.gpu_milli == 470));
            assert_eq!(mix.requests().map(|(_, members)| members).sum::<u64>(), requests);
            assert_eq!(mix.cpu_with_gpus(), (0..requests).map(|n| u128::from(1000 + n)).sum());
        }
    }

    #[test]
    fn removal_restores_the_exact_mix() {
        let mut large = mix(3 * LIMIT);
        large.remove(&distinct(10..3 * LIMIT));
        assert_eq!(large, mix(10));
    }

    #[test]
    fn change_of_precision_adds_no_distance() {
        assert_eq!(mix(LIMIT).distance(&mix(LIMIT + 1)), 1);
    }
}
