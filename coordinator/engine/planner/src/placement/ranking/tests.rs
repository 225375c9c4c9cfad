//! Compares rankings with a look at every class, after random changes of a cluster.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use protocol::capacity::Sharing;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::Spread;

use crate::placement::accepted_models::AcceptedModels;
use crate::placement::avoidance::NotAvoided;
use crate::placement::clusters::LeastWaste;
use crate::placement::fit::{Fit, GroupShape, Scorer, fit, packing_order};
use crate::placement::free_capacity::{AVOIDED, FreeCapacity, NewNode, SkuId};
use crate::placement::free_resources::FreeResources;
use crate::placement::waste::{Waste, WasteModel};
use crate::state::demand_mix::{DemandMix, MemberRequest};

const NODES: u32 = 24;
const KINDS: usize = 5;

/// Gives the same scores as another scorer, without rankings.
struct Exhaustive<'s>(&'s dyn Scorer);

impl Scorer for Exhaustive<'_> {
    fn waste(&self, sku: SkuId, free: &FreeResources, each: &Resources, members: u64) -> Waste {
        self.0.waste(sku, free, each, members)
    }
}

#[derive(Debug, Clone)]
enum Change {
    /// Places a gang of these kinds of groups.
    Place(Vec<usize>),
    RollBack,
    Avoid(u32, bool),
    Replace(u32, Option<(u64, u64)>, u8),
}

fn group() -> impl Strategy<Value = GroupShape> {
    let milli = prop_oneof![Just(0u64), (1..10u64).prop_map(|s| s * 100), (1..4u64).prop_map(|g| g * 1000)];
    let skus =
        prop::sample::select(vec![vec![(0, 0)], vec![(1, 0), (0, 1)], vec![(1, 0), (0, 0)], vec![(0, 0), (1, 0)]]);
    let count = prop_oneof![2 => Just(1u64), 1 => 2..9u64];
    (1..5u64, milli, skus, count, any::<bool>()).prop_map(|(cpu, gpu_milli, skus, count, apart)| GroupShape {
        count,
        each: Resources { cpu_milli: cpu * 1000, memory_mib: 10, gpu_milli },
        skus: AcceptedModels::by_rank(if gpu_milli == 0 { vec![] } else { skus }),
        spread: if apart { Spread::Nodes } else { Spread::None },
        profiles: Default::default(),
        zones: None,
        topology: None,
        filters: None,
    })
}

fn change() -> impl Strategy<Value = Change> {
    let replace = (0..NODES, prop::option::weighted(0.9, (0..17u64, 0..5u64)), 0..3u8);
    prop_oneof![
        8 => prop::collection::vec(0..KINDS, 1..3).prop_map(Change::Place),
        1 => Just(Change::RollBack),
        2 => (0..NODES, any::<bool>()).prop_map(|(row, avoid)| Change::Avoid(row, avoid)),
        4 => replace.prop_map(|(row, free, activity)| Change::Replace(row, free, activity)),
    ]
}

fn node(row: u32, (cores, gpus): (u64, u64)) -> NewNode {
    let sku = [None, Some(0), Some(1)][row as usize % 3];
    let all = Resources { cpu_milli: cores * 1000, memory_mib: 1000, gpu_milli: sku.map_or(0, |_| gpus * 1000) };
    let free = FreeResources { beside_faults: row == 4, ..FreeResources::whole(all, Sharing::Any) };
    NewNode { sku, profile: u32::from(row > NODES / 2), free: Some(free), activity: 0 }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn ranking_matches_exhaustive_search(
        groups in prop::collection::vec(group(), KINDS),
        changes in prop::collection::vec(change(), 1..100),
    ) {
        let mut mix = DemandMix::default();
        groups.iter().for_each(|group| mix.add_members(MemberRequest { each: group.each, skus: vec![] }, group.count));
        let fleet = ["L4", "T4"].map(|name| (Sku::parse(name).unwrap(), 32_000));
        let model = WasteModel::new(&mix, &fleet.clone().into());
        let scorer = LeastWaste::new(&model, fleet.iter().map(|(sku, _)| model.demand(sku)));
        let mut capacity = FreeCapacity::new((0..NODES).map(|row| node(row, (12 + u64::from(row % 4), 4))));
        for change in changes {
            match change {
                Change::Place(kinds) => {
                    let gang: Vec<GroupShape> = kinds.iter().map(|kind| groups[*kind].clone()).collect();
                    let expected = fit(&mut capacity.clone(), &NotAvoided, &gang, &Exhaustive(&scorer));
                    prop_assert_eq!(&fit(&mut capacity, &NotAvoided, &gang, &scorer), &expected);
                    let Fit::Fits(assignments, _) = expected else { continue };
                    for group in packing_order(gang.iter().map(|group| group.each)) {
                        for (row, members) in &assignments[group].nodes {
                            capacity.take(*row, &gang[group].each, *members);
                        }
                    }
                }
                Change::RollBack => capacity.roll_back_to(0),
                Change::Avoid(row, avoid) => capacity.reserve_for(row, avoid.then_some(AVOIDED)),
                Change::Replace(row, free, activity) => {
                    capacity.commit();
                    capacity.replace(row, free.and_then(|free| node(row, free).free), activity);
                }
            }
        }
    }
}
