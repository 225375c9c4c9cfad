//! A fleet that is always full, and on which something always ends. Faults are rare, so that the scheduling promises
//! apply most of the time. Jobs and pools use only what the oracle models.

use protocol::ids::{GroupName, PoolName};
use protocol::pool::{Lending, PoolSpec, Quota, Quotas, Resource, WithinPool};
use protocol::resources::{Cpu, Gpus, Memory, Span};
use protocol::workload::{BatchSpec, GroupSpec, HeadSpec, RaySpec, WorkloadSpec};

use super::clients::{ClientAction, Clients, Job, PoolSetting};
use super::clock::{MS, SECOND};
use super::faults::Fault;
use super::queue::SimulationEvent;
use super::random::Random;
use super::schedule::Schedule;

pub(crate) const SCHEDULE: Schedule = Schedule { calm_us: 70 * SECOND };

const POOLS: [&str; 3] = ["red", "blue", "green"];
/// The pools become active one after another, so each finds its part of the fleet borrowed.
const STAGGER_US: u64 = 14 * SECOND;
const JOBS_PER_POOL: u64 = 16;
/// The interval of short jobs without GPUs.
const CHURN_US: u64 = 600 * MS;

/// Draws at most one fault, of a kind that destroys nothing.
pub(crate) fn faults(random: &mut Random) -> Vec<(u64, Fault)> {
    let kinds = [Fault::CrashLeader, Fault::IsolateLeader, Fault::Crash, Fault::IsolateAgent, Fault::BreakLinks];
    let fault = (random.between(STAGGER_US, 3 * STAGGER_US), kinds[random.index(kinds.len())]);
    random.chance(500).then_some(fault).into_iter().collect()
}

fn pool(name: &str, random: &mut Random) -> PoolSetting {
    let quota = Quota {
        reservation: random.between(2, 8) * 1000,
        limit: random.chance(200).then(|| random.between(12, 20) * 1000),
        share: random.between(1, 3) as u32,
        lending: if random.chance(150) { Lending::Static } else { Lending::Elastic },
    };
    let spec = PoolSpec {
        resources: Quotas([(Resource::Gpu, quota)].into()),
        preemption_within: if random.chance(500) { WithinPool::ByPriority } else { WithinPool::Never },
        min_run_time: random.chance(300).then(|| Span(random.between(3_000, 8_000))),
        ..PoolSpec::default()
    };
    PoolSetting { name: PoolName::new(name).expect("it is a name"), spec }
}

pub(super) fn group(count: u32, gpus: u64) -> GroupSpec {
    GroupSpec {
        name: GroupName::new("workers").expect("it is a name"),
        count: Some(count),
        min: None,
        max: None,
        cpu: Cpu(500 + gpus * 4_000),
        memory: Memory(1024),
        gpus: Gpus(gpus * 1000),
        gpu: vec![],
    }
}

pub(super) fn batch(group: GroupSpec) -> WorkloadSpec {
    let batch = BatchSpec { command: vec!["train".into()], image: None, groups: vec![group], launcher: None };
    WorkloadSpec { batch: Some(batch), ..WorkloadSpec::default() }
}

fn elastic(group: GroupSpec) -> WorkloadSpec {
    let workers = vec![GroupSpec { count: None, min: group.count, max: Some(4), ..group }];
    let head = HeadSpec { cpu: Cpu(100), memory: Memory(64) };
    let ray = RaySpec { entrypoint: "train".into(), image: None, head, workers, job: None };
    WorkloadSpec { ray: Some(Box::new(ray)), ..WorkloadSpec::default() }
}

fn gpu_job(pool: &str, random: &mut Random) -> WorkloadSpec {
    let (count, gpus) = [(1, 1), (1, 1), (1, 2), (1, 2), (1, 4), (2, 2), (2, 4)][random.index(7)];
    let kind = if random.chance(150) { elastic } else { batch };
    WorkloadSpec {
        pool: Some(pool.parse().expect("it is a name")),
        priority: random.chance(250).into(),
        preemptible: (gpus > 1 || random.chance(850)).into(),
        grace_period: Some(Span(random.between(1, 3) * 1_000)),
        // Only jobs that save often are promised every idle GPU.
        checkpoint_interval: Some(Span(1_000)),
        ..kind(group(count, gpus))
    }
}

/// Draws all actions of the clients, and returns their events.
pub(crate) fn clients(random: &mut Random) -> (Clients, Vec<(u64, SimulationEvent)>) {
    let settings = POOLS.iter().map(|name| pool(name, random)).collect();
    let mut actions: Vec<_> = (0..POOLS.len()).map(|pool| (SECOND / 4, ClientAction::Set(pool))).collect();
    let mut jobs = vec![];
    let mut submit = |at_us, spec, runs_us| {
        let job = jobs.len();
        jobs.push(Job::reliable(job as u64 + 1, spec, runs_us));
        actions.push((at_us, ClientAction::Submit(job)));
        actions.push((SCHEDULE.calm_us, ClientAction::End { job, delete: false }));
    };
    for (turn, pool) in (0..).zip(POOLS) {
        for _ in 0..JOBS_PER_POOL {
            let spread_us = if random.chance(700) { 4 * SECOND } else { 2 * STAGGER_US };
            let at_us = SECOND + turn * STAGGER_US + random.below(spread_us);
            let runs_us = random.chance(400).then(|| random.between(2 * SECOND, 20 * SECOND));
            submit(at_us, gpu_job(pool, random), runs_us);
        }
    }
    for number in 1..SCHEDULE.calm_us / CHURN_US {
        submit(number * CHURN_US, batch(group(1, 0)), Some(CHURN_US));
    }
    Clients::with_actions(jobs, settings, actions)
}
