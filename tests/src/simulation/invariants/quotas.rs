//! 9: no pool exceeds its quota at any index of the log, and capacity is reclaimed only if the
//! rules allow it. The log is executed again, and each placement, growth and preemption is compared
//! with a slow model of pools that shares no code with the engine.

use std::collections::VecDeque;

use engine::Phase;
use engine::commands::{Command, Preemption};
use engine::state::{State, Workload};
use protocol::pool::Resource;

use super::Invariant;
use super::log_replay::LogReplay;
use super::reference_pools::{check_bound, check_limits, check_tree, entitlements_with, sums_of};
use super::reference_preemptions::check_preemption;
use crate::simulation::facts::Fact;

/// More commands than are ever applied between a plan and its preemptions.
const PLAN_AGE: usize = 32;

#[derive(Default)]
pub(crate) struct Quotas {
    log: LogReplay,
    /// The states before the last commands, latest first.
    recent: VecDeque<State>,
}

/// Checks the entitlements that a preemption states, which the replicas trust. The log does not say which demand the
/// planner could place, so this is a lower bound: none of a pool's own queue counts, and all of the others' queues do.
fn check_entitlements(recent: &VecDeque<State>, preemption: &Preemption) -> Result<(), String> {
    let Some(planned) = &preemption.entitlements else { return Ok(()) };
    let fleet = sums_of(&preemption.fleet);
    for (pool, amounts) in &planned.by_pool {
        let stated = amounts.of(&Resource::Gpu);
        let least = |state: &State| {
            let is_of_others = |workload: &Workload| {
                workload.phase == Phase::Queued && state.pools.with_ancestors(&workload.pool).all(|own| own != pool)
            };
            let all = entitlements_with(state, &preemption.clusters, &fleet, is_of_others, is_of_others);
            all.get(pool).and_then(|sums| sums.get("gpu")).copied().unwrap_or(0)
        };
        // The division rounds to whole devices, so more demand can cost a pool a part of one.
        if recent
            .iter()
            .filter(|state| state.pools.version == planned.version)
            .all(|state| least(state) >= stated + 1_000)
        {
            return Err(format!("{} preempts as if pool {pool} were entitled to only {stated} gpu", preemption.by));
        }
    }
    Ok(())
}

fn check(before: &State, command: &Command, after: &State) -> Result<(), String> {
    match command {
        Command::Bind(binding) => match after.workload(&binding.key) {
            Some(workload) => check_bound(after, workload, &binding.placement),
            None => Err(format!("{} was bound and is gone", binding.key)),
        },
        Command::Grow(growth) => match after.workload(&growth.key) {
            Some(workload) => check_limits(after, workload, &growth.members),
            None => Err(format!("{} grew and is gone", growth.key)),
        },
        Command::Preempt(preemption) => check_preemption(before, preemption, after.now),
        Command::SetPool { .. } | Command::DeletePool { .. } => check_tree(after),
        _ => Ok(()),
    }
}

// Covers: invariant 9.
impl Invariant for Quotas {
    fn name(&self) -> &'static str {
        "22 no pool goes beyond its quota, and room is taken back by right"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        self.log.observe(fact, |before, command, after| {
            self.recent.push_front(before.clone());
            self.recent.truncate(PLAN_AGE);
            if let Command::Preempt(preemption) = command {
                check_entitlements(&self.recent, preemption)?;
            }
            check(before, command, after)
        })
    }
}
