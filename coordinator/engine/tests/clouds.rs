//! Placement on nodes with zones and architectures.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::capacity::NodeCapacity;
use engine::commands::Command;
use engine::level::Level;
use engine::plan::{explain, warnings};
use proptest::prelude::*;
use protocol::control::AttemptState;
use protocol::ids::{CommandNumber, Incarnation, UnixMs};
use protocol::kubernetes::{ARCH, EFA, NodeTraits};
use protocol::workload::{NativeManifest, WorkloadSpec};
use serde_json::{Value, json};

use crate::support::one_cluster::OneCluster;
use crate::support::{batch, elastic, group, info, key, node, ray, resources, uid};

/// Returns a node whose name is its zone, a dash and anything.
pub fn machine(name: &str, model: Option<&str>, architecture: &str) -> NodeCapacity {
    let labels = [(ARCH.to_owned(), architecture.to_owned())].into();
    let traits = NodeTraits { labels, resources: [(EFA.to_owned(), 4)].into(), ..NodeTraits::default() };
    NodeCapacity {
        zone: name.split('-').next().map(|zone| zone.parse().unwrap()),
        traits: Some(Arc::new(traits)),
        ..node(name, model, resources(64, 512, if model.is_some() { 8 } else { 0 }))
    }
}

fn h100(names: &[&str]) -> Vec<NodeCapacity> {
    names.iter().map(|name| machine(name, Some("H100"), "amd64")).collect()
}

pub fn world(clusters: Vec<Vec<NodeCapacity>>) -> OneCluster {
    let mut world = OneCluster::new(0, 8, &[], 0);
    world.state.level = Level::LATEST;
    for (number, nodes) in (1..).zip(clusters) {
        let name = format!("eu-{number}");
        join(&mut world, &name);
        world.fleet.set(&name, nodes);
    }
    world
}

pub fn join(world: &mut OneCluster, name: &str) {
    let mut info = info(name, "eu-west");
    info.manifests = info.frameworks.clone();
    let join = Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] };
    world.apply(join).unwrap();
}

/// Submits a workload, plans, and returns its nodes.
pub fn place(world: &mut OneCluster, name: &str, spec: WorkloadSpec) -> Vec<String> {
    world.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
    let plan = world.plan();
    let groups = plan.bindings.iter().filter(|binding| binding.key == key(name)).flat_map(|binding| &binding.placement);
    groups.flat_map(|group| &group.nodes).map(|share| share.node.to_string()).collect()
}

pub fn why(world: &OneCluster, name: &str) -> String {
    let why = explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(world.now_ms), &key(name)).unwrap();
    let clusters = why.waiting.iter().flat_map(|waiting| &waiting.candidates).map(ToString::to_string);
    clusters.chain(why.cures).collect::<Vec<_>>().join("\n")
}

fn nodes_of_gpus(count: u32, models: &[&str]) -> WorkloadSpec {
    batch(vec![group("w", count, 1, 1, 8, models)])
}

fn job(name: &str, count: u32, limits: Value, selector: Value) -> WorkloadSpec {
    let pod =
        json!({"nodeSelector": selector, "containers": [{"name": "c", "image": "i", "resources": {"limits": limits}}]});
    let spec = json!({"completions": count, "parallelism": count, "template": {"spec": pod}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
    WorkloadSpec { manifest: Some(NativeManifest::new(&job)), ..WorkloadSpec::default() }
}

fn with_efa(name: &str, count: u32) -> WorkloadSpec {
    job(name, count, json!({"nvidia.com/gpu": 8, EFA: 4}), json!({}))
}

#[test]
fn a_gang_spans_zones_only_if_none_holds_it() {
    let mut world = world(vec![h100(&["a-1", "b-1", "b-2", "c-1"])]);
    assert_eq!(place(&mut world, "first", nodes_of_gpus(2, &[])), ["b-1", "b-2"]);
    assert_eq!(place(&mut world, "second", nodes_of_gpus(2, &[])), ["a-1", "c-1"]);
}

#[test]
fn a_cluster_with_one_large_zone_wins() {
    let mut world = world(vec![h100(&["a-1", "b-1"]), h100(&["c-1", "c-2"])]);
    assert_eq!(place(&mut world, "gang", nodes_of_gpus(2, &[])), ["c-1", "c-2"]);
}

#[test]
fn workers_share_a_zone_without_their_head() {
    let mut nodes = h100(&["a-1", "b-1", "b-2"]);
    nodes.push(machine("c-cpu", None, "amd64"));
    let spec = ray(64_000, vec![group("w", 2, 1, 1, 8, &[])]);
    let placed = place(&mut world(vec![nodes]), "ray", spec);
    assert_eq!(placed, ["c-cpu", "b-1", "b-2"]);
}

#[test]
fn efa_gang_awaits_and_reserves_one_zone() {
    let mut world = world(vec![h100(&["a-1", "b-1", "b-2"])]);
    let mut holder = nodes_of_gpus(1, &[]);
    holder.placement.zones.require = vec!["b".parse().unwrap()];
    place(&mut world, "holder", holder);
    assert_eq!(place(&mut world, "efa", with_efa("efa", 2)), [""; 0]);
    assert!(why(&world, "efa").contains("EFA does not cross zones (1 of them)"), "{}", why(&world, "efa"));
    let reserved = world.memory.reserved().flat_map(|(_, (_, nodes))| nodes).map(|node| node.as_str());
    assert_eq!(BTreeSet::from_iter(reserved), ["b-1", "b-2"].into());
    world.report("holder", AttemptState::Succeeded);
    assert_eq!(world.plan().bindings[0].placement[0].nodes.len(), 2);
}

#[test]
fn an_efa_gang_larger_than_every_zone_is_warned() {
    let world = world(vec![h100(&["a-1", "b-1", "b-2"])]);
    let warning = warnings(&world.state, &world.fleet.capacity, &with_efa("efa", 3)).join("");
    assert!(warning.contains("needs 3 members in b; even empty, it fits only 2"), "{warning}");
}

#[test]
fn an_elastic_gang_grows_in_its_zone_and_architecture() {
    let mut nodes = h100(&["a-1", "b-1", "b-2", "b-3"]);
    nodes.insert(0, machine("b-arm", Some("H100"), "arm64"));
    let mut world = world(vec![nodes]);
    assert_eq!(place(&mut world, "ray", ray(1, vec![elastic(group("w", 2, 1, 1, 8, &[]), 1)]))[1..], ["b-1", "b-2"]);
    world.report("ray", AttemptState::Running);
    assert_eq!(world.plan().growths[0].members[0].nodes[0].node.as_str(), "b-3");
}

#[test]
fn a_job_waits_for_amd64_beside_free_arm_nodes() {
    let mut world = world(vec![h100(&["a-1"]), vec![machine("a-arm", Some("GH200"), "arm64")]]);
    assert_eq!(place(&mut world, "first", nodes_of_gpus(1, &[])), ["a-1"]);
    assert_eq!(place(&mut world, "second", nodes_of_gpus(1, &[])), [""; 0]);
    assert!(why(&world, "second").contains("does not select kubernetes.io/arch=arm64"), "{}", why(&world, "second"));
    assert_eq!(place(&mut world, "named", nodes_of_gpus(1, &["H100", "GH200"])), ["a-arm"]);
    assert_eq!(
        place(&mut world, "selecting", job("selecting", 1, json!({"cpu": 1}), json!({ARCH: "arm64"}))),
        ["a-arm"]
    );
}

#[test]
fn job_uses_arm_if_no_amd64_node_fits() {
    let fleet = || world(vec![vec![machine("a-cpu", None, "amd64")], vec![machine("a-arm", Some("GH200"), "arm64")]]);
    assert_eq!(place(&mut fleet(), "gpu", nodes_of_gpus(1, &[])), ["a-arm"]);
    let mut spec = batch(vec![group("w", 1, 1, 1, 0, &[])]);
    assert_eq!(place(&mut fleet(), "cpu", spec.clone()), ["a-cpu"]);
    spec.placement.clusters.avoid = vec!["eu-1".parse().unwrap()];
    assert_eq!(place(&mut fleet(), "elsewhere", spec), ["a-arm"]);
}

#[test]
fn job_awaits_first_frame_of_other_clusters() {
    let mut world = world(vec![vec![machine("a-arm", Some("GH200"), "arm64")]]);
    join(&mut world, "eu-2");
    assert_eq!(place(&mut world, "job", nodes_of_gpus(1, &[])), [""; 0]);
}

#[test]
fn a_head_follows_its_arm_workers() {
    let nodes = vec![machine("a-cpu", None, "amd64"), machine("a-arm", Some("GB200"), "arm64")];
    let spec = ray(1_000, vec![group("w", 1, 1, 1, 8, &["GB200"])]);
    assert_eq!(place(&mut world(vec![nodes]), "ray", spec), ["a-arm", "a-arm"]);
}

proptest! {
    #[test]
    fn gangs_get_one_zone_whenever_one_holds_them(
        zones in prop::collection::vec(0..4u8, 1..14),
        gangs in prop::collection::vec((1..5u32, any::<bool>()), 1..7),
    ) {
        let names: Vec<String> = (0..).zip(&zones).map(|(number, zone)| format!("z{zone}-{number}")).collect();
        let mut world = world(vec![names.iter().map(|name| machine(name, Some("H100"), "amd64")).collect()]);
        let mut free: BTreeSet<String> = names.into_iter().collect();
        for (number, (count, efa)) in gangs.into_iter().enumerate() {
            let name = format!("g{number}");
            let in_zone = |zone: u8| free.iter().filter(|node| node.starts_with(&format!("z{zone}"))).count();
            let one_holds = (0..4).any(|zone| in_zone(zone) >= count as usize);
            let placed = place(&mut world, &name, if efa { with_efa(&name, count) } else { nodes_of_gpus(count, &[]) });
            prop_assert_eq!(!placed.is_empty(), one_holds || (!efa && free.len() >= count as usize));
            if placed.is_empty() {
                break;
            }
            prop_assert_eq!(placed.iter().all(|node| node[..2] == placed[0][..2]), one_holds);
            free.retain(|node| !placed.contains(node));
        }
    }
}
