//! Planning in two lanes, for fleets on which a full pass takes too long for a submission to wait for it.
//!
//! [`place`] binds, and alone makes commands and memory. [`review`] is a full pass on another thread, and only returns
//! proposals. Those are an input of a later [`place`], so both functions stay deterministic however long a review takes.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use protocol::ids::{Uid, UnixMs};

use super::{Plan, PlanCache, PlanLimits, PlannerMemory, Proposals, make_pass, make_plan};
use crate::capacity::Capacity;
use crate::commands::{Scale, ScaleStep};
use crate::lifecycle::Phase;
use crate::queue::passes::{Pass, PassInput};
use crate::state::State;
use crate::state::reasons::Waiting;

/// Up to this [`size`] a full pass takes a few milliseconds, so its decisions are current enough to be committed.
pub const SMALL_FLEET: usize = 2_000;

/// The limit on the bindings of one plan or review with which a leader works.
pub const MAX_BINDINGS: usize = 2_048;

/// The steps of a plan or a review.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// The visits of queued workloads. One workload stands for all that need the same.
    pub requests: u64,
    /// The nodes that were updated, bounded, surveyed or chosen. A search for victims weights each node by its cost.
    pub nodes: u64,
    /// The live attempts that were updated, surveyed or checked.
    pub attempts: u64,
}

impl Work {
    /// Returns the number of all steps.
    pub fn steps(&self) -> u64 {
        self.requests + self.nodes + self.attempts
    }
}

/// The results of a plan's check of [`Proposals`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Verdicts {
    /// The proposed claims that were made.
    pub accepted: u64,
    /// The proposed claims that no longer held.
    pub rejected: u64,
    /// The workloads that fitted, but were bound only because the review had found them. Each is a fault of the index.
    pub missed: u64,
}

/// Returns the number of nodes, live attempts and distinct queued requests. The cost of a full pass grows with it.
pub fn size(state: &State, capacity: &Capacity) -> usize {
    let nodes: usize = capacity.clusters.values().map(|frame| frame.nodes.len()).sum();
    let attempts: usize = state.indices.live.values().map(OrdMap::len).sum();
    let classes: usize = state.indices.equivalence_classes.by_pool().map(|(_, classes)| classes.heads.len()).sum();
    nodes + attempts + classes
}

/// Binds at most `limit` workloads that fit, and carries out the proposals that still hold. The cost follows the changes
/// since the plan that left `cache`, and does not grow with the queue.
pub fn place(
    state: &State,
    capacity: &Capacity,
    (memory, cache): (&PlannerMemory, &mut PlanCache),
    proposals: Option<&Proposals>,
    at: UnixMs,
    limit: usize,
) -> Plan {
    let proposals = proposals.filter(|proposals| proposals.term == state.term);
    let merged = proposals.map(|proposals| proposals.merged_into(state, memory));
    let memory = merged.as_ref().unwrap_or(memory);
    let limits = PlanLimits { bindings: limit, explained: 0 };
    let mut plan = make_plan(PassInput { pass: Pass::Placing(proposals), state, capacity, memory, at, limits }, cache);
    plan.scalings = proposals.map_or(vec![], |proposals| current_scalings(proposals, state, &plan));
    plan
}

/// Returns the proposed changes of scale-ups, except where the review was wrong about whether the gang gets room.
fn current_scalings(proposals: &Proposals, state: &State, plan: &Plan) -> Vec<Scale> {
    if proposals.scalings.is_empty() {
        return vec![];
    }
    let claimants = plan.memory.claims.iter().filter(|claim| claim.kept_until.is_none()).map(|claim| claim.uid);
    let with_room: BTreeSet<Uid> = plan.bindings.iter().map(|binding| binding.uid).chain(claimants).collect();
    let served: BTreeSet<&Uid> = proposals.served().collect();
    let still_holds = |scale: &&Scale| {
        let needs_room = !with_room.contains(&scale.uid)
            && state.workload_by_uid(scale.uid).is_some_and(|gang| gang.phase == Phase::Queued);
        match scale.step {
            ScaleStep::Open(_) | ScaleStep::Fail { .. } => needs_room,
            ScaleStep::Close => !(needs_room && served.contains(&scale.uid)),
        }
    };
    proposals.scalings.iter().filter(still_holds).cloned().collect()
}

/// Makes a full pass with at most `limit` bindings, and returns its results as proposals. `memory` must be that of the
/// plan that got the last proposals, or of a later one, and `state` must include the commands of that plan.
pub fn review(
    state: &State,
    capacity: &Capacity,
    (memory, cache): (&PlannerMemory, &mut PlanCache),
    at: UnixMs,
    limit: usize,
) -> Proposals {
    let limits = PlanLimits { bindings: limit, explained: 0 };
    let mut outcome = make_pass(PassInput { pass: Pass::Full, state, capacity, memory, at, limits }, cache);
    let now = state.now.max(at);
    // These end without a command, and a plan is made every second anyway. A review is not.
    let backoffs = state.indices.backoffs.iter().rev().map(|(until, _)| *until).take_while(|until| *until > now);
    let retries =
        state.waiting().filter_map(|key| state.workload(key)).filter(|workload| !workload.attempts.is_empty());
    let avoided = retries.filter_map(|workload| workload.avoids(now).next_end());
    if let Some(at) = backoffs.chain(avoided).chain(crate::quarantine::next_end(state, now)).min() {
        outcome.plan.memory.plan_again_at(at);
    }
    Proposals::new(state, memory, outcome.plan, outcome.claims)
}

/// Explains the first waiting workloads, as a plan with at most `limit` bindings does. On a large fleet it makes no
/// searches, and relies on those that `memory` has the results of.
pub fn reasons(
    state: &State,
    capacity: &Capacity,
    (memory, cache): (&PlannerMemory, &mut PlanCache),
    at: UnixMs,
    limit: usize,
) -> BTreeMap<Uid, Waiting> {
    let pass = if size(state, capacity) <= SMALL_FLEET { Pass::Full } else { Pass::Unsearched };
    make_pass(PassInput { pass, state, capacity, memory, at, limits: PlanLimits::of(limit) }, cache).plan.waiting
}
