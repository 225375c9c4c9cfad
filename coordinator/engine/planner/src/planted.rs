//! The planner's part of the bugs that the simulation and the random histories have to find. Only
//! test builds have this file. If a bug is selected for the thread,
//! [`plan_again`](crate::plan::plan_again) calls the functions here.

use std::collections::BTreeSet;

use engine_state::planted::{prefer, raise_limits};
use protocol::ids::{CommandNumber, UnixMs};

use crate::capacity::Capacity;
use crate::commands::Preemption;
use crate::lifecycle::Phase;
use crate::plan::{Plan, PlanCache, PlannerMemory};
use crate::state::{State, Workload};

/// More of them, which keep owed capacity from arriving. The oracle of the scheduling promises finds them.
pub const BUGS_ON_FULL_FLEETS: &[(&str, &str)] = &[
    ("wait-for-quiet", "nothing is preempted in a cluster in which anything has just ended"),
    ("count-unplaceable", "demand that can't be placed counts towards entitlements"),
    ("reclaim-in-turn", "one gang preempts at a time, each after a new delay"),
    ("lack-only-gpus", "a gang with GPUs preempts no job without any"),
    ("limit-blocked", "only the first 32 distinct gangs may preempt"),
    ("limit-victims", "a gang preempts at most 256 attempts"),
];

/// Plans with a bug. `make` plans without one.
pub(crate) fn plan(
    bug: &str,
    state: &State,
    capacity: &Capacity,
    (memory, cache): (&PlannerMemory, &mut PlanCache),
    at: UnixMs,
    make: impl Fn(&State, &Capacity, &mut PlanCache) -> Plan,
) -> Plan {
    let mut state = state.clone();
    match bug {
        "count-inflight-never" => {
            let mut capacity = capacity.clone();
            capacity.clusters.values_mut().for_each(|cluster| cluster.watermark = CommandNumber(u64::MAX));
            return make(&state, &capacity, cache);
        }
        "quota-off-by-one" => state.pools = raise_limits(&state.pools),
        "bind-into-cordoned" => state.clusters.values_mut().for_each(|cluster| cluster.cordon = None),
        "reclaim-under-entitlement" => {
            let mut plan = make(&state, capacity, cache);
            let first = state.waiting().next().and_then(|key| state.workload(key)).map(|first| first.pool.clone());
            state.pools = prefer(&state.pools, first.as_ref());
            let wrong = make(&state, capacity, &mut PlanCache::default());
            plan.preemptions = wrong.preemptions;
            plan.memory.blocked_pools = wrong.memory.blocked_pools;
            return plan;
        }
        _ => {}
    }
    let mut plan = make(&state, capacity, cache);
    if bug == "reclaim-in-turn" {
        let is_recent = |ended_at: UnixMs| at.0 < ended_at.0 + memory.reclaim_after_ms;
        let mut attempts = state.workloads().flat_map(|workload| &workload.attempts);
        let waits = attempts.any(|attempt| attempt.is_preempted() && attempt.ended_at.is_none_or(is_recent));
        plan.preemptions.truncate(usize::from(!waits));
    }
    plan.preemptions.retain(|preemption| !prevents(bug, &state, preemption, at));
    plan
}

/// Returns true if a planner with this bug would not find a preemption.
fn prevents(bug: &str, state: &State, preemption: &Preemption, at: UnixMs) -> bool {
    let Some(gang) = state.workload(&preemption.by) else { return false };
    let mut victims = preemption.victims.iter().filter_map(|victim| state.workload(&victim.key));
    let uses_gpus = |workload: &Workload| workload.spec.gang().iter().any(|group| group.each.gpu_milli > 0);
    match bug {
        "wait-for-quiet" => victims
            .filter_map(Workload::live_attempt)
            .any(|victim| state.recently_ended(at).any(|(_, ended)| ended.cluster == victim.cluster)),
        "lack-only-gpus" => uses_gpus(gang) && !victims.all(uses_gpus),
        "limit-blocked" => {
            let earlier = state.workloads().filter(|other| other.phase == Phase::Queued && other.order < gang.order);
            earlier.map(|other| other.spec.gang()).collect::<BTreeSet<_>>().len() >= 32
        }
        "limit-victims" => preemption.victims.len() > 256,
        _ => false,
    }
}
