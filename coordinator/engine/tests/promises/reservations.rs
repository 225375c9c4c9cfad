//! Reservations hold along the whole tree, and arrive.

use super::cases::{DELAY_MS, OWED_MS};
use super::world::{LAGS, World};

fn with_pools(clusters: &[&str], pools: &[(&str, &str)]) -> World {
    let mut world = World::new(clusters, DELAY_MS, LAGS[0]);
    pools.iter().for_each(|(name, text)| world.pool(name, text));
    world
}

#[test]
fn department_keeps_its_reservation() {
    let pools = [("dept", "gpu=16"), ("a", "parent=dept"), ("b", "parent=dept"), ("y", ""), ("z", "gpu=8")];
    let mut world = with_pools(&["4xH100"], &pools);
    world.submit_many("of-y", 2, "pool=y w=1x8");
    world.run(20_000);
    world.submit_many("of-dept", 2, "pool=a w=1x8");
    world.run(1_000);
    // This gang halves the entitlement of its sibling, and can't use the other half.
    world.submit("large", "pool=b w=2x8");
    world.submit("third", "pool=z w=1x8");
    world.run(2 * OWED_MS);
    world.assert_running("third", 1);
    world.assert_running("of-dept", 2);
}

#[test]
fn non_preemptible_jobs_share_their_nodes() {
    let mut world = with_pools(&["3xH100"], &[("a", "gpu=16"), ("b", ""), ("c", "gpu=3")]);
    world.start_on(0, "firm0", "pool=c w=1x1xH100 firm");
    (1..3).for_each(|node| world.start_on(node, &format!("borrower{node}"), "pool=b w=1x7xH100"));
    world.submit_many("more", 2, "pool=c w=1x1 firm");
    world.run(1_000);
    world.submit("gang", "pool=a w=2x8");
    world.run(OWED_MS);
    world.assert_running("gang", 1);
}

#[test]
fn non_preemptible_demand_ends_at_the_reservation() {
    let mut world = with_pools(&["2xH100"], &[("a", "gpu=1"), ("b", ""), ("c", "")]);
    world.submit_many("firm", 10, "pool=a w=1x1 firm");
    world.submit_many("borrower", 15, "pool=b w=1x1");
    world.run(1_000);
    world.submit("half", "pool=c w=1x7");
    world.run(OWED_MS);
    world.assert_running("half", 1);
}

/// Returns a world in which pool `a` has the reservation, and one in which its parent has it.
fn with_owner(clusters: &[&str], reservation: &str) -> [World; 2] {
    [
        with_pools(clusters, &[("a", reservation), ("b", "")]),
        with_pools(clusters, &[("dept", reservation), ("a", "parent=dept"), ("b", "")]),
    ]
}

#[test]
fn owner_of_a_model_gets_the_cluster_it_requires() {
    for mut world in with_owner(&["1xH100", "1xH100"], "gpu/H100=8") {
        world.start_on(0, "borrower", "pool=b w=1x8xH100");
        world.submit("owner", "pool=a w=1x8xH100 require=r0");
        world.run(OWED_MS);
        world.assert_running("owner", 1);
        world.assert_running("borrower", 1);
    }
}

#[test]
fn owner_gets_whole_gpus_from_a_node_of_halves() {
    for mut world in with_owner(&["1xH100"], "gpu=4") {
        (0..16).for_each(|number| world.start_on(0, &format!("half{number}"), "pool=b w=1x500mxH100"));
        world.submit("owner", "pool=a w=1x4");
        world.run(OWED_MS);
        assert_eq!(world.running("owner"), 1, "{}", world.story());
    }
}
