//! Small jobs make way for a gang on a full fleet, and between clusters.

use engine::Phase;

use super::agent::Lags;
use super::cases::{DELAY_MS, churn};
use super::world::{LAGS, World};
use crate::support::key;

/// Returns a full cluster in which `b` has one job on each node within its reservation, and `c` borrows the rest.
/// Their parent has reached its limit.
fn pinned_by_entitled_jobs(nodes: usize, lags: Lags, settings: &str, options: &str) -> World {
    let mut world = World::new(&[format!("{nodes}xH100")], DELAY_MS, lags);
    world.pool("team", &format!("gpu={0}/{0}/1", nodes * 8));
    world.pool("a", &format!("gpu={} parent=team", nodes * 4));
    world.pool("b", &format!("gpu={} parent=team", nodes * 4));
    world.pool("c", &format!("parent=team {settings}"));
    for node in 0..nodes {
        world.start_on(node, &format!("small{node}"), "pool=b w=1x1xH100 saves=1000");
    }
    world.submit_many("borrower", nodes * 7, &format!("pool=c w=1x1 {options}"));
    world.run(2_000);
    world.assert_running("borrower", nodes * 7);
    world
}

#[test]
fn entitled_jobs_move_to_reclaimed_gpus() {
    for (lags, nodes) in LAGS.into_iter().zip([2, 8, 4].into_iter().cycle()) {
        let mut world = pinned_by_entitled_jobs(nodes, lags, "", "");
        world.submit("gang", &format!("pool=a w={}x8", nodes / 2));
        churn(&mut world, 40_000);
        world.assert_running("gang", 1);
        world.assert_running("small", nodes);
        world.assert_running("borrower", nodes * 3);
        assert_eq!(world.victims, nodes * 4 + nodes / 2, "each moved job costs one more victim");
    }
}

#[test]
fn moves_wait_for_the_minimum_run_time_of_borrowers() {
    let mut world = pinned_by_entitled_jobs(2, Lags::default(), "minrun=60000", "");
    world.submit("gang", "pool=a w=1x8");
    world.run(55_000);
    assert_eq!(world.victims, 0);
    world.run(25_000);
    world.assert_running("gang", 1);
}

#[test]
fn moves_reclaim_quota_beside_gpus_that_must_stay_free() {
    for (parent, other) in [("gpu=16/-/1", "gpu=8/-/1/static"), ("gpu=16/16/1", "")] {
        let mut world = World::new(&["3xH100"], DELAY_MS, Lags::default());
        world.pool("team", parent);
        world.pool("other", other);
        world.pool("a", "gpu=8 parent=team");
        world.pool("b", "gpu=8 parent=team");
        world.pool("c", "parent=team");
        for (node, borrowers) in [5, 4, 4].into_iter().enumerate() {
            world.start_on(node, &format!("small{node}"), "pool=b w=1x1xH100 saves=1000");
            for number in 0..borrowers {
                world.start_on(node, &format!("borrower{node}{number}"), "pool=c w=1x1xH100");
            }
        }
        world.submit("gang", "pool=a w=1x8");
        world.run(40_000);
        world.assert_running("gang", 1);
        world.assert_running("small", 3);
        world.assert_running("borrower", 5);
        assert_eq!(world.victims, 8 + 1);
    }
}

#[test]
fn moved_job_takes_the_place_of_a_victim_for_quota() {
    let mut world = World::new(&["3xH100"], DELAY_MS, Lags::default());
    for (pool, settings) in [("a", "gpu=8"), ("b", "gpu=11"), ("c", ""), ("other", "gpu=4/-/1/static")] {
        world.pool(pool, settings);
    }
    world.start_on(0, "entitled0", "pool=b w=1x5xH100");
    world.start_on(0, "tiny", "pool=c w=1x1xH100");
    for node in 1..3 {
        world.start_on(node, &format!("entitled{node}"), "pool=b w=1x3xH100 saves=1000");
        world.start_on(node, &format!("borrower{node}"), "pool=c w=1x4xH100");
    }
    world.submit("gang", "pool=a w=1x8");
    world.run(40_000);
    world.assert_running("gang", 1);
    world.assert_running("entitled", 3);
    assert_eq!(world.victims, 2 + 1, "{}", world.story());
}

#[test]
fn moves_reclaim_quota_in_another_cluster() {
    let mut world = World::new(&["2xH100", "1xL4"], DELAY_MS, Lags::default());
    world.pool("team", "gpu=10/10/1");
    for (pool, settings) in [("a", "gpu=8"), ("b", "gpu=2"), ("c", "")] {
        world.pool(pool, &format!("{settings} parent=team"));
    }
    (0..2).for_each(|node| world.start_on(node, &format!("small{node}"), "pool=b w=1x1xH100 saves=1000"));
    world.submit("borrower", "pool=c w=1x8xL4");
    world.run(1_000);
    world.assert_running("borrower", 1);
    world.submit("gang", "pool=a w=1x8xH100");
    world.run(30_000);
    world.assert_running("gang", 1);
    world.assert_running("small", 2);
}

#[test]
fn why_announces_no_move_for_a_gang_with_a_claim() {
    let mut world = World::new(&["2xH100"], 15_000, Lags::default());
    world.pool("a", "gpu=8");
    world.pool("b", "gpu=1");
    world.pool("c", "");
    world.start_on(0, "small", "pool=b w=1x1xH100");
    world.start_on(1, "borrower", "pool=c w=1x7xH100 grace=60000");
    world.submit("rival", "pool=b w=2x8");
    world.run(200_000);
    world.submit("gang", "pool=a w=1x8");
    let announces_move =
        |world: &World| world.why("gang").cures.iter().any(|cure| cure.contains("move to other nodes"));
    world.run(14_000);
    assert!(announces_move(&world));
    world.run_until_preemption();
    assert!(!announces_move(&world));
}

#[test]
fn grace_period_of_borrowers_counts_as_loss_of_moved_jobs() {
    let mut world = pinned_by_entitled_jobs(2, Lags::default(), "", "grace=400000");
    world.submit("gang", "pool=a w=1x8");
    // One GPU for 400 s is as much as the gang's eight for 50 s.
    world.run(45_000);
    assert_eq!(world.victims, 0);
    world.run(25_000);
    assert_eq!(world.victims, 8 + 1);
}

#[test]
fn jobs_move_in_any_cluster() {
    let mut world = World::new(&["1xcpu", "2xH100"], DELAY_MS, Lags::default());
    world.pool("a", "");
    for (name, gpus) in [("small0", 1), ("filler", 7), ("small1", 1)] {
        world.submit(name, &format!("pool=a w=1x{gpus} saves=1000"));
        world.run(500);
    }
    world.cancel("filler");
    world.submit("gang", "pool=a w=1x8");
    world.run(20_000);
    world.assert_running("gang", 1);
    world.assert_running("small", 2);
    assert_eq!(world.victims, 1);
}

#[test]
fn jobs_move_to_no_dearer_cluster() {
    for (milli, gangs) in [(1_000, 1), (2_000, 1), (2_001, 0)] {
        let mut world = World::new(&["2xH100", "1xH100"], DELAY_MS, Lags::default());
        world.set_price(0, "H100", 2_000);
        world.set_price(1, "H100", milli);
        world.pool("a", "");
        world.start_on(0, "small", "pool=a w=1x1xH100 saves=1000");
        world.submit("gang", "pool=a w=2x8");
        world.run(30_000);
        world.assert_running("gang", gangs);
    }
}

/// Returns whether a gang starts for which a job with these options would have to move to another cluster.
fn starts_after_change_of_cluster(options: &str, others: &[&str], lags: Lags) -> bool {
    let mut world = World::new(&["2xH100", "1xH100"], DELAY_MS, lags);
    world.pool("a", "");
    world.start_on(0, "small", &format!("pool=a w=1x1xH100 saves=1000 {options}"));
    others.iter().for_each(|job| world.submit("other", job));
    world.run(1_000);
    world.submit("gang", "pool=a w=2x8");
    world.run(30_000);
    world.assert_running("small", 1);
    world.state.workloads[&key("gang")].phase == Phase::Running
}

#[test]
fn jobs_move_to_another_cluster_unless_they_are_tied() {
    assert!(LAGS.into_iter().all(|lags| starts_after_change_of_cluster("", &[], lags)));
    assert!(!starts_after_change_of_cluster("require=r0", &[], Lags::default()));
    assert!(!starts_after_change_of_cluster("prefer=r0", &[], Lags::default()));
    // The first follower runs, and the second waits.
    for follower in ["pool=a w=1x1cpu beside=small", "pool=a w=9x8 beside=small"] {
        assert!(!starts_after_change_of_cluster("", &[follower], Lags::default()));
    }
}

#[test]
fn immovable_job_on_the_cheapest_node_is_passed_over() {
    let mut world = World::new(&["3xH100", "1xH100"], DELAY_MS, Lags::default());
    world.pool("a", "");
    for node in 0..2 {
        world.start_on(node, &format!("tied{node}"), "pool=a w=1x5xH100 saves=1000 require=r0");
    }
    world.start_on(2, "loose", "pool=a w=1x5xH100 saves=5000");
    world.submit("gang", "pool=a w=1x8 require=r0");
    world.run(30_000);
    world.assert_running("gang", 1);
    assert_eq!(world.victims, 1);
}
