//! Reservations, preemption, forecasts and growth by domain.

use protocol::control::AttemptState;
use protocol::ids::UnixMs;
use protocol::resources::Span;
use protocol::workload::{Preemptible, WorkloadSpec};
use serde_json::json;

use super::{gang, in_racks, racks, with, world, world_with};
use crate::clouds::place;
use crate::support::one_cluster::OneCluster;
use crate::support::{elastic, group, key, ray, script, uid};

const MINUTE: u64 = 60_000;

fn in_pool(pool: &str, spec: WorkloadSpec) -> WorkloadSpec {
    WorkloadSpec { pool: Some(script::pool(pool).into()), ..spec }
}

fn submit(world: &mut OneCluster, spec: WorkloadSpec) {
    world.apply(engine::Command::Submit { key: key("gang"), uid: uid("gang"), spec: spec.into() }).unwrap();
}

fn nodes_of(world: &OneCluster, name: &str) -> Vec<String> {
    let groups = world.state.workloads[&key(name)].live_attempt().into_iter().flat_map(|attempt| &attempt.placement);
    groups.flat_map(|group| &group.nodes).map(|share| share.node.to_string()).collect()
}

/// Runs a job on each node, and returns their names by rack. `change` gets the position in its rack.
fn fill(
    world: &mut OneCluster,
    nodes: usize,
    per_rack: usize,
    change: impl Fn(usize, usize) -> WorkloadSpec,
) -> Vec<String> {
    let start = |number: usize| {
        let name = format!("job-{number}");
        assert_eq!(place(world, &name, change(number / per_rack, number % per_rack)).len(), 1);
        world.report(&name, AttemptState::Running);
        name
    };
    (0..nodes).map(start).collect()
}

/// Plans and preempts until nothing is left to do. Returns the number of victims.
fn settle(world: &mut OneCluster) -> usize {
    let mut victims = 0;
    for _ in 0..4 {
        world.now_ms += 1_000;
        for preemption in world.plan().preemptions {
            victims += preemption.victims.len();
            world.preempt(&preemption).unwrap();
        }
    }
    victims
}

#[test]
fn owner_reclaims_one_rack_although_the_cheapest_victims_are_spread() {
    for (topology, expected) in [(json!({"require": "rack"}), 1), (json!({"require": "rack", "segment": 2}), 2)] {
        let sizes: Vec<_> = ["aa", "ab", "ac", "ad", "ae"].map(|rack| (rack, 4)).into();
        let mut world = world_with(vec![racks(&sizes)], &[("owner", "gpu=32"), ("other", "gpu=128")]);
        // Each rack has one job of a low priority.
        fill(&mut world, 20, 4, |_, position| WorkloadSpec {
            priority: position.min(1) as i32,
            ..in_pool("other", gang(1, json!({})))
        });
        world.now_ms += MINUTE;
        submit(&mut world, in_pool("owner", gang(4, topology.clone())));
        assert_eq!(settle(&mut world), 4, "{topology}");
        let mut used: Vec<_> = nodes_of(&world, "gang").iter().map(|node| node[..2].to_owned()).collect();
        assert!(used.len() == 4 && used[0] == used[1] && used[2] == used[3], "{used:?}");
        used.dedup();
        assert!(used.len() <= expected, "{used:?}");
    }
}

#[test]
fn rack_with_a_firm_job_is_passed_over() {
    let sizes = [("aa", 2), ("ab", 2), ("ac", 2), ("ad", 2), ("ae", 2)];
    let mut world = world_with(vec![racks(&sizes)], &[("owner", "gpu=16"), ("other", "gpu=64 cpu=64 memory=64Gi")]);
    let preemptible = |rack, position| if rack < 4 && position == 0 { Preemptible::No } else { Preemptible::Yes };
    let jobs = fill(&mut world, 10, 2, |rack, position| WorkloadSpec {
        preemptible: preemptible(rack, position),
        ..in_pool("other", gang(1, json!({})))
    });
    let last_rack = in_racks(&[nodes_of(&world, &jobs[8]), nodes_of(&world, &jobs[9])].concat());
    submit(&mut world, in_pool("owner", gang(2, json!({"require": "rack"}))));
    assert_eq!((settle(&mut world), in_racks(&nodes_of(&world, "gang"))), (2, last_rack));
}

#[test]
fn gang_reserves_the_rack_that_is_free_first() {
    let mut world =
        world_with(vec![racks(&[("aa", 2), ("ab", 2), ("ac", 2)])], &[("own", "gpu=48 cpu=64 memory=64Gi")]);
    let minutes = [[1, 60], [20, 30], [2, 50]];
    let lasting = |rack: usize, position: usize| WorkloadSpec {
        expected_duration: Some(Span(minutes[rack][position] * MINUTE)),
        // Otherwise the second job of the first rack would be moved.
        preemptible: Preemptible::No,
        ..in_pool("own", gang(1, json!({})))
    };
    let jobs = fill(&mut world, 6, 2, lasting);
    place(&mut world, "gang", in_pool("own", gang(2, json!({"require": "rack"}))));
    let mut reserved: Vec<_> =
        world.memory.reserved().flat_map(|(_, (_, nodes))| nodes).map(ToString::to_string).collect();
    let mut expected = [nodes_of(&world, &jobs[2]), nodes_of(&world, &jobs[3])].concat();
    reserved.sort();
    expected.sort();
    assert_eq!(reserved, expected);
    assert_eq!(world.forecast("gang").at, Some(UnixMs(30 * MINUTE)), "{:?}", world.forecast("gang"));
}

#[test]
fn preferred_rack_is_awaited_for_a_while() {
    let mut world = world(&[("aa", 3), ("ab", 3)]);
    place(&mut world, "one", gang(2, json!({})));
    place(&mut world, "two", gang(2, json!({})));
    let patient = |nodes| gang(nodes, json!({"prefer": "rack", "waitFor": "5m"}));
    assert_eq!(place(&mut world, "patient", patient(2)), [""; 0]);
    assert!(world.memory.next_plan().is_some_and(|at| at <= UnixMs(5 * MINUTE)));
    let why =
        engine::plan::explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(0), &key("patient")).unwrap();
    assert!(why.summary.contains("waits for a single rack for 5m"), "{}", why.summary);
    world.now_ms = 5 * MINUTE;
    assert_eq!(world.plan().bindings.len(), 1);

    let mut world = super::world(&[("aa", 3), ("ab", 3)]);
    assert_eq!(place(&mut world, "too-large", patient(4)).len(), 4, "no rack could ever hold it");
}

#[test]
fn elastic_gang_grows_within_its_rack() {
    let mut world = world(&[("aa", 3), ("ab", 8)]);
    let workers = vec![elastic(group("w", 2, 1, 1, 8, &[]), 6)];
    place(&mut world, "job", with(ray(1000, workers), json!({"require": "rack"})));
    world.report("job", AttemptState::Running);
    world.now_ms += MINUTE;
    let growths = world.plan().growths;
    assert_eq!(in_racks(&Vec::from_iter(growths[0].members[0].nodes.iter().map(|share| share.node.to_string()))), "aa");
}

#[test]
fn oversized_gang_blames_racks_instead_of_entitlement() {
    let mut world = world_with(vec![racks(&[("aa", 2), ("ab", 2)])], &[("a", "gpu=0/-/1"), ("b", "gpu=0/-/1")]);
    place(&mut world, "other", in_pool("b", gang(2, json!({}))));
    place(&mut world, "job", in_pool("a", gang(3, json!({"require": "rack"}))));
    let why = crate::clouds::why(&world, "job");
    assert!(why.contains("even empty: it needs 3 nodes in one rack; the best has 2"), "{why}");
}

#[test]
fn wait_for_a_rack_outlasts_its_victims() {
    let sizes = [("aa", 2), ("ab", 1), ("ac", 1)];
    let mut world = world_with(vec![racks(&sizes)], &[("own", "gpu=32 within")]);
    place(&mut world, "victim", in_pool("own", gang(2, json!({"require": "rack"}))));
    world.report("victim", AttemptState::Running);
    let patient = in_pool("own", gang(2, json!({"prefer": "rack", "waitFor": "10s"})));
    submit(&mut world, WorkloadSpec { priority: 5, ..patient });
    let preemption = (0..4).find_map(|_| {
        world.now_ms += 1_000;
        world.plan().preemptions.pop()
    });
    world.apply(engine::Command::Preempt(Box::new(preemption.unwrap()))).unwrap();
    world.now_ms += 10_000;
    assert!(world.plan().bindings.is_empty());
    world.report("victim", AttemptState::Stopped);
    world.plan();
    assert_eq!(in_racks(&nodes_of(&world, "gang")), "aa aa");
}
