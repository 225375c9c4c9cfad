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
    let summary = world.why("owner").summary;
    assert!(summary.contains("non-preemptible workloads are in its way: default/firm"), "{summary}");
}

#[test]
fn why_looks_past_the_delay() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.pool("b", "minrun=20000");
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run(1_000);
    let rule = world.why("owner").waiting.unwrap().rule;
    assert!(matches!(rule, Some(WaitRule::MinRunTime { until }) if until.0.abs_diff(20_000) <= 500), "{rule:?}");
}

#[test]
fn why_announces_preemption_by_priority() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.pool("a", "gpu=8 within");
    world.start_on(0, "low", "pool=a w=1x8xH100");
    world.submit("owner", "pool=a w=1x8 priority=1");
    world.run(1_000);
    let summary = world.why("owner").summary;
    assert!(summary.ends_with("the workloads in its way are preempted in 2s"), "{summary}");
}

#[test]
fn why_names_only_the_pools_of_victims() {
    let mut world = World::new(&["1xH100 1xL4"], DELAY_MS, LAGS[0]);
    [("a", "gpu=16"), ("b", ""), ("c", "")].iter().for_each(|(name, text)| world.pool(name, text));
    world.start_on(0, "in-the-way", "pool=b w=1x8xH100");
    world.start_on(1, "other", "pool=c w=1x8xL4");
    world.submit("owner", "pool=a w=1x8xH100");
    world.submit("second", "pool=a w=1x8xL4");
    world.run(1_000);
    let lent = world.why("owner").waiting.unwrap().lent;
    assert_eq!(Vec::from_iter(lent.iter().map(|borrower| borrower.pool.as_str())), ["b"]);
}

#[test]
fn own_claim_does_not_count_against_a_limit() {
    let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[0]);
    [("org", "gpu=8/8"), ("a", "parent=org gpu=8"), ("b", "parent=org")]
        .iter()
        .for_each(|(name, text)| world.pool(name, text));
    world.start_on(0, "borrower", "pool=b w=1x8xH100 grace=10000");
    world.submit("owner", "pool=a w=1x8");
    world.run_until_preemption();
    world.run(1_000);
    let summary = world.why("owner").summary;
    assert!(summary.contains("limited to 8 gpu and uses 8, and this"), "{summary}");
}

#[test]
fn overtaken_gang_is_promised_no_start() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.start_on(0, "borrower", "pool=b w=1x8xH100 grace=20000");
    world.submit("owner", "pool=a w=1x8");
    world.run_until_preemption();
    world.submit("urgent", "pool=a w=1x8 priority=1");
    world.run(1_000);
    let summary = world.why("owner").summary;
    assert!(!summary.contains("can start in") && !summary.contains("its victims"), "{summary}");
}

#[test]
fn forecast_counts_ends_that_frames_lack() {
    let mut world = reserved_for_a(1, LAGS[1]);
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run_until_preemption();
    while world.running("owner") == 0 {
        let forecast = world.forecast("owner");
        assert!(forecast.at.is_some(), "{}", forecast.text);
        world.run(100);
    }
}

#[test]
fn handover_is_named_to_the_job_behind_it() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.start_on(0, "borrower", "pool=b w=1x6xH100 grace=20000");
    world.submit("owner", "pool=a w=1x8");
    world.run_until_preemption();
    world.submit("small", "pool=c w=1x2");
    world.run(1_000);
    let summary = world.why("small").summary;
    assert!(summary.contains("that capacity is being handed over"), "{summary}");
}

#[test]
fn forecast_knows_a_move_after_the_minimum_run_time() {
    let mut world = reserved_for_a(2, LAGS[0]);
    world.pool("a", "gpu=16 minrun=40000");
    (0..2).for_each(|node| world.start_on(node, &format!("small{node}"), "pool=a w=1x1xH100"));
    world.submit("owner", "pool=a w=1x8");
    world.run(1_000);
    let forecast = world.forecast("owner");
    world.run(45_000);
    world.assert_running("owner", 1);
    assert!(forecast.at.is_some_and(|at| (40_000..46_000).contains(&at.0)), "{}", forecast.text);
}

#[test]
fn forecast_knows_that_a_handover_is_overtaken() {
    let mut world = reserved_for_a(1, LAGS[0]);
    world.pool("b", "within");
    world.start_on(0, "routine", "pool=b w=1x8xH100 grace=60000");
    world.submit("urgent", "pool=b w=1x8 priority=9 grace=60000");
    world.run_until_preemption();
    world.submit("owner", "pool=a w=1x8");
    world.run(1_000);
    let forecast = world.forecast("owner");
    assert!(forecast.at.is_some_and(|at| (60_000..66_000).contains(&at.0)), "{}", forecast.text);
}

#[test]
fn job_behind_a_slightly_longer_one_names_it() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    world.submit("first", "w=1x4 lasts=1920000");
    world.run(1_000);
    world.submit("gang", "w=1x8");
    world.run(1_000);
    world.submit("longer", "w=1x1 lasts=1950000");
    world.submit("shorter", "w=1x1 lasts=1860000");
    world.run(1_000);
    let summary = world.why("shorter").summary;
    assert!(summary.contains("default/longer is ahead"), "{summary}");
}

#[test]
fn reservation_that_is_kept_is_not_called_used() {
    let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[0]);
    world.pool("a", "gpu=12");
    world.submit_many("large", 2, "pool=a w=1x8 firm");
    world.submit("small", "pool=a w=1x1 firm");
    world.run(1_000);
    let summary = world.why("small").summary;
    assert!(summary.contains("8 are used by such workloads, with 8 more earmarked"), "{summary}");
}
