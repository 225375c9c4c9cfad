//! Pools earn credit for what they miss, and spend it on raised entitlements.

use std::collections::BTreeMap;

use crate::support::one_cluster::OneCluster;
use crate::support::*;
use engine::commands::{Command, GrantCredit};
use engine::state::pools::CreditGrant;
use protocol::control::AttemptState;
use protocol::ids::{Term, UnixMs};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Span;
use protocol::workload::WorkloadSpec;

const NODES: u64 = 37;
const GPUS: u64 = 8;
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
/// More than two for each pool.
const MAX_PLANS: usize = 40;

/// A pool. All amounts are in GPUs.
#[derive(Clone, Copy)]
struct Pool {
    reserved: u64,
    share: u64,
    held: u32,
    /// How many gangs wait, and the GPUs of each.
    gangs: (usize, u64),
    /// Its entitlement by an earlier credit grant. 0 if it has none.
    granted: u64,
}

const fn pool((reserved, share): (u64, u64), held: u32, gangs: (usize, u64), granted: u64) -> Pool {
    Pool { reserved, share, held, gangs, granted }
}

/// The pools of a replay of the Philly trace. The grant of p03 left too little for the first gang
/// of p01, and the grant of p01 gave p03 a GPU that made its own grant unnecessary.
const POOLS: [Pool; 15] = [
    pool((31, 34), 36, (7, 4), 0),
    pool((9, 11), 10, (1, 4), 0),
    pool((0, 1), 0, (0, 0), 0),
    pool((21, 24), 22, (39, 8), 0),
    pool((9, 10), 17, (3, 8), 17),
    pool((10, 11), 11, (22, 1), 0),
    pool((40, 44), 86, (39, 1), 87),
    pool((12, 13), 1, (0, 0), 0),
    pool((0, 1), 0, (0, 0), 0),
    pool((6, 7), 8, (6, 32), 10),
    pool((0, 1), 0, (0, 0), 0),
    pool((58, 64), 29, (0, 0), 0),
    pool((24, 27), 59, (264, 1), 0),
    pool((0, 1), 0, (0, 0), 0),
    pool((46, 51), 17, (0, 0), 0),
];

/// If one grant ended another, and that one the first, they would be written to the log over and over.
#[test]
fn credit_grants_converge() {
    let name = |at: usize| format!("p{at:02}");
    let spec = |pool: &Pool| format!("least gpu={}/-/{}", pool.reserved, pool.share);
    let specs = POOLS.iter().enumerate().map(|(at, pool)| (name(at), spec(pool)));
    let specs: Vec<(String, String)> = specs.collect();
    let specs: Vec<(&str, &str)> = specs.iter().map(|(name, spec)| (name.as_str(), spec.as_str())).collect();
    let mut world = OneCluster::new(NODES as usize, GPUS, &specs, 30_000);
    for (at, pool) in POOLS.iter().enumerate().filter(|(_, pool)| pool.held > 0) {
        world.submit(&format!("has-{at}"), (pool.held, 1), |spec| spec.pool = Some(script::pool(&name(at)).into()));
        assert_eq!(world.plan().bindings.len(), 1);
        world.report(&format!("has-{at}"), AttemptState::Running);
    }
    for (at, Pool { gangs: (gangs, gpus), .. }) in POOLS.into_iter().enumerate() {
        for gang in 0..gangs {
            let size = (gpus.div_ceil(GPUS) as u32, gpus.min(GPUS));
            world.submit(&format!("g{at}-{gang}"), size, |spec| {
                (spec.pool, spec.expected_duration) = (Some(script::pool(&name(at)).into()), Some(Span(HOUR)));
            });
        }
    }
    for (at, Pool { granted: to, .. }) in POOLS.into_iter().enumerate().filter(|(_, pool)| pool.granted > 0) {
        let grant =
            CreditGrant { to: Amounts(BTreeMap::from([(Resource::Gpu, to * 1000)])), until: UnixMs(1_000 * HOUR) };
        let command = GrantCredit { term: Term(1), pool: script::pool(&name(at)), grant: Some(grant) };
        world.apply(Command::GrantCredit(Box::new(command))).unwrap();
    }
    world.plan();
    world.now_ms = 3 * HOUR;
    world.submit("late", (1, GPUS), |spec| spec.pool = Some(script::pool(&name(10)).into()));
    let mut plans = 0;
    loop {
        let plan = world.plan();
        if plan.credit_grants.is_empty() {
            break;
        }
        for command in plan.credit_grants {
            world.apply(Command::GrantCredit(Box::new(command))).unwrap();
        }
        plans += 1;
        assert!(plans < MAX_PLANS, "the grants do not settle: {:?}", world.state.pools.credit_grants());
    }
}

/// Returns a cluster of 24 GPUs. While both pools want all of it, `maps` is entitled to 10.
fn two_pools() -> OneCluster {
    OneCluster::new(3, GPUS, &[("ads", "gpu=8/-/1"), ("maps", "gpu=4/-/1")], 30_000)
}

fn in_pool(pool: &str) -> impl FnOnce(&mut WorkloadSpec) {
    |spec| spec.pool = Some(script::pool(pool).into())
}

fn submit(world: &mut OneCluster, name: &str, pool: &str, nodes: u32, lasts_ms: Option<u64>) {
    world.submit(name, (nodes, GPUS), |spec| {
        spec.pool = Some(script::pool(pool).into());
        spec.expected_duration = lasts_ms.map(Span);
    });
    world.plan();
}

/// Returns the minutes until a plan makes a grant, and those for which it lasts.
fn next_grant(world: &mut OneCluster) -> Option<(u64, u64)> {
    (1..=300).find_map(|minutes| {
        world.now_ms += MINUTE;
        let grant = world.plan().credit_grants.pop()?.grant?;
        Some((minutes, (grant.until.0 - world.now_ms) / MINUTE))
    })
}

#[test]
fn partly_paid_grant_lasts_a_whole_turn() {
    for (lasts_ms, turn) in [(None, 60), (Some(9 * HOUR), 120)] {
        let mut world = two_pools();
        submit(&mut world, "other", "ads", 3, None);
        submit(&mut world, "gang", "maps", 2, lasts_ms);
        // Missing 10 GPUs for 18 minutes pays for the other 6 of the gang for 30.
        assert_eq!(next_grant(&mut world), Some((18, turn)));
    }
}

#[test]
fn idle_pool_keeps_its_credit_and_earns_none() {
    let mut world = two_pools();
    submit(&mut world, "other", "ads", 3, None);
    submit(&mut world, "first", "maps", 2, None);
    world.now_ms += 12 * MINUTE;
    world.apply(Command::Cancel { key: key("first") }).unwrap();
    world.plan();
    world.now_ms += 5 * HOUR;
    submit(&mut world, "second", "maps", 2, None);
    assert_eq!(next_grant(&mut world), Some((6, 60)));
}

#[test]
fn idle_pool_keeps_its_debt() {
    let mut world = two_pools();
    submit(&mut world, "borrower", "maps", 3, None);
    world.report("borrower", AttemptState::Running);
    submit(&mut world, "other", "ads", 3, None);
    // It holds 14 GPUs too many for ten minutes, which it repays by missing 10 for 14.
    world.now_ms += 10 * MINUTE;
    world.report("borrower", AttemptState::Succeeded);
    assert_eq!(world.plan().bindings.len(), 1);
    world.plan();
    submit(&mut world, "gang", "maps", 2, None);
    assert_eq!(next_grant(&mut world), Some((14 + 18, 60)));
}

#[test]
fn pool_at_its_entitlement_needs_credit_for_eight_hours() {
    for (missed_ms, expected) in [(47 * MINUTE, None), (48 * MINUTE, Some((1, 8 * 60)))] {
        let mut world = two_pools();
        submit(&mut world, "other", "ads", 3, None);
        world.submit("within", (10, 1), in_pool("maps"));
        world.plan();
        // It misses 10 GPUs, and then both pools get what they are entitled to.
        world.now_ms += missed_ms;
        world.report("other", AttemptState::Succeeded);
        world.submit("rest", (14, 1), in_pool("ads"));
        assert_eq!(world.plan().bindings.len(), 2);
        world.submit("more", (1, 1), in_pool("maps"));
        world.submit("rival", (8, 1), in_pool("ads"));
        world.plan();
        assert_eq!(next_grant(&mut world), expected);
    }
}

#[test]
fn grant_that_bypasses_a_pool_ends_when_that_has_room() {
    for (blocked_until, expected) in [(4 * HOUR, Some(4 * HOUR)), (200 * MINUTE, None)] {
        // Of the 16 unreserved GPUs, the grant of `ops` has 8. The gang of `maps` needs 12, and that of `news` 6.
        let pools = ["ads", "maps", "news", "ops"].map(|name| (name, "gpu=4/-/1"));
        let mut world = OneCluster::new(4, GPUS, &pools, 30_000);
        submit(&mut world, "other", "ads", 4, None);
        world.submit("granted", (12, 1), in_pool("ops"));
        let to = Amounts(BTreeMap::from([(Resource::Gpu, 12_000)]));
        let grant = Some(CreditGrant { to, until: UnixMs(blocked_until) });
        let command = GrantCredit { term: Term(1), pool: script::pool("ops"), grant };
        world.apply(Command::GrantCredit(Box::new(command))).unwrap();
        submit(&mut world, "large", "maps", 2, None);
        world.now_ms = 40 * MINUTE;
        world.submit("small", (10, 1), in_pool("news"));
        world.plan();
        world.now_ms = 150 * MINUTE;
        let made = world.plan().credit_grants.pop().map(|made| (made.pool, made.grant.unwrap().until.0));
        assert_eq!(made, expected.map(|until| (script::pool("news"), until)));
    }
}
