//! Which nodes are requested.

use engine::plan::warnings;
use protocol::ids::{NodeName, Region};
use protocol::workload::Spot;

use super::*;
use crate::support::ray;

#[test]
fn free_nodes_anywhere_come_before_growth() {
    let mut world = World::of_two_clusters();
    world.deliver("west", "gpu", 2);
    world.submit("first", (2, 8));
    world.submit("second", (2, 8));
    world.plan();
    assert_eq!((world.cluster_of("first"), world.ordered()), (Some("west"), vec!["east/gpu 2".into()]));
}

#[test]
fn cheapest_growth_counts_whole_gangs() {
    for (gang, expected) in [((1, 1), "east/small 1"), ((8, 1), "east/big 1"), ((1, 2), "east/big 1")] {
        let mut world = World::new();
        world.join("east", vec![node_group("small", 1, 5), node_group("big", 8, 30)]);
        world.submit("job", gang);
        world.plan();
        assert_eq!(world.ordered(), [expected], "{gang:?}");
    }
}

#[test]
fn existing_nodes_make_a_dearer_cluster_cheaper() {
    let mut world = World::of_two_clusters();
    world.deliver("west", "gpu", 6);
    world.submit("job", (8, 8));
    world.plan();
    assert_eq!(world.ordered(), ["west/gpu 8"]);
    world.assert_why("job", "6 of 8 have arrived");
}

#[test]
fn small_jobs_share_new_nodes() {
    let mut world = World::of_two_clusters();
    let names: Vec<String> = (0..20).map(|number| format!("j{number}")).collect();
    names.iter().for_each(|name| world.submit(name, (1, 1)));
    for _ in 0..3 {
        world.plan();
        assert_eq!(world.ordered(), ["east/gpu 3"]);
    }
    world.assert_why("j1", "it fits on nodes that are on their way to east");
    for missing in [2, 1, 0] {
        world.deliver("east", "gpu", 1);
        world.plan();
        assert_eq!(world.counts()[2], missing);
    }
    assert!(names.iter().all(|name| world.cluster_of(name) == Some("east")));
}

#[test]
fn head_gets_a_cpu_node_beside_full_workers() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30), node_group("cpu", 0, 1)]);
    world.submit_with("job", (1, 1), |spec| *spec = ray(4_000, vec![group("w", 2, 64, 1, 8, &[])]));
    world.plan();
    assert_eq!(world.ordered(), ["east/cpu 1", "east/gpu 2"]);
}

#[test]
fn cpu_jobs_never_buy_gpu_nodes() {
    let mut world = World::of_two_clusters();
    world.submit("job", (1, 0));
    world.plan();
    assert_eq!(world.ordered(), NOTHING);
    world.assert_why("job", "no node group could add nodes that suit it");
}

#[test]
fn refusal_of_spot_covers_new_and_existing_nodes() {
    let mut world = World::new();
    world.join("east", vec![spot(node_group("spot", 8, 10)), node_group("firm", 8, 30)]);
    world.deliver("east", "spot", 1);
    world.submit_with("careful", (1, 8), |spec| spec.placement.spot = Spot::Never);
    world.submit("thrifty", (3, 8));
    world.plan();
    assert_eq!(world.ordered(), ["east/firm 1", "east/spot 3"]);
}

#[test]
fn growth_keeps_to_permitted_regions() {
    let mut world = World::of_two_clusters();
    world.submit_with("job", (1, 8), |spec| spec.placement.regions.require = vec![Region::new("west").unwrap()]);
    world.plan();
    assert_eq!(world.ordered(), ["west/gpu 1"]);
}

#[test]
fn reservation_that_beats_the_boot_buys_nothing() {
    for (runs_ms, expected) in [(MINUTE, vec![]), (10 * MINUTE, vec!["east/gpu 1"])] {
        let mut world = World::of_two_clusters();
        world.deliver("east", "gpu", 1);
        world.submit_with("running", (1, 8), |spec| spec.expected_duration = Some(Span(runs_ms)));
        world.plan();
        world.submit("next", (1, 8));
        world.plan();
        assert_eq!(world.ordered(), expected);
    }
}

#[test]
fn cordoned_vacant_node_gets_its_own_placeholder() {
    let mut world = World::of_two_clusters();
    world.deliver("east", "gpu", 1);
    let to = engine::commands::Cordoning::Cordon { reason: None };
    world.apply(Command::CordonNode { cluster: cluster("east"), node: NodeName::new("n0").unwrap(), to }).unwrap();
    world.submit("job", (2, 8));
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 3"]);
    world.deliver("east", "gpu", 2);
    world.plan();
    assert_eq!(world.cluster_of("job"), Some("east"));
}

#[test]
fn only_gangs_beyond_all_maximums_are_impossible() {
    let mut world = World::of_two_clusters();
    let warned = |count| warnings(&world.state, &world.fleet.capacity, &batch(vec![group("w", count, 1, 1, 8, &[])]));
    assert_eq!((warned(16).len(), warned(17).len()), (0, 1));
    world.submit("fits", (16, 8));
    world.submit("huge", (17, 8));
    let plan = plan_on(&world.state, &world.fleet.capacity, &world.memory, UnixMs(0), 100);
    use engine::reasons::WaitCause::{Impossible, NoRoom};
    assert_eq!(["fits", "huge"].map(|name| plan.waiting[&uid(name)].cause.clone()), [NoRoom, Impossible]);
    world.assert_why("huge", "group east/gpu can't add 17 nodes: it has or awaits 0 of at most 16 nodes");
}

#[test]
fn spot_nodes_of_a_mixed_pool_get_no_placeholders() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30)]);
    for _ in 0..2 {
        let traits = world.deliver("east", "gpu", 1).traits.as_mut().unwrap();
        Arc::make_mut(traits).labels.insert("karpenter.sh/capacity-type".into(), "spot".into());
    }
    world.submit_with("job", (2, 8), |spec| spec.placement.spot = Spot::Never);
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 2"]);
}
