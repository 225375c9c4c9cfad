//! Proposals that are outdated when they arrive, and bindings that can't wait for a review.

use super::agent::Lags;
use super::cases::{DELAY_MS, OWED_MS, gang_behind_short_jobs, reserved_for_a};
use super::world::{LAGS, TWO_LANES, World};
use crate::support::uid;

const SLOW_REVIEWS: Lags = Lags { review_ms: Some(1_000), ..TWO_LANES };

/// Returns a world in which a review has just begun that will propose to preempt `borrower` for `owner`.
fn during_the_review(owner: &str) -> World {
    let mut world = reserved_for_a(2, SLOW_REVIEWS);
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.start_on(1, "other", "pool=a w=1x4xH100 exits=0");
    world.submit("owner", owner);
    while !world.expects_claims() {
        assert!(world.now_ms < 10 * OWED_MS, "{}", world.story());
        world.run(100);
    }
    world
}

fn run_until_rejection(world: &mut World) {
    while world.rejected == 0 {
        assert!(world.now_ms < 20 * OWED_MS, "{}", world.story());
        world.run(100);
    }
}

#[test]
fn proposal_is_carried_out_if_nothing_changes() {
    let mut world = during_the_review("pool=a w=1x8");
    world.run(3_000);
    world.assert_running("owner", 1);
    assert_eq!((world.victims, world.rejected), (1, 0));
}

#[test]
fn change_of_an_uninvolved_pool_rejects_no_proposal() {
    let mut world = during_the_review("pool=a w=1x8");
    world.pool("c", "grace=5000");
    world.run(3_000);
    world.assert_running("owner", 1);
    assert_eq!((world.victims, world.rejected), (1, 0));
}

#[test]
fn outdated_proposal_preempts_nobody() {
    let changes: [fn(&mut World); 3] = [
        |world| world.cancel("owner"),
        // The owner then fits on the other node.
        |world| world.cancel("other"),
        |world| [("a", "gpu=4/4/1"), ("b", "gpu=8")].iter().for_each(|(pool, text)| world.pool(pool, text)),
    ];
    for change in changes {
        let mut world = during_the_review("pool=a w=1x8");
        change(&mut world);
        world.run(OWED_MS);
        assert_eq!(world.victims, 0, "{}", world.story());
        world.assert_running("borrower", 1);
    }
}

#[test]
fn newcomer_on_a_proposed_node_causes_no_useless_preemption() {
    let mut world = during_the_review("pool=a w=3x4");
    world.start_on(1, "newcomer", "pool=a w=1x4xH100 firm");
    world.run(OWED_MS);
    assert_eq!((world.victims, world.rejected), (0, 1), "{}", world.story());
}

#[test]
fn rejected_gang_keeps_its_nodes_for_ten_seconds() {
    let mut world = during_the_review("pool=a w=3x4");
    world.start_on(1, "newcomer", "pool=a w=1x4xH100 firm");
    run_until_rejection(&mut world);
    assert_eq!(world.memory.local.earmarks[&uid("owner")].nodes.len(), 2);
    world.run(11_000);
    assert!(world.memory.local.earmarks.is_empty(), "{}", world.story());
}

#[test]
fn gang_keeps_its_reservation_while_its_proposal_is_rejected() {
    let mut world = during_the_review("pool=a w=3x4");
    let reserved = world.memory.reservations[&uid("owner")].nodes.clone();
    world.start_on(1, "newcomer", "pool=a w=1x4xH100 firm");
    run_until_rejection(&mut world);
    assert_eq!(world.memory.reservations[&uid("owner")].nodes, reserved);
}

#[test]
fn job_that_fits_waits_for_no_review() {
    let mut world = World::new(&["2xH100"], DELAY_MS, Lags { review_ms: Some(60_000), ..TWO_LANES });
    world.submit("first", "w=2x8 runs=1000");
    world.submit("second", "w=2x8");
    world.run(200);
    world.assert_running("first", 1);
    world.run(1_100);
    world.assert_running("second", 1);
}

#[test]
fn job_behind_a_new_gang_starts_only_as_a_backfill() {
    for (job, running) in [("lasts=36000000", 0), ("saves=1000", 1)] {
        let mut world = World::new(&["1xH100"], DELAY_MS, TWO_LANES);
        world.submit("first", "w=1x4 runs=20000 lasts=20000");
        world.run(1_000);
        world.submit("gang", "w=1x8");
        world.submit("later", &format!("w=1x4 {job}"));
        world.run(3_000);
        world.assert_running("later", running);
        world.run(20_000);
        world.assert_running("gang", 1);
    }
}

#[test]
fn last_freed_gpus_of_a_gang_get_no_backfill() {
    let mut world = World::new(&["1xH100"], DELAY_MS, SLOW_REVIEWS);
    world.submit("first", "w=1x4 runs=20000");
    world.run(1_000);
    world.submit("gang", "w=1x8");
    world.submit_many("backfill", 2, "w=1x4 saves=1000");
    world.run(25_000);
    world.assert_running("gang", 1);
    assert_eq!(world.victims, 1, "{}", world.story());
}

#[test]
fn gang_starts_although_jobs_change_faster_than_reviews() {
    let mut world = gang_behind_short_jobs(Lags { frame_ms: 400, ..SLOW_REVIEWS });
    world.run(12_000);
    world.assert_running("gang", 1);
}

#[cfg(feature = "planted")]
#[test]
fn review_repairs_and_counts_what_plans_miss() {
    engine::planted::select(Some("miss-fitting-workloads"));
    let mut world = World::new(&["1xH100"], DELAY_MS, TWO_LANES);
    world.submit_many("job", 3, "w=1x1");
    world.run(1_000);
    engine::planted::select(None);
    world.assert_running("job", 3);
    assert_eq!(world.missed, 3);
}

#[test]
fn new_gang_holds_back_only_jobs_for_its_models() {
    let mut world = World::new(&["1xH100", "1xL4"], DELAY_MS, Lags { review_ms: Some(60_000), ..TWO_LANES });
    world.submit("first", "w=1x4xH100");
    world.run(1_000);
    world.submit("gang", "w=1x8xH100");
    world.submit("rival", "w=1x4xH100");
    world.submit("elsewhere", "w=1x1xL4");
    world.run(1_000);
    world.assert_running("rival", 0);
    world.assert_running("elsewhere", 1);
}

#[test]
fn job_with_short_learnt_duration_passes_a_long_one() {
    let cases = [
        ("w=1x1 lasts=36000000", "w=1x1 stops=36000000"),
        ("w=1x1 lasts=36000000 mib=2048", "w=1x1 stops=36000000 mib=1024"),
        ("w=1x16cpu", "w=1x2cpu"),
    ];
    for lags in [LAGS[0], TWO_LANES] {
        for (long, short) in cases {
            let mut world = World::new(&["1xH100"], DELAY_MS, lags);
            world.submit_many("earlier", 3, &format!("{short} runs=500"));
            world.run(2_000);
            world.submit("first", "w=1x4 lasts=300000");
            world.run(1_000);
            world.submit("gang", "w=1x8");
            world.run(1_000);
            world.submit("long", long);
            world.submit("short", short);
            world.run(1_000);
            world.assert_running("long", 0);
            world.assert_running("short", 1);
            assert_eq!(world.missed, 0, "{}", world.story());
        }
    }
}
