//! Schedules of all three concurrency policies under the usual faults. Their users hold, release, change, cancel and delete
//! them and their runs.

mod users;

use protocol::resources::Span;
use protocol::workload::{Concurrency, MIN_FAILOVER_AFTER, OnClusterLoss, RetrySpec, ScheduleSpec, WorkloadSpec};

use super::busy::{batch, group};
use super::clients::{Behaviour, ClientAction, Clients, Job, POOLS, pool_setting};
use super::clock::SECOND;
use super::facts::Fact;
use super::federation::Simulation;
use super::process::REPLICAS;
use super::queue::SimulationEvent;
use super::random::Random;
use super::schedule::Schedule;

/// It is long enough for four ticks, because periods can't be shortened as leases are.
pub(crate) const FAULTS: Schedule = Schedule { calm_us: 45 * SECOND };
/// When all schedules are cancelled. Until then, one that the faults have stalled has time to show it.
const END_US: u64 = FAULTS.calm_us + 10 * SECOND;

const POLICIES: [Concurrency; 3] = [Concurrency::Allow, Concurrency::Forbid, Concurrency::Replace];
const SCHEDULES_PER_POLICY: usize = 2;
/// The probability that minutes pass at once when the operator looks, per thousand.
const LEAPS: u64 = 20;

fn cron(random: &mut Random) -> String {
    format!("@every {}s", random.between(10, 12))
}

fn spec(concurrency: Concurrency, random: &mut Random) -> WorkloadSpec {
    let schedule = ScheduleSpec {
        concurrency,
        starting_deadline: random.chance(250).then_some(Span(10_000)),
        // With so few, the record of a run is often gone before the next tick.
        keep_succeeded: random.below(2) as u32,
        keep_failed: random.below(2) as u32,
        ..ScheduleSpec::new(cron(random))
    };
    let fails_over = random.chance(500);
    WorkloadSpec {
        schedule: Some(Box::new(schedule)),
        pool: Some(POOLS[random.index(POOLS.len())].parse().expect("it is a name")),
        preemptible: true.into(),
        on_cluster_loss: if fails_over { OnClusterLoss::Failover } else { OnClusterLoss::Wait },
        failover_after: fails_over.then_some(MIN_FAILOVER_AFTER),
        retries: RetrySpec { limit: random.below(2) as u32, backoff: Span(random.between(200, 2_000)) },
        hold: random.chance(100),
        ..batch(group(1, random.between(1, 2)))
    }
}

/// Draws the submissions and cancellations, and returns their events.
pub(crate) fn clients(random: &mut Random) -> (Clients, Vec<(u64, SimulationEvent)>) {
    let settings = (0..POOLS.len()).map(|pool| pool_setting(pool, random)).collect();
    let mut actions: Vec<_> = (0..POOLS.len()).map(|pool| (SECOND / 4, ClientAction::Set(pool))).collect();
    let mut jobs = vec![];
    for (job, policy) in POLICIES.repeat(SCHEDULES_PER_POLICY).into_iter().enumerate() {
        jobs.push(Job::reliable(job as u64 + 1, spec(policy, random), None));
        actions.push((random.between(SECOND / 2, 4 * SECOND), ClientAction::Submit(job)));
        let later_us = random.between(15 * SECOND, FAULTS.calm_us);
        let end_us = if random.chance(200) { later_us } else { END_US };
        actions.push((end_us, ClientAction::End { job, delete: random.chance(400) }));
        actions.push((later_us + SECOND, ClientAction::Read));
    }
    Clients::with_actions(jobs, settings, actions)
}

/// Draws the behavior of a run's attempt. Half of them outlast every period.
pub(crate) fn behaviour(random: &mut Random) -> Behaviour {
    let runs_ms = if random.chance(500) { random.between(500, 5_000) } else { random.between(12_000, 24_000) };
    Behaviour { runs_us: Some(runs_ms * SECOND / 1_000), fails: random.chance(200) }
}

impl Simulation {
    /// Sometimes advances the dates of all replicas. To a schedule that is an outage of minutes, which no other fault lasts.
    pub(super) fn dates_leap(&mut self) {
        if self.calm || !self.dice.operator.chance(LEAPS) {
            return;
        }
        let leap_s = self.dice.operator.between(20, 1_200);
        let what = format!("the dates of all replicas advance by {leap_s} s");
        self.judge.record_fact(self.now_us, &Fact::Fault { what });
        for replica in 0..REPLICAS {
            self.replicas[replica].machine.clock.ahead_ms += leap_s as i64 * 1_000;
        }
    }
}
