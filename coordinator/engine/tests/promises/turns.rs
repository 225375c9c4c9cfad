//! Balances, and the turns of pools whose jobs exceed their entitlements.

use engine::Phase;
use engine::commands::Command;
use engine::reasons::Explanation;
use engine::state::KEPT_ATTEMPTS;

use super::cases::DELAY_MS;
use super::oracle::Trial;
use super::world::{LAGS, TWO_LANES, World};
use crate::support::script;

pub const HOUR: u64 = 3_600_000;

/// Returns one node, and two pools with these settings whose jobs each need all of it.
pub fn two_rivals(pools: &str, job: &str) -> World {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[1]);
    ["a", "b"].iter().for_each(|pool| world.pool(pool, pools));
    for pool in ["a", "b"] {
        world.submit(&format!("of-{pool}"), &format!("pool={pool} w=1x8 {job}"));
        world.run(1_000);
    }
    world
}

#[test]
fn turns_cost_at_most_twice_the_run_time() {
    for hours in [3, 9, 10, 17, 25, 80] {
        for declared in [String::new(), format!("lasts={}", hours * HOUR)] {
            let mut world = two_rivals("", &format!("runs={} {declared}", hours * HOUR));
            world.run_long(6 * hours * HOUR);
            world.assert_running("of-", 0);
            for job in ["of-a", "of-b"].map(|name| world.workload(name)) {
                assert_eq!(job.phase, Phase::Succeeded, "{}", world.story());
                let ran_ms: u64 = job.attempts.iter().map(|run| run.ended_at.unwrap().0 - run.bound_at.0).sum();
                assert!(ran_ms <= 3 * hours * HOUR, "{}", world.story());
            }
        }
    }
}

#[test]
fn two_jobs_of_ten_hours_finish_in_the_forecast() {
    let world = two_rivals("", &format!("lasts={}", 10 * HOUR));
    let forecast = world.forecast("of-b");
    assert!(forecast.gives.is_empty() && forecast.at.is_some_and(|at| at.0 / HOUR == 10), "{}", forecast.text);
}

#[test]
fn pools_take_turns_and_stay_level() {
    let mut world = two_rivals("", "saves=600000");
    world.run_long(200 * HOUR);
    world.assert_running("of-", 1);
    assert!((8..=25).contains(&world.oracle.coverage[&Trial::Turn]), "{}", world.story());
    assert!(world.balance("a").abs() <= 4 * 24, "{}", world.story());
}

#[test]
fn why_and_forecast_name_the_time_of_a_turn() {
    let mut world = two_rivals("", "saves=600000");
    let Explanation { summary, cures, .. } = world.why("of-b");
    assert!(cures.iter().any(|cure| cure.starts_with("wait until its pool gets a turn, in 7h 59m")), "{cures:?}");
    assert!(summary.contains("it gets a turn at 1970-01-01T08:00"), "{summary}");
    let forecast = world.forecast("of-b");
    world.run_long(9 * HOUR);
    let started_at = world.workload("of-b").attempts[0].bound_at;
    assert!(forecast.at.is_some_and(|at| at.0.abs_diff(started_at.0) < 5_000), "{started_at:?}: {}", forecast.text);
}

#[test]
fn rest_of_a_turn_goes_to_the_next_gang() {
    let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[1]);
    ["a", "b"].iter().for_each(|pool| world.pool(pool, ""));
    world.submit_many("small", 2, "pool=a w=1x8 saves=600000");
    world.run(1_000);
    world.submit_many("gang", 3, &format!("pool=b w=2x8 runs={HOUR}"));
    world.run_long(11 * HOUR + 60_000);
    world.assert_running("small", 2);
    assert_eq!(world.workload("gang2").phase, Phase::Succeeded, "{}", world.story());
    assert_eq!(world.victims, 2);
}

#[test]
fn large_balance_buys_at_most_a_day() {
    let mut world = two_rivals("gpu=1", "saves=600000");
    world.run_long(100 * HOUR);
    world.pool("a", "");
    world.run_long(HOUR);
    let turn = world.workload("of-b").attempts[0].decision.turn;
    assert_eq!(turn.map(|turn| turn.0 / HOUR), Some(24), "{}", world.story());
}

#[test]
fn gang_keeps_its_turn_through_a_reclaim() {
    let mut world = World::new(&["3xH100"], DELAY_MS, LAGS[1]);
    ["a", "b"].iter().for_each(|pool| world.pool(pool, ""));
    world.submit_many("small", 3, "pool=a w=1x8 saves=600000");
    world.run(1_000);
    world.submit("gang", "pool=b w=2x8 saves=600000");
    world.run_long(9 * HOUR);
    world.pool("b", "gpu=16");
    let node = world.workload("gang").attempts[0].placement[0].nodes[0].node.clone();
    world.lose_node(&node);
    world.run(30_000);
    world.assert_running("gang", 1);
    assert!(world.workload("gang").attempts[1].decision.turn.is_some(), "{}", world.story());
}

#[test]
fn turn_takes_nothing_that_is_reserved() {
    let mut world = two_rivals("gpu=1", "saves=600000");
    world.run_long(100 * HOUR);
    world.assert_running("of-a", 1);
    assert_eq!(world.victims, 0);
}

#[test]
fn turn_yields_to_reservations_but_not_to_shares() {
    for (pool, running) in [("", 0), ("gpu=2", 1), ("gpu/H100=2", 1)] {
        let mut world = two_rivals("", "saves=600000");
        world.pool("c", pool);
        world.run_long(9 * HOUR);
        world.assert_running("of-b", 1);
        world.submit("small", "pool=c w=1x2");
        world.run_long(HOUR);
        world.assert_running("small", running);
    }
}

#[test]
fn balances_decay_and_can_be_reset() {
    let mut world = two_rivals(&format!("half-life={}", 1_000 * HOUR), "");
    world.run_long(5 * HOUR + 600_000);
    ["of-b", "of-a"].iter().for_each(|name| world.cancel(name));
    world.run_long(HOUR);
    assert_eq!([world.balance("a"), world.balance("b")], [-20, 20]);
    world.run_long(1_000 * HOUR);
    assert_eq!([world.balance("a"), world.balance("b")], [-10, 10]);
    world.require(Command::ResetBalances { pool: script::pool("a") });
    assert_eq!([world.balance("a"), world.balance("b")], [0, 10]);
}

#[test]
fn pool_that_is_behind_borrows_first() {
    let mut world = two_rivals("", &format!("runs={}", 5 * HOUR));
    world.run_long(4 * HOUR);
    world.submit("next-a", "pool=a w=1x8");
    world.submit("next-b", "pool=b w=1x8");
    world.cancel("of-b");
    world.run_long(2 * HOUR);
    world.assert_running("next-b", 1);
}

#[test]
fn reclaim_delay_is_inherited() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    [("team", "gpu=8 reclaim-after=1000"), ("a", "parent=team"), ("b", "")]
        .iter()
        .for_each(|(name, text)| world.pool(name, text));
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run_until_preemption();
    assert!((1_000..1_500).contains(&world.now_ms), "{}", world.story());
}

#[test]
fn teams_take_turns_below_their_departments_limit() {
    for nodes in ["1xH100", "2xH100"] {
        let mut world = World::new(&[nodes], DELAY_MS, LAGS[1]);
        world.pool("dept", "gpu=-/8");
        for team in ["a", "b"] {
            world.pool(team, "parent=dept");
            world.submit(&format!("of-{team}"), &format!("pool={team} w=1x8 saves=600000"));
            world.run(1_000);
        }
        world.run_long(9 * HOUR);
        world.assert_running("of-b", 1);
        world.assert_running("of-a", 0);
    }
}

#[test]
fn short_half_life_does_not_prevent_turns() {
    for half_life_ms in [60_000, HOUR] {
        let mut world = two_rivals(&format!("half-life={half_life_ms}"), "saves=600000");
        world.run_long(9 * HOUR);
        world.assert_running("of-b", 1);
    }
}

#[test]
fn many_short_attempts_do_not_shorten_a_turn() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    [("a", ""), ("b", ""), ("owners", "gpu=8")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("long", "pool=a w=1x8");
    world.run_long(10 * HOUR);
    for number in 0..=KEPT_ATTEMPTS {
        world.submit(&format!("owner{number}"), "pool=owners w=1x8 runs=1000");
        world.run_long(60_000);
    }
    world.submit("rival", "pool=b w=1x8");
    world.run_long(19 * HOUR);
    assert_eq!(world.victims, KEPT_ATTEMPTS + 1, "{}", world.story());
    world.run_long(2 * HOUR);
    world.assert_running("rival", 1);
}

#[test]
fn backfill_within_its_entitlement_goes_before_borrowers() {
    for lags in [LAGS[0], TWO_LANES] {
        let mut world = World::new(&["2xH100"], DELAY_MS, lags);
        for pool in ["a", "b"] {
            world.pool(pool, "");
            world.submit(&format!("of-{pool}"), &format!("pool={pool} w=2x8"));
            world.run(1_000);
        }
        world.run_long(HOUR);
        ["of-b", "of-a"].iter().for_each(|name| world.cancel(name));
        world.run(20_000);
        assert!(world.balance("b") > world.balance("a"));

        world.start_on(0, "half", "pool=a w=1x4xH100");
        world.start_on(1, "whole", "pool=b w=1x8xH100");
        world.submit("first", "pool=a w=1x8");
        world.submit("backfill", "pool=a w=1x4");
        world.submit("borrower", "pool=b w=1x4");
        world.run(60_000);
        world.assert_running("backfill", 1);
        assert_eq!(world.victims, 0, "{}", world.story());
    }
}

#[test]
fn gang_without_victims_leaves_the_turn_to_smaller_ones() {
    let mut world = World::new(&["3xH100"], DELAY_MS, LAGS[1]);
    [("a", "gpu=1/-/100"), ("b", ""), ("c", "gpu=0/-/4")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("reserved", "pool=a w=2x8 saves=600000");
    world.submit("other", "pool=c w=1x8 saves=600000");
    world.run(1_000);
    world.submit("large", "pool=b w=2x8");
    world.submit_many("small", 2, &format!("pool=b w=1x8 runs={HOUR}"));
    world.run(1_000);
    let summary = world.why("small0").summary;
    assert!(summary.contains("it gets a turn at "), "{summary}");
    world.run_long(24 * HOUR);
    assert_eq!(world.workload("small1").phase, Phase::Succeeded, "{}", world.story());
    world.assert_running("other", 1);
    assert_eq!(world.victims, 1, "{}", world.story());
}
