//! The rules that `why` names for work that is within its entitlement, and waits.

use engine::reasons::WaitRule;

use super::cases::{DELAY_MS, reserved_for_a};
use super::world::{LAGS, World};
use crate::support::uid;

fn rule(world: &World) -> Option<WaitRule> {
    world.waiting().remove(&uid("owner")).unwrap().rule
}

#[test]
fn delay_is_named_and_then_the_minimum_run_time() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.pool("b", "minrun=20000");
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run(1_000);
    assert!(matches!(rule(&world), Some(WaitRule::ReclaimDelay { until }) if until.0.abs_diff(DELAY_MS) <= 200));
    world.run(DELAY_MS);
    assert!(matches!(rule(&world), Some(WaitRule::MinRunTime { until }) if until.0.abs_diff(20_000) <= 500));
}

#[test]
fn no_reclaim_is_promised_that_would_not_help() {
    let mut world = reserved_for_a(2, LAGS[0]);
    for node in 0..2 {
        world.start_on(node, &format!("firm{node}"), "pool=a w=1x1xH100 firm");
        world.start_on(node, &format!("borrower{node}"), "pool=b w=1x7xH100");
    }
    world.submit("owner", "pool=a w=1x8");
    world.run(2 * DELAY_MS);
    assert_eq!(rule(&world), Some(WaitRule::NoVictims));
    assert_eq!(world.victims, 0);
}
