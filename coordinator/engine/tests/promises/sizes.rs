//! The promises hold on large fleets, with many pools, gangs and victims.

use super::agent::Lags;
use super::cases::{DELAY_MS, OWED_MS, gang_against_small_borrowers, owner_behind_blocked_jobs, reserved_for_a};
use super::world::{LAGS, World};

/// Returns a fleet whose nodes are each held by a job of `b`, with a pool for each node whose gang waits for one.
fn one_gang_per_pool(pools: usize, reclaim_after_ms: u64) -> World {
    let mut world = World::new(&[format!("{pools}xH100")], reclaim_after_ms, Lags::default());
    world.pool("b", "");
    for number in 0..pools {
        world.start_on(number, &format!("borrower{number}"), "pool=b w=1x8xH100 lasts=3600000");
    }
    for number in 0..pools {
        world.pool(&format!("p{number}"), "gpu=8");
        world.submit(&format!("gang{number}"), &format!("pool=p{number} w=1x8 mib={}", 100 + number));
    }
    world
}

#[test]
fn each_of_200_pools_gets_a_reservation() {
    let mut world = one_gang_per_pool(200, 30_000);
    world.run(3_000);
    world.assert_running("borrower", 200);
    assert_eq!(world.waiting().values().filter(|waiting| waiting.reserved.is_some()).count(), 200);
}

#[test]
fn a_hundred_pools_reclaim_at_once() {
    let mut world = one_gang_per_pool(100, DELAY_MS);
    world.run(OWED_MS);
    world.assert_running("gang", 100);
    assert_eq!(world.victims, 100);
}

#[test]
fn more_earmarks_than_marks_keep_their_promise() {
    let mut world = one_gang_per_pool(300, DELAY_MS);
    world.pool("b", "minrun=8000");
    world.run(DELAY_MS + 1_000);
    assert_eq!(world.memory.local.earmarks.len(), 300);
    world.run(OWED_MS);
    world.assert_running("gang", 300);
}

#[test]
fn gang_preempts_thousands_of_borrowers() {
    let world = gang_against_small_borrowers(263);
    world.assert_running("gang", 1);
    assert_eq!(world.victims, 2_104);
}

#[test]
fn gang_of_1100_members_reclaims() {
    let mut world = reserved_for_a(1_100, LAGS[1]);
    world.submit_many("borrower", 11, "pool=b w=100x8");
    world.run(1_000);
    world.submit("gang", "pool=a w=1100x8");
    world.run(OWED_MS);
    world.assert_running("gang", 1);
    assert_eq!(world.victims, 11);
}

#[test]
fn late_frame_after_1100_ends_causes_no_preemption() {
    let mut world = reserved_for_a(276, Lags { frame_ms: 1_500, ..Lags::default() });
    for number in 0..1_104 {
        world.start_on(number / 8, &format!("short{number}"), "pool=b w=1x1xH100 runs=2500");
    }
    for node in 138..276 {
        world.start_on(node, &format!("long{node}"), "pool=b w=1x8xH100");
    }
    world.submit("gang", "pool=a w=138x8");
    // This keeps `b` over its entitlement after the ends.
    world.submit("second", "pool=a w=276x8");
    world.run(6_000);
    world.assert_running("gang", 1);
    assert_eq!(world.victims, 0);
}

#[test]
fn a_thousand_owed_jobs_reclaim_at_once() {
    let mut world = reserved_for_a(125, Lags::default());
    for number in 0..1_000 {
        world.start_on(number / 8, &format!("borrower{number}"), "pool=b w=1x1xH100");
        world.submit(&format!("owner{number}"), &format!("pool=a w=1x1 mib={}", 100 + number));
    }
    world.run(OWED_MS);
    world.assert_running("owner", 1_000);
    assert_eq!(world.victims, 1_000);
}

#[test]
fn thousands_of_hopeless_gangs_do_not_stop_reclaim() {
    owner_behind_blocked_jobs(3_000).assert_running("owner", 1);
}
