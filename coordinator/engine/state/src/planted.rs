//! Bugs that the simulation and the random histories have to find, to show that they would find
//! real ones. Only test builds have this file. If a bug is selected for the thread,
//! [`State::apply`] calls the functions here, which change the input or the result. The planner has
//! a file of the same name.

use std::sync::Arc;

use protocol::control::{AttemptReport, AttemptState, Order};
use protocol::errors::FailureClass;
use protocol::ids::{ClusterName, CommandNumber, LogIndex, PoolName, Term, UnixMs, WorkloadKey};

use crate::commands::{Applied, Command, end_attempt};
use crate::effects::Effect;
use crate::level::Level;
use crate::lifecycle::Phase;
use crate::quota::division::allocation_unit;
use crate::state::pools::Pools;
use crate::state::{State, Workload};

pub use protocol::planted::select;

/// The share of a pool that is preferred to all others.
const DOMINANT_SHARE: u32 = 1_000_000;

/// The names of the planted bugs, and what each of them breaks.
pub const BUGS: &[(&str, &str)] = &[
    ("forget-epoch-check", "a binding that was planned in an earlier term is accepted"),
    ("count-inflight-never", "the planner ignores bindings that no capacity report includes yet"),
    ("cancel-not-final", "a cancelled workload ends as if it had not been cancelled"),
    ("quota-off-by-one", "a pool exceeds its limit by one device"),
    ("reclaim-under-entitlement", "capacity is reclaimed from pools that do not exceed their entitlement"),
    ("bind-into-cordoned", "a cordoned cluster gets new workloads"),
    ("retry-before-gone", "workloads of a lost cluster are retried at once, although their attempts may still run"),
    ("fence-too-early", "attempts in a lost cluster count as ended long before their fence ends them"),
    ("forget-archived", "a workload that leaves memory is not stored"),
];

/// More of them, which only the simulation can find, because they take agents.
pub const BUGS_WITH_AGENTS: &[(&str, &str)] = &[
    ("preempted-is-gone", "a preempted workload is placed again before its attempt has ended"),
    ("drained-is-gone", "a workload of a drained cluster is placed again before its attempt has ended"),
    ("forget-deleted", "a late copy of a submission creates a deleted workload again"),
    ("launch-without-last", "a launch leaves out the last group of the gang"),
    ("reuse-number", "two commands for an agent have the same number"),
];

/// More of them, which the simulation of arrays and Jobs finds.
pub const BUGS_WITH_TASKS: &[(&str, &str)] = &[
    ("forget-last-progress", "the indexes that finish while a Job is being stopped run again"),
    ("rerun-succeeded", "a rerun includes the tasks that have succeeded"),
    ("one-task-too-many", "an array exceeds its parallelism by one task"),
];

/// Applies a command with a bug.
pub(crate) fn apply(bug: &str, state: &mut State, index: LogIndex, command: &Command, at: UnixMs) -> Applied {
    match (bug, command) {
        ("forget-epoch-check", _) => state.apply_command(index, &in_term(command, state.term), at),
        ("cancel-not-final", Command::Report { report, .. }) if report.state.is_final() => {
            if let Some(key) = state.by_uid.get(&report.attempt.workload).cloned() {
                undo_cancellation(state, &key);
            }
            state.apply_command(index, command, at)
        }
        ("quota-off-by-one", Command::Bind(_) | Command::Grow(_)) => {
            with_pools(state, raise_limits, |state| state.apply_command(index, command, at))
        }
        ("reclaim-under-entitlement", Command::Preempt(preemption)) => {
            let pool = state.workload(&preemption.by).map(|by| by.pool.clone());
            with_pools(state, |pools| prefer(pools, pool.as_ref()), |state| state.apply_command(index, command, at))
        }
        ("bind-into-cordoned", Command::Bind(_) | Command::Grow(_)) => {
            let cordons: Vec<_> = state.clusters.values_mut().map(|cluster| cluster.cordon.take()).collect();
            let applied = state.apply_command(index, command, at);
            state.clusters.values_mut().zip(cordons).for_each(|(cluster, cordon)| cluster.cordon = cordon);
            applied
        }
        ("retry-before-gone", Command::LoseCluster { cluster }) => {
            let applied = state.apply_command(index, command, at);
            end_attempts(state, cluster, |_| true);
            applied
        }
        ("fence-too-early", Command::LoseCluster { cluster }) => {
            let applied = state.apply_command(index, command, at);
            end_attempts(state, cluster, |workload| workload.spec.fence().is_some());
            applied
        }
        ("preempted-is-gone", Command::Preempt(preemption)) => {
            let applied = state.apply_command(index, command, at);
            let victims = preemption.victims.iter().map(|victim| &victim.key);
            victims.filter(|_| applied.outcome.is_ok()).for_each(|key| end_stopped(state, key));
            applied
        }
        ("drained-is-gone", Command::EndDrained(end)) => {
            let applied = state.apply_command(index, command, at);
            if applied.outcome.is_ok() {
                end_stopped(state, &end.key);
            }
            applied
        }
        ("forget-deleted", Command::Submit { .. }) => {
            state.deleted = Default::default();
            state.apply_command(index, command, at)
        }
        ("launch-without-last", Command::Bind(_)) => {
            let mut applied = state.apply_command(index, command, at);
            for effect in &mut applied.effects {
                if let Effect::Command { order: Order::Launch(launch), .. } = effect {
                    launch.placement.pop();
                }
            }
            applied
        }
        ("reuse-number", Command::Bind(binding)) => {
            if let Some(cluster) = state.clusters.get_mut(&binding.cluster) {
                cluster.last_command = CommandNumber(cluster.last_command.0.saturating_sub(1));
            }
            state.apply_command(index, command, at)
        }
        ("forget-last-progress", Command::Report { cluster, report }) => {
            let workload = state.by_uid.get(&report.attempt.workload).and_then(|key| state.workload(key));
            let is_stopping = workload.and_then(Workload::live_attempt).is_some_and(|live| live.stop.is_some());
            let report = AttemptReport { progress: report.progress.clone().filter(|_| !is_stopping), ..report.clone() };
            state.apply_command(index, &Command::Report { cluster: cluster.clone(), report }, at)
        }
        ("rerun-succeeded", Command::Rerun { key, .. }) => {
            state.change(key, fail_succeeded_tasks);
            state.apply_command(index, command, at)
        }
        ("one-task-too-many", Command::Submit { key, uid, spec }) => {
            let mut spec = spec.clone();
            if let Some(array) = &mut Arc::make_mut(&mut spec).array {
                array.parallelism = array.parallelism.map(|limit| limit + 1);
            }
            state.apply_command(index, &Command::Submit { key: key.clone(), uid: *uid, spec }, at)
        }
        ("forget-archived", _) => Applied { archived: vec![], ..state.apply_command(index, command, at) },
        _ => state.apply_command(index, command, at),
    }
}

/// Returns the command as if it had been planned in this term.
fn in_term(command: &Command, term: Term) -> Command {
    let mut command = command.clone();
    match &mut command {
        Command::Bind(binding) => binding.term = term,
        Command::Grow(growth) => growth.term = term,
        Command::EndIdle(end) => end.term = term,
        Command::EndDrained(end) => end.term = term,
        Command::Fence(fence) => fence.term = term,
        _ => {}
    }
    command
}

fn fail_succeeded_tasks(array: &mut Workload) {
    if let Some(tasks) = array.tasks.as_mut().map(Arc::make_mut) {
        let succeeded = std::mem::take(&mut tasks.succeeded).to_indexes();
        tasks.failed = (&tasks.failed.to_indexes().union(&succeeded)).into();
    }
}

fn undo_cancellation(state: &mut State, key: &WorkloadKey) {
    state.change(key, |workload| {
        if workload.cancel_requested {
            (workload.cancel_requested, workload.phase) = (false, Phase::Running);
        }
    });
}

/// Ends a live attempt that was only requested to stop.
fn end_stopped(state: &mut State, key: &WorkloadKey) {
    let now = state.now;
    state.change(key, |workload| end_attempt(workload, &AttemptState::Stopped, Level::FIRST, now));
}

/// Ends the live attempts of some workloads in a cluster.
fn end_attempts(state: &mut State, cluster: &ClusterName, affects: impl Fn(&Workload) -> bool) {
    let now = state.now;
    let keys: Vec<WorkloadKey> = state
        .live_in(cluster)
        .filter(|(workload, _)| affects(workload))
        .map(|(workload, _)| workload.key.clone())
        .collect();
    let message = "its cluster is lost".to_owned();
    let failed = AttemptState::Failed { class: FailureClass::Infrastructure, message, exit_code: None };
    for key in keys {
        state.change(&key, |workload| end_attempt(workload, &failed, Level::FIRST, now));
    }
}

fn with_pools<T>(state: &mut State, change: impl FnOnce(&Pools) -> Pools, run: impl FnOnce(&mut State) -> T) -> T {
    let changed = change(&state.pools);
    let pools = std::mem::replace(&mut state.pools, changed);
    let result = run(state);
    state.pools = pools;
    result
}

/// Raises each limit of each pool by one unit.
pub fn raise_limits(pools: &Pools) -> Pools {
    let mut raised = pools.clone();
    for (name, spec) in pools.all() {
        let mut spec = spec.clone();
        for (resource, quota) in &mut spec.resources.0 {
            quota.limit = quota.limit.map(|limit| limit + allocation_unit(resource));
        }
        raised.set(name, spec, UnixMs(0), pools.version);
    }
    raised
}

/// Gives one pool nearly everything that is not reserved.
pub fn prefer(pools: &Pools, preferred: Option<&PoolName>) -> Pools {
    let mut changed = pools.clone();
    for (name, spec) in pools.all() {
        let mut spec = spec.clone();
        for quota in spec.resources.0.values_mut() {
            quota.reservation = 0;
            quota.share = if Some(name) == preferred { DOMINANT_SHARE } else { 1 };
        }
        changed.set(name, spec, UnixMs(0), pools.version);
    }
    changed
}
