//! Compares placements on random fleets with bounds that are worked out here.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;

use super::{racked, with, world_with};
use crate::support::{batch, group, key, uid};

/// The free GPUs of each node, by rack. Three racks share a spine.
fn fleets() -> impl Strategy<Value = Vec<Vec<u16>>> {
    prop::collection::vec(prop::collection::vec(prop::sample::select(vec![0, 2, 4, 8, 8, 8]), 1..7), 1..10)
}

fn rack_name(rack: usize) -> String {
    [rack / 3, rack % 3].iter().map(|number| char::from(b'a' + *number as u8)).collect()
}

/// Places members of this size, and returns the rack of each by rank.
fn racks_by_rank(free: &[Vec<u16>], (count, gpus): (u32, u64), topology: serde_json::Value) -> Option<Vec<String>> {
    let mut nodes = vec![];
    for (rack, own) in free.iter().enumerate() {
        for (number, free) in own.iter().enumerate() {
            nodes.push((
                number,
                engine::capacity::NodeCapacity { foreign: 8 - free, ..racked(&format!("{}{number}", rack_name(rack))) },
            ));
        }
    }
    nodes.sort_by_key(|(number, _)| *number);
    let mut world = world_with(vec![nodes.into_iter().map(|(_, node)| node).collect()], &[]);
    let spec = with(batch(vec![group("w", count, 1, 1, gpus, &[])]), topology);
    world.apply(engine::Command::Submit { key: key("job"), uid: uid("job"), spec: spec.into() }).unwrap();
    let shares = world.plan().bindings.pop()?.placement.remove(0).nodes;
    Some(shares.iter().flat_map(|share| vec![share.node.as_str()[..2].to_owned(); share.members as usize]).collect())
}

fn rooms(free: &[Vec<u16>], gpus: u64) -> Vec<u64> {
    free.iter().map(|rack| rack.iter().map(|free| u64::from(*free) / gpus).sum()).collect()
}

/// Returns how many of the roomiest domains hold this much.
fn fewest(mut rooms: Vec<u64>, need: u64) -> Option<usize> {
    rooms.sort_unstable_by(|one, other| other.cmp(one));
    (1..=rooms.len()).find(|count| rooms[..*count].iter().sum::<u64>() >= need)
}

/// Returns the number of runs of ranks in one rack, which is the span if neighbours share racks.
fn runs(racks: &[String]) -> usize {
    racks.chunk_by(|one, other| one == other).count()
}

proptest! {
    #[test]
    fn span_is_minimal(free in fleets(), count in 1..20u32, gpus in prop::sample::select(vec![2, 4, 8u64])) {
        let placed = racks_by_rank(&free, (count, gpus), json!({}));
        prop_assert_eq!(placed.map(|racks| runs(&racks)), fewest(rooms(&free, gpus), count.into()));
    }

    #[test]
    fn required_domain_is_found_if_there_is_one(free in fleets(), count in 1..14u32, gpus in prop::sample::select(vec![4, 8u64])) {
        let rooms = rooms(&free, gpus);
        for (level, racks, letters) in [("rack", 1, 2), ("spine", 3, 1)] {
            let best = rooms.chunks(racks).filter_map(|rooms| fewest(rooms.into(), count.into())).min();
            let placed = racks_by_rank(&free, (count, gpus), json!({"require": level}));
            prop_assert!(placed.iter().flatten().all(|rack| rack[..letters] == placed.as_ref().unwrap()[0][..letters]));
            prop_assert_eq!(placed.map(|racks| runs(&racks)), best);
        }
    }

    #[test]
    fn segments_are_whole_and_in_the_fewest_racks(free in fleets(), size in 1..6u32, segments in 1..7u32) {
        let whole = rooms(&free, 4).iter().map(|room| room / u64::from(size)).collect();
        let placed = racks_by_rank(&free, (size * segments, 4), json!({"require": "rack", "segment": size}));
        let mut members: BTreeMap<&String, u32> = BTreeMap::new();
        placed.iter().flatten().for_each(|rack| *members.entry(rack).or_default() += 1);
        prop_assert!(members.values().all(|members| members % size == 0));
        prop_assert_eq!(placed.as_deref().map(runs), fewest(whole, segments.into()));
    }
}
