//! Holding and releasing workloads.

use engine::commands::{Command, Refusal};
use engine::plan::explain;
use engine::reasons::Explanation;
use engine::state::Workload;
use engine::{Level, Phase, State};
use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptState, Order, StopCause};
use protocol::errors::FailureClass;
use protocol::ids::UnixMs;
use protocol::workload::Preemptible;

use crate::support::one_cluster::OneCluster;
use crate::support::{cluster, key, script, uid};

/// Returns two nodes of 8 GPUs, and a pool `p` that reserves them.
pub fn world() -> OneCluster {
    with_pool("gpu=16/-/1")
}

fn with_pool(pool: &str) -> OneCluster {
    let mut world = OneCluster::new(2, 8, &[("p", pool)], 0);
    world.state.level = Level::LATEST;
    world
}

pub fn set_hold(world: &mut OneCluster, name: &str, hold: bool) -> Result<(), Refusal> {
    world.apply(Command::SetHold { key: key(name), uid: uid(name), hold }).map(drop)
}

pub fn workload<'w>(world: &'w OneCluster, name: &str) -> &'w Workload {
    &world.state.workloads[&key(name)]
}

pub fn why(world: &OneCluster, name: &str) -> Explanation {
    explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(world.now_ms), &key(name)).unwrap()
}

pub fn failure() -> AttemptState {
    AttemptState::Failed { class: FailureClass::User, message: "it failed".into(), exit_code: Some(143) }
}

/// Plans at this second, and returns the bound workloads. A snapshot must then result in the same state and indices.
pub fn plan_at(world: &mut OneCluster, second: u64) -> Vec<String> {
    world.now_ms = second * 1_000;
    let plan = world.plan();
    assert_eq!(decode_record::<State>(&encode_record(&world.state).unwrap()).unwrap(), world.state);
    plan.bindings.iter().map(|binding| binding.key.name.to_string()).collect()
}

/// Returns the causes of the stops that the agent gets.
pub fn stops(world: &OneCluster) -> Vec<StopCause> {
    let orders = world.state.outstanding(&cluster("eu-1")).into_iter();
    orders.filter_map(|(_, order)| if let Order::Stop(stop) = order { Some(stop.cause) } else { None }).collect()
}

fn submit(world: &mut OneCluster, name: &str, nodes: u32, priority: i32, preemptible: Preemptible) {
    world.submit(name, (nodes, 8), |spec| {
        spec.pool = Some(script::pool("p").into());
        spec.priority = priority;
        spec.preemptible = preemptible;
    });
}

#[test]
fn held_workload_requests_nothing_and_keeps_its_position() {
    let mut world = world();
    world.submit("a", (2, 8), |spec| spec.hold = true);
    assert!(plan_at(&mut world, 0).is_empty());
    assert!(world.state.usage(&script::pool("default")).unwrap().pending.is_empty());
    assert_eq!(why(&world, "a").cures, ["release it: `tidewater release a`"]);
    assert_eq!(world.forecast("a").text, "it is on hold");
    world.submit("b", (2, 8), |_| {});
    set_hold(&mut world, "a", false).unwrap();
    assert_eq!(plan_at(&mut world, 1), ["a"]);
}

#[test]
fn hold_stops_attempt_without_using_a_retry() {
    let mut world = world();
    submit(&mut world, "a", 1, 0, Preemptible::No);
    plan_at(&mut world, 0);
    set_hold(&mut world, "a", true).unwrap();
    let held = workload(&world, "a").clone();
    set_hold(&mut world, "a", true).unwrap();
    assert_eq!(*workload(&world, "a"), held);
    assert_eq!(stops(&world), [StopCause::Preempted]);
    world.report("a", failure());
    assert!(plan_at(&mut world, 60).is_empty());
    assert_eq!(why(&world, "a").summary, "it was put on hold 1m ago");
    set_hold(&mut world, "a", false).unwrap();
    assert_eq!(plan_at(&mut world, 60), ["a"]);
    assert_eq!(workload(&world, "a").user_failures, 0);
}

#[test]
fn released_workload_waits_for_its_attempt_in_a_lost_cluster() {
    let mut world = world();
    world.submit("a", (1, 8), |_| {});
    plan_at(&mut world, 0);
    world.apply(Command::LoseCluster { cluster: cluster("eu-1") }).unwrap();
    set_hold(&mut world, "a", true).unwrap();
    set_hold(&mut world, "a", false).unwrap();
    assert_eq!(workload(&world, "a").phase, Phase::Draining);
    world.report("a", AttemptState::Succeeded);
    assert_eq!(workload(&world, "a").phase, Phase::Succeeded);
    assert!(matches!(set_hold(&mut world, "a", true), Err(Refusal::Invalid(_))));
}

#[test]
fn hold_rejects_a_binding_in_flight() {
    let mut world = world();
    world.submit("a", (1, 8), |_| {});
    let binding = world.preview_plan().bindings.remove(0);
    set_hold(&mut world, "a", true).unwrap();
    assert!(world.apply(Command::Bind(binding.into())).unwrap_err().to_string().contains("on hold"));
}

#[test]
fn hold_gives_up_a_reservation() {
    let mut world = world();
    submit(&mut world, "running", 1, 0, Preemptible::Yes);
    plan_at(&mut world, 0);
    submit(&mut world, "big", 2, 0, Preemptible::Yes);
    submit(&mut world, "small", 1, 0, Preemptible::No);
    assert!(plan_at(&mut world, 0).is_empty());
    set_hold(&mut world, "big", true).unwrap();
    assert_eq!(plan_at(&mut world, 0), ["small"]);
}

#[test]
fn hold_gives_up_a_claim_and_its_preemption() {
    let mut world = with_pool("within gpu=16/-/1");
    submit(&mut world, "victim", 1, 0, Preemptible::Yes);
    plan_at(&mut world, 0);
    world.report("victim", AttemptState::Running);
    submit(&mut world, "big", 2, 9, Preemptible::Yes);
    let preempt = Command::Preempt((0..3).find_map(|_| world.plan().preemptions.pop()).unwrap().into());
    let mut overtaken = world.clone();
    set_hold(&mut overtaken, "big", true).unwrap();
    assert!(overtaken.apply(preempt.clone()).unwrap_err().to_string().contains("on hold"));

    world.apply(preempt).unwrap();
    submit(&mut world, "small", 1, 0, Preemptible::No);
    assert!(plan_at(&mut world, 0).is_empty());
    set_hold(&mut world, "big", true).unwrap();
    assert_eq!(plan_at(&mut world, 0), ["small"]);
}
