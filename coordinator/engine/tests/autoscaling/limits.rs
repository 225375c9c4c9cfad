//! The bounds on growth.

use engine::state::MAX_SCALE_UPS;
use protocol::autoscaling::MAX_GROUP_NODES;

use super::*;

fn in_pool(name: &str) -> impl FnOnce(&mut WorkloadSpec) {
    move |spec| spec.pool = Some(name.parse().unwrap())
}

#[test]
fn full_group_sends_the_next_gang_elsewhere() {
    let mut world = World::of_two_clusters();
    ["a", "b", "c"].into_iter().for_each(|name| world.submit(name, (10, 8)));
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 10", "west/gpu 10"]);
    world.assert_why("c", "group east/gpu can't add 10 nodes: it has or awaits 10 of at most 16 nodes");
}

#[test]
fn cap_counts_present_and_incoming_nodes() {
    let mut world = World::new();
    world.cap = Some(Money(130_000));
    world.join("east", vec![node_group("gpu", 8, 30)]);
    world.join("west", vec![node_group("gpu", 8, 40)]);
    world.deliver("west", "gpu", 1);
    (0..6).for_each(|number| world.submit(&format!("j{number}"), (1, 8)));
    for _ in 0..2 {
        world.plan();
        assert_eq!(world.ordered(), ["east/gpu 3"]);
    }
    world.assert_why("j4", "node groups cost 130 an hour, and max-cost-per-hour is 130");
}

#[test]
fn pool_limit_counts_requested_nodes() {
    let mut world = World::of_two_clusters();
    world.set_pool("team", "gpu=0/24");
    ["a", "b"].into_iter().for_each(|name| world.submit_with(name, (2, 8), in_pool("team")));
    for _ in 0..2 {
        world.plan();
        assert_eq!(world.ordered(), ["east/gpu 2"]);
    }
    world.assert_why("b", "no nodes are requested: pool team is limited to 24");
    world.set_pool("team", "gpu=0/8");
    world.plan();
    assert_eq!(world.ordered(), NOTHING);
}

#[test]
fn pools_share_what_can_be_bought() {
    let mut world = World::new();
    world.join("east", vec![NodeGroup { max: 4, ..node_group("gpu", 8, 30) }]);
    for pool in ["a", "b"] {
        world.set_pool(pool, "gpu=0/800");
        (0..8).for_each(|number| world.submit_with(&format!("{pool}{number}"), (1, 8), in_pool(pool)));
    }
    world.plan();
    world.deliver("east", "gpu", 4);
    world.plan();
    assert!(["a0", "a1", "b0", "b1"].iter().all(|name| world.cluster_of(name).is_some()));
}

#[test]
fn exhausted_budget_ends_growth() {
    let mut world = World::of_two_clusters();
    let budgets = serde_json::from_value(serde_json::json!([{"period": "month", "gpuHours": 1}])).unwrap();
    let spec = Box::new(protocol::pool::PoolSpec { budgets, ..script::pool_of(&["gpu=0/800"]) });
    world.apply(Command::SetPool { name: script::pool("team"), spec, expect: Expect::Any }).unwrap();
    world.deliver("east", "gpu", 1);
    ["spender", "late"].into_iter().for_each(|name| world.submit_with(name, (1, 8), in_pool("team")));
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 1"]);
    world.now_ms += 60 * MINUTE;
    world.apply(Command::ReviewBudgets).unwrap();
    world.plan();
    assert_eq!(world.ordered(), NOTHING);
}

#[test]
fn requests_above_the_limit_follow_later() {
    let mut world = World::new();
    world.join("east", vec![NodeGroup { max: MAX_GROUP_NODES, ..node_group("gpu", 8, 30) }]);
    (0..MAX_SCALE_UPS + 10).for_each(|number| world.submit(&format!("j{number}"), (1, 8)));
    (0..6).for_each(|_| world.plan());
    assert_eq!(world.ordered(), [format!("east/gpu {MAX_SCALE_UPS}")]);
    world.deliver("east", "gpu", MAX_SCALE_UPS);
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 10"]);
}

#[test]
fn gang_of_a_thousand_nodes_is_requested_at_once() {
    let mut world = World::new();
    world.join("east", vec![NodeGroup { max: MAX_GROUP_NODES, ..node_group("gpu", 8, 30) }]);
    world.submit("job", (1_000, 8));
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 1000"]);
}
