//! GPU models that only workloads which name them may use.

use engine::Level;
use engine::commands::Command;
use engine::plan::{explain, warnings};
use protocol::control::ClusterInfo;
use protocol::ids::{CommandNumber, Incarnation, UnixMs};
use protocol::sku::Sku;

use crate::support::one_cluster::OneCluster;
use crate::support::{info, key, node, resources, script};

#[test]
fn model_is_kept_from_jobs_that_name_none() {
    let mut world = OneCluster::new(1, 8, &[], 0);
    world.apply(Command::RaiseLevel { to: Level::LATEST }).unwrap();
    let info = ClusterInfo { named_only: [Sku::from_driver("H100")].into(), ..info("eu-1", "eu-west") };
    let last_command = CommandNumber(0);
    world.apply(Command::Join { info, incarnation: Incarnation(1), last_command, attempts: vec![] }).unwrap();
    world.submit("any", (1, 1), |spec| spec.batch.as_mut().unwrap().groups[0].gpu.clear());
    world.submit("named", (1, 1), |_| {});
    let bound = Vec::from_iter(world.plan().bindings.into_iter().map(|binding| binding.key));
    assert_eq!(bound, [key("named")]);

    let reason = "only workloads that name H100 may use such GPUs";
    let why = explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(0), &key("any")).unwrap();
    assert!(why.summary.ends_with(reason), "{}", why.summary);
    let warnings = warnings(&world.state, &world.fleet.capacity, &world.state.workloads[&key("any")].spec);
    assert_eq!(warnings.last().unwrap(), reason);
}

/// Returns a node of H100, and one of B200, which only workloads that name it may use.
fn with_named_only_node(pools: &[(&str, &str)]) -> OneCluster {
    let mut world = OneCluster::new(0, 8, pools, 0);
    world.apply(Command::RaiseLevel { to: Level::LATEST }).unwrap();
    let nodes = [("n0", "H100"), ("n1", "B200")].map(|(name, model)| node(name, Some(model), resources(64, 512, 8)));
    world.fleet.set("eu-1", nodes.into());
    let info = ClusterInfo { named_only: [Sku::from_driver("B200")].into(), ..info("eu-1", "eu-west") };
    let last_command = CommandNumber(0);
    world.apply(Command::Join { info, incarnation: Incarnation(1), last_command, attempts: vec![] }).unwrap();
    world
}

#[test]
fn static_reservation_of_the_model_leaves_others_whole() {
    let mut world = with_named_only_node(&[("a", "gpu=8"), ("b", "gpu/B200=8/-/1/static"), ("c", "")]);
    world.submit("borrower", (1, 8), |spec| spec.pool = Some(script::pool("c").into()));
    assert_eq!(world.plan().bindings.len(), 1);
    world.submit("owner", (1, 8), |spec| spec.pool = Some(script::pool("a").into()));
    assert_eq!(world.plan().preemptions.len(), 1);
}

#[test]
fn unwanted_model_is_not_divided() {
    let mut world = with_named_only_node(&[("a", ""), ("b", "")]);
    for pool in ["a", "b"] {
        for number in 0..2 {
            world.submit(&format!("{pool}{number}"), (1, 4), |spec| spec.pool = Some(script::pool(pool).into()));
        }
        assert_eq!(world.plan().preemptions.len(), usize::from(pool == "b"));
    }
}
