//! From state and capacity to decisions. The same inputs give the same plan.
//!
//! Only the leader plans, because plans become commands. Questions (`explain`, `warnings`, `gangs`,
//! `pools`) can be asked anywhere. `queue` decides about order, reservations and preemption, and
//! `placement` about where a gang fits.

mod cures;
mod drains;
mod explain;
mod gangs;
mod idle;
mod lanes;
mod overview;
mod pools;
mod schedules;
mod serving;
pub(crate) mod stops;
mod tasks;
mod warnings;

use std::collections::BTreeMap;

use protocol::ids::{Uid, UnixMs, WorkloadKey};

use crate::autoscaling;
use crate::capacity::Capacity;
use crate::commands::{Binding, DrainEnd, GrantCredit, Growth, IdleEnd, Preemption, Scale, Tick};
use crate::queue::passes::{self, Pass, PassInput, PassOutcome};
use crate::state::State;
use crate::state::reasons::{WaitCause, Waiting};

pub use crate::capacity::{FRESH_MS, IDLE_AFTER_MS, IDLE_PERCENT};
pub use crate::placement::plan_cache::PlanCache;
pub use crate::queue::backlog::{Backlog, QueueReason, QueuedGroup};
pub use crate::queue::proposals::Proposals;
pub use crate::state::planner_memory::{PlannerMemory, RECLAIM_AFTER_MS};
pub use explain::{explain, explain_workload};
pub use gangs::{GangAnswer, GangQuestion, gangs, gangs_within, unknown_level};
pub use lanes::{MAX_BINDINGS, SMALL_FLEET, Verdicts, Work, place, reasons, review, size};
pub use overview::{Allocation, Overview, overview};
pub use pools::{PoolSummary, pools};
pub use schedules::describe_schedule;
pub use serving::describe_serving;
pub use warnings::{quick_warnings, warnings};

/// How many waiting workloads a plan explains; [`explain`] explains any.
pub const EXPLAINED: usize = 1_000;

/// How many nodes explanations can look at in a few milliseconds. Each cluster counts as some more.
const QUICKLY_EXPLAINED: usize = 50_000;
const CLUSTER_OVERHEAD: usize = 50;

/// The most records that a plan lets expire.
pub const EXPIRATIONS: usize = 256;
/// The most workloads that a plan ends for their time limits.
const TIMEOUTS: usize = 1_024;

/// The decisions of one plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Placements, in the order in which they must be committed.
    pub bindings: Vec<Binding>,
    /// Attempts that end for other workloads.
    pub preemptions: Vec<Preemption>,
    /// Attempts that get more members, after everything else is committed.
    pub growths: Vec<Growth>,
    /// The ends of entitlements that a release before 0.4.0 has raised.
    pub credit_grants: Vec<GrantCredit>,
    /// Requests for nodes and their releases, in the order in which they must be committed, after the bindings.
    pub scalings: Vec<Scale>,
    /// Attempts that end because their GPUs are idle.
    pub idle: Vec<IdleEnd>,
    /// Attempts that end because their clusters are drained.
    pub drains: Vec<DrainEnd>,
    /// Workloads that have run out of time. They must be committed first.
    pub timeouts: Vec<(WorkloadKey, Uid)>,
    /// True if a budget has passed its warning or its limit, or has renewed. The review must be committed first.
    pub reviews_budgets: bool,
    /// Schedules that are due.
    pub ticks: Vec<Tick>,
    /// Ended workloads whose records expire.
    pub expirations: Vec<(WorkloadKey, Uid)>,
    /// The memory for this leader's next plan.
    pub memory: PlannerMemory,
    /// Why other workloads wait: the first [`EXPLAINED`] of the queues. Empty if it has the most bindings.
    pub waiting: BTreeMap<Uid, Waiting>,
    /// The steps that the plan took. Unlike its decisions, they depend on the cache.
    pub work: Work,
    /// The fate of the proposals that it got.
    pub verdicts: Verdicts,
}

/// Plans at most `limit` bindings, and leaves the rest to the next plan. It has no memory, so it
/// preempts nothing.
pub fn plan(state: &State, capacity: &Capacity, at: UnixMs, limit: usize) -> Plan {
    plan_on(state, capacity, &PlannerMemory::default(), at, limit)
}

/// Plans like [`plan`], with the memory of the leader's last plan: borrowed capacity is reclaimed
/// once that has lasted.
pub fn plan_on(state: &State, capacity: &Capacity, memory: &PlannerMemory, at: UnixMs, limit: usize) -> Plan {
    plan_within(state, capacity, memory, at, PlanLimits::of(limit))
}

/// How much a plan does and explains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanLimits {
    /// The most bindings.
    pub bindings: usize,
    /// How many waiting workloads are explained.
    pub explained: usize,
}

impl PlanLimits {
    /// Returns limits with this many bindings, and [`EXPLAINED`] explanations.
    pub fn of(bindings: usize) -> Self {
        Self { bindings, explained: EXPLAINED }
    }

    /// Returns limits like [`Self::of`], but without explanations if they would delay the next plan noticeably.
    pub fn quick(bindings: usize, state: &State, capacity: &Capacity) -> Self {
        let classes: usize = state.indices.equivalence_classes.by_pool().map(|(_, classes)| classes.heads.len()).sum();
        let nodes: usize = capacity.clusters.values().map(|frame| frame.nodes.len() + CLUSTER_OVERHEAD).sum();
        let is_quick = classes.min(EXPLAINED) * nodes <= QUICKLY_EXPLAINED;
        Self { bindings, explained: if is_quick { EXPLAINED } else { 0 } }
    }
}

/// Plans like [`plan_on`], within limits.
pub fn plan_within(state: &State, capacity: &Capacity, memory: &PlannerMemory, at: UnixMs, limits: PlanLimits) -> Plan {
    plan_again(state, capacity, (memory, &mut PlanCache::default()), at, limits)
}

/// Plans like [`plan_within`], and reuses what the last plan computed.
pub fn plan_again(
    state: &State,
    capacity: &Capacity,
    (memory, cache): (&PlannerMemory, &mut PlanCache),
    at: UnixMs,
    limits: PlanLimits,
) -> Plan {
    make_plan(PassInput { pass: Pass::Full, state, capacity, memory, at, limits }, cache)
}

fn make_plan(input: PassInput<'_>, cache: &mut PlanCache) -> Plan {
    let make = |state: &State, capacity: &Capacity, cache: &mut PlanCache| {
        let input = PassInput { state, capacity, ..input };
        with_upkeep(make_pass(input, cache).plan, input)
    };
    #[cfg(feature = "planted")]
    if let Some(bug) = protocol::planted::selected() {
        return crate::planted::plan(bug, input.state, input.capacity, (input.memory, cache), input.at, make);
    }
    make(input.state, input.capacity, cache)
}

/// Makes the decisions about waiting workloads.
fn make_pass(input: PassInput<'_>, cache: &mut PlanCache) -> PassOutcome {
    let PassInput { state, capacity, at, .. } = input;
    let mut closed_nodes = std::mem::take(&mut cache.closed_nodes);
    let usable = closed_nodes.usable(state, capacity, at);
    let mut outcome = passes::run(PassInput { capacity: &usable, ..input }, cache);
    cache.closed_nodes = closed_nodes;
    let now = state.now.max(at);
    let plan = &mut outcome.plan;
    if outcome.is_complete && matches!(input.pass, Pass::Full) {
        plan.scalings = autoscaling::plan(state, &usable, &plan.bindings, &mut plan.memory, now);
    }
    count_on_growth(state, &usable, &mut plan.waiting, now);
    outcome
}

/// Adds the decisions that only follow from the time, or from what running attempts do.
fn with_upkeep(mut plan: Plan, input: PassInput<'_>) -> Plan {
    let PassInput { state, capacity, memory, at, .. } = input;
    let now = state.now.max(at);
    (plan.idle, plan.memory.idle_since) = idle::idle_attempts(state, capacity, &memory.idle_since, now);
    plan.credit_grants = expired_grants(state, now);
    plan.drains = drains::drained_attempts(state);
    // Once a second is enough, and it takes a look at every user.
    plan.reviews_budgets = now.0 / 1000 != memory.at.0 / 1000 && state.needs_budget_review(now);
    plan.ticks = schedules::due_ticks(state, now);
    plan.expirations = state.overdue(now).take(EXPIRATIONS).map(|(key, uid)| (key.clone(), uid)).collect();
    plan.timeouts =
        state.out_of_time(now).take(TIMEOUTS).map(|workload| (workload.key.clone(), workload.uid)).collect();
    plan
}

fn expired_grants(state: &State, now: UnixMs) -> Vec<GrantCredit> {
    let expired = state.pools.credit_grants().iter().filter(|(_, grant)| grant.until <= now);
    expired.map(|(pool, _)| GrantCredit { term: state.term, pool: pool.clone(), grant: None }).collect()
}

/// Corrects the cause of the gangs that only a cluster which has grown could hold.
fn count_on_growth(state: &State, capacity: &Capacity, waiting: &mut BTreeMap<Uid, Waiting>, now: UnixMs) {
    if !autoscaling::is_configured(state) {
        return;
    }
    let impossible = waiting.iter().filter(|(_, waiting)| waiting.cause == WaitCause::Impossible);
    let workloads: Vec<_> = impossible.filter_map(|(uid, _)| state.workload_by_uid(*uid)).collect();
    for uid in autoscaling::placeable(state, capacity, &workloads, now) {
        waiting.entry(uid).and_modify(|waiting| waiting.cause = WaitCause::NoRoom);
    }
}
