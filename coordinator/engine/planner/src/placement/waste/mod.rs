//! How much GPU a placement wastes, judged by the demand mix. All amounts are in millionths of a
//! GPU:
//!
//! - *pieces*: what the node's devices lose in value for the mix, beyond the member's own price
//!   ([`super::cutting_stock`]). This brings shares together that complement each other, and fills
//!   what large ones leave with small ones.
//! - *starved*: GPUs for which the node has too little free cpu, at the mix's mean cpu for each
//!   GPU. This sends members that need much cpu to nodes that have much of it for each GPU.
//! - *fragments*: GPU that members of the mix could not use, averaged over the mix ("Beware of
//!   Fragmentation", USENIX ATC '23). This keeps whole nodes for those that need them. It counts
//!   for a sixteenth: it is the broad estimate, and the first two are exact.
//! - *claimed*: GPU of a model that some members can't do without. It counts for a 256th, and
//!   decides between placements that waste about the same. A higher weight would open rare models
//!   to those who need them, and close whole nodes of the common ones to gangs.
//!
//! The weights are round numbers, and quality hardly differs between them. Its figures are in
//! bench/results/quality.json.

mod lower_bound;

use std::collections::BTreeMap;

use protocol::api::reasons::{CLAIM_DIVISOR, FRAGMENT_DIVISOR};
use protocol::resources::Resources;
use protocol::sku::Sku;

use super::cutting_stock::{RemainderValues, WHOLE, remainder_values};
use super::free_resources::{DEVICE, FreeResources};
use super::model_demand::{ModelDemand, WEIGHT_BITS};
use crate::state::demand_mix::DemandMix;

/// The waste of a placement, in millionths of a GPU. Less is better; what a placement improves is
/// negative.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Waste {
    pub(crate) pieces: i64,
    pub(crate) starved: i64,
    pub(crate) fragments: i64,
    pub(crate) claimed: i64,
}

/// The waste of a node in its present state. Only differences of it have a meaning.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeWaste(Waste);

impl Waste {
    /// Returns the weighted sum of all kinds.
    pub(crate) fn sum(&self) -> i64 {
        self.pieces + self.starved + self.fragments / FRAGMENT_DIVISOR + self.claimed / CLAIM_DIVISOR
    }

    pub(crate) fn plus(&self, other: &Self) -> Self {
        Self {
            pieces: self.pieces.saturating_add(other.pieces),
            starved: self.starved.saturating_add(other.starved),
            fragments: self.fragments.saturating_add(other.fragments),
            claimed: self.claimed.saturating_add(other.claimed),
        }
    }

    fn minus(&self, other: &Self) -> Self {
        Self {
            pieces: self.pieces - other.pieces,
            starved: self.starved - other.starved,
            fragments: self.fragments - other.fragments,
            claimed: self.claimed - other.claimed,
        }
    }
}

/// The demand mix, prepared for judging many placements.
#[derive(Debug, Clone)]
pub(crate) struct WasteModel {
    remainders: RemainderValues,
    /// Millionths of a GPU for which a thousandth of a core suffices, times 2^[`WEIGHT_BITS`].
    gpu_per_cpu: u64,
    /// The mix and the fleet for which it was made.
    mix: DemandMix,
    fleet: BTreeMap<Sku, u64>,
    /// The demand for each of the fleet's models, in their order.
    demands: Vec<ModelDemand>,
}

impl WasteModel {
    /// Prepares a mix for a fleet with these models, each with its GPUs in thousandths.
    pub(crate) fn new(mix: &DemandMix, fleet: &BTreeMap<Sku, u64>) -> Self {
        let mut gpu = 0u128;
        let mut pieces: BTreeMap<u16, u64> = BTreeMap::new();
        for (request, members) in mix.requests().filter(|(request, _)| request.each.gpu_milli > 0) {
            gpu = gpu.saturating_add(u128::from(request.each.gpu_milli).saturating_mul(members.into()));
            let (size, count) = pieces_of(request.each.gpu_milli);
            let known = pieces.entry(size).or_default();
            *known = known.saturating_add(members.saturating_mul(count));
        }
        let gpu_per_cpu = gpu.saturating_mul(1000 << WEIGHT_BITS).checked_div(mix.cpu_with_gpus());
        let claims = claims(mix, fleet, gpu);
        let demand = |sku: &Sku| ModelDemand::of(mix, sku, claims.get(sku).copied().unwrap_or(0));
        Self {
            remainders: remainder_values(&pieces.into_iter().collect::<Vec<_>>()),
            gpu_per_cpu: gpu_per_cpu.and_then(|gpu| u64::try_from(gpu).ok()).unwrap_or(u64::MAX),
            mix: mix.clone(),
            fleet: fleet.clone(),
            demands: fleet.keys().map(demand).collect(),
        }
    }

    /// Returns true if it was made for this mix and fleet.
    pub(super) fn is_for(&self, mix: &DemandMix, fleet: &BTreeMap<Sku, u64>) -> bool {
        self.mix.is_equivalent_to(mix) && self.fleet == *fleet
    }

    /// Returns true if the mix, and the GPUs of each model, have changed by no more than an eighth. A large
    /// mix may grow further as long as it keeps its proportions.
    pub(super) fn is_close_to(&self, mix: &DemandMix, fleet: &BTreeMap<Sku, u64>) -> bool {
        self.fleet.keys().eq(fleet.keys())
            && self.fleet.values().zip(fleet.values()).all(|(before, now)| before.abs_diff(*now) <= before / 8)
            && (self.mix.distance(mix) <= self.mix.members() / 8 || self.mix.has_settled_like(mix))
    }

    /// Returns the demand for a model.
    #[cfg(test)]
    pub(crate) fn demand(&self, sku: &Sku) -> Option<&ModelDemand> {
        self.demands.get(self.fleet.keys().position(|model| model == sku)?)
    }

    /// Returns the demand for a model by its index among the fleet's.
    pub(crate) fn demand_at(&self, model: usize) -> Option<&ModelDemand> {
        self.demands.get(model)
    }

    /// Returns what is wasted if members are placed on a node.
    pub(crate) fn waste(&self, demand: &ModelDemand, before: &FreeResources, each: &Resources, members: u64) -> Waste {
        let takes = before.sharing.takes(each.gpu_milli).unwrap_or(each.gpu_milli);
        let own = self.price(takes).saturating_mul(members as i64);
        let after = self.of_node(demand, &before.after(each, members));
        let mut waste = after.0.minus(&self.of_node(demand, before).0);
        waste.pieces -= own;
        waste
    }

    /// Returns what a node wastes as it is.
    pub(crate) fn of_node(&self, demand: &ModelDemand, free: &FreeResources) -> NodeWaste {
        let left = free.all.gpu_milli;
        let devices = free.devices();
        let shares = free.shares.iter().map(|share| self.remainder(*share)).sum::<i64>();
        NodeWaste(Waste {
            pieces: -(devices as i64 * i64::from(WHOLE) + shares),
            starved: self.starved(left, free.all.cpu_milli),
            fragments: demand.fragments(&free.view(), devices),
            claimed: claimed(demand, left),
        })
    }

    #[inline]
    fn starved(&self, gpu_milli: u64, cpu_milli: u64) -> i64 {
        let served = (u128::from(cpu_milli) * u128::from(self.gpu_per_cpu)) >> WEIGHT_BITS;
        gpu_milli.saturating_mul(1000).saturating_sub(u64::try_from(served).unwrap_or(u64::MAX)) as i64
    }

    /// Returns the price of a share or of whole devices.
    #[inline]
    fn price(&self, gpu_milli: u64) -> i64 {
        match gpu_milli {
            share if share < DEVICE => self.remainder(share as u16),
            whole => whole.div_ceil(DEVICE) as i64 * i64::from(WHOLE),
        }
    }

    /// Returns the value of what is left of a device.
    #[inline]
    fn remainder(&self, milli: u16) -> i64 {
        i64::from(self.remainders[usize::from(milli).min(DEVICE as usize)])
    }
}

/// Returns the claims to this much free GPU of a model, as waste: the less is left, the more is
/// wasted.
#[inline]
fn claimed(demand: &ModelDemand, gpu_milli: u64) -> i64 {
    let micro = gpu_milli.saturating_mul(1000);
    // Nearly always within 64 bits, where a division costs a tenth.
    let claimed = match micro.checked_mul(demand.claimed()) {
        Some(parts) => (parts / 1_000_000) as i64,
        None => (u128::from(micro) * u128::from(demand.claimed()) / 1_000_000) as i64,
    };
    -claimed
}

/// Returns the pieces of devices that a member needs, as their size and number: one share, or whole
/// devices.
fn pieces_of(gpu_milli: u64) -> (u16, u64) {
    match u16::try_from(gpu_milli) {
        Ok(share) if u64::from(share) < DEVICE => (share, 1),
        _ => (DEVICE as u16, gpu_milli.div_ceil(DEVICE)),
    }
}

/// Returns which part of each model, in millionths, would be claimed by members that accept only
/// some models, if the mix requested the whole fleet. Each spreads its request over the models that
/// it accepts.
fn claims(mix: &DemandMix, fleet: &BTreeMap<Sku, u64>, requested: u128) -> BTreeMap<Sku, u64> {
    let all: u128 = fleet.values().map(|gpu_milli| u128::from(*gpu_milli)).sum();
    let mut claimed: BTreeMap<&Sku, u128> = BTreeMap::new();
    let is_selective = |each: &Resources, skus: &[Sku]| each.gpu_milli > 0 && !skus.is_empty();
    for (request, members) in mix.requests().filter(|(request, _)| is_selective(&request.each, &request.skus)) {
        let accepted: u128 = request.skus.iter().filter_map(|sku| fleet.get(sku)).map(|milli| u128::from(*milli)).sum();
        if accepted == 0 || accepted >= all {
            continue;
        }
        // First the part of all requests in millionths, then that of the accepted models.
        let gpu_milli = u128::from(request.each.gpu_milli).saturating_mul(members.into());
        let part = gpu_milli.saturating_mul(1_000_000) / requested.max(1);
        let claim = part.saturating_mul(all) / accepted;
        for (sku, _) in request.skus.iter().filter_map(|sku| fleet.get_key_value(sku)) {
            let known = claimed.entry(sku).or_default();
            *known = known.saturating_add(claim);
        }
    }
    let bounded = |claim: u128| u64::try_from(claim).unwrap_or(u64::MAX).min(1_000_000);
    claimed.into_iter().map(|(sku, claim)| (sku.clone(), bounded(claim))).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::ids::GroupName;
    use protocol::workload::{GroupNeed, Spread};

    use super::*;

    fn sku(name: &str) -> Sku {
        Sku::parse(name).unwrap()
    }

    fn need(count: u32, cpu_milli: u64, gpu_milli: u64, skus: &[&str]) -> GroupNeed {
        GroupNeed {
            name: GroupName::new("a").unwrap(),
            count,
            each: Resources { cpu_milli, memory_mib: 1, gpu_milli },
            skus: skus.iter().map(|s| sku(s)).collect(),
            spread: Spread::None,
            zones: Default::default(),
            constraints: None,
            topology: None,
        }
    }

    fn free(cpu_milli: u64, devices: u64, shares: &[u16]) -> FreeResources {
        let gpu_milli = devices * DEVICE + shares.iter().map(|s| u64::from(*s)).sum::<u64>();
        let all = Resources { cpu_milli, memory_mib: 1000, gpu_milli };
        FreeResources { all, shares: shares.into(), ..FreeResources::default() }
    }

    fn value(mix: &[GroupNeed]) -> WasteModel {
        let mut all = DemandMix::default();
        all.add_gang(mix);
        WasteModel::new(&all, &[(sku("T4"), 100_000), (sku("L4"), 100_000)].into())
    }

    fn wasted(value: &WasteModel, model: &str, free: &FreeResources, member: &GroupNeed) -> i64 {
        value.waste(value.demand(&sku(model)).unwrap(), free, &member.each, 1).sum()
    }

    #[test]
    fn filling_device_wastes_less_than_opening_another() {
        let (half, most) = (need(50, 1000, 500, &[]), need(50, 1000, 700, &[]));
        let value = value(&[half.clone(), most, need(100, 1000, 1000, &[])]);
        let (beside, opens) = (free(9000, 0, &[500]), free(9000, 1, &[]));
        assert!(wasted(&value, "T4", &beside, &half) < wasted(&value, "T4", &opens, &half));
        let breaks = free(9000, 0, &[700]);
        assert!(wasted(&value, "T4", &beside, &half) < wasted(&value, "T4", &breaks, &half), "700 is asked for");
    }

    #[test]
    fn cpu_heavy_members_prefer_cpu_rich_nodes() {
        let (heavy, light) = (need(50, 20_000, 1000, &[]), need(50, 4000, 1000, &[]));
        let value = value(&[heavy.clone(), light.clone()]);
        let (poor, rich) = (free(48_000, 4, &[]), free(96_000, 4, &[]));
        assert!(wasted(&value, "T4", &rich, &heavy) < wasted(&value, "T4", &poor, &heavy));
        assert!(wasted(&value, "T4", &poor, &light) < wasted(&value, "T4", &rich, &light));
    }

    #[test]
    fn small_members_prefer_partly_used_nodes() {
        let small = need(50, 1000, 1000, &[]);
        let value = value(&[small.clone(), need(50, 8000, 8000, &[])]);
        assert!(wasted(&value, "T4", &free(5000, 5, &[]), &small) < wasted(&value, "T4", &free(8000, 8, &[]), &small));
    }

    #[test]
    fn flexible_members_prefer_uncontended_model() {
        let anywhere = need(80, 1000, 1000, &[]);
        let value = value(&[anywhere.clone(), need(20, 1000, 1000, &["T4"])]);
        let node = free(4000, 4, &[]);
        assert!(wasted(&value, "L4", &node, &anywhere) < wasted(&value, "T4", &node, &anywhere));
    }

    #[test]
    fn maximum_amounts_do_not_overflow() {
        let largest = need(u32::MAX, u64::MAX, u64::MAX - 1000, &["L4"]);
        let mut mix = DemandMix::default();
        (0..3).for_each(|_| mix.add_gang(&[largest.clone(), need(u32::MAX, u64::MAX, 500, &[])]));
        let value = WasteModel::new(&mix, &[(sku("T4"), u64::MAX), (sku("L4"), u64::MAX)].into());
        let all = Resources { cpu_milli: u64::MAX, memory_mib: u64::MAX, gpu_milli: 1_024_000 };
        let free = FreeResources::whole(all, Default::default());
        value.waste(value.demand(&sku("T4")).unwrap(), &free, &need(1, 1, 500, &[]).each, 1);
    }
}
