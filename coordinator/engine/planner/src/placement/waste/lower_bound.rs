//! The waste of placing one member, in two steps: first everything except fragments, with their
//! lower bound. That shows whether a node can be better than others that are known, and costs half
//! as much as the whole.

use protocol::resources::Resources;

use super::{NodeWaste, Waste, WasteModel, claimed};
use crate::placement::cutting_stock::WHOLE;
use crate::placement::free_resources::{DEVICE, FreeResources, FreeView};
use crate::placement::model_demand::{ModelDemand, WEIGHT_BITS};

impl WasteModel {
    /// Returns a lower bound of what placing one member on a node wastes. Members of the mix can
    /// use no more of the node than before, so its fragments shrink by no more than what the member
    /// takes.
    #[inline]
    pub(crate) fn lower_bound(
        &self,
        demand: &ModelDemand,
        before: &FreeResources,
        waste_before: &NodeWaste,
        each: &Resources,
    ) -> Waste {
        let (taken, pieces) = self.taken(before, each);
        let left = before.all.gpu_milli.saturating_sub(taken);
        let fewer = (u128::from(taken) * 1000 * u128::from(demand.weight())).div_ceil(1 << WEIGHT_BITS);
        let cpu_left = before.all.cpu_milli.saturating_sub(each.cpu_milli);
        Waste {
            pieces,
            starved: self.starved(left, cpu_left) - waste_before.0.starved,
            fragments: -i64::try_from(fewer).unwrap_or(i64::MAX),
            claimed: claimed(demand, left) - waste_before.0.claimed,
        }
    }

    /// Returns what placing the member wastes, from its lower bound.
    #[inline]
    pub(crate) fn waste_from_bound(
        &self,
        demand: &ModelDemand,
        before: &FreeResources,
        waste_before: &NodeWaste,
        each: &Resources,
        bound: Waste,
    ) -> Waste {
        let fragments = match each.gpu_milli {
            share if (1..DEVICE).contains(&share) => {
                let after = before.after(each, 1);
                demand.fragments(&after.view(), after.devices())
            }
            // The free parts of shared devices stay the same.
            _ => {
                let taken = Resources { gpu_milli: each.gpus() * DEVICE, ..*each };
                let after = FreeView { all: before.all.saturating_sub(&taken), ..before.view() };
                demand.fragments(&after, before.devices().saturating_sub(each.gpus()))
            }
        };
        Waste { fragments: fragments - waste_before.0.fragments, ..bound }
    }

    /// Returns how much free GPU one more member takes, and the pieces that this wastes.
    #[inline]
    fn taken(&self, before: &FreeResources, each: &Resources) -> (u64, i64) {
        let Some(share) = u16::try_from(each.gpu_milli).ok().filter(|s| (1..DEVICE).contains(&u64::from(*s))) else {
            return (each.gpus() * DEVICE, 0);
        };
        let share = before.sharing.takes(share.into()).and_then(|takes| u16::try_from(takes).ok()).unwrap_or(share);
        match before.shares.iter().find(|left| **left >= share) {
            Some(left) => (share.into(), self.remainder(*left) - self.remainder(left - share) - self.remainder(share)),
            None => {
                let left = before.sharing.left_after_first(share);
                let taken = DEVICE.saturating_sub(left.into());
                (taken, i64::from(WHOLE) - self.remainder(left) - self.price(share.into()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use protocol::capacity::Sharing;
    use protocol::ids::GroupName;
    use protocol::sku::Sku;
    use protocol::workload::{GroupNeed, Spread};

    use super::*;
    use crate::state::demand_mix::DemandMix;

    fn free() -> impl Strategy<Value = FreeResources> {
        let sharing = prop_oneof![
            3 => Just(Sharing::Any),
            1 => Just(Sharing::Whole),
            2 => (1..8u16).prop_map(Sharing::Parts)
        ];
        let shares = prop::collection::vec(1..1000u16, 0..10);
        (0..22u64, 0..22u64, 0..20u64, shares, sharing).prop_map(
            |(cpu_milli, memory_mib, devices, mut shares, sharing)| {
                shares.sort_unstable();
                let gpu_milli = devices * DEVICE + shares.iter().map(|s| u64::from(*s)).sum::<u64>();
                let all = Resources { cpu_milli: cpu_milli * 1000, memory_mib, gpu_milli };
                FreeResources { all, shares: shares.into(), sharing, ..FreeResources::default() }
            },
        )
    }

    fn each() -> impl Strategy<Value = Resources> {
        let milli =
            prop_oneof![1 => Just(0u64), 4 => 1..1001u64, 3 => (1..9u64).prop_map(|g| g * 1000), 1 => 1001..3000u64];
        (milli, 0..12u64, 0..12u64).prop_map(|(gpu_milli, cpu_milli, memory_mib)| Resources {
            cpu_milli: cpu_milli * 1000,
            memory_mib,
            gpu_milli,
        })
    }

    proptest! {
            #![proptest_config(ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() })]

            #[test]
            fn lower_bound_is_consistent_with_exact_waste(
                asked in prop::collection::vec((each(), 1..40u32, any::<bool>()), 1..12),
                free in free(),
                each in each(),
            ) {
                let [t4, l4] = ["T4", "L4"].map(Sku::from_driver);
                let need = |(each, count, picky): (Resources, u32, bool)| GroupNeed {
                    name: GroupName::new("a").expect("a name"),
                    count,
                    each,
                    skus: if picky { vec![t4.clone()] } else { vec![] },
                    spread: Spread::None,
                    zones: Default::default(),
    constraints: None, topology: None };
                let mut mix = DemandMix::default();
                mix.add_gang(&asked.into_iter().map(need).collect::<Vec<_>>());
                let value = WasteModel::new(&mix, &BTreeMap::from([(l4, 100_000), (t4.clone(), 100_000)]));
                let demand = value.demand(&t4).expect("it is among the fleet's");
                if free.holds(&each) {
                    let before = value.of_node(demand, &free);
                    let at_once = value.waste(demand, &free, &each, 1);
                    let at_least = value.lower_bound(demand, &free, &before, &each);
                    prop_assert!(at_least.sum() <= at_once.sum(), "{:?} {:?}", at_least, at_once);
                    prop_assert_eq!(value.waste_from_bound(demand, &free, &before, &each, at_least), at_once);
                }
            }
        }
}
