//! Placement by network topology.

mod queue;
mod spans;

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::capacity::NodeCapacity;
use engine::commands::Command;
use engine::plan::{GangQuestion, gangs_within, warnings};
use protocol::ids::{CommandNumber, Incarnation};
use protocol::topology::Domain;
use protocol::workload::{Features, WorkloadSpec};
use serde_json::{Value, json};

use crate::clouds::{place, why};
use crate::support::one_cluster::OneCluster;
use crate::support::{batch, group, info, node, ray, resources};

/// Returns a node whose name begins with the letters of its spine and its rack.
fn racked(name: &str) -> NodeCapacity {
    let domain =
        |level: &str, end| Domain { level: level.into(), label: format!("x/{level}").into(), path: name[..end].into() };
    let domains = Some(Arc::new(vec![domain("rack", 2), domain("spine", 1)]));
    NodeCapacity { domains, ..node(name, Some("H100"), resources(64, 512, 8)) }
}

/// Returns racks of these sizes. Their rows are interleaved, as the names of cloud nodes are.
fn racks(sizes: &[(&str, usize)]) -> Vec<NodeCapacity> {
    let most = sizes.iter().map(|(_, size)| *size).max().unwrap_or(0);
    let row = |number| {
        sizes.iter().filter(move |(_, size)| number < *size).map(move |(rack, _)| racked(&format!("{rack}{number}")))
    };
    (0..most).flat_map(row).collect()
}

fn world_with(clusters: Vec<Vec<NodeCapacity>>, pools: &[(&str, &str)]) -> OneCluster {
    let mut world = OneCluster::new(0, 8, pools, 0);
    world.state.level = engine::Level::LATEST;
    for (number, nodes) in (1..).zip(clusters) {
        let name = format!("eu-{number}");
        let info = protocol::control::ClusterInfo { features: Features::OF_KUBERNETES, ..info(&name, "eu-west") };
        world
            .apply(Command::Join {
                info,
                incarnation: Incarnation(1),
                last_command: CommandNumber(0),
                attempts: vec![],
            })
            .unwrap();
        world.fleet.set(&name, nodes);
    }
    world
}

fn world(sizes: &[(&str, usize)]) -> OneCluster {
    world_with(vec![racks(sizes)], &[])
}

fn with(mut spec: WorkloadSpec, topology: Value) -> WorkloadSpec {
    spec.placement.topology = serde_json::from_value(topology).unwrap();
    spec
}

fn gang(nodes: u32, topology: Value) -> WorkloadSpec {
    with(batch(vec![group("w", nodes, 1, 1, 8, &[])]), topology)
}

/// Returns the racks of these nodes in the order of their ranks, such as `aa aa ab`.
fn in_racks(nodes: &[String]) -> String {
    nodes.iter().map(|node| &node[..2]).collect::<Vec<_>>().join(" ")
}

#[test]
fn gang_takes_the_tightest_rack_by_default() {
    let mut world = world(&[("aa", 8), ("ab", 2), ("ba", 4)]);
    assert_eq!(in_racks(&place(&mut world, "job", gang(3, json!({})))), "ba ba ba");
}

#[test]
fn large_gang_stays_under_one_spine_with_adjacent_ranks() {
    let mut world = world(&[("aa", 3), ("ba", 2), ("bb", 3), ("ca", 2)]);
    assert_eq!(in_racks(&place(&mut world, "job", gang(5, json!({})))), "ba ba bb bb bb");
}

#[test]
fn preferred_level_has_the_fewest_domains() {
    let sizes = [("aa", 2), ("ab", 2), ("ac", 2), ("ba", 3), ("ca", 3)];
    assert_eq!(in_racks(&place(&mut world(&sizes), "job", gang(6, json!({})))), "ba ba ba ca ca ca");
    assert_eq!(in_racks(&place(&mut world(&sizes), "job", gang(6, json!({"prefer": "spine"})))), "aa aa ab ab ac ac");
}

#[test]
fn small_jobs_go_to_a_rack_that_is_broken_up() {
    let mut world = world(&[("aa", 4), ("ab", 4), ("ac", 4)]);
    let mut used = BTreeSet::new();
    for (number, gpus) in [8, 1, 8, 4, 4, 2].into_iter().enumerate() {
        used.insert(in_racks(&place(
            &mut world,
            &format!("job-{number}"),
            batch(vec![group("w", 1, 1, 1, gpus, &[])]),
        )));
    }
    assert_eq!(used.len(), 1, "{used:?}");
}

#[test]
fn required_rack_is_awaited_and_explained() {
    let mut world = world(&[("aa", 18), ("ab", 18)]);
    place(&mut world, "one", gang(4, json!({})));
    place(&mut world, "two", gang(15, json!({})));
    assert_eq!(place(&mut world, "job", gang(16, json!({"require": "rack"}))), [""; 0]);
    let why = why(&world, "job");
    assert!(why.contains("needs 16 nodes in one rack; the best has 14; 4 more used by running workloads"), "{why}");
    world.report("one", protocol::control::AttemptState::Succeeded);
    let nodes = &world.plan().bindings[0].placement[0].nodes;
    assert!(nodes.len() == 16 && nodes.iter().all(|share| share.node.as_str().starts_with("aa")));
}

#[test]
fn segments_are_never_split() {
    let mut world = world(&[("aa", 3), ("ab", 3), ("ac", 5)]);
    let segments = |nodes| gang(nodes, json!({"require": "rack", "segment": 2}));
    assert!(
        warnings(&world.state, &world.fleet.capacity, &segments(10))[0]
            .contains("5 x 2 nodes, each in one rack; 4 fit")
    );
    assert_eq!(in_racks(&place(&mut world, "job", segments(6))), "aa aa ac ac ac ac");
}

#[test]
fn segments_stay_within_the_required_spine() {
    let mut world = world(&[("aa", 4), ("ab", 1), ("ac", 1), ("ba", 2), ("bb", 2), ("bc", 3)]);
    let topology = json!({"require": "spine", "segment": 2, "segmentLevel": "rack"});
    assert_eq!(in_racks(&place(&mut world, "job", gang(6, topology))), "ba ba bb bb bc bc");
}

#[test]
fn groups_share_the_domain_but_the_head_is_exempt() {
    let mut nodes = racks(&[("aa", 2), ("ab", 3)]);
    nodes.push(node("cpu", None, resources(8, 32, 0)));
    let mut world = world_with(vec![nodes], &[]);
    let workers = vec![group("first", 1, 64, 1, 4, &[]), group("rest", 2, 64, 1, 8, &[])];
    assert_eq!(
        in_racks(&place(&mut world, "job", with(ray(1000, workers), json!({"require": "rack"})))),
        "cp ab ab ab"
    );
}

#[test]
fn level_may_be_a_label_or_built_in() {
    let mut world = world(&[("aa", 1), ("ab", 2)]);
    assert_eq!(in_racks(&place(&mut world, "label", gang(2, json!({"require": "x/rack"})))), "ab ab");
    let halves =
        |count| with(batch(vec![group("w", count, 1, 1, 4, &[])]), json!({"require": "kubernetes.io/hostname"}));
    assert!(
        warnings(&world.state, &world.fleet.capacity, &halves(3))[0].contains("3 members in one node; the best has 2")
    );
    assert_eq!(place(&mut world, "node", halves(2)), ["aa0"]);
}

#[test]
fn unlabelled_node_meets_no_requirement() {
    let mut world = world_with(vec![vec![racked("aa0"), node("zz", Some("H100"), resources(64, 512, 8))]], &[]);
    assert_eq!(place(&mut world, "first", gang(1, json!({"require": "rack"}))), ["aa0"]);
    assert_eq!(place(&mut world, "second", gang(1, json!({"require": "rack"}))), [""; 0]);
    assert_eq!(place(&mut world, "third", gang(1, json!({"prefer": "rack"}))), ["zz"]);
}

#[test]
fn unknown_level_lists_the_known_ones() {
    let world = world(&[("aa", 2), ("ab", 2)]);
    for field in ["require", "prefer"] {
        let found = warnings(&world.state, &world.fleet.capacity, &gang(2, json!({field: "rak"})));
        assert!(found[0].contains("topology level \"rak\", only node, rack, spine"), "{found:?}");
    }
}

#[test]
fn cluster_with_the_smaller_span_wins() {
    let mut world = world_with(vec![racks(&[("aa", 2), ("ab", 2)]), racks(&[("ba", 4), ("bb", 4)])], &[]);
    assert_eq!(in_racks(&place(&mut world, "job", gang(4, json!({"prefer": "rack"})))), "ba ba ba ba");
}

#[test]
fn gangs_are_counted_by_domain() {
    let world = world(&[("aa", 3), ("ab", 3), ("ba", 5)]);
    let count = |level| {
        let question = GangQuestion { nodes: 2, gpus_per_node: 8, sku: None };
        let answer = gangs_within(&world.state, &world.fleet.capacity, &question, level);
        (answer.fits["eu-1"], answer.largest)
    };
    assert_eq!([None, Some("spine"), Some("rack")].map(count), [(5, 11), (5, 6), (4, 5)]);
}

#[test]
fn unequal_members_share_the_preferred_rack() {
    let mut world = world(&[("aa", 4), ("ba", 4)]);
    let groups = vec![group("large", 3, 1, 1, 8, &[]), group("small", 4, 1, 1, 2, &[])];
    let nodes = place(&mut world, "job", with(batch(groups), json!({"prefer": "rack"})));
    assert_eq!(nodes.iter().map(|node| &node[..2]).collect::<BTreeSet<_>>().len(), 1, "{nodes:?}");
}

#[test]
fn best_rack_is_one_that_is_large_enough() {
    let mut world = world(&[("aa", 4), ("ab", 2)]);
    place(&mut world, "other", gang(3, json!({})));
    place(&mut world, "job", gang(4, json!({"require": "rack"})));
    let why = why(&world, "job");
    assert!(why.contains("the best has 1; 3 more used by running workloads"), "{why}");
}

#[test]
fn suitable_rack_is_found_among_hundreds() {
    let small = ('a'..='t').flat_map(|spine| ('a'..='t').map(move |rack| format!("{spine}{rack}")));
    let small: Vec<String> = small.collect();
    let sizes: Vec<_> = small.iter().map(|rack| (rack.as_str(), 3)).chain([("zz", 4)]).collect();
    // Each small rack has room for the large members alone.
    let unequal = || batch(vec![group("large", 3, 1, 1, 8, &[]), group("small", 4, 1, 1, 2, &[])]);
    for field in ["require", "prefer"] {
        for spec in [gang(4, json!({field: "rack"})), with(unequal(), json!({field: "rack"}))] {
            let nodes = place(&mut world(&sizes), "job", spec);
            assert!(!nodes.is_empty() && nodes.iter().all(|node| node.starts_with("zz")), "{field}: {nodes:?}");
        }
    }
}
