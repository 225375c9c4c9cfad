//! Fairness between the users of one pool.

use super::cases::{DELAY_MS, gang_behind_short_jobs};
use super::world::{LAGS, World};

/// Returns a full node, and a sweep that could keep it full for long.
fn behind_a_sweep(order: &str, job: &str) -> World {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[1]);
    world.pool("lab", &format!("order={order}"));
    world.submit_many("sweep", 100, &format!("pool=lab user=sweeper runs=2000 w={job}"));
    world.run(1_000);
    world
}

#[test]
fn sweep_delays_others_only_in_submission_order() {
    for (order, running) in [("submitted", 0), ("fairShare", 4)] {
        let mut world = behind_a_sweep(order, "1x1");
        world.submit_many("other", 20, "pool=lab user=other w=1x1");
        world.run(3_000);
        world.assert_running("other", running);
        assert_eq!(world.victims, 0);
    }
}

#[test]
fn users_take_turns_if_one_job_fills_the_pool() {
    let mut world = behind_a_sweep("fairShare", "1x8");
    world.submit("other", "pool=lab user=other w=1x8");
    world.run(3_000);
    world.assert_running("other", 1);
}

#[test]
fn sweep_does_not_starve_the_gang_of_another_user() {
    let mut world = gang_behind_short_jobs(LAGS[1]);
    world.run(8_000);
    world.assert_running("gang", 1);
}

#[test]
fn priority_goes_before_fair_share() {
    let mut world = behind_a_sweep("fairShare", "1x1 priority=1");
    world.submit("other", "pool=lab user=other w=1x1");
    world.run(10_000);
    world.assert_running("other", 0);
}

#[test]
fn position_follows_the_users() {
    let mut world = behind_a_sweep("fairShare", "1x1");
    world.submit("other", "pool=lab user=other w=1x8");
    assert_eq!(world.waiting()[&crate::support::uid("other")].place, 1);
}

#[test]
fn past_use_counts() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[1]);
    world.pool("lab", "order=fairShare");
    world.submit("long", "pool=lab user=first w=1x8 runs=18000000");
    world.run(1_000);
    world.submit_many("first", 3, "pool=lab user=first w=1x8 runs=3600000");
    world.submit_many("second", 3, "pool=lab user=second w=1x8 runs=3600000");
    world.run_long(27_000_000);
    world.assert_running("second2", 1);
    assert!(world.workload("first0").attempts.is_empty(), "{}", world.story());
}
