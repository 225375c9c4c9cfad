//! Consolidation for a gang that needs whole nodes: all moved workloads start again at once, and so
//! does the gang.

use crate::support::one_cluster::OneCluster;
use crate::support::*;
use engine::Phase;
use engine::commands::{Binding, Command};
use engine::plan::Plan;
use engine::reasons::Decision;
use proptest::prelude::*;
use protocol::control::{AttemptState, GroupPlacement, NodeShare};
use protocol::ids::*;
use protocol::sku::Sku;

const GPUS: u64 = 8;
const HOUR: u64 = 3_600_000;

/// A workload that runs on a certain node.
#[derive(Debug, Clone)]
struct Small {
    node: usize,
    gpus: u64,
    /// It may not be preempted.
    non_preemptible: bool,
    /// The priority of the gang is 1.
    priority: i32,
    pool: &'static str,
}

impl Small {
    fn single(node: usize) -> Self {
        Self { node, gpus: 1, non_preemptible: false, priority: 1, pool: "all" }
    }
}

struct World(OneCluster);

impl World {
    /// Creates two pools that are both entitled to the whole fleet. `order` is the order of their
    /// queues.
    fn new(nodes: usize, smalls: &[Small], order: &str) -> Self {
        let all = format!("{order} gpu={}/-/1", nodes as u64 * GPUS);
        let mut world = Self(OneCluster::new(nodes, GPUS, &[("all", &all), ("more", &all)], 30_000));
        world.0.now_ms = 1_000;
        let mut free = vec![GPUS; nodes];
        for (number, small) in smalls.iter().enumerate() {
            let node = small.node % nodes;
            if free[node] >= small.gpus {
                free[node] -= small.gpus;
                world.start_on(&format!("s{number}"), node, small);
                // So each workload has received more GPU time than the later ones.
                world.0.now_ms += HOUR;
            }
        }
        world
    }

    fn submit_gang(&mut self, count: u32, gpus: u64) {
        self.0.submit("gang", (count, gpus), |spec| (spec.pool, spec.priority) = (Some(script::pool("all").into()), 1));
    }

    /// Submits a workload, and binds it to this node.
    fn start_on(&mut self, name: &str, node: usize, small: &Small) {
        let gpus = small.gpus;
        self.0.submit(name, (1, gpus), |spec| {
            (spec.pool, spec.preemptible) = (Some(script::pool(small.pool).into()), (!small.non_preemptible).into());
            spec.priority = small.priority;
        });
        let share = NodeShare { node: NodeName::new(format!("n{node}")).unwrap(), members: 1 };
        let placement = GroupPlacement {
            group: GroupName::new("w").unwrap(),
            each: resources(gpus * 8, gpus * 64, gpus),
            sku: Some(Sku::from_driver("H100")),
            nodes: vec![share],
        };
        let binding = Binding {
            key: key(name),
            uid: uid(name),
            attempt: AttemptNumber(1),
            term: self.0.state.term,
            cluster: cluster("eu-1"),
            placement: vec![placement],
            decision: Decision::default().into(),
        };
        self.0.apply(Command::Bind(Box::new(binding))).unwrap();
        self.0.report(name, AttemptState::Running);
    }

    /// Makes a plan after this time, in ms.
    fn plan(&mut self, after: u64) -> Plan {
        self.0.now_ms += after;
        let plan = self.0.plan();
        for preemption in &plan.preemptions {
            self.0.preempt(preemption).unwrap();
        }
        plan
    }

    /// Makes the plans after a consolidation. The moved workloads have ended.
    fn restart(&mut self, is_frame_late: bool) {
        if is_frame_late {
            self.0.plan_before_next_frame();
        }
        // Workloads that are ahead of the gang get the rest of its nodes only in the second plan.
        self.plan(200);
        self.plan(200);
    }

    fn phase(&self, name: &str) -> Phase {
        self.0.state.workloads[&key(name)].phase
    }
}

fn small() -> impl Strategy<Value = Small> {
    let pool = prop::bool::weighted(0.7).prop_map(|all| if all { "all" } else { "more" });
    let small = (0..7usize, 1..=4u64, prop::bool::weighted(0.1), 0..=2i32, pool);
    small.prop_map(|(node, gpus, non_preemptible, priority, pool)| Small {
        node,
        gpus,
        non_preemptible,
        priority,
        pool,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn gang_and_moved_workloads_start_immediately(
        nodes in 2..7usize,
        smalls in prop::collection::vec(small(), 1..12),
        count in 1..4u32,
        gpus in 5..=GPUS,
        order in prop::sample::select(&["submitted", "least"][..]),
        is_frame_late: bool,
    ) {
        let mut world = World::new(nodes, &smalls, order);
        world.plan(HOUR);
        world.submit_gang(count, gpus);
        world.plan(1_000);
        let expected = world.0.forecast("gang").at.filter(|at| at.0 > world.0.now_ms);
        let plan = world.plan(expected.map_or(1_000 * HOUR, |at| at.0 - world.0.now_ms));
        prop_assert!(expected.is_none() || !plan.preemptions.is_empty(), "the consolidation does not happen at the expected time");
        if plan.preemptions.is_empty() {
            return Ok(());
        }
        prop_assert_eq!(plan.preemptions.len(), 1);
        if !plan.preemptions[0].moves {
            // The preemption reclaims capacity for another pool, or for a less served workload.
            prop_assert!(order == "least" || smalls.iter().any(|small| small.pool != "all"));
            return Ok(());
        }
        world.restart(is_frame_late);
        prop_assert_eq!(world.0.state.queue_length(), 0, "a moved workload waits");
        prop_assert_eq!(world.phase("gang"), Phase::Bound);
    }

    /// Single GPUs fit on any free device, so only their number counts.
    #[test]
    fn scattered_single_gpus_never_keep_a_gang_waiting(
        nodes in 2..7usize,
        places in prop::collection::vec(0..7usize, 1..30),
        count in 1..4u32,
    ) {
        let smalls: Vec<Small> = places.into_iter().map(Small::single).collect();
        let mut world = World::new(nodes, &smalls, "submitted");
        let held: u64 = world.0.state.workloads.len() as u64;
        world.submit_gang(count, GPUS);
        world.plan(1_000);
        world.plan(1_000 * HOUR);
        world.plan(5_000);
        world.plan(60_000);
        let there_is_room = held + u64::from(count) * GPUS <= nodes as u64 * GPUS;
        prop_assert_eq!(world.phase("gang") == Phase::Bound, there_is_room);
    }
}

#[test]
fn consolidation_waits_until_delay_outweighs_cost() {
    let smalls: Vec<Small> = (0..4).map(Small::single).collect();
    let mut world = World::new(4, &smalls, "submitted");
    world.plan(15 * HOUR);
    world.submit_gang(1, GPUS);
    world.plan(0);
    // The last of them would lose 16 GPU-hours, and 18 by then. The gang loses eight with each hour
    // of waiting.
    assert!(world.plan(2 * HOUR).preemptions.is_empty());
    assert_eq!(world.plan(HOUR / 2).preemptions.len(), 1);
}

/// Workloads by node, GPUs, priority and pool.
type Running<'a> = &'a [(usize, u64, i32, &'static str)];

/// Returns how many workloads wait after a consolidation for a gang, or `None` if there is none.
fn waiting_after_consolidation(running: Running<'_>, (count, gpus): (u32, u64), is_frame_late: bool) -> Option<usize> {
    let small = |&(node, gpus, priority, pool)| Small { node, gpus, non_preemptible: false, priority, pool };
    let smalls: Vec<Small> = running.iter().map(small).collect();
    let nodes = smalls.iter().map(|small| small.node + 1).max().unwrap();
    let mut world = World::new(nodes, &smalls, "submitted");
    world.submit_gang(count, gpus);
    world.plan(1_000);
    world.plan(1_000 * HOUR).preemptions.first()?;
    world.restart(is_frame_late);
    Some(world.0.state.queue_length())
}

#[test]
fn a_moved_workload_reserves_no_node_that_another_needs() {
    // The two GPUs of `more` fit only beside the gang, and the single one of `all` must go to node 2.
    let running = [
        (2, 4, 0, "all"),
        (2, 3, 0, "all"),
        (1, 1, 0, "more"),
        (0, 3, 0, "all"),
        (1, 2, 2, "all"),
        (0, 1, 0, "all"),
        (1, 2, 0, "more"),
        (3, 1, 0, "all"),
    ];
    assert_eq!(waiting_after_consolidation(&running, (3, 5), false), Some(0));
    assert_eq!(waiting_after_consolidation(&running, (3, 5), true), Some(0));
}

#[test]
fn moved_workload_avoids_old_node_despite_late_frame() {
    assert_eq!(waiting_after_consolidation(&[(1, 1, 2, "all"), (1, 3, 0, "more")], (2, 5), true), Some(0));
}

#[test]
fn consolidation_never_strands_moved_workload() {
    // The three GPUs fit only on node 1. If the frame is late, the two GPUs come first and must not take it.
    let running =
        [(1, 4, 1, "more"), (0, 1, 1, "all"), (3, 1, 0, "all"), (0, 2, 1, "more"), (2, 3, 1, "more"), (0, 1, 2, "all")];
    assert_eq!(waiting_after_consolidation(&running, (3, 6), true), Some(0));
}
