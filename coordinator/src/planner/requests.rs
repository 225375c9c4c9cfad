//! The work that the planner hands to another thread, and its result.

use engine::capacity::Capacity;
use engine::closed_nodes;
use engine::commands::Command;
use engine::plan::{Plan, PlanCache, PlanLimits, PlannerMemory, Proposals, place, plan_again, review};
use engine::state::State;
use protocol::ids::{Uid, UnixMs, WorkloadKey};

use super::MAX_BINDINGS;

pub(super) enum Task {
    FullPlan,
    Place(Option<Box<Proposals>>),
    Review,
}

/// A plan or a review that is to be made, with copies of everything on which it depends.
pub struct PlanRequest {
    pub(super) number: u64,
    pub(super) task: Task,
    pub(super) state: State,
    pub(super) capacity: Capacity,
    pub(super) memory: PlannerMemory,
    pub(super) cache: PlanCache,
    pub(super) at: UnixMs,
    pub(super) kept_ended: usize,
}

/// A plan or a review that was made.
pub struct FinishedPlan {
    pub(super) number: u64,
    pub(super) result: Finished,
    /// The time from its request until the next one for which it asks, in ms.
    pub(super) continues_in_ms: Option<u64>,
    pub(super) cache: PlanCache,
}

pub(super) enum Finished {
    Plan(Box<MadePlan>),
    Review(Box<Proposals>),
}

pub(super) struct MadePlan {
    pub(super) plan: Plan,
    /// Whether the plan explains why workloads wait.
    pub(super) explains: bool,
    /// Whether it leaves any workload in the queue.
    pub(super) has_backlog: bool,
    pub(super) to_archive: Vec<(WorkloadKey, Uid)>,
    /// The commands for cordoned nodes that have left or returned.
    pub(super) departures: Vec<Command>,
}

impl std::fmt::Debug for PlanRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlanRequest").field("number", &self.number).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for FinishedPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FinishedPlan").field("number", &self.number).finish_non_exhaustive()
    }
}

impl PlanRequest {
    /// Returns true for a review. Plans go on while it runs.
    pub fn is_review(&self) -> bool {
        matches!(self.task, Task::Review)
    }

    /// Makes the plan. The replica needs the result as
    /// [`Input::Planned`](crate::replica::Input::Planned).
    pub fn run(self) -> FinishedPlan {
        let Self { number, task, state, capacity, memory, mut cache, at, kept_ended } = self;
        let made = |plan: Plan, explains| {
            Finished::Plan(Box::new(MadePlan {
                explains,
                has_backlog: plan.bindings.len() < state.queue_length(),
                plan,
                to_archive: state.to_archive(state.now.max(at), kept_ended),
                departures: closed_nodes::departures(&state, &capacity, at),
            }))
        };
        let before = (&memory, &mut cache);
        let result = match task {
            Task::FullPlan => {
                let limits = PlanLimits::quick(MAX_BINDINGS, &state, &capacity);
                made(plan_again(&state, &capacity, before, at, limits), limits.explained > 0)
            }
            Task::Place(proposals) => {
                made(place(&state, &capacity, before, proposals.as_deref(), at, MAX_BINDINGS), false)
            }
            Task::Review => Finished::Review(Box::new(review(&state, &capacity, before, at, MAX_BINDINGS))),
        };
        let next = match &result {
            Finished::Plan(made) => made.plan.memory.next_plan(),
            Finished::Review(proposals) => proposals.next_review(),
        };
        FinishedPlan { number, result, continues_in_ms: next.map(|next| next.0.saturating_sub(at.0)), cache }
    }
}
