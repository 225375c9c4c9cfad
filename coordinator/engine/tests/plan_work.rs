//! The work of a plan that only places does not grow with the queue.

use std::ops::Range;

use engine::Level;
use engine::commands::Command;
use engine::plan::{MAX_BINDINGS, Plan, PlanCache, Proposals, Work, place, review};
use protocol::control::AttemptState;
use protocol::ids::UnixMs;
use protocol::resources::{Cpu, Memory, Span};
use protocol::workload::Preemptible;

use crate::support::one_cluster::OneCluster;
use crate::support::{batch, group, key, node, resources, script, uid};

const NODES: usize = 32;
const TEAMS: [&str; 3] = ["a", "b", "c"];

struct Leader {
    world: OneCluster,
    cache: PlanCache,
}

impl Leader {
    /// Returns a full fleet of H100s in which one GPU lacks cpu, and an L4 node that is nearly free.
    fn new() -> Self {
        let pools = [("a", ""), ("b", ""), ("c", ""), ("limited", "gpu=0/1/1"), ("firm", "gpu=1"), ("probes", "")];
        let mut leader = Self::of_idle_fleet(&pools);
        leader.submit("greedy", Job { cpu_milli: 64_000, gpus: 7, ..Job::of("a") });
        leader.submit("at-limit", Job { model: "L4", ..Job::of("limited") });
        leader.submit("reserved", Job { model: "L4", preemptible: Preemptible::No, ..Job::of("firm") });
        leader.plan(None);
        for number in 0..(NODES - 1) * 8 {
            leader.submit(&format!("running{number}"), Job::of(TEAMS[number % TEAMS.len()]));
        }
        leader.plan(None);
        assert_eq!(leader.world.state.queue_length(), 0);
        leader
    }

    fn of_idle_fleet(pools: &[(&str, &str)]) -> Self {
        let mut world = OneCluster::new(0, 8, pools, 3_600_000);
        world.apply(Command::RaiseLevel { to: Level::LATEST }).unwrap();
        let model = |number| Some(if number < NODES { "H100" } else { "L4" });
        let nodes = (0..=NODES).map(|number| node(&format!("n{number}"), model(number), resources(64, 512, 8)));
        world.fleet.set("eu-1", nodes.collect());
        Self { world, cache: PlanCache::default() }
    }

    fn submit(&mut self, name: &str, job: Job) {
        let mut members = group("w", job.members, 1, 1, job.gpus, &[job.model]);
        members.cpu = Cpu(job.cpu_milli);
        members.memory = Memory(job.memory_mib);
        let mut spec = batch(vec![members]);
        spec.pool = Some(script::pool(job.pool).into());
        spec.preemptible = job.preemptible;
        spec.expected_duration = job.lasts;
        self.world.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
    }

    /// Queues jobs that wait for all kinds of reasons. No two request the same.
    fn queue(&mut self, numbers: Range<usize>) {
        for number in numbers {
            let job = Job {
                cpu_milli: 1_000 + number as u64 % 997,
                memory_mib: 1_000 + number as u64 % 1_009,
                ..Job::of(TEAMS[number % TEAMS.len()])
            };
            let job = match number % 7 {
                0 | 1 => job,
                2 => Job { gpus: 4, ..job },
                3 => Job { gpus: 8, members: 2 + number as u32 % 4, ..job },
                4 => Job { pool: "limited", model: "L4", ..job },
                5 => {
                    let lasts = Some(Span(4_200_000 + number as u64));
                    Job { pool: "firm", model: "L4", preemptible: Preemptible::No, lasts, ..job }
                }
                _ => Job { model: "A100", ..job },
            };
            self.submit(&format!("waiting{number}"), job);
        }
    }

    /// Makes a plan with a current frame, and commits its bindings.
    fn plan(&mut self, proposals: Option<&Proposals>) -> Plan {
        let OneCluster { state, fleet, memory, now_ms } = &mut self.world;
        fleet.catch_up(state, "eu-1");
        let plan = place(state, &fleet.capacity, (memory, &mut self.cache), proposals, UnixMs(*now_ms), MAX_BINDINGS);
        *memory = plan.memory.clone();
        for binding in &plan.bindings {
            self.world.apply(Command::Bind(Box::new(binding.clone()))).unwrap();
        }
        plan
    }

    /// Makes a review and its plan, in which nothing must fit.
    fn review(&mut self) {
        let OneCluster { state, fleet, memory, now_ms } = &mut self.world;
        fleet.catch_up(state, "eu-1");
        let proposals =
            review(state, &fleet.capacity, (memory, &mut PlanCache::default()), UnixMs(*now_ms), MAX_BINDINGS);
        assert_eq!(self.plan(Some(&proposals)).bindings, []);
    }

    /// Returns the work of the plan after an arrival, and of that after an end.
    fn measure(waiting: usize) -> [Work; 2] {
        let mut leader = Self::new();
        leader.queue(0..waiting);
        leader.review();
        leader.submit("probe", Job { model: "L4", ..Job::of("probes") });
        let arrival = leader.plan(None);
        leader.plan(None);
        leader.world.report("running0", AttemptState::Succeeded);
        let end = leader.plan(None);
        [arrival, end].map(|plan| {
            assert_eq!(plan.bindings.len(), 1);
            plan.work
        })
    }
}

#[derive(Clone, Copy)]
struct Job {
    pool: &'static str,
    model: &'static str,
    members: u32,
    gpus: u64,
    cpu_milli: u64,
    memory_mib: u64,
    preemptible: Preemptible,
    lasts: Option<Span>,
}

impl Job {
    fn of(pool: &'static str) -> Self {
        Self {
            pool,
            model: "H100",
            members: 1,
            gpus: 1,
            cpu_milli: 2_000,
            memory_mib: 4_096,
            preemptible: Preemptible::Yes,
            lasts: None,
        }
    }
}

#[test]
fn arrival_and_end_cost_the_same_with_any_queue() {
    let short = Leader::measure(1_000);
    println!("{short:?}");
    assert!(short.iter().all(|work| (1..100).contains(&work.requests)), "{short:?}");
    assert_eq!(Leader::measure(100_000), short);
}

/// Returns the work for a small job that arrives behind many of its own user, in a fleet without pools. The L4 node
/// has 4 cores and 16 GiB left.
fn work_behind(waiting: u64, job: impl Fn(u64, Job) -> Job) -> Work {
    let mut leader = Leader::of_idle_fleet(&[]);
    let small = Job { model: "L4", ..Job::of("default") };
    leader.submit("greedy", Job { cpu_milli: 60_000, memory_mib: 496 << 10, ..small });
    leader.plan(None);
    (0..waiting).for_each(|number| leader.submit(&format!("waiting{number}"), job(number, small)));
    leader.review();
    leader.submit("small", small);
    let plan = leader.plan(None);
    assert_eq!(plan.bindings.len(), 1);
    plan.work
}

#[test]
fn small_job_is_found_without_visiting_larger_ones() {
    let too_large = |number: u64, job| match number % 2 {
        0 => Job { cpu_milli: 8_192 + number % 997, memory_mib: 8_192 + number % 1_009, ..job },
        _ => Job { cpu_milli: 1_024 + number % 127, memory_mib: 32_768 + number % 1_009, ..job },
    };
    assert_eq!(work_behind(5_000, too_large), work_behind(1_100, too_large));
}

#[test]
fn jobs_that_can_never_start_cost_no_steps() {
    let impossible = |number, job| Job { cpu_milli: 100_000 + number, ..job };
    assert_eq!(work_behind(5_000, impossible), work_behind(1_100, impossible));
}

#[test]
fn small_non_preemptible_job_causes_no_walk_of_its_queue() {
    let work = |waiting: u64| {
        let mut leader = Leader::of_idle_fleet(&[("firm", "gpu=12")]);
        let large = Job { gpus: 8, preemptible: Preemptible::No, ..Job::of("firm") };
        (0..waiting).for_each(|more| leader.submit(&format!("large{more}"), Job { memory_mib: 4_096 + more, ..large }));
        leader.submit("small", Job { gpus: 1, ..large });
        assert_eq!(leader.plan(None).bindings.len(), 1);
        leader.review();
        leader.plan(None).work
    };
    assert_eq!(work(500), work(50));
}

#[test]
fn healthy_nodes_are_visited_only_when_they_change() {
    let mut leader = Leader::of_idle_fleet(&[]);
    let mut nodes =
        Vec::from_iter((0..50).map(|row| node(&format!("n{row}"), Some("H100"), resources(row + 1, 512, 8))));
    nodes[49].sick = 8;
    leader.world.fleet.set("eu-1", nodes.clone());
    leader.submit("large", Job { cpu_milli: 50_000, ..Job::of("default") });
    assert_eq!(leader.plan(None).bindings, []);
    assert_eq!(leader.plan(None).work.nodes, 0);
    nodes[49].sick = 0;
    leader.world.fleet.set("eu-1", nodes);
    assert_eq!(leader.plan(None).bindings.len(), 1);
}
