//! What happens between a request and its end.

use engine::ahead::forecast;
use engine::commands::{Scale, ScaleStep};
use engine::state::FIRST_PAUSE_MS;
use protocol::autoscaling::FailedOrder;

use super::*;

/// Returns a fleet in which five of the eight nodes of the gang `job` have arrived.
fn five_of_eight() -> World {
    let mut world = World::of_two_clusters();
    world.submit("job", (8, 8));
    world.plan();
    world.deliver("east", "gpu", 5);
    world.plan();
    world
}

#[test]
fn gang_starts_once_all_nodes_have_arrived() {
    let mut world = five_of_eight();
    assert_eq!((world.ordered(), world.counts()), (vec!["east/gpu 8".into()], [5, 5, 3, 8]));
    world.assert_why("job", "5 of 8 have arrived");
    world.deliver("east", "gpu", 3);
    world.plan();
    assert_eq!(world.cluster_of("job"), Some("east"));
    assert!(world.state.scale_ups.open.is_empty());
}

#[test]
fn arrived_nodes_are_kept_from_others() {
    let mut world = five_of_eight();
    world.submit_with("urgent", (1, 8), |spec| spec.priority = 9);
    world.plan();
    assert_eq!((world.cluster_of("urgent"), world.ordered()), (None, vec!["east/gpu 9".into()]));
    world.deliver("east", "gpu", 3);
    world.plan();
    assert_eq!((world.cluster_of("job"), world.cluster_of("urgent")), (Some("east"), None));
}

#[test]
fn node_is_kept_before_its_gpus_appear() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30)]);
    world.submit("job", (1, 8));
    world.plan();
    let node = world.deliver("east", "gpu", 1);
    (node.sku, node.total.gpu_milli, node.free.gpu_milli) = (None, 0, 0);
    world.submit("cpu", (1, 0));
    world.plan();
    assert_eq!((world.cluster_of("cpu"), world.ordered()), (None, vec!["east/gpu 1".into()]));
    world.assert_why("job", "0 of 1 have arrived (1 more without GPUs");
}

#[test]
fn short_delivery_moves_on_to_the_next_cluster() {
    let mut world = five_of_eight();
    world.plan_after(5 * MINUTE);
    assert_eq!(world.ordered(), ["east/gpu 8"]);
    world.plan_after(MINUTE);
    assert_eq!(world.ordered(), ["west/gpu 8"]);
    world.deliver("west", "gpu", 8);
    world.plan();
    assert_eq!((world.cluster_of("job"), world.state.workloads[&key("job")].attempts.len()), (Some("west"), 1));
}

#[test]
fn failing_group_is_paused_longer_each_time() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30)]);
    world.submit("job", (2, 8));
    world.plan();
    for pause_ms in [FIRST_PAUSE_MS, 2 * FIRST_PAUSE_MS] {
        world.plan_after(6 * MINUTE);
        world.assert_why("job", "only 0 of 2 nodes arrived within 6m");
        world.plan_after(pause_ms - 1_000);
        assert_eq!(world.ordered(), NOTHING);
        world.plan();
        assert_eq!(world.ordered(), ["east/gpu 2"]);
    }
}

#[test]
fn reported_failure_ends_only_the_current_order() {
    let mut world = five_of_eight();
    let order = world.state.node_orders(&cluster("east")).remove(0);
    let group = order.demands[0].group.clone();
    let failed = FailedOrder { workload: order.workload, deadline: order.deadline, group, reason: "no stock".into() };
    assert!(world.state.fail_order(&cluster("west"), &failed).is_none());
    assert!(world.state.fail_order(&cluster("east"), &FailedOrder { deadline: UnixMs(1), ..failed.clone() }).is_none());
    world.apply(world.state.fail_order(&cluster("east"), &failed).unwrap()).unwrap();
    world.plan();
    assert_eq!(world.ordered(), ["west/gpu 8"]);
}

#[test]
fn new_leader_continues_the_same_request() {
    let mut world = five_of_eight();
    let before = world.state.scale_ups.clone();
    world.apply(Command::BeginTerm { term: Term(2) }).unwrap();
    world.memory = PlannerMemory::default();
    world.plan();
    assert_eq!(world.state.scale_ups, before);
    let elsewhere = engine::state::ScaleUp { cluster: cluster("west"), ..(*before.open[&uid("job")]).clone() };
    for (term, step) in [(1, ScaleStep::Close), (2, ScaleStep::Open(elsewhere))] {
        assert!(world.apply(Command::Scale(Box::new(Scale { term: Term(term), uid: uid("job"), step }))).is_err());
    }
}

#[test]
fn lost_cluster_keeps_its_request_until_the_deadline() {
    let mut world = five_of_eight();
    world.apply(Command::LoseCluster { cluster: cluster("east") }).unwrap();
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 8"]);
    world.plan_after(6 * MINUTE);
    assert_eq!(world.ordered(), ["west/gpu 8"]);
}

#[test]
fn unknown_capacity_delays_growth_briefly() {
    let mut world = World::of_two_clusters();
    world.fleet.capacity.clusters.remove(&cluster("east"));
    world.submit("job", (1, 8));
    world.plan();
    assert_eq!(world.ordered(), NOTHING);
    world.plan_after(30_000);
    assert_eq!(world.ordered(), ["west/gpu 1"]);
}

#[test]
fn cancelled_or_started_gang_releases_its_nodes() {
    let mut cancelled = five_of_eight();
    cancelled.apply(Command::Cancel { key: key("job") }).unwrap();
    let mut started = five_of_eight();
    started.deliver("west", "gpu", 8);
    for mut world in [cancelled, started] {
        world.plan();
        assert!(world.state.scale_ups.open.is_empty() && world.state.scale_ups.pauses.is_empty());
    }
}

#[test]
fn request_grows_if_shared_capacity_is_taken() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30)]);
    world.deliver("east", "gpu", 1);
    world.submit("resident", (1, 4));
    world.plan();
    world.submit("job", (3, 4));
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 1"]);
    world.submit_with("intruder", (1, 4), |spec| spec.priority = 9);
    world.plan();
    assert_eq!((world.cluster_of("intruder"), world.ordered()), (Some("east"), vec!["east/gpu 2".into()]));
    world.report("intruder", AttemptState::Succeeded);
    world.deliver("east", "gpu", 1);
    world.plan();
    assert_eq!(world.cluster_of("job"), Some("east"));
}

#[test]
fn wrong_nodes_are_not_bought_again_and_again() {
    let mut world = World::new();
    world.join("east", vec![node_group("gpu", 8, 30)]);
    world.submit_with("job", (1, 8), |spec| *spec = batch(vec![group("w", 1, 1, 1, 8, &["H100"])]));
    world.plan();
    world.deliver("east", "gpu", 1).sku = Some(Sku::parse("L4").unwrap());
    world.plan();
    assert_eq!(world.ordered(), ["east/gpu 1"]);
    world.plan_after(6 * MINUTE);
    world.assert_why("job", "compare them with the fleet file");
}

#[test]
fn only_repeated_failures_buy_other_nodes() {
    let mut world = World::of_two_clusters();
    world.deliver("east", "gpu", 2);
    world.submit("other", (1, 8));
    world.submit("job", (1, 8));
    for (place, expected) in [(Some("east"), vec![]), (None, vec!["east/gpu 2"])] {
        world.plan_after(MINUTE);
        let class = protocol::errors::FailureClass::Infrastructure;
        world.report("job", AttemptState::Failed { class, message: "lost".into(), exit_code: None });
        world.plan_after(50_000);
        assert_eq!(world.cluster_of("job"), place);
        assert_eq!(world.ordered(), expected);
    }
}

#[test]
fn forecast_counts_on_the_boot_time() {
    let mut world = World::of_two_clusters();
    world.submit("job", (8, 8));
    let found = forecast(world.state, world.fleet.capacity, world.memory, UnixMs(0), &key("job")).unwrap();
    assert_eq!((found.at, found.cluster), (Some(UnixMs(2 * MINUTE)), Some(cluster("east"))));
    assert!(found.text.contains("8 new nodes"), "{}", found.text);
}
