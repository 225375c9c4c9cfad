//! A job's activity is that of its own GPUs: for victims, for `idleTimeout` and in the summaries of pools.

use engine::capacity::ClusterCapacity;
use protocol::capacity::NodeState;
use protocol::ids::{AttemptId, AttemptNumber, CommandNumber, UnixMs};
use protocol::pool::Resource;
use protocol::resources::Span;

use crate::support::one_cluster::OneCluster;
use crate::support::{cluster, script, uid};

/// Returns two nodes on which these jobs of pool b have run for ten minutes. Each has a shape and a priority.
fn running(jobs: &[(&str, (u32, u64), i32)]) -> OneCluster {
    let mut world = OneCluster::new(2, 8, &[("a", "gpu=8/-/1"), ("b", "gpu=0/-/1")], 0);
    for &(name, shape, priority) in jobs {
        world.submit(name, shape, |spec| {
            spec.pool = Some(script::pool("b").into());
            spec.priority = priority;
            spec.idle_timeout = Some(Span(60_000));
        });
        world.plan();
        world.report(name, script::state_of("running"));
    }
    world.now_ms = 600_000;
    world.plan();
    world
}

fn frame(world: &mut OneCluster) -> &mut ClusterCapacity {
    world.fleet.capacity.clusters.get_mut(&cluster("eu-1")).unwrap()
}

/// Sets the total activity of a node's GPUs, and its idle jobs. Agents of 0.2.0 list none.
fn measure(world: &mut OneCluster, row: usize, sum: u32, idle: Option<&[&str]>) {
    let id = |name: &&str| AttemptId { workload: uid(name), number: AttemptNumber(1) };
    let node = &mut frame(world).nodes[row];
    node.activity_percent = u8::try_from(sum / 8).ok();
    node.held_activity = Some(sum);
    node.idle_attempts = idle.map(|names| names.iter().map(id).collect());
}

fn victims(mut world: OneCluster, gpus: u64) -> Vec<String> {
    world.submit("owner", (1, gpus), |spec| spec.pool = Some(script::pool("a").into()));
    let plan = world.plan();
    plan.preemptions.iter().flat_map(|p| &p.victims).map(|victim| victim.key.name.to_string()).collect()
}

fn timed_out(mut world: OneCluster) -> Vec<String> {
    assert!(world.plan_before_next_frame().idle.is_empty());
    world.now_ms += 60_000;
    world.plan_before_next_frame().idle.iter().map(|end| end.key.name.to_string()).collect()
}

fn idle_gpus(world: &OneCluster) -> u64 {
    let pools = engine::plan::pools(&world.state, &world.fleet.capacity, UnixMs(world.now_ms));
    pools[&script::pool("b")].idle.of(&Resource::Gpu) / 1000
}

#[test]
fn job_with_one_busy_gpu_outlasts_lower_priority() {
    for (gpus, idle) in [(1, Some(&[][..])), (1, None), (8, Some(&[][..]))] {
        let mut world = running(&[("high", (1, gpus), 5), ("low", (1, 8), 0)]);
        measure(&mut world, 0, 35, idle);
        measure(&mut world, 1, 720, idle);
        assert_eq!(idle_gpus(&world), 0);
        assert!(timed_out(world.clone()).is_empty());
        assert_eq!(victims(world, 8), ["low"], "{gpus} GPUs, {idle:?}");
    }
}

#[test]
fn idle_job_beside_busy_one_is_preempted_first() {
    let mut world = running(&[("idle", (1, 4), 5), ("busy", (1, 4), 0), ("other", (1, 8), 0)]);
    measure(&mut world, 0, 360, Some(&["idle"]));
    assert_eq!(victims(world, 4), ["idle"]);
}

#[test]
fn only_idle_job_of_shared_node_times_out() {
    let mut world = running(&[("idle", (1, 3), 0), ("busy", (1, 1), 0)]);
    measure(&mut world, 0, 90, Some(&["idle"]));
    assert_eq!(idle_gpus(&world), 3);
    assert_eq!(timed_out(world), ["idle"]);
}

#[test]
fn gang_times_out_only_if_idle_on_all_nodes() {
    let mut world = running(&[("gang", (2, 8), 0)]);
    measure(&mut world, 0, 0, Some(&["gang"]));
    assert_eq!(idle_gpus(&world), 8);
    assert!(timed_out(world.clone()).is_empty());
    measure(&mut world, 1, 0, Some(&["gang"]));
    assert_eq!(timed_out(world), ["gang"]);
}

#[test]
fn unknown_activity_is_never_idle() {
    let doubts: [fn(&mut ClusterCapacity); 5] = [
        |frame| frame.fresh = false,
        |frame| frame.watermark = CommandNumber(0),
        |frame| frame.nodes[0].state = NodeState::Stale,
        |frame| frame.nodes[0].idle_attempts = Some([].into()),
        |frame| {
            frame.nodes[0].idle_attempts = Some([AttemptId { workload: uid("job"), number: AttemptNumber(2) }].into());
        },
    ];
    for (index, doubt) in doubts.into_iter().enumerate() {
        let mut world = running(&[("job", (1, 1), 0)]);
        measure(&mut world, 0, 0, Some(&["job"]));
        assert_eq!(idle_gpus(&world), 1);
        doubt(frame(&mut world));
        assert_eq!(idle_gpus(&world), 0, "{index}");
        assert!(timed_out(world).is_empty(), "{index}");
    }
}
