//! Gangs that are withdrawn because the cluster's scheduler refused a member.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::Phase;
use engine::commands::Command;
use engine::level::Level;
use engine::plan::explain;
use engine::state::{AVOID_MS, MAX_AVOID_MS, MAX_REFUSED_NODES, PROGRESS_MS, Workload};
use protocol::control::AttemptState;
use protocol::ids::{NodeName, UnixMs};
use protocol::incident::Refusal;

use crate::support::one_cluster::OneCluster;
use crate::support::*;

/// Returns a cluster with a queued gang, each member of which takes a whole node.
fn world(level: Level, nodes: usize, members: u32) -> OneCluster {
    let mut world = OneCluster::new(nodes, 8, &[], 0);
    world.apply(Command::RaiseLevel { to: level }).unwrap();
    world.submit("gang", (members, 8), |_| {});
    world
}

fn gang(world: &OneCluster) -> &Workload {
    &world.state.workloads[&key("gang")]
}

fn place(world: &mut OneCluster) -> Vec<String> {
    world.plan();
    let groups = gang(world).live_attempt().into_iter().flat_map(|attempt| &attempt.placement);
    groups.flat_map(|group| &group.nodes).map(|share| share.node.to_string()).collect()
}

/// Reports a refusal, and returns the backoff in ms.
fn refuse(world: &mut OneCluster, nodes: &[impl AsRef<str>]) -> u64 {
    let nodes = nodes.iter().map(|name| NodeName::new(name.as_ref()).unwrap()).collect();
    world.report("gang", Refusal { nodes }.failure("0/3 nodes are available: no free ports"));
    gang(world).not_before.unwrap().0 - world.now_ms
}

#[test]
fn gang_is_retried_at_once_on_other_nodes() {
    let mut world = world(Level::LATEST, 3, 2);
    assert_eq!(place(&mut world), ["n0", "n1"]);
    refuse(&mut world, &["n0"]);
    let event = gang(&world).timeline.last().unwrap().what.to_string();
    assert_eq!(event, "back in the queue; the refused nodes are avoided until 1970-01-01T00:01:00Z");
    assert_eq!(place(&mut world), ["n1", "n2"]);
    assert!(world.state.clusters[&cluster("eu-1")].suspects.nodes.is_empty());
}

#[test]
fn why_names_nodes_and_quotes_scheduler() {
    for nodes in [2, 3] {
        let mut world = world(Level::LATEST, nodes, 2);
        place(&mut world);
        refuse(&mut world, &["n0"]);
        place(&mut world);
        let why = explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(0), &key("gang")).unwrap().summary;
        assert!(
            why.contains("until 1970-01-01T00:01:00Z it avoids nodes that the scheduler refused: n0 of eu-1"),
            "{why}"
        );
        assert_eq!(why.matches("no free ports").count(), 1, "{why}");
    }
}

#[test]
fn gang_without_alternative_waits_ever_longer() {
    let mut world = world(Level::LATEST, 2, 2);
    for round in 0..60 {
        assert_eq!(place(&mut world).len(), 2);
        refuse(&mut world, &["n1"]);
        world.now_ms += (AVOID_MS << round.min(10)).min(MAX_AVOID_MS) - 1;
        assert!(place(&mut world).is_empty(), "round {round}");
        world.now_ms += 1;
    }
    let gang = gang(&world);
    assert_eq!((gang.phase, gang.user_failures, gang.infrastructure_failures), (Phase::Queued, 0, 0));
}

#[test]
fn waiting_gang_blocks_no_other_workload() {
    let mut world = world(Level::LATEST, 2, 2);
    place(&mut world);
    refuse(&mut world, &["n1"]);
    world.submit("other", (2, 8), |_| {});
    assert_eq!(world.plan().bindings[0].key, key("other"));
}

#[test]
fn round_tries_each_node_once_up_to_its_limit() {
    let mut world = world(Level::LATEST, MAX_REFUSED_NODES + 16, 8);
    let mut tried = BTreeSet::new();
    while tried.len() < MAX_REFUSED_NODES {
        let nodes = place(&mut world);
        assert!(nodes.iter().all(|node| tried.insert(node.clone())));
        let backoff = refuse(&mut world, &nodes);
        assert_eq!(backoff > 30_000, tried.len() == MAX_REFUSED_NODES);
        world.now_ms += backoff;
    }
    let nodes = place(&mut world);
    refuse(&mut world, &nodes);
    assert_eq!(gang(&world).avoids(UnixMs(world.now_ms)).nodes[&cluster("eu-1")].len(), 8);
}

#[test]
fn large_refusal_names_some_nodes() {
    let mut world = world(Level::LATEST, 40, 40);
    let nodes = place(&mut world);
    refuse(&mut world, &nodes);
    assert_eq!(gang(&world).avoids(UnixMs(0)).nodes[&cluster("eu-1")].len(), 32);
}

#[test]
fn refusal_without_new_node_ends_round() {
    let mut world = world(Level::LATEST, 1, 1);
    for backoff in [0, AVOID_MS] {
        place(&mut world);
        assert_eq!(refuse(&mut world, &["unknown"]), backoff);
    }
}

#[test]
fn progress_clears_refusals() {
    let mut world = world(Level::LATEST, 2, 1);
    place(&mut world);
    refuse(&mut world, &["n0"]);
    place(&mut world);
    world.report("gang", AttemptState::Running);
    world.now_ms += PROGRESS_MS;
    assert_eq!(refuse(&mut world, &["n1"]), 0);
    assert_eq!(place(&mut world), ["n0"]);
}

#[test]
fn binding_makes_no_exception_for_refused_node() {
    let mut world = world(Level::LATEST, 1, 1);
    let mut binding = world.plan().bindings.remove(0);
    refuse(&mut world, &["n0"]);
    binding.attempt = gang(&world).next_attempt();
    let avoids = gang(&world).avoids(UnixMs(0));
    Arc::make_mut(&mut binding.decision).despite =
        Some(avoids.first_avoided(&binding.cluster, &binding.placement).unwrap().1);
    let error = world.apply(Command::Bind(Box::new(binding))).unwrap_err().to_string();
    assert!(error.contains("the scheduler refused"), "{error}");
}

#[test]
fn refusal_is_lack_of_capacity_below_level_7() {
    let mut world = world(Level(6), 2, 1);
    place(&mut world);
    assert_eq!(refuse(&mut world, &["n0"]), 1_000);
    assert_eq!(gang(&world).refusals, None);
    assert_eq!(gang(&world).avoids(UnixMs(0)).clusters.len(), 1);
}
