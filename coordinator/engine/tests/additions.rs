//! Pods to which a cluster's admission adds a sidecar.

use engine::commands::Command;
use engine::level::Level;
use protocol::control::{AttemptReport, AttemptState, GroupPlacement, Order};
use protocol::errors::FailureClass;
use protocol::pool::Resource;
use protocol::resources::Resources;

use crate::support::one_cluster::OneCluster;
use crate::support::*;

const SIDECAR: Resources = Resources { cpu_milli: 100, memory_mib: 20, gpu_milli: 0 };

/// Returns three nodes, and four members that fill one of them exactly.
fn packed(level: Level) -> OneCluster {
    let mut world = OneCluster::new(3, 8, &[], 0);
    world.apply(Command::RaiseLevel { to: level }).unwrap();
    world.submit("gang", (4, 2), |_| {});
    world.plan();
    assert_eq!(members(&world).nodes.len(), 1);
    world
}

fn members(world: &OneCluster) -> &GroupPlacement {
    &world.state.workloads[&key("gang")].live_attempt().unwrap().placement[0]
}

fn report_sidecar(world: &mut OneCluster, revision: u64, state: AttemptState) {
    let additions = [(members(world).group.clone(), SIDECAR)].into();
    let report = world.state.storable_report(AttemptReport { additions, ..report("gang", 1, revision, state) });
    world.apply(Command::Report { cluster: cluster("eu-1"), report }).unwrap();
}

#[test]
fn pool_is_charged_once_for_the_sidecars() {
    for (level, expected) in [(Level(7), 64_000), (Level::LATEST, 64_400)] {
        let mut world = packed(level);
        report_sidecar(&mut world, 1, AttemptState::Accepted);
        report_sidecar(&mut world, 2, AttemptState::Running);
        let pool = &world.state.workloads[&key("gang")].pool;
        assert_eq!(world.state.usage(pool).unwrap().held.of(&Resource::Cpu), expected);
    }
}

#[test]
fn next_attempt_is_planned_with_the_sidecars_and_ordered_without() {
    let mut world = packed(Level::LATEST);
    let requested = members(&world).each;
    let refused = AttemptState::Failed { class: FailureClass::Capacity, message: "no room".into(), exit_code: None };
    report_sidecar(&mut world, 1, refused);
    world.now_ms += 3_600_000;
    world.plan();
    assert_eq!(members(&world).each, requested + SIDECAR);
    assert_eq!(members(&world).nodes.len(), 2);
    let orders = world.state.outstanding(&cluster("eu-1"));
    let [(_, Order::Launch(order))] = &orders[..] else { panic!("{orders:?}") };
    assert_eq!(order.placement[0].each, requested);
}
