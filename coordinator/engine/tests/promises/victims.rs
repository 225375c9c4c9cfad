//! The order of victims, and the jobs that are spared or not started because their work would be lost.

use super::cases::{DELAY_MS, OWED_MS, reserved_for_a};
use super::turns::HOUR;
use super::world::{LAGS, World};

#[test]
fn lowest_priority_of_all_clusters_goes_first() {
    let mut world = World::new(&["1xH100", "1xH100"], DELAY_MS, LAGS[0]);
    world.pool("a", "within");
    world.submit("low", "pool=a w=1x8");
    world.run(20_000);
    world.submit("high", "pool=a w=1x8 priority=90");
    world.run(1_000);
    world.submit("urgent", "pool=a w=1x8 priority=100");
    world.run(3 * OWED_MS);
    world.assert_running("low", 0);
    assert_eq!(world.victims, 1, "{}", world.story());
}

#[test]
fn lowest_priority_of_all_clusters_frees_a_limit() {
    let mut world = World::new(&["1xH100", "1xH100", "1xH100"], DELAY_MS, LAGS[0]);
    world.pool("a", "gpu=-/16 within");
    world.submit("low", "pool=a w=1x8 require=r0");
    world.run(20_000);
    world.submit("high", "pool=a w=1x8 priority=90 require=r1");
    world.run(1_000);
    world.submit("urgent", "pool=a w=1x8 priority=100 require=r2");
    world.run(3 * OWED_MS);
    world.assert_running("low", 0);
    assert_eq!(world.victims, 1, "{}", world.story());
}

#[test]
fn jobs_on_other_models_give_a_priority_no_weight() {
    let mut world = World::new(&["2xH100 1xL4"], DELAY_MS, LAGS[0]);
    [("a", "gpu/H100=8"), ("b", ""), ("c", "")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("oldest", "pool=c w=1x8xL4");
    world.run(20_000);
    world.submit("older", "pool=b w=1x8xH100");
    world.run(20_000);
    world.submit("younger", "pool=c w=1x8xH100 priority=1");
    world.run(1_000);
    world.submit("owner", "pool=a w=1x8xH100");
    world.run(OWED_MS);
    world.assert_running("owner", 1);
    world.assert_running("older", 1);
}

#[test]
fn priorities_change_nothing_between_pools() {
    let mut world = reserved_for_a(2, LAGS[0]);
    world.submit("older", "pool=b w=1x8");
    world.run(20_000);
    world.submit("younger", "pool=c w=1x8 priority=1");
    world.run(1_000);
    world.submit("owner", "pool=a w=1x8");
    world.run(OWED_MS);
    world.assert_running("older", 1);
}

#[test]
fn pool_that_is_furthest_ahead_loses_first() {
    let mut world = reserved_for_a(2, LAGS[0]);
    world.submit("of-b", "pool=b w=1x8 saves=3600000");
    world.submit("second-of-b", &format!("pool=b w=1x8 runs={}", 7 * HOUR));
    world.run(1_000);
    world.pool("b", &format!("minrun={}", 7 * HOUR));
    world.pool("c", "gpu=-/-/7");
    world.submit("of-c", "pool=c w=1x8 saves=1000");
    world.run_long(7 * HOUR + 60_000);
    world.pool("c", "");
    world.run(OWED_MS);
    world.assert_running("of-", 2);
    world.submit("owner", "pool=a w=1x8");
    world.run(OWED_MS);
    world.assert_running("of-c", 1);
}

#[test]
fn job_that_ends_in_time_is_not_preempted() {
    let mut world = reserved_for_a(1, LAGS[1]);
    world.submit("borrower", "pool=b w=1x8 runs=20000 lasts=20000 grace=30000");
    world.run(1_000);
    world.submit("owner", "pool=a w=1x8");
    world.run(25_000);
    world.assert_running("owner", 1);
    assert_eq!(world.victims, 0);
}

#[test]
fn job_that_overruns_is_preempted_after_all() {
    let mut world = reserved_for_a(1, LAGS[1]);
    world.submit("borrower", "pool=b w=1x8 lasts=20000 grace=30000 exits=0");
    world.run(1_000);
    world.submit("owner", "pool=a w=1x8");
    world.run(27_000);
    world.assert_running("owner", 1);
}

#[test]
fn backfill_starts_only_if_it_can_finish_or_save() {
    for (job, running) in [("lasts=36000000", 0), ("lasts=36000000 saves=5000", 1), ("lasts=10000", 1)] {
        let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
        world.submit("first", "w=1x4 runs=20000 lasts=20000");
        world.run(1_000);
        world.submit("gang", "w=1x8");
        world.submit("backfill", &format!("w=1x4 {job}"));
        world.run(3_000);
        world.assert_running("backfill", running);
        if running == 0 {
            let summary = world.why("backfill").summary;
            assert!(summary.contains("stopped before it could finish or save"), "{summary}");
        }
    }
}

#[test]
fn small_job_does_not_end_a_mostly_reserved_gang() {
    // The pool that is first by name is entitled to the last GPU.
    for (pool, reservation, victims) in [("a", "gpu=15", 0), ("z", "gpu=15", 1), ("z", "gpu/H100=15", 1)] {
        let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[0]);
        [(pool, reservation), ("b", "")].iter().for_each(|(name, text)| world.pool(name, text));
        world.submit("gang", &format!("pool={pool} w=2x8"));
        world.run(1_000);
        world.submit("tiny", "pool=b w=1x1 runs=1000");
        world.run_long(7 * HOUR);
        assert_eq!(world.victims, 0, "{}", world.story());
        world.run_long(2 * HOUR);
        world.assert_running("gang", 1);
        assert_eq!(world.victims, victims, "{}", world.story());
    }
}

#[test]
fn reservation_of_another_model_overrides_no_protection() {
    let mut world = World::new(&["2xH100 1xL4"], DELAY_MS, LAGS[0]);
    [("z", "gpu/H100=15"), ("b", "gpu/L4=1")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("gang", "pool=z w=2x8xH100");
    world.run(1_000);
    world.submit("tiny", "pool=b w=1x1xH100");
    world.run(2 * OWED_MS);
    assert_eq!(world.victims, 0, "{}", world.story());
}

#[test]
fn cpu_and_gpu_jobs_stop_displacing_each_other() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[1]);
    [("a", ""), ("b", "gpu=2 within")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("cpu", "pool=b w=1x40cpu priority=1");
    world.submit("small", "pool=b w=1x2");
    world.submit_many("ray", 2, "pool=a w=1..2x4 grace=7000");
    world.run(120_000);
    let victims = world.victims;
    world.run(60_000);
    world.assert_running("small", 1);
    assert_eq!(world.victims, victims, "{}", world.story());
}

/// The later job has its pool's reserved node, so it is served first, but the earlier job's earmark is closed to it.
#[test]
fn earmarks_of_one_pool_come_to_rest() {
    // A node has the mark of the lower UID.
    for [earlier, later] in [["one", "other"], ["other", "one"]] {
        let mut world = World::new(&["2xH100 1xcpu"], DELAY_MS, LAGS[0]);
        [("a", ""), ("b", "gpu=5"), ("c", "gpu=8")].iter().for_each(|(name, text)| world.pool(name, text));
        world.start_on(0, "protected", "pool=b w=1x8xH100");
        world.start_on(1, "firm", &format!("pool=c w=1x8xH100 firm lasts={}", 20 * HOUR));
        world.start_on(2, "stage", "pool=c w=1x1cpu runs=60000");
        world.submit(earlier, &format!("pool=a w=1x1 lasts={} after=stage", 100 * HOUR));
        world.submit(later, &format!("pool=a w=1x1 lasts={}", 100 * HOUR));
        world.run(120_000);
        for _ in 0..50 {
            world.run(100);
            assert!(world.memory.next_plan().is_some_and(|at| at.0 > world.now_ms + 1_000), "{}", world.story());
        }
        world.assert_running("protected", 1);
    }
}

#[test]
fn job_beyond_its_entitlement_stops_nobody_for_a_declared_end() {
    let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[0]);
    world.pool("b", "gpu=0/-/1 within");
    world.pool("c", "gpu=0/-/2");
    world.start_on(0, "finishing", "pool=c w=1x4xH100 lasts=10000 grace=20000");
    world.start_on(0, "small", "pool=c w=1x2xH100");
    world.start_on(1, "large", "pool=c w=1x6xH100");
    for node in 0..2 {
        world.start_on(node, &format!("low{node}"), "pool=b w=1x2xH100");
    }
    world.submit("urgent", "pool=b w=1x4 priority=3");
    world.run(9_000);
    assert_eq!(world.victims, 0, "{}", world.story());
}

#[test]
fn job_for_any_model_replaces_work_on_a_borrowed_model() {
    let mut world = World::new(&["1xH100", "1xL4"], DELAY_MS, LAGS[0]);
    world.pool("a", "gpu/H100=6");
    world.pool("b", "within");
    world.start_on(0, "low", "pool=b w=1x4xH100");
    world.start_on(0, "owner", "pool=a w=1x4xH100");
    // This raises the entitlement of its pool, but is too large to reclaim anything.
    world.submit("large", "pool=a w=1x8xH100");
    world.submit("urgent", "pool=b w=1x4 priority=3 require=r0");
    world.run(OWED_MS);
    world.assert_running("urgent", 1);
}

#[test]
fn job_that_is_evicted_near_its_declared_end_keeps_its_node() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    world.pool("b", "within");
    world.start_on(0, "first", "pool=b w=1x8xH100 lasts=10000 grace=20000");
    world.submit("second", "pool=b w=1x8xH100");
    world.run(5_000);
    world.evict("first");
    world.run(5_000);
    world.assert_running("first", 1);
}

#[test]
fn job_without_gpus_keeps_none_idle_for_a_declared_end() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    world.pool("b", "within");
    world.start_on(0, "finishing", "pool=b w=1x2xH100 lasts=10000 grace=20000");
    world.submit("cpu", "w=2x30cpu");
    world.run(500);
    world.submit("training", "w=1x3xH100 saves=1000");
    world.run(5_000);
    world.assert_running("training", 1);
}
