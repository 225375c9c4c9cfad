//! The demand mix for one GPU model: which of its members fit on a node of that model, and how much
//! GPU they can't use.

use std::collections::BTreeMap;

use protocol::sku::Sku;

use super::free_resources::{DEVICE, FreeView};
use crate::state::demand_mix::DemandMix;

/// Weights of the mix are parts of 2^20.
pub(super) const WEIGHT_BITS: u32 = 20;
/// The table knows the requests for which up to this many whole devices suffice.
const MAX_DEVICES: u64 = 16;
/// The most fields of a [`DemandTable`]: 256 KiB for each model.
const MAX_FIELDS: usize = 1 << 15;

/// The demand mix for one model.
#[derive(Debug, Clone, Default)]
pub(crate) struct ModelDemand {
    /// The weight of members that can't use the model, or need no GPU.
    others: u64,
    /// The weight of members that can.
    accepting: u64,
    /// In ascending order of GPUs.
    requests: Vec<GpuRequest>,
    table: Option<DemandTable>,
    /// Which part of the model is claimed by members that can't run elsewhere, in millionths.
    claimed: u64,
}

/// A member of the mix that requests a known amount of GPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WeightedMember {
    cpu_milli: u64,
    memory_mib: u64,
    weight: u64,
}

/// Members of the mix that request the same amount of GPU.
#[derive(Debug, Clone)]
struct GpuRequest {
    gpu_milli: u64,
    /// In ascending order of cpu.
    members: Vec<WeightedMember>,
    /// Entry `n` has the weight of the first `n` members, and the most memory that one of them needs.
    totals: Vec<(u64, u64)>,
}

/// A table of the members of the mix that fit on a node: looking at one node is most of what a
/// decision costs.
///
/// It applies to nodes with enough memory for all members for which their cpu and devices suffice.
/// If memory is short, or if the mix is too varied for a table, the requests are looked at one by
/// one.
#[derive(Debug, Clone)]
struct DemandTable {
    /// The cpu requests of members, in ascending order.
    cpus: Vec<u64>,
    /// A row for each number of `cpus` that a node has. Field `n` has the weight of the members in
    /// the first `n` requests whose cpu suffices, and the most memory that one of them needs.
    rows: Vec<(u64, u64)>,
    /// The number of requests for at most this many thousandths of a device.
    up_to_share: Vec<u32>,
    /// The number of requests for at most this many whole devices.
    up_to_devices: Vec<u32>,
    /// The number of requests for shares.
    shares: usize,
}

impl ModelDemand {
    pub(super) fn of(mix: &DemandMix, sku: &Sku, claimed: u64) -> Self {
        let all = u128::from(mix.members().max(1));
        let mut demand = Self { claimed, ..Self::default() };
        let mut requests: BTreeMap<u64, Vec<WeightedMember>> = BTreeMap::new();
        for (request, members) in mix.requests() {
            let weight = u64::try_from((u128::from(members) << WEIGHT_BITS) / all).unwrap_or(u64::MAX).max(1);
            let accepts_any = request.skus.is_empty() && sku.is_whole_gpu();
            let is_accepted = accepts_any || request.skus.binary_search(sku).is_ok();
            let each = &request.each;
            if each.gpu_milli == 0 || !is_accepted {
                demand.others += weight;
                continue;
            }
            demand.accepting += weight;
            let member = WeightedMember { cpu_milli: each.cpu_milli, memory_mib: each.memory_mib, weight };
            requests.entry(each.gpu_milli).or_default().push(member);
        }
        demand.requests = requests.into_iter().map(|(gpu_milli, members)| GpuRequest::of(gpu_milli, members)).collect();
        demand.table = DemandTable::of(&demand.requests);
        demand
    }

    /// Returns the weight of the whole mix: about 2^[`WEIGHT_BITS`], and more if it has many rare
    /// members.
    pub(super) fn weight(&self) -> u64 {
        self.others + self.accepting
    }

    pub(super) fn claimed(&self) -> u64 {
        self.claimed
    }

    /// Returns the free GPU of a node that a member of the mix can't use, averaged over the mix:
    /// all of it if the member does not fit, else that of devices with less left than its share.
    /// `devices` is the number of free ones.
    pub(super) fn fragments(&self, free: &FreeView<'_>, devices: u64) -> i64 {
        let left = free.all.gpu_milli;
        if left == 0 {
            return 0;
        }
        let usable = self.table.as_ref().and_then(|table| table.usable(&self.requests, free, devices));
        let usable = usable.unwrap_or_else(|| self.requests.iter().map(|request| request.usable(free, devices)).sum());
        let lost = (u128::from(self.others) + u128::from(self.accepting)) * u128::from(left) - usable;
        i64::try_from((lost * 1000) >> WEIGHT_BITS).unwrap_or(i64::MAX)
    }
}

impl GpuRequest {
    fn of(gpu_milli: u64, mut members: Vec<WeightedMember>) -> Self {
        members.sort_unstable();
        let totals = members.iter().scan((0, 0), |(weight, most_memory), member| {
            *weight += member.weight;
            *most_memory = member.memory_mib.max(*most_memory);
            Some((*weight, *most_memory))
        });
        Self { gpu_milli, totals: std::iter::once((0, 0)).chain(totals).collect(), members }
    }

    /// Returns the free GPU that these members can use on a node, times their weight.
    fn usable(&self, free: &FreeView<'_>, devices: u64) -> u128 {
        let (left, needs) = (free.all.gpu_milli, self.gpu_milli);
        let largest = if devices > 0 { DEVICE } else { free.shares.last().map_or(0, |share| u64::from(*share)) };
        let fits = free.sharing.takes(needs).is_some()
            && if needs < DEVICE { needs <= largest } else { needs.div_ceil(DEVICE) <= devices };
        if !fits {
            return 0;
        }
        let too_small = match needs < DEVICE {
            true => free.shares.iter().map(|share| u64::from(*share)).take_while(|share| *share < needs).sum(),
            false => left - devices * DEVICE,
        };
        u128::from(self.fitting_weight(free)) * u128::from(left - too_small)
    }

    /// Returns the weight of the members for which cpu and memory suffice.
    fn fitting_weight(&self, free: &FreeView<'_>) -> u64 {
        let with_cpu = self.members.partition_point(|member| member.cpu_milli <= free.all.cpu_milli);
        let (weight, most_memory) = self.totals[with_cpu];
        if free.all.memory_mib >= most_memory {
            return weight;
        }
        let fitting = self.members[..with_cpu].iter().filter(|member| member.memory_mib <= free.all.memory_mib);
        fitting.map(|member| member.weight).sum()
    }
}

impl DemandTable {
    fn of(requests: &[GpuRequest]) -> Option<Self> {
        let members = requests.iter().flat_map(|request| &request.members);
        let mut cpus: Vec<u64> = members.map(|member| member.cpu_milli).collect();
        cpus.sort_unstable();
        cpus.dedup();
        if (cpus.len() + 1).saturating_mul(requests.len() + 1) > MAX_FIELDS {
            return None;
        }
        let mut rows = vec![(0, 0); requests.len() + 1];
        for cpu in &cpus {
            let (mut weight, mut most_memory) = (0, 0);
            rows.push((0, 0));
            for request in requests {
                let with_cpu = request.members.partition_point(|member| member.cpu_milli <= *cpu);
                let (more, memory) = request.totals[with_cpu];
                weight += more;
                most_memory = memory.max(most_memory);
                rows.push((weight, most_memory));
            }
        }
        let up_to = |milli: u64| requests.partition_point(|request| request.gpu_milli <= milli);
        let looked_up = |milli: u64| u32::try_from(up_to(milli)).unwrap_or(u32::MAX);
        let up_to_share = (0..=DEVICE).map(looked_up).collect();
        let up_to_devices = (0..=MAX_DEVICES).map(|devices| looked_up(devices * DEVICE)).collect();
        Some(Self { cpus, rows, up_to_share, up_to_devices, shares: up_to(DEVICE - 1) })
    }

    /// Returns the sum of [`GpuRequest::usable`] over all requests, or `None` if memory may be too
    /// short for some of them.
    fn usable(&self, requests: &[GpuRequest], free: &FreeView<'_>, devices: u64) -> Option<u128> {
        let width = requests.len() + 1;
        let first = self.cpus.partition_point(|cpu| *cpu <= free.all.cpu_milli) * width;
        let row = &self.rows[first..first + width];
        let gpu = |from: usize, to: usize, each: u64| u128::from(row[to].0 - row[from].0) * u128::from(each);
        let up_to = |milli: u64| self.up_to_share[milli.min(DEVICE) as usize] as usize;
        // The first requests whose share fits on the largest device, and those for which whole
        // devices suffice.
        let largest = if devices > 0 { DEVICE - 1 } else { free.shares.last().map_or(0, |share| u64::from(*share)) };
        let shared = up_to(largest.min(u64::from(free.sharing.part_milli()))).min(self.shares);
        // If devices are divided into parts, a member gets one part, which may be a whole device,
        // and never more.
        let whole = match devices {
            0 => self.shares,
            _ if free.sharing.takes(DEVICE).is_none() => self.shares,
            1 => up_to(DEVICE),
            _ if free.sharing.takes(2 * DEVICE).is_none() => up_to(DEVICE),
            more if more <= MAX_DEVICES => self.up_to_devices[more as usize] as usize,
            more => requests.partition_point(|request| request.gpu_milli <= more.saturating_mul(DEVICE)),
        };
        let reached = if whole > self.shares { whole } else { shared };
        if row[reached].1 > free.all.memory_mib {
            return None;
        }
        let mut usable = gpu(self.shares, whole, devices * DEVICE);
        let (mut from, mut large) = (0, free.all.gpu_milli);
        for share in free.shares.iter().map(|share| u64::from(*share)) {
            let next = up_to(share).min(shared);
            usable += gpu(from, next, large);
            (from, large) = (next, large - share);
        }
        usable += gpu(from, shared, large);
        Some(usable)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use protocol::capacity::Sharing;
    use protocol::ids::GroupName;
    use protocol::resources::Resources;
    use protocol::workload::{GroupNeed, Spread};

    use super::super::free_resources::FreeResources;
    use super::*;

    fn need() -> impl Strategy<Value = GroupNeed> {
        let milli =
            prop_oneof![1 => Just(0u64), 4 => 1..1000u64, 3 => (1..9u64).prop_map(|g| g * 1000), 1 => 1001..3000u64];
        (milli, 0..20u64, 0..20u64, 1..40u32).prop_map(|(gpu_milli, cpu_milli, memory_mib, count)| GroupNeed {
            name: GroupName::new("a").unwrap(),
            count,
            each: Resources { cpu_milli, memory_mib, gpu_milli },
            skus: vec![],
            spread: Spread::None,
            zones: Default::default(),
            constraints: None,
            topology: None,
        })
    }

    fn free() -> impl Strategy<Value = FreeResources> {
        let sharing = prop_oneof![Just(Sharing::Any), Just(Sharing::Whole), (1..8u16).prop_map(Sharing::Parts)];
        let shares = prop::collection::vec(1..1000u16, 0..10);
        (0..22u64, 0..22u64, 0..9u64, shares, sharing).prop_map(
            |(cpu_milli, memory_mib, devices, mut shares, sharing)| {
                shares.sort_unstable();
                let gpu_milli = devices * DEVICE + shares.iter().map(|s| u64::from(*s)).sum::<u64>();
                let all = Resources { cpu_milli, memory_mib, gpu_milli };
                FreeResources { all, shares: shares.into(), sharing, ..FreeResources::default() }
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_table_equals_the_sum_over_all_requests(needs in prop::collection::vec(need(), 1..12), free in free()) {
            let mut mix = DemandMix::default();
            mix.add_gang(&needs);
            let demand = ModelDemand::of(&mix, &Sku::parse("T4").unwrap(), 0);
            let table = demand.table.as_ref().unwrap();
            let one_by_one = |free: &FreeResources| demand.requests.iter().map(|request| request.usable(&free.view(), free.devices())).sum::<u128>();
            if let Some(usable) = table.usable(&demand.requests, &free.view(), free.devices()) {
                prop_assert_eq!(usable, one_by_one(&free));
            }
            let free = FreeResources { all: Resources { memory_mib: 20, ..free.all }, ..free };
            prop_assert_eq!(table.usable(&demand.requests, &free.view(), free.devices()), Some(one_by_one(&free)));
        }
    }
}
