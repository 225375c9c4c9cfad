//! A gang keeps its nodes after a failure that is not its own.

use protocol::ids::NodeName;

use super::cases::DELAY_MS;
use super::world::{LAGS, World};

/// Returns five nodes with a gang on four of them, and five smaller jobs of which four wait.
fn gang_before_smaller_jobs(mut world: World, gang: &str, others: &str) -> World {
    world.submit("gang", &format!("w=4x8 {gang}"));
    world.run(1_000);
    world.submit_many("later", 5, &format!("w=1x8 {others}"));
    world.run(1_000);
    world.assert_running("later", 1);
    world
}

fn first_node(world: &World) -> NodeName {
    world.workload("gang").live_attempt().unwrap().placement[0].nodes[0].node.clone()
}

#[test]
fn evicted_gang_is_bound_again_within_five_seconds() {
    for lags in LAGS {
        let mut world = gang_before_smaller_jobs(World::new(&["5xH100"], DELAY_MS, lags), "", "");
        world.evict("gang");
        world.run(5_000);
        world.assert_running("gang", 1);
        assert_eq!([world.workload("gang").attempts.len(), world.victims], [2, 0]);
    }
}

#[test]
fn lost_node_is_reclaimed_without_the_delay() {
    for lags in LAGS {
        let mut world = World::new(&["5xH100"], 60_000, lags);
        [("a", "gpu=32"), ("b", "")].iter().for_each(|(name, text)| world.pool(name, text));
        let mut world = gang_before_smaller_jobs(world, "pool=a", "pool=b");
        world.lose_node(&first_node(&world));
        world.run(6_000);
        world.assert_running("gang", 1);
        assert_eq!([world.workload("gang").attempts.len(), world.victims], [2, 1]);
    }
}

#[test]
fn nodes_are_kept_for_five_minutes() {
    let mut world = gang_before_smaller_jobs(World::new(&["5xH100"], DELAY_MS, LAGS[1]), "", "saves=1000");
    world.lose_node(&first_node(&world));
    world.run_long(290_000);
    world.assert_running("later", 1);
    let summary = world.why("gang").summary;
    assert!(summary.contains("it keeps the healthy nodes of its failed attempt"), "{summary}");
    world.run_long(20_000);
    world.assert_running("later", 4);
}

#[test]
fn crash_loop_loses_its_nodes() {
    let mut world = gang_before_smaller_jobs(World::new(&["5xH100"], DELAY_MS, LAGS[1]), "retries=100", "saves=1000");
    for _ in 0..36 {
        world.evict("gang");
        world.run_long(10_000);
    }
    world.assert_running("later", 5);
}

#[test]
fn evicted_backfill_stays_a_backfill() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[1]);
    world.submit("first", "w=1x4 runs=20000");
    world.run(1_000);
    world.submit("gang", "w=1x8");
    world.submit("backfill", "w=1x4 saves=1000");
    world.run(2_000);
    world.evict("backfill");
    world.run(25_000);
    world.assert_running("gang", 1);
}
