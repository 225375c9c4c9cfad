//! Looks ahead: the planner runs on a copy of the state, in which attempts end when they are
//! expected to (`queue::estimates`). Nobody submits anything, and nothing fails. Attempts without
//! an expected end go on, and requested nodes arrive after their boot time.
//! `forecast` asks when one workload starts, `whatif` what would change with
//! another fleet, pool or queue.
//!
//! This answers questions, and nothing of it is ever committed. It begins with the planner's
//! memory, so that capacity is reclaimed when its time has come. Stopped attempts use their whole
//! grace period, so times may be late by it.

mod edits;
mod forecast;
mod frames;
mod whatif;

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use protocol::control::{AttemptReport, AttemptState, GroupPlacement, Resized};
use protocol::ids::{AttemptNumber, ClusterName, LogIndex, Uid, UnixMs, WorkloadKey};

use crate::capacity::Capacity;
use crate::commands::{Command, Outcome, Refusal};
use crate::level::Level;
use crate::plan::{PlanCache, PlanLimits, PlannerMemory, plan_again};
use crate::queue::PlanContext;
use crate::queue::estimates::{Estimate, expected_end};
use crate::state::reasons::Basis;
use crate::state::{State, Workload};

pub use edits::EditFault;
pub use forecast::forecast;
pub use protocol::api::{Changes, Edit, Ended, Fate, FateChange, Forecast};
pub use whatif::whatif;

/// The most waiting workloads times plans: about two seconds of work.
const MAX_WORK: usize = 1_000_000;
/// The number of a plan's steps that count like one waiting workload.
const STEPS_PER_WORKLOAD: usize = 8;
/// The most plans, however short the queues are.
const MAX_PLANS: usize = 5_000;
/// The most bindings of one plan.
const MAX_BINDINGS: usize = 256;

/// A workload that started.
#[derive(Debug, Clone)]
pub(crate) struct Started {
    key: WorkloadKey,
    cluster: ClusterName,
}

/// A workload that was preempted for another, as a whole or in part.
#[derive(Debug, Clone)]
pub(crate) struct Preempted {
    victim: WorkloadKey,
    by: WorkloadKey,
}

/// The state, as it is expected to develop.
pub(crate) struct Projection {
    state: State,
    capacity: Capacity,
    memory: PlannerMemory,
    cache: PlanCache,
    now: UnixMs,
    /// In the order in which it happened.
    preempted: Vec<Preempted>,
    /// Attempts whose end was estimated: it must not be estimated anew once it has come.
    estimated: BTreeSet<(Uid, AttemptNumber)>,
    /// Expected ends, with what they are based on.
    agenda: BTreeMap<(UnixMs, Uid), (AttemptNumber, Basis)>,
    /// The ends of the grace periods of stopped attempts and leaving members, as of the last plan.
    stops: BTreeSet<(UnixMs, WorkloadKey)>,
    /// The number of requested nodes that have arrived.
    added_nodes: u64,
    work: usize,
    plans: usize,
}

impl Projection {
    pub(crate) fn new(state: State, mut capacity: Capacity, memory: PlannerMemory, at: UnixMs) -> Self {
        frames::include_recent_ends(&mut capacity, &state, state.now.max(at));
        Self {
            now: state.now.max(at),
            state,
            capacity,
            memory,
            cache: PlanCache::default(),

            preempted: vec![],
            estimated: BTreeSet::new(),
            agenda: BTreeMap::new(),
            stops: BTreeSet::new(),
            added_nodes: 0,
            work: 0,
            plans: 0,
        }
    }

    /// Places whatever can be placed now. Returns the workloads that started, in that order.
    pub(crate) fn schedule(&mut self) -> Vec<Started> {
        let mut started = vec![];
        while self.has_time() {
            self.plans += 1;
            self.work += self.state.queue_length();
            let before = (&self.memory, &mut self.cache);
            let plan = plan_again(
                &self.state,
                &self.capacity,
                before,
                self.now,
                PlanLimits { bindings: MAX_BINDINGS, explained: 0 },
            );
            self.work += plan.work.steps() as usize / STEPS_PER_WORKLOAD;
            self.memory = plan.memory;
            let mut changed = self.memory.next_plan().is_some_and(|at| at <= self.now);
            for (key, uid) in plan.timeouts {
                changed |= self.apply(Command::TimeOut { key, uid }).is_ok();
            }
            for binding in plan.bindings {
                let (key, cluster) = (binding.key.clone(), binding.cluster.clone());
                if self.apply(Command::Bind(Box::new(binding))).is_ok() {
                    changed = true;
                    self.report(&key, AttemptState::Running);
                    started.push(Started { key, cluster });
                }
            }
            for grant in plan.credit_grants {
                changed |= self.apply(Command::GrantCredit(Box::new(grant))).is_ok();
            }
            for preemption in plan.preemptions {
                let victims: Vec<WorkloadKey> = preemption.victims.iter().map(|v| v.key.clone()).collect();
                let shrinks = preemption.shrinks.clone();
                let by = preemption.by.clone();
                if self.apply(Command::Preempt(Box::new(preemption))).is_ok() {
                    changed = true;
                    let all = victims.iter().chain(shrinks.iter().map(|shrink| &shrink.key));
                    self.preempted.extend(all.map(|victim| Preempted { victim: victim.clone(), by: by.clone() }));
                }
            }
            for scale in plan.scalings {
                changed |= self.apply(Command::Scale(Box::new(scale))).is_ok();
            }
            for end in plan.drains {
                changed |= self.apply(Command::EndDrained(Box::new(end))).is_ok();
            }
            if !changed {
                break;
            }
        }
        self.estimate_ends();
        started
    }

    /// Returns whether there is time for another plan.
    pub(crate) fn has_time(&self) -> bool {
        self.plans < MAX_PLANS && self.work < MAX_WORK
    }

    /// Advances to the next time at which something can change, and returns what ended. Returns
    /// `None` if nothing is expected any more.
    pub(crate) fn advance(&mut self) -> Option<Vec<(WorkloadKey, Basis)>> {
        let end = self.agenda.keys().next().map(|(at, _)| *at);
        let stopped = self.stops.first().map(|(at, _)| *at);
        let retried = self.state.indices.backoffs.iter().map(|(until, _)| *until).find(|until| *until > self.now);
        let failed = self.state.waiting().filter_map(|key| self.state.workload(key)).filter(|w| !w.attempts.is_empty());
        let tried_again = crate::quarantine::next_end(&self.state, self.now);
        let allowed_again = failed.filter_map(|w| w.avoids(self.now).next_end()).chain(tried_again).min();
        let planned = self.memory.next_plan().filter(|at| *at > self.now);
        let booted = frames::next_arrival(&self.capacity, &self.state, self.now);
        let next = [end, stopped, retried, allowed_again, planned, booted].into_iter().flatten().min();
        self.now = self.now.max(next?);
        self.added_nodes += frames::add_arrivals(&mut self.capacity, &self.state, self.now);
        let mut ended = self.complete_stops();
        while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let ((_, uid), (number, basis)) = entry.remove_entry();
            let Some(key) = self.state.by_uid.get(&uid).cloned() else { continue };
            let live = self.state.workload(&key).and_then(|w| w.live_attempt());
            if live.is_some_and(|attempt| attempt.number == number && attempt.stop.is_none()) {
                self.end(&key, AttemptState::Succeeded);
                ended.push((key, basis));
            }
        }
        Some(ended)
    }

    /// Ends the attempts and members whose grace period is over. Returns the attempts that were not
    /// preempted in this projection.
    fn complete_stops(&mut self) -> Vec<(WorkloadKey, Basis)> {
        let mut ended = vec![];
        while self.stops.first().is_some_and(|(at, _)| *at <= self.now)
            && let Some((_, key)) = self.stops.pop_first()
        {
            let Some(attempt) = self.state.workload(&key).and_then(|w| w.live_attempt()) else { continue };
            if attempt.stop.is_none() {
                let leaving = attempt.leaving().to_vec();
                self.end_members(&key, &leaving);
                continue;
            }
            self.end(&key, AttemptState::Stopped);
            if self.preempted.iter().all(|preempted| preempted.victim != key) {
                ended.push((key, Basis::Ending));
            }
        }
        ended
    }

    /// Returns how many live attempts have no expected end.
    pub(crate) fn without_expected_end(&self) -> u64 {
        let expected: BTreeSet<Uid> = self.agenda.keys().map(|(_, uid)| *uid).collect();
        let runs_on = |w: &&Workload| w.live_attempt().is_some_and(|attempt| attempt.stop.is_none());
        let live = self.state.indices.live.values().flat_map(OrdMap::values);
        let uids = live.filter_map(|key| self.state.workload(key)).filter(runs_on).map(|w| w.uid);
        uids.filter(|uid| !expected.contains(uid)).count() as u64
    }

    /// Returns true if a live attempt does not declare how long it runs.
    pub(crate) fn has_undeclared_attempts(&self) -> bool {
        let mut live = self.state.clusters.keys().flat_map(|cluster| self.state.live_in(cluster));
        live.any(|(workload, _)| workload.spec.expected_duration.is_none())
    }

    /// Estimates the ends of attempts that are new, and of those that are stopped or shrink.
    fn estimate_ends(&mut self) {
        // Below feature level 4 the state does not say when a stop began, so its first estimate stays.
        let is_expected: BTreeSet<WorkloadKey> = match self.state.level < Level(4) {
            true => self.stops.iter().map(|(_, key)| key.clone()).collect(),
            false => BTreeSet::new(),
        };
        self.stops.retain(|(_, key)| is_expected.contains(key));
        let live = self.state.indices.live.values().flat_map(OrdMap::values);
        let live: Vec<&WorkloadKey> = live.filter(|key| !is_expected.contains(key)).collect();
        for workload in live.into_iter().filter_map(|key| self.state.workload(key)) {
            let Some(attempt) = workload.live_attempt() else { continue };
            if attempt.stop.is_some() {
                self.stops.insert((workload.stopped_by(attempt, self.now), workload.key.clone()));
                continue;
            }
            if !attempt.leaving().is_empty() {
                self.stops.insert((workload.shrunk_by(attempt, self.now), workload.key.clone()));
            }
            let context = PlanContext { state: &self.state, now: self.now };
            if self.estimated.insert((workload.uid, attempt.number))
                && let Some(Estimate { value: at, basis }) = expected_end(context, workload, attempt)
            {
                self.agenda.insert((at, workload.uid), (attempt.number, basis));
            }
        }
    }

    /// Applies a command.
    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        let index = LogIndex(self.state.applied.0 + 1);
        self.state.apply(index, &command, self.now).outcome
    }

    /// Reports a state of a workload's live attempt, as its agent would.
    fn report(&mut self, key: &WorkloadKey, state: AttemptState) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt() else { return };
        let report = AttemptReport::new(workload.attempt_id(attempt.number), attempt.revision + 1, state, self.now);
        let cluster = attempt.cluster.clone();
        // A refused report changes nothing: the attempt goes on.
        let _outcome = self.apply(Command::Report { cluster, report });
    }

    /// Ends a live attempt, and releases its capacity.
    fn end(&mut self, key: &WorkloadKey, state: AttemptState) {
        let attempt = self.state.workload(key).and_then(|w| w.live_attempt()).cloned();
        let Some(attempt) = attempt else { return };
        // Nothing is learnt from imaginary runs.
        let durations = std::mem::take(&mut self.state.durations);
        self.report(key, state);
        self.state.durations = durations;
        let held: Vec<GroupPlacement> = attempt.held().cloned().collect();
        frames::release(&mut self.capacity, &self.state, &attempt, &held);
    }

    /// Ends members of a live attempt, and releases their capacity.
    fn end_members(&mut self, key: &WorkloadKey, members: &[GroupPlacement]) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt().cloned() else { return };
        let state = attempt.reported.clone().unwrap_or(AttemptState::Running);
        let report = AttemptReport {
            resized: attempt.resize.as_ref().map(|r| Resized {
                number: r.number,
                settled: true,
                missing: vec![],
                leaving: vec![],
            }),
            ..AttemptReport::new(workload.attempt_id(attempt.number), attempt.revision + 1, state, self.now)
        };
        let _outcome = self.apply(Command::Report { cluster: attempt.cluster.clone(), report });
        frames::release(&mut self.capacity, &self.state, &attempt, members);
    }
}
