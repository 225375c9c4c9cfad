//! The planner loop of the leader: when to plan. The decisions themselves are made by `engine`.
//!
//! A plan is made on another thread, from copies of the state and the capacity, so that heartbeats,
//! submissions and reads never wait for it. There is one plan at a time. The next one is due once state
//! or capacity has changed or the last plan has asked for it, and once a second in any case, because backoffs end by
//! time alone.

use std::sync::Arc;

use engine::capacity::Capacity;
use engine::closed_nodes;
use engine::commands::Command;
use engine::plan::{Plan, PlanCache, PlanLimits, PlannerMemory, plan_again};
use engine::state::State;
use protocol::ids::{MonotonicMs, Uid, UnixMs, WorkloadKey};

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
pub const MAX_BINDINGS: usize = 2048;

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
}

/// A plan that is to be made, with copies of everything on which it depends.
pub struct PlanRequest {
    number: u64,
    state: State,
    capacity: Capacity,
    memory: PlannerMemory,
    cache: PlanCache,
    at: UnixMs,
    kept_ended: usize,
}

/// A plan that was made.
pub struct FinishedPlan {
    number: u64,
    plan: Plan,
    /// Whether the plan explains why workloads wait.
    explains: bool,
    /// Whether it leaves any workload in the queue.
    has_backlog: bool,
    /// The time from its request until the plan for which it asks, in ms.
    continues_in_ms: Option<u64>,
    to_archive: Vec<(WorkloadKey, Uid)>,
    /// The commands for cordoned nodes that have left or returned.
    departures: Vec<Command>,
    cache: PlanCache,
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
    /// Makes the plan. The replica needs the result as
    /// [`Input::Planned`](crate::replica::Input::Planned).
    pub fn run(self) -> FinishedPlan {
        let Self { number, state, capacity, memory, mut cache, at, kept_ended } = self;
        let to_archive = state.to_archive(state.now.max(at), kept_ended);
        let limits = PlanLimits::quick(MAX_BINDINGS, &state, &capacity);
        let plan = plan_again(&state, &capacity, (&memory, &mut cache), at, limits);
        FinishedPlan {
            number,
            explains: limits.explained > 0,
            has_backlog: plan.bindings.len() < state.queue_length(),
            continues_in_ms: plan.memory.next_plan().map(|next| next.0.saturating_sub(at.0)),
            plan,
            to_archive,
            departures: closed_nodes::departures(&state, &capacity, at),
            cache,
        }
    }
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
        }
    }

    /// Notes that the capacity changed.
    pub fn capacity_changed(&mut self) {
        self.changed = true;
    }

    /// Notes that the state changed.
    pub fn state_changed(&mut self) {
        self.changed = true;
    }

    /// Forgets everything: this replica no longer leads, or its state was replaced.
    pub fn forget(&mut self) {
        let number = self.number;
        *self = Planner { changed: true, number, ..Planner::new(self.reclaim_after_ms, self.kept_ended) };
    }

    /// Continues with the memory of the previous leader, or with its own after the log's time has jumped.
    /// A plan that is being made is outdated, because it has the earlier memory.
    pub fn continue_with(&mut self, memory: &PlannerMemory, now: UnixMs) {
        self.memory = memory.taken_up(now, self.reclaim_after_ms);
        self.is_planning = false;
        self.changed = true;
    }

    /// Returns the last plan of this term, unless the fleet and the queue were too large for it to explain waits.
    pub fn last_plan(&self) -> Option<&Arc<Plan>> {
        self.last.as_ref()
    }

    /// Returns the planner's memory.
    pub fn memory(&self) -> &PlannerMemory {
        &self.memory
    }

    /// Returns whether the next plan should be made.
    pub fn is_due(&self, state: &State, now: MonotonicMs) -> bool {
        let is_idle = self.requested_at.is_none_or(|at| now.since(at) >= IDLE_MS);
        let has_work = self.changed || self.continues_at.is_some_and(|at| now >= at);
        let rests_until =
            if state.submitted > self.submitted { self.rests_for_submissions_until } else { self.rests_until };
        // Without a backlog, a new workload will probably fit, and need not wait for the end of the rest.
        let is_first = || !self.has_backlog && state.queue_length() > 0;
        !self.is_planning && (is_idle || (has_work && (now >= rests_until || is_first())))
    }

    /// Returns a request for the next plan.
    pub fn request(&mut self, state: &State, capacity: &Capacity, now: Now) -> PlanRequest {
        self.changed = false;
        self.number += 1;
        self.submitted = state.submitted;
        self.requested_at = Some(now.mono);
        self.is_planning = true;
        PlanRequest {
            number: self.number,
            state: state.clone(),
            capacity: capacity.clone(),
            memory: self.memory.clone(),
            cache: std::mem::take(&mut self.cache),
            at: now.unix,
            kept_ended: self.kept_ended,
        }
    }

    /// Takes a plan, and returns its commands. They must be applied, in this order, before the next plan.
    /// An outdated plan has none.
    pub fn take(&mut self, finished: FinishedPlan, state: &State, now: MonotonicMs) -> Vec<Command> {
        let FinishedPlan { number, mut plan, explains, has_backlog, continues_in_ms, to_archive, departures, cache } =
            finished;
        if number != self.number || !self.is_planning {
            return vec![];
        }
        self.is_planning = false;
        self.cache = cache;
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
        self.continues_at = self.requested_at.zip(continues_in_ms).map(|(at, ms)| at.plus(ms));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn now(ms: u64) -> Now {
        Now { mono: MonotonicMs(ms), unix: UnixMs(ms) }
    }

    fn planner() -> Planner {
        Planner::new(0, 0)
    }

    /// Makes a plan that takes this long, and returns it to the planner.
    fn plan(planner: &mut Planner, from: u64, took: u64) {
        let state = State::default();
        let finished = planner.request(&state, &Capacity::default(), now(from)).run();
        planner.take(finished, &state, MonotonicMs(from + took));
    }

    #[test]
    fn planning_is_throttled_and_periodic() {
        let (mut planner, state) = (planner(), State::default());
        assert!(planner.is_due(&state, MonotonicMs(0)));
        plan(&mut planner, 0, 20);
        assert!(!planner.is_due(&state, MonotonicMs(999)) && planner.is_due(&state, MonotonicMs(1_000)));
        planner.state_changed();
        assert!(
            !planner.is_due(&state, MonotonicMs(79)) && planner.is_due(&state, MonotonicMs(80)),
            "it rests for three times 20 ms"
        );
        plan(&mut planner, 80, 0);
        planner.capacity_changed();
        assert!(!planner.is_due(&state, MonotonicMs(89)) && planner.is_due(&state, MonotonicMs(90)));
    }

    #[test]
    fn submission_shortens_rest() {
        let mut planner = planner();
        plan(&mut planner, 0, 20);
        let mut state = State::default();
        state.submitted += 1;
        planner.state_changed();
        assert!(!planner.is_due(&state, MonotonicMs(39)));
        assert!(planner.is_due(&state, MonotonicMs(40)));
    }

    #[test]
    fn plan_is_due_when_the_last_one_asks() {
        let mut planner = planner();
        let state = State::default();
        let finished = planner.request(&state, &Capacity::default(), now(100)).run();
        planner.take(FinishedPlan { continues_in_ms: Some(300), ..finished }, &state, MonotonicMs(101));
        assert!(!planner.is_due(&state, MonotonicMs(399)));
        assert!(planner.is_due(&state, MonotonicMs(400)));
    }

    #[test]
    fn plans_run_serially_and_stale_results_are_ignored() {
        let (mut planner, state) = (planner(), State::default());
        let outdated = planner.request(&state, &Capacity::default(), now(0));
        planner.state_changed();
        assert!(!planner.is_due(&state, MonotonicMs(5_000)));
        planner.forget();
        assert!(planner.is_due(&state, MonotonicMs(5_000)));
        let current = planner.request(&state, &Capacity::default(), now(5_000));
        planner.take(outdated.run(), &state, MonotonicMs(5_001));
        assert!(planner.last_plan().is_none() && !planner.is_due(&state, MonotonicMs(9_000)));
        planner.take(current.run(), &state, MonotonicMs(5_002));
        assert!(planner.last_plan().is_some());
    }
}
