//! Cordons of nodes in the planner's memory, and over time. The scripts `node-*` have their commands.

use engine::closed_nodes::departures;
use engine::commands::{Command, Cordoning, GONE_NODE_MS, MAX_NODE_CORDONS, Refusal};
use engine::plan::{PlanCache, PlanLimits, place, plan_again, review};
use engine::state::NodeCordons;
use protocol::control::AttemptState;
use protocol::ids::UnixMs;

use crate::support::one_cluster::OneCluster;
use crate::support::*;

const CORDON: Cordoning = Cordoning::Cordon { reason: None };

fn set(node: &str, to: Cordoning) -> Command {
    Command::CordonNode { cluster: cluster("eu-1"), node: node.parse().unwrap(), to }
}

fn world(nodes: usize) -> OneCluster {
    let mut world = OneCluster::new(nodes, 8, &[("owner", "gpu=8/-/1")], 0);
    world.apply(Command::RaiseLevel { to: engine::Level::LATEST }).unwrap();
    world
}

fn cordons(world: &OneCluster) -> &NodeCordons {
    &world.state.clusters[&cluster("eu-1")].node_cordons
}

/// Commits the leader's commands about departed nodes, and returns their number.
fn sweep(world: &mut OneCluster) -> usize {
    let commands = departures(&world.state, &world.fleet.capacity, UnixMs(world.now_ms));
    for command in &commands {
        world.apply(command.clone()).unwrap();
    }
    commands.len()
}

fn full_world() -> OneCluster {
    let mut world = world(3);
    for name in ["a", "b", "c"] {
        world.submit(name, (1, 8), |_| {});
        world.plan();
        world.report(name, AttemptState::Running);
    }
    world.now_ms += 3_600_000;
    world
}

#[test]
fn node_cordon_needs_level_7() {
    assert_eq!(record::level::of(&set("n0", CORDON)), 7);
}

#[test]
fn cached_plans_follow_cordons() {
    let mut world = world(1);
    world.submit("a", (1, 8), |_| {});
    let mut cache = PlanCache::default();
    for (to, bindings) in [(Cordoning::Lift, 1), (CORDON, 0), (CORDON, 0), (Cordoning::Lift, 1)] {
        world.apply(set("n0", to)).unwrap();
        let limits = PlanLimits::quick(10, &world.state, &world.fleet.capacity);
        let plan = plan_again(&world.state, &world.fleet.capacity, (&world.memory, &mut cache), UnixMs(0), limits);
        assert_eq!(plan.bindings.len(), bindings);
    }
}

#[test]
fn claim_leaves_cordoned_node() {
    let mut world = full_world();
    world.submit("owed", (1, 8), |spec| spec.pool = Some("owner".parse().unwrap()));
    let claimed = |world: &OneCluster| world.memory.claimed().next().unwrap().1.1[0].nodes[0].node.clone();
    let plan = world.plan();
    let node = claimed(&world);
    world.preempt(&plan.preemptions[0]).unwrap();
    world.apply(set(node.as_str(), CORDON)).unwrap();
    world.now_ms += 1_000;
    assert!(world.plan().bindings.is_empty());
    assert_ne!(claimed(&world), node);
}

#[test]
fn reservation_leaves_cordoned_node() {
    let mut world = full_world();
    world.submit("large", (2, 8), |_| {});
    let reserved = |world: &mut OneCluster| {
        world.now_ms += 1_000;
        world.plan();
        world.memory.reserved().next().unwrap().1.1.to_vec()
    };
    let node = reserved(&mut world).remove(0);
    world.apply(set(node.as_str(), CORDON)).unwrap();
    let nodes = reserved(&mut world);
    assert!(nodes.len() == 2 && !nodes.contains(&node), "{nodes:?}");
}

#[test]
fn cordon_expires_only_after_unbroken_absence() {
    let mut world = world(2);
    world.apply(set("n1", CORDON)).unwrap();
    let with = world.fleet.clone();
    let without = self::world(1).fleet;
    for (fleet, after_ms, commands, left) in [
        (&with, GONE_NODE_MS, 0, 1),
        (&without, 0, 1, 1),
        (&with, GONE_NODE_MS, 1, 1),
        (&without, 0, 1, 1),
        (&without, GONE_NODE_MS - 1, 0, 1),
        (&without, 1, 1, 0),
    ] {
        world.fleet = fleet.clone();
        world.now_ms += after_ms;
        assert_eq!((sweep(&mut world), cordons(&world).len()), (commands, left));
    }
}

#[test]
fn only_departed_nodes_make_room_at_the_limit() {
    let mut world = world(MAX_NODE_CORDONS + 1);
    world.apply(set("departed", CORDON)).unwrap();
    sweep(&mut world);
    for n in 1..=MAX_NODE_CORDONS {
        world.apply(set(&format!("n{n}"), CORDON)).unwrap();
    }
    assert!(matches!(world.apply(set("n0", CORDON)), Err(Refusal::TooManyCordons { .. })));
    world.apply(set("n1", Cordoning::Cordon { reason: Some("another".into()) })).unwrap();
    assert_eq!(cordons(&world).len(), MAX_NODE_CORDONS);
}

#[test]
fn restore_turns_node_drain_into_cordon() {
    let mut world = world(1);
    world.apply(set("n0", Cordoning::Drain { reason: None, force: true, max_at_once: None })).unwrap();
    world.state = world.state.restored().unwrap();
    assert_eq!(Vec::from_iter(cordons(&world).values().map(|entry| entry.cordon.drain)), [None]);
}

#[test]
fn attempt_that_ends_on_a_cordoned_node_delays_no_reclaim() {
    let mut world = full_world();
    let node = world.state.workloads[&key("a")].live_attempt().unwrap().placement[0].nodes[0].node.to_string();
    world.apply(set(&node, CORDON)).unwrap();
    world.apply(Command::Delete { key: key("a") }).unwrap();
    world.submit("owed", (1, 8), |spec| spec.pool = Some(script::pool("owner").into()));
    let plan = world.plan();
    assert_eq!(plan.preemptions.len(), 1, "{:?}", plan.waiting);
    world.preempt(&plan.preemptions[0]).unwrap();
    assert_eq!(world.plan().bindings[0].uid, uid("owed"));
}

#[test]
fn node_that_is_cordoned_during_a_review_loses_no_victim() {
    let mut world = full_world();
    world.submit("owed", (1, 8), |spec| spec.pool = Some(script::pool("owner").into()));
    let node = world.preview_plan().memory.claims[0].placement[0].nodes[0].node.to_string();
    let now = UnixMs(world.now_ms);
    let proposals = review(&world.state, &world.fleet.capacity, (&world.memory, &mut PlanCache::default()), now, 100);
    world.apply(set(&node, CORDON)).unwrap();
    let plan = place(
        &world.state,
        &world.fleet.capacity,
        (&world.memory, &mut PlanCache::default()),
        Some(&proposals),
        now,
        100,
    );
    assert_eq!((plan.verdicts.rejected, plan.preemptions.len()), (1, 0));
}
