//! Arrays and independent Indexed Jobs under the usual faults. Urgent gangs preempt them, and their users hold, release,
//! cancel and rerun them.

pub(super) mod pods;
mod users;

use protocol::resources::Span;
use protocol::workload::{
    ArraySpec, MIN_FAILOVER_AFTER, NativeManifest, OnClusterLoss, RESTART_ANNOTATION, RetrySpec, WorkloadSpec,
};
use serde_json::json;

use super::busy::{batch, group};
use super::clients::{ClientAction, Clients, Job, POOLS, pool_setting};
use super::clock::SECOND;
use super::queue::SimulationEvent;
use super::random::Random;
use super::schedule::Schedule;

/// It is long enough for tasks to fail over.
pub(crate) const SCHEDULE: Schedule = Schedule { calm_us: 24 * SECOND };

/// The number of arrays, of Jobs, and of urgent gangs.
const WORKLOADS_PER_KIND: usize = 3;

fn array(random: &mut Random) -> WorkloadSpec {
    let step = random.between(1, 2) as u32;
    let indexes = (1..=random.between(3, 8) as u32).map(|number| number * step).collect();
    let parallelism = random.chance(700).then(|| random.between(2, 4) as u32);
    WorkloadSpec {
        array: Some(Box::new(ArraySpec { indexes, parallelism, max_failed: None, parameters: Default::default() })),
        ..batch(group(1, random.between(1, 2)))
    }
}

fn indexed_job(random: &mut Random) -> WorkloadSpec {
    let limits = json!({"cpu": "1", "memory": "1Gi", "nvidia.com/gpu": random.between(1, 2)});
    let container = json!({"name": "main", "image": "shard", "command": ["run"], "resources": {"limits": limits}});
    let mut spec = json!({
        "completionMode": "Indexed",
        "completions": random.between(4, 10),
        "parallelism": random.between(2, 3),
        "template": {"spec": {"restartPolicy": "Never", "containers": [container]}},
    });
    let limit = if random.chance(500) { "backoffLimit" } else { "backoffLimitPerIndex" };
    spec[limit] = json!(random.below(3));
    let metadata = json!({"name": "shards", "annotations": {RESTART_ANNOTATION: "independent"}});
    let object = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
    WorkloadSpec { manifest: Some(NativeManifest::new(&object)), ..WorkloadSpec::default() }
}

fn urgent_gang(random: &mut Random) -> WorkloadSpec {
    WorkloadSpec { priority: 3, ..batch(group(random.between(1, 2) as u32, 4)) }
}

/// Draws the fields that all kinds of workloads have.
fn with_common_fields(spec: WorkloadSpec, random: &mut Random) -> WorkloadSpec {
    let fails_over = random.chance(500);
    WorkloadSpec {
        pool: Some(POOLS[random.index(POOLS.len())].parse().expect("it is a name")),
        preemptible: true.into(),
        on_cluster_loss: if fails_over { OnClusterLoss::Failover } else { OnClusterLoss::Wait },
        failover_after: fails_over.then_some(MIN_FAILOVER_AFTER),
        retries: RetrySpec { limit: random.below(2) as u32, backoff: Span(random.between(200, 2_000)) },
        time_limit: random.chance(250).then(|| Span(random.between(3_000, 12_000))),
        hold: random.chance(100),
        ..spec
    }
}

/// Draws the submissions and cancellations, and returns their events.
pub(crate) fn clients(random: &mut Random) -> (Clients, Vec<(u64, SimulationEvent)>) {
    let settings = (0..POOLS.len()).map(|pool| pool_setting(pool, random)).collect();
    let mut actions: Vec<_> = (0..POOLS.len()).map(|pool| (SECOND / 4, ClientAction::Set(pool))).collect();
    let mut jobs = vec![];
    for (job, kind) in [array, indexed_job, urgent_gang].repeat(WORKLOADS_PER_KIND).into_iter().enumerate() {
        let spec = with_common_fields(kind(random), random);
        let is_urgent = spec.priority > 0;
        let at_us = random.between(SECOND / 2, 10 * SECOND) + if is_urgent { 5 * SECOND } else { 0 };
        // The others end with their pods.
        let runs_us = is_urgent.then(|| random.between(SECOND, 3 * SECOND));
        jobs.push(Job::reliable(job as u64 + 1, spec, runs_us));
        actions.push((at_us, ClientAction::Submit(job)));
        let later_us = random.between(at_us, SCHEDULE.calm_us);
        if random.chance(200) {
            actions.push((later_us, ClientAction::End { job, delete: random.chance(300) }));
        }
        actions.push((later_us + SECOND, ClientAction::Read));
    }
    Clients::with_actions(jobs, settings, actions)
}
