//! Jobs without GPUs beside nodes that are tainted for GPUs.

use std::sync::Arc;

use engine::capacity::NodeCapacity;
use engine::plan::warnings;
use protocol::control::AttemptState;
use protocol::kubernetes::{GPU, Taint};
use protocol::workload::{NativeManifest, WorkloadSpec};
use serde_json::{Value, json};

use crate::clouds::{join, machine, place, why, world};
use crate::support::{batch, elastic, group, ray};

fn cpu_node() -> NodeCapacity {
    machine("a-cpu", None, "amd64")
}

fn gpu_node() -> NodeCapacity {
    let mut node = machine("a-gpu", Some("H100"), "amd64");
    let taint = Taint { key: GPU.into(), value: "present".into(), effect: "NoSchedule".into() };
    Arc::make_mut(node.traits.as_mut().unwrap()).gpu_taints.push(taint);
    node
}

/// Returns a job whose members each take all cores of a node.
fn cpu_job(members: u32) -> WorkloadSpec {
    batch(vec![group("w", members, 64, 1, 0, &[])])
}

fn tolerating(name: &str, toleration: Value) -> WorkloadSpec {
    let containers = json!([{"name": "c", "image": "i", "resources": {"limits": {"cpu": 1}}}]);
    let spec = json!({"template": {"spec": {"tolerations": [toleration], "containers": containers}}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
    WorkloadSpec { manifest: Some(NativeManifest::new(&job)), ..WorkloadSpec::default() }
}

#[test]
fn cpu_job_waits_beside_free_gpu_nodes() {
    for clusters in [vec![vec![gpu_node(), cpu_node()]], vec![vec![cpu_node()], vec![gpu_node()]]] {
        let mut world = world(clusters);
        assert_eq!(place(&mut world, "first", cpu_job(1)), ["a-cpu"]);
        assert_eq!(place(&mut world, "second", cpu_job(1)), [""; 0]);
        let why = why(&world, "second");
        assert!(why.contains("kept for GPU jobs by the taint nvidia.com/gpu=present:NoSchedule"), "{why}");
        world.report("first", AttemptState::Succeeded);
        assert_eq!(world.plan().bindings[0].placement[0].nodes[0].node.as_str(), "a-cpu");
    }
}

#[test]
fn only_matching_toleration_opens_gpu_nodes() {
    for (toleration, nodes) in [
        (json!({"key": GPU, "operator": "Exists"}), &["a-gpu"][..]),
        (json!({"operator": "Exists"}), &["a-gpu"]),
        (json!({"key": GPU, "value": "other"}), &[]),
    ] {
        let mut world = world(vec![vec![gpu_node(), cpu_node()]]);
        place(&mut world, "filler", cpu_job(1));
        assert_eq!(place(&mut world, "job", tolerating("job", toleration)), nodes);
    }
}

#[test]
fn untainted_gpu_node_takes_cpu_jobs() {
    let mut world = world(vec![vec![gpu_node(), machine("a-open", Some("H100"), "amd64")]]);
    assert_eq!(place(&mut world, "job", cpu_job(1)), ["a-open"]);
}

#[test]
fn gang_too_large_for_other_nodes_gets_gpu_nodes() {
    let mut world = world(vec![vec![gpu_node(), cpu_node()]]);
    assert_eq!(warnings(&world.state, &world.fleet.capacity, &cpu_job(2)), [""; 0]);
    assert_eq!(place(&mut world, "job", cpu_job(2)).len(), 2);
}

#[test]
fn only_permitted_nodes_keep_a_job_waiting() {
    let mut spec = cpu_job(1);
    spec.placement.clusters.avoid = vec!["eu-1".parse().unwrap()];
    let mut world = world(vec![vec![cpu_node()], vec![gpu_node(), machine("a-arm", None, "arm64")]]);
    assert_eq!(place(&mut world, "job", spec), ["a-gpu"]);
}

#[test]
fn cpu_job_awaits_first_frame_of_other_clusters() {
    let mut world = world(vec![vec![gpu_node()]]);
    join(&mut world, "eu-2");
    assert_eq!(place(&mut world, "job", cpu_job(1)), [""; 0]);
}

#[test]
fn head_of_gpu_job_may_use_gpu_nodes() {
    let mut world = world(vec![vec![gpu_node(), cpu_node()]]);
    place(&mut world, "filler", cpu_job(1));
    assert_eq!(place(&mut world, "ray", ray(1_000, vec![group("w", 1, 1, 1, 8, &[])])), ["a-gpu", "a-gpu"]);
}

#[test]
fn cpu_job_grows_on_gpu_nodes_only_without_others() {
    for (nodes, expected) in [(vec![gpu_node(), cpu_node()], "a-cpu"), (vec![gpu_node()], "a-gpu")] {
        let mut world = world(vec![nodes]);
        place(&mut world, "ray", ray(1_000, vec![elastic(group("w", 1, 30, 1, 0, &[]), 3)]));
        world.report("ray", AttemptState::Running);
        let plan = world.plan();
        let added = plan.growths[0].members[0].nodes.iter().map(|share| (share.node.as_str(), share.members));
        assert_eq!(Vec::from_iter(added), [(expected, 1)]);
    }
}
