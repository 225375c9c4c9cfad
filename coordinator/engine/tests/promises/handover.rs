//! Whatever happens between a preemption and the end of its victims, the capacity reaches the gang.

use super::cases::{DELAY_MS, OWED_MS, reserved_for_a};
use super::world::{LAGS, TWO_LANES, World};

#[test]
fn moved_jobs_keep_their_destinations() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.start_on(0, "moved-fast", "pool=a w=1x1xH100 saves=1000 grace=8000 exits=100");
        world.start_on(0, "moved-slow", "pool=a w=1x2xH100 saves=1000 grace=8000");
        world.start_on(1, "fixed", "pool=a w=1x5xH100 firm");
        world.submit("gang", "pool=a w=1x8");
        world.run_until_preemption();
        world.submit_many("late", 4, "pool=a w=1x1");
        world.run(14_000);
        world.assert_running("gang", 1);
        world.assert_running("moved", 2);
        assert_eq!(world.victims, 2);
    }
}

#[test]
fn gang_behind_a_higher_priority_keeps_its_room() {
    for lags in LAGS {
        let mut world = World::new(&["1xH100 1xL4"], DELAY_MS, lags);
        world.pool("a", "gpu=9");
        world.pool("b", "");
        world.pool("c", "gpu=7");
        world.start_on(0, "fast", "pool=b w=1x2xH100 exits=100");
        world.start_on(0, "slow", "pool=b w=1x6xH100 grace=8000");
        world.start_on(1, "fixed", "pool=c w=1x7xL4 firm");
        world.submit("gang", "pool=a w=1x8xH100");
        world.run_until_preemption();
        world.submit("hopeless", "pool=a w=1x8xL4 priority=9");
        world.run(14_000);
        world.assert_running("gang", 1);
        assert_eq!(world.victims, 2);
    }
}

#[test]
fn gang_keeps_its_room_when_its_entitlement_shrinks() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.pool("a", "minrun=60000");
        world.submit_many("borrower", 4, "pool=b w=1x4 grace=4000");
        world.run(1_000);
        world.submit("gang", "pool=a w=1x8");
        world.run_until_preemption();
        world.submit_many("late", 8, "pool=c w=1x1");
        world.run(OWED_MS);
        world.assert_running("gang", 1);
    }
}

#[test]
fn released_cpu_counts_once() {
    for lags in LAGS {
        let mut world = World::new(&["2xH100"], DELAY_MS, lags);
        world.pool("a", "cpu=64/-/1/static");
        world.pool("b", "");
        world.submit_many("short", 4, "pool=b w=1x16cpu runs=2000");
        world.submit_many("long", 8, "pool=b w=1x16cpu");
        world.run(OWED_MS);
        world.assert_running("long", 4);
    }
}

#[test]
fn cancelled_gang_releases_its_room() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.start_on(0, "fast", "pool=b w=1x4xH100 exits=100");
        world.start_on(0, "slow", "pool=b w=1x4xH100 grace=30000");
        world.submit("gang", "pool=a w=1x8");
        world.run_until_preemption();
        world.run(10_000);
        world.assert_running("fast", 0);
        world.cancel("gang");
        world.run(2_000);
        world.assert_running("fast", 1);
    }
}

#[test]
fn gang_keeps_its_room_until_its_limit_allows_it() {
    for lags in LAGS {
        let mut world = World::new(&["1xH100 1xL4"], DELAY_MS, lags);
        world.pool("a", "gpu=12/12");
        world.pool("b", "");
        world.start_on(0, "borrower", "pool=b w=1x8xH100");
        world.start_on(1, "slow", "pool=a w=1x8xL4 grace=20000");
        world.cancel("slow");
        world.submit("gang", "pool=a w=1x8xH100");
        world.run(22_000);
        world.assert_running("gang", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn gpu_job_is_no_backfill_for_cpu_jobs() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.submit_many("cores", 2, "pool=b w=1x60cpu");
        world.run(1_000);
        world.submit("owner", "pool=a w=1x8");
        world.settle(OWED_MS);
        world.assert_running("owner", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn backfill_by_estimate_does_not_outlast_the_reclaim_delay() {
    for (terms, lags) in [("", LAGS[0]), ("firm", LAGS[0]), ("", TWO_LANES), ("firm", TWO_LANES)] {
        let mut world = reserved_for_a(2, lags);
        world.start_on(0, "borrower", "pool=b w=1x8xH100 lasts=900000");
        world.run(1_000);
        world.submit("gang", "pool=a w=2x8");
        world.submit("short", &format!("pool=a w=1x8 lasts=600000 {terms}"));
        world.run(OWED_MS);
        world.assert_running("gang", 1);
    }
}

#[test]
fn freed_quota_stays_with_its_gang() {
    let mut world = World::new(&["1xL4 3xH100"], DELAY_MS, LAGS[0]);
    world.pool("a", "gpu=0/16 within");
    world.start_on(0, "slow", "pool=a w=1x8xL4 grace=20000");
    world.start_on(1, "quick", "pool=a w=1x8xH100 priority=1");
    world.submit_many("urgent", 2, "pool=a w=1x8xH100 priority=9");
    world.run(OWED_MS);
    world.assert_running("urgent1", 1);
    world.run(20_000);
    world.assert_running("urgent", 2);
}

#[test]
fn pools_do_not_trade_a_scarce_node_for_ever() {
    let mut world = World::new(&["2xH100 1xL4"], DELAY_MS, LAGS[0]);
    for pool in ["a", "b"] {
        world.pool(pool, "within");
        world.submit(&format!("routine-{pool}"), &format!("pool={pool} w=1x8xH100"));
        world.run(1_000);
        world.submit(&format!("urgent-{pool}"), &format!("pool={pool} w=1x8xL4 priority=1"));
    }
    world.settle(30_000);
    world.assert_running("routine", 2);
    world.assert_running("urgent", 1);
}

#[test]
fn overtaking_cpu_job_keeps_its_place() {
    for terms in ["", "within"] {
        let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
        world.pool("a", &format!("gpu=8 {terms}"));
        world.pool("b", "");
        world.submit_many("cores", 2, "pool=b w=1x60cpu exits=300");
        world.run(1_000);
        world.submit("urgent", "pool=a w=1x60cpu priority=1");
        world.submit("training", "pool=a w=1x8");
        world.settle(10 * OWED_MS);
        world.assert_running("urgent", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn reclaimed_node_does_not_go_back_to_the_borrower() {
    let mut world = World::new(&["1xL4 2xH100"], DELAY_MS, LAGS[0]);
    for (pool, quota) in [("a", "gpu=6"), ("b", "gpu=12"), ("c", "gpu=6")] {
        world.pool(pool, quota);
    }
    world.submit("other", "pool=c w=1x6xH100");
    world.submit_many("scarce", 2, "pool=b w=1x6xL4");
    world.run(1_000);
    world.submit("borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x6xL4");
    world.settle(10 * OWED_MS);
    world.assert_running("owner", 1);
    assert_eq!(world.victims, 1);
}

#[test]
fn later_shrink_delays_no_earlier_gang() {
    for lags in LAGS {
        let mut world = reserved_for_a(3, lags);
        world.pool("a", "gpu=16");
        world.submit("elastic", "pool=b w=1..3x8 grace=30000");
        world.run(4 * DELAY_MS + 2_000);
        world.submit("owner-first", "pool=a w=1x8");
        world.run_until_preemption();
        world.run(15_000);
        world.submit("owner-second", "pool=a w=1x8");
        world.run(20_000);
        assert_eq!(world.victims, 2);
        world.assert_running("owner-first", 1);
        world.run(20_000 + DELAY_MS);
        world.assert_running("owner", 2);
    }
}

#[test]
fn owed_gang_overtakes_a_borrowers_slow_handover() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.pool("b", "within");
        world.start_on(0, "routine", "pool=b w=1x8xH100 grace=60000");
        world.submit("urgent", "pool=b w=1x8 priority=9 grace=60000");
        world.run_until_preemption();
        world.submit("owner", "pool=a w=1x8");
        world.run(OWED_MS + 60_000);
        world.assert_running("owner", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn owed_gang_overtakes_a_handover_that_would_strand_its_gpus() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.pool("b", "within");
        world.start_on(0, "routine", "pool=b w=1x60cpu grace=60000");
        world.submit("urgent", "pool=b w=1x60cpu priority=9 grace=60000");
        world.run_until_preemption();
        world.submit("owner", "pool=a w=1x8");
        world.run(OWED_MS + 60_000);
        world.assert_running("owner", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn owed_gang_prefers_victims_to_overtaking() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.pool("a", "gpu=8");
        world.pool("b", "within");
        world.start_on(0, "routine", "pool=b w=1x8xH100 grace=60000");
        world.start_on(1, "borrower", "pool=c w=1x8xH100");
        world.submit("urgent", "pool=b w=1x8 priority=9 grace=60000");
        world.run_until_preemption();
        world.submit("owner", "pool=a w=1x8");
        world.run(OWED_MS + 60_000);
        world.assert_running("owner", 1);
        world.assert_running("urgent", 1);
    }
}

#[test]
fn owed_gang_leaves_an_entitled_handover_alone() {
    for lags in LAGS {
        let mut world = World::new(&["1xH100 1xL4"], DELAY_MS, lags);
        for pool in ["a", "b"] {
            world.pool(pool, "gpu=8 within");
        }
        world.start_on(0, "routine", "pool=b w=1x8xH100 grace=60000");
        world.submit("urgent", "pool=b w=1x8xH100 priority=9 grace=60000");
        world.run_until_preemption();
        world.submit("other", "pool=a w=1x8xH100");
        world.run(OWED_MS + 60_000);
        world.assert_running("urgent", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn owed_gang_overtakes_a_handover_that_makes_slow_jobs_borrowers() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.pool("a", "gpu=8");
        world.pool("b", "within");
        world.submit_many("routine", 2, "pool=b w=1x8 grace=60000");
        world.run(1_000);
        world.submit("urgent", "pool=b w=1x8 priority=9");
        world.run_until_preemption();
        world.submit("owner", "pool=a w=1x8");
        world.run(OWED_MS + 60_000);
        world.assert_running("owner", 1);
    }
}
