//! Situations on a full, busy fleet in which a planner easily breaks a promise.

use engine::reasons::WaitRule;

use super::agent::Lags;
use super::oracle::SLACK_MS;
use super::world::{LAGS, World};
use crate::support::uid;

pub const DELAY_MS: u64 = 3_000;
/// The deadline of an owed job whose victims have the default grace period, and a second for the oracle to notice.
pub const OWED_MS: u64 = DELAY_MS + 1_000 + SLACK_MS + 1_000;

/// Returns a cluster whose GPUs are all reserved for `a`. The pools `b` and `c` have no reservation.
pub fn reserved_for_a(nodes: usize, lags: Lags) -> World {
    let mut world = World::new(&[format!("{nodes}xH100")], DELAY_MS, lags);
    world.pool("a", &format!("gpu={}", nodes * 8));
    world.pool("b", "");
    world.pool("c", "");
    world
}

/// Runs while a small job of `c` ends every 0.6 s.
pub fn churn(world: &mut World, ms: u64) {
    for _ in 0..ms.div_ceil(600) {
        world.submit(&format!("churn{}", world.now_ms), "pool=c w=1x1cpu runs=500");
        world.run(600);
    }
}

#[test]
fn unrelated_ends_do_not_delay_reclaim() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.submit("borrower", "pool=b w=1x8");
        churn(&mut world, 2_000);
        world.submit("owner", "pool=a w=1x8");
        churn(&mut world, OWED_MS);
        world.assert_running("owner", 1);
        assert_eq!(world.victims, 1);
    }
}

#[test]
fn unrelated_ends_do_not_delay_consolidation() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.start_on(0, "small0", "pool=a w=1x1xH100 saves=1000");
        world.start_on(1, "small1", "pool=a w=1x1xH100 saves=1000");
        world.submit("gang", "pool=a w=1x8");
        churn(&mut world, 60_000);
        world.assert_running("gang", 1);
        world.assert_running("small", 2);
    }
}

#[test]
fn demand_for_a_scarce_model_idles_no_other() {
    let mut world = World::new(&["1xH100 3xL4"], DELAY_MS, Lags::default());
    world.pool("a", "");
    world.pool("b", "");
    world.submit_many("h", 32, "pool=a w=1x1xH100");
    world.submit_many("l", 24, "pool=b w=1x1xL4");
    world.run(OWED_MS);
    world.assert_running("h", 8);
    world.assert_running("l", 24);
}

#[test]
fn mistyped_region_idles_nothing() {
    let mut world = World::new(&["4xH100"], DELAY_MS, Lags::default());
    world.pool("a", "");
    world.pool("b", "");
    world.submit("typo", "pool=a w=2x8 require=nowhere");
    world.submit_many("job", 4, "pool=b w=1x8");
    world.run(OWED_MS);
    world.assert_running("job", 4);
}

#[test]
fn mistyped_region_shrinks_no_entitlement() {
    let mut world = reserved_for_a(4, Lags::default());
    world.submit_many("borrower", 4, "pool=b w=1x8");
    world.run(1_000);
    world.submit("typo", "pool=a w=2x8 require=nowhere");
    world.submit("gang", "pool=c w=2x8");
    world.run(OWED_MS);
    world.assert_running("gang", 1);
}

#[test]
fn small_jobs_reclaim_side_by_side() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.submit_many("borrower", 8, "pool=b w=1x1 grace=10000");
        world.run(1_000);
        world.submit_many("owner", 8, "pool=a w=1x1");
        world.run(OWED_MS + 9_000);
        world.assert_running("owner", 8);
        assert_eq!(world.victims, 8);
    }
}

#[test]
fn urgent_jobs_preempt_side_by_side() {
    for lags in LAGS {
        let mut world = World::new(&["1xH100"], DELAY_MS, lags);
        world.pool("a", "within");
        world.submit_many("routine", 8, "pool=a w=1x1");
        world.run(1_000);
        world.submit_many("urgent", 4, "pool=a w=1x1 priority=9");
        world.run(OWED_MS);
        world.assert_running("urgent", 4);
        assert_eq!(world.victims, 4);
    }
}

#[test]
fn cpu_job_yields_to_the_owner_of_the_gpus() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.pool("a", "gpu=8/-/1/static");
        world.start_on(0, "cores", "pool=b w=1x60cpu");
        world.run(1_000);
        world.submit("owner", "pool=a w=1x8");
        world.run(OWED_MS);
        world.assert_running("owner", 1);
    }
}

/// Queues this many distinct jobs for which nothing can be preempted, and then an owed one.
pub fn owner_behind_blocked_jobs(blocked: usize) -> World {
    let mut world = reserved_for_a(2, Lags::default());
    world.submit("first", "pool=a w=1x8");
    world.submit("borrower", "pool=b w=1x8");
    world.run(1_000);
    for number in 0..blocked {
        world.submit(&format!("blocked{number}"), &format!("pool=c w=1x40cpu mib={}", 100 + number));
    }
    world.submit("owner", "pool=a w=1x8");
    world.run(OWED_MS);
    world
}

#[test]
fn blocked_jobs_of_another_pool_do_not_stop_reclaim() {
    owner_behind_blocked_jobs(32).assert_running("owner", 1);
}

/// Fills the nodes with borrowers of one GPU each, and queues a gang that needs them all.
pub fn gang_against_small_borrowers(nodes: usize) -> World {
    let mut world = reserved_for_a(nodes, LAGS[1]);
    for number in 0..nodes * 8 {
        world.start_on(number / 8, &format!("borrower{number}"), "pool=b w=1x1xH100");
    }
    world.submit("gang", &format!("pool=a w={nodes}x8"));
    world.run(OWED_MS);
    world
}

#[test]
fn gang_preempts_hundreds_of_borrowers() {
    gang_against_small_borrowers(33).assert_running("gang", 1);
}

#[test]
fn reclaim_waits_for_the_minimum_run_time() {
    let mut world = reserved_for_a(1, Lags::default());
    world.pool("b", "minrun=20000");
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run(19_900);
    world.assert_running("borrower", 1);
    world.run(1_000 + SLACK_MS);
    world.assert_running("owner", 1);
}

#[test]
fn young_borrowers_do_not_starve_a_gang() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.pool("b", "minrun=10000");
        for number in 0..80 {
            world.submit(&format!("borrower{number}"), &format!("pool=b w=1x2 runs={}", 4_000 + number % 7 * 900));
        }
        world.run(1_000);
        world.submit_many("owner", 2, "pool=a w=1x8");
        world.run(OWED_MS + 10_000);
        world.assert_running("owner", 2);
    }
}

#[test]
fn static_reservation_is_not_lent() {
    for lags in LAGS {
        let mut world = reserved_for_a(2, lags);
        world.pool("a", "gpu=6/-/1/static");
        world.submit_many("short", 10, "pool=b w=1x1 runs=2000");
        world.submit_many("long", 16, "pool=b w=1x1");
        world.run(OWED_MS);
        world.assert_running("long", 10);
        let rule = world.waiting().remove(&uid("long10")).unwrap().rule;
        assert!(matches!(rule, Some(WaitRule::StaticReservation { .. })), "{rule:?}");
    }
}

#[test]
fn sibling_returns_its_part_of_a_shared_limit() {
    let mut world = World::new(&["2xH100"], DELAY_MS, Lags::default());
    world.pool("team", "gpu=8/8");
    world.pool("a", "parent=team gpu=8");
    world.pool("b", "parent=team");
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run(OWED_MS);
    world.assert_running("owner", 1);
}

#[test]
fn owner_reclaims_beside_a_static_reservation() {
    let mut world = reserved_for_a(2, Lags::default());
    world.pool("a", "gpu=8");
    world.pool("c", "gpu=8/-/1/static");
    world.start_on(0, "borrower", "pool=b w=1x8xH100");
    world.submit("owner", "pool=a w=1x8");
    world.run(OWED_MS);
    world.assert_running("owner", 1);
    world.assert_running("borrower", 0);
}

#[test]
fn static_reservation_stays_free_after_its_job() {
    for lags in LAGS {
        let mut world = reserved_for_a(1, lags);
        world.pool("a", "gpu=8/-/1/static");
        world.start_on(0, "owner", "pool=a w=1x8xH100 runs=2000");
        world.submit("borrower", "pool=b w=1x8");
        world.run(OWED_MS);
        world.assert_running("borrower", 0);
    }
}

#[test]
fn elastic_job_can_be_the_last_victim() {
    let mut world = reserved_for_a(2, Lags::default());
    world.submit("elastic", "pool=b w=1..4x3");
    world.run(5_000);
    world.submit("owner", "pool=a w=1x6");
    world.run(OWED_MS);
    world.assert_running("owner", 1);
}

#[test]
fn reserved_model_is_reclaimed_beyond_the_share_of_all_gpus() {
    for models in ["xH100", "xL4|H100", ""] {
        let mut world = World::new(&["4xH100"], DELAY_MS, Lags::default());
        world.pool("a", "gpu/H100=24");
        world.pool("b", "");
        world.submit_many("borrower", 6, "pool=b w=1x8xH100");
        world.run(1_000);
        world.submit("owner", &format!("pool=a w=3x8{models}"));
        world.run(OWED_MS);
        world.assert_running("owner", 1);
    }
}

#[test]
fn inadmissible_job_shrinks_no_entitlement() {
    for job in ["w=3x8", "w=2x8 firm"] {
        let mut world = reserved_for_a(4, Lags::default());
        world.pool("a", "gpu=0/16");
        world.submit_many("borrower", 4, "pool=b w=1x8");
        world.run(1_000);
        world.submit("hopeless", &format!("pool=a {job}"));
        world.submit("gang", "pool=c w=2x8");
        world.run(OWED_MS);
        world.assert_running("gang", 1);
    }
}

#[test]
fn borrowers_go_before_an_entitled_backfill() {
    let mut world = reserved_for_a(3, Lags::default());
    world.pool("a", "gpu=16");
    world.pool("b", "gpu=8");
    world.submit_many("borrower", 2, "pool=c w=1x8");
    world.run(1_000);
    world.submit("gang", "pool=a w=2x8");
    world.run(500);
    world.submit("entitled", "pool=b w=1x8");
    world.run(2 * OWED_MS);
    world.assert_running("gang", 1);
    world.assert_running("entitled", 1);
    assert_eq!(world.victims, 2);
}

#[test]
fn other_models_cost_no_pool_its_reserved_one() {
    let mut world = World::new(&["2xH100 3xL4"], DELAY_MS, Lags::default());
    world.pool("a", "gpu/H100=8");
    world.pool("b", "gpu/H100=8");
    world.pool("c", "");
    world.submit_many("small", 3, "pool=a w=1x8xL4");
    world.submit_many("borrower", 2, "pool=c w=1x8xH100 priority=1");
    world.run(1_000);
    for (pool, owners) in [("a", 1), ("b", 2)] {
        world.submit(&format!("owner-{pool}"), &format!("pool={pool} w=1x8xH100"));
        world.run(OWED_MS);
        world.assert_running("owner", owners);
        assert_eq!(world.victims, owners);
    }
}

/// Returns a fair-share pool on one node, in which `gang` has just arrived behind another user's sweep.
pub fn gang_behind_short_jobs(lags: Lags) -> World {
    let mut world = World::new(&["1xH100"], DELAY_MS, lags);
    world.pool("lab", "order=fairShare");
    for number in 0..100 {
        let runs_ms = 2_000 + number % 7 * 500;
        world.submit(&format!("sweep{number}"), &format!("pool=lab user=sweeper w=1x1 runs={runs_ms}"));
    }
    world.run(1_000);
    world.submit("gang", "pool=lab user=other w=1x8");
    world
}
