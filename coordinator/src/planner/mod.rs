//! The planner loop of the leader: when to plan. The decisions themselves are made by `engine`.
//!
//! A plan is made on another thread, from copies of the state and the capacity, so that heartbeats,
//! submissions and reads never wait for it. There is one plan at a time. The next one is due once state
//! or capacity has changed or the last plan has asked for it, and once a second in any case, because backoffs end by
//! time alone.
//!
//! On a small fleet a plan is one full pass. On a large one it only places, and the `reviewer` makes the full passes
//! beside it.

mod requests;
mod reviewer;
#[cfg(test)]
mod tests;
mod totals;

use std::sync::Arc;

use engine::capacity::Capacity;
use engine::commands::Command;
use engine::plan::{Plan, PlanCache, PlannerMemory, SMALL_FLEET, size};
use engine::state::State;
use protocol::ids::{MonotonicMs, Uid, UnixMs, WorkloadKey};

use self::requests::{Finished, MadePlan, Task};
pub use self::requests::{FinishedPlan, PlanRequest};
use self::reviewer::Reviewer;
pub use self::totals::{DURATION_BOUNDS_MS, LaneTotals, PlanningTotals};
use crate::replica::Now;

/// The time between two plans while nothing changes, in ms.
pub const IDLE_MS: u64 = 1_000;
/// After a plan that decided nothing, the planner rests for this many times as long as the plan took. So
/// a long queue that can't move takes a quarter of a core, however often something changes. Submissions shorten the
/// rest to the time of one plan.
pub const REST: u64 = 3;
/// The shortest rest, in ms.
const MIN_REST_MS: u64 = 10;
/// The rest also lasts at least a millisecond for this many workloads whose wait the plan explained.
/// A plan also costs the core's thread time, which must copy whatever it changes meanwhile.
const EXPLAINED_PER_MS: u64 = 20;
/// The maximum number of bindings of one plan. They are one Raft batch, which the core's thread applies at
/// once.
pub const MAX_BINDINGS: usize = engine::plan::MAX_BINDINGS;

/// The minimum time between two writes of the planner's memory to the log, in ms. It is only
/// written if it changed.
pub const REMEMBER_MS: u64 = 10_000;

/// The planner loop and what it keeps between plans.
#[derive(Debug)]
pub struct Planner {
    /// How long a gang must have been blocked before workloads are preempted for it, in ms.
    reclaim_after_ms: u64,
    /// The number of ended workloads that stay in memory.
    kept_ended: usize,
    changed: bool,
    /// The number of the last requested plan.
    number: u64,
    /// When the last plan was requested. `None` before the first.
    requested_at: Option<MonotonicMs>,
    /// True while that plan is being made. An outdated plan is ignored.
    is_planning: bool,
    /// The end of the rest after the last plan.
    rests_until: MonotonicMs,
    /// The earlier end of that rest if a workload is submitted.
    rests_for_submissions_until: MonotonicMs,
    /// The number of submissions that the last plan has seen.
    submitted: u64,
    /// Whether it has left any workload in the queue.
    has_backlog: bool,
    /// When the last plan has asked for the next one.
    continues_at: Option<MonotonicMs>,
    last: Option<Arc<Plan>>,
    /// The planner's memory of the last plan.
    memory: PlannerMemory,
    /// When the memory was last written to the log.
    remembered_at: Option<MonotonicMs>,
    /// Results that the next plan reuses for unchanged clusters.
    cache: PlanCache,
    /// The largest [`size`] at which a plan is a full pass.
    small_fleet: usize,
    /// Whether the fleet was larger at the last plan.
    has_two_lanes: bool,
    /// Whether the last plan has left workloads that fit to the next one.
    is_cut_short: bool,
    reviewer: Reviewer,
    totals: PlanningTotals,
}

impl Planner {
    /// Creates a planner without a plan.
    pub fn new(reclaim_after_ms: u64, kept_ended: usize) -> Self {
        Self {
            reclaim_after_ms,
            kept_ended,
            changed: false,
            number: 0,
            requested_at: None,
            is_planning: false,
            rests_until: MonotonicMs(0),
            rests_for_submissions_until: MonotonicMs(0),
            submitted: 0,
            has_backlog: false,
            continues_at: None,
            last: None,
            memory: PlannerMemory::new(reclaim_after_ms),
            remembered_at: None,
            cache: PlanCache::default(),
            small_fleet: SMALL_FLEET,
            has_two_lanes: false,
            is_cut_short: false,
            reviewer: Reviewer::default(),
            totals: PlanningTotals::default(),
        }
    }

    /// Sets the largest [`size`] at which a plan is a full pass.
    #[must_use]
    pub fn with_small_fleet(self, small_fleet: usize) -> Self {
        Self { small_fleet, ..self }
    }

    /// Notes that the capacity changed.
    pub fn capacity_changed(&mut self) {
        self.changed = true;
        self.reviewer.capacity_changed();
    }

    /// Notes that the state changed.
    pub fn state_changed(&mut self) {
        self.changed = true;
    }

    /// Forgets everything: this replica no longer leads, or its state was replaced.
    pub fn forget(&mut self) {
        let Self { number, small_fleet, totals, .. } = *self;
        *self = Planner {
            changed: true,
            number,
            small_fleet,
            totals,
            ..Planner::new(self.reclaim_after_ms, self.kept_ended)
        };
    }

    /// Continues with the memory of the previous leader, or with its own after the log's time has jumped.
    /// A plan that is being made is outdated, because it has the earlier memory.
    pub fn continue_with(&mut self, memory: &PlannerMemory, now: UnixMs) {
        self.memory = memory.taken_up(now, self.reclaim_after_ms);
        self.number += 1;
        self.is_planning = false;
        self.changed = true;
        self.reviewer = Reviewer::default();
    }

    /// Returns the last plan of this term, unless the fleet and the queue were too large for it to explain waits.
    pub fn last_plan(&self) -> Option<&Arc<Plan>> {
        self.last.as_ref()
    }

    /// Returns the planner's memory.
    pub fn memory(&self) -> &PlannerMemory {
        &self.memory
    }

    /// Returns the work of all plans and reviews of this process.
    pub fn totals(&self) -> PlanningTotals {
        self.totals
    }

    /// Returns false if [`Self::request_review`] would certainly return nothing.
    pub fn may_review(&self, state: &State, now: MonotonicMs) -> bool {
        self.has_two_lanes && !self.is_planning && self.reviewer.may_be_due(state, now, self.is_cut_short)
    }

    /// Returns a request for the next review, if one is due. The commands of the last plan must have been applied.
    pub fn request_review(&mut self, state: &State, capacity: &Capacity, now: Now) -> Option<PlanRequest> {
        if !self.may_review(state, now.mono) {
            return None;
        }
        // Reviews are numbered like plans, so that the result of a forgotten one matches no later one.
        let cache = self.reviewer.begin(self.number, state, capacity, now.mono)?;
        Some(self.request_for(Task::Review, state, capacity, cache, now))
    }

    /// Returns whether the next plan should be made.
    pub fn is_due(&self, state: &State, now: MonotonicMs) -> bool {
        let is_idle = self.requested_at.is_none_or(|at| now.since(at) >= IDLE_MS);
        let has_work = self.changed || self.continues_at.is_some_and(|at| now >= at);
        let rests_until =
            if state.submitted > self.submitted { self.rests_for_submissions_until } else { self.rests_until };
        // Without a backlog, a new workload will probably fit, and need not wait for the end of the rest.
        let is_first = || !self.has_backlog && state.queue_length() > 0;
        !self.is_planning
            && (is_idle || self.reviewer.has_proposals() || (has_work && (now >= rests_until || is_first())))
    }

    /// Returns a request for the next plan.
    pub fn request(&mut self, state: &State, capacity: &Capacity, now: Now) -> PlanRequest {
        self.changed = false;
        self.number += 1;
        self.submitted = state.submitted;
        self.requested_at = Some(now.mono);
        self.is_planning = true;
        self.has_two_lanes = size(state, capacity) > self.small_fleet;
        let task = match self.has_two_lanes {
            true => Task::Place(self.reviewer.take_proposals()),
            false => {
                self.reviewer = Reviewer::default();
                Task::FullPlan
            }
        };
        let cache = std::mem::take(&mut self.cache);
        self.request_for(task, state, capacity, cache, now)
    }

    fn request_for(&self, task: Task, state: &State, capacity: &Capacity, cache: PlanCache, now: Now) -> PlanRequest {
        PlanRequest {
            number: self.number,
            task,
            state: state.clone(),
            capacity: capacity.clone(),
            memory: self.memory.clone(),
            cache,
            at: now.unix,
            kept_ended: self.kept_ended,
        }
    }

    /// Takes a plan, and returns its commands. They must be applied, in this order, before the next plan.
    /// An outdated plan has none, and neither has a review.
    pub fn take(&mut self, finished: FinishedPlan, state: &State, now: MonotonicMs) -> Vec<Command> {
        let FinishedPlan { number, result, continues_in_ms, cache } = finished;
        match result {
            Finished::Plan(made) if number == self.number && self.is_planning => {
                self.cache = cache;
                self.continues_at = self.requested_at.zip(continues_in_ms).map(|(at, ms)| at.plus(ms));
                self.take_plan(*made, state, now)
            }
            Finished::Plan(_) => vec![],
            Finished::Review(proposals) => {
                let work = proposals.work;
                if let Some(took) = self.reviewer.finish(number, proposals, cache, continues_in_ms, now) {
                    self.totals.reviews.add(work, took);
                }
                vec![]
            }
        }
    }

    fn take_plan(&mut self, made: MadePlan, state: &State, now: MonotonicMs) -> Vec<Command> {
        let MadePlan { mut plan, explains, has_backlog, to_archive, departures } = made;
        self.is_planning = false;
        self.is_cut_short = plan.bindings.len() >= MAX_BINDINGS;
        let claimants = plan.memory.claims.iter().map(|claim| claim.uid);
        if claimants.ne(self.memory.claims.iter().map(|claim| claim.uid)) {
            self.reviewer.claims_changed();
        }
        self.memory = std::mem::take(&mut plan.memory);
        let mut commands = commands(&mut plan, to_archive);
        let took = self.requested_at.map_or(0, |at| now.since(at));
        let rest = |times: u64| match commands.is_empty() {
            true => (took * times).max(plan.waiting.len() as u64 / EXPLAINED_PER_MS).clamp(MIN_REST_MS, IDLE_MS),
            false => 0,
        };
        self.rests_until = now.plus(rest(REST));
        self.rests_for_submissions_until = now.plus(rest(1));
        self.has_backlog = has_backlog;
        self.totals.add_plan(&plan, took);
        commands.extend(departures);
        commands.extend(self.remember(state, now));
        self.last = explains.then(|| Arc::new(plan));
        commands
    }

    /// Returns the command that writes the memory to the log, if it changed and it is time to. A
    /// memory that exceeds the size limit of a command is not written, and the next leader starts
    /// with an older one.
    fn remember(&mut self, state: &State, now: MonotonicMs) -> Option<Command> {
        if self.remembered_at.is_some_and(|at| now.since(at) < REMEMBER_MS) {
            return None;
        }
        let memory = Box::new(self.memory.news(&state.memory)?);
        self.remembered_at = Some(now);
        Some(Command::Remember { term: state.term, memory })
    }
}

/// Takes the decisions out of a plan, as commands.
fn commands(plan: &mut Plan, to_archive: Vec<(WorkloadKey, Uid)>) -> Vec<Command> {
    let bindings = std::mem::take(&mut plan.bindings).into_iter().map(|b| Command::Bind(Box::new(b)));
    let drains = std::mem::take(&mut plan.drains).into_iter().map(|end| Command::EndDrained(Box::new(end)));
    let preemptions = std::mem::take(&mut plan.preemptions).into_iter().map(|p| Command::Preempt(Box::new(p)));
    let idle = std::mem::take(&mut plan.idle).into_iter().map(|end| Command::EndIdle(Box::new(end)));
    let over = std::mem::take(&mut plan.expirations).into_iter().map(|(key, uid)| Command::Expire { key, uid });
    let archive = (!to_archive.is_empty()).then_some(Command::Archive { workloads: to_archive });
    let growths = std::mem::take(&mut plan.growths).into_iter().map(|growth| Command::Grow(Box::new(growth)));
    let grants = std::mem::take(&mut plan.credit_grants).into_iter().map(|grant| Command::GrantCredit(Box::new(grant)));
    let timeouts = std::mem::take(&mut plan.timeouts).into_iter().map(|(key, uid)| Command::TimeOut { key, uid });
    let ticks = std::mem::take(&mut plan.ticks).into_iter().map(|tick| Command::Tick(Box::new(tick)));
    let scalings = std::mem::take(&mut plan.scalings).into_iter().map(|scale| Command::Scale(Box::new(scale)));
    let review = std::mem::take(&mut plan.reviews_budgets).then_some(Command::ReviewBudgets);
    timeouts
        .chain(review)
        .chain(bindings)
        .chain(drains)
        .chain(preemptions)
        .chain(scalings)
        .chain(idle)
        .chain(over)
        .chain(archive)
        .chain(growths)
        .chain(grants)
        .chain(ticks)
        .collect()
}
