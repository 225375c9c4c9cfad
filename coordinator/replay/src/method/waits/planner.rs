//! Tidewater's planner in virtual time. The engine's state gets the commands that a coordinator
//! would commit and the reports that agents would send, and a plan is made after every event and
//! whenever the planner asks for one. No
//! decisions are made here.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use engine::capacity::Capacity;
use engine::commands::{Command, Expect, Outcome as Applied};
use engine::plan::{PlanCache, PlanLimits, PlannerMemory, RECLAIM_AFTER_MS, plan_again};
use engine::state::{Attempt, PreemptionReason, TimelineEvent};
use engine::{Level, State};
use protocol::control::{AttemptReport, AttemptState, GroupPlacement};
use protocol::ids::{
    AttemptNumber, ClusterName, LogIndex, Namespace, PoolName, Term, Uid, UnixMs, WorkloadKey, WorkloadName,
};
use protocol::pool::{PoolSpec, Quota, Quotas, Resource};
use protocol::resources::{Cpu, Gpus, Memory as Mib, Resources, Span};
use protocol::workload::{BatchSpec, GroupSpec, WorkloadSpec};

use super::accounts::Accounts;
use super::{CHECKPOINT_MS, Terms, Trace, WaitsError, WaitsResult};
use crate::fleet::Pod;
use crate::ours::{PlannerInput, node_of};
use crate::policy::Name;

/// The time in which a preempted attempt ends, in ms.
pub const GRACE_MS: u64 = 10_000;
/// A run ends after this many preemptions for each job of the trace, because its planner would go on for ever.
const MOST_PREEMPTIONS: u64 = 20;
/// A run fails if its planner asks for this many plans in a row without a pause. Virtual time would hardly advance.
const MOST_IMMEDIATE_PLANS: u64 = 1_000;
/// The limits of a plan. Nobody needs explanations here.
const LIMITS: PlanLimits = PlanLimits { bindings: 256, explained: 0 };

/// A future event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FutureEvent {
    /// An attempt has run for the remaining time of its job.
    Completed(usize, AttemptNumber),
    /// A preempted attempt has ended.
    Preempted(usize, AttemptNumber),
}

/// The progress of a job.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The run time that is covered by a checkpoint, in ms.
    saved: u64,
    /// The start of the current attempt, in ms.
    since: u64,
}

struct Run<'a> {
    accounts: Accounts<'a>,
    state: State,
    capacity: Capacity,
    memory: PlannerMemory,
    cache: PlanCache,
    now: u64,
    events: BinaryHeap<Reverse<(u64, FutureEvent)>>,
    progress: Vec<Progress>,
    terms: Terms,
}

pub(super) fn run(trace: &Trace, terms: Terms, mut tick: impl FnMut(u64)) -> Result<WaitsResult, WaitsError> {
    let accounts = Accounts::new(trace, Name::Tidewater);
    let (state, capacity) = PlannerInput::new(&accounts.fleet).into_parts();
    let progress = vec![Progress::default(); trace.jobs.len()];
    let (memory, events) = (PlannerMemory::new(RECLAIM_AFTER_MS), BinaryHeap::new());
    let cache = PlanCache::default();
    let mut run = Run { accounts, state, capacity, memory, cache, now: 0, events, progress, terms };
    run.open()?;
    let mut arrivals = (0..trace.jobs.len()).peekable();
    let mut immediate_plans = 0;
    loop {
        let arrival = arrivals.peek().map(|job| trace.jobs[*job].arrival_ms);
        let next = run.events.peek().map(|Reverse((at, _))| *at);
        let asked = run.memory.next_plan().map(|at| at.0);
        let Some(now) = [arrival, next, asked].into_iter().flatten().min() else { break };
        immediate_plans = if asked == Some(run.now + 1) && arrival != asked { immediate_plans + 1 } else { 0 };
        if immediate_plans > MOST_IMMEDIATE_PLANS {
            return Err(run.accounts.violation("the planner does not come to rest"));
        }
        run.now = now;
        run.accounts.advance_to(now);
        while let Some(Reverse((_, event))) = run.events.peek().copied().filter(|Reverse((at, _))| *at <= now) {
            run.events.pop();
            run.handle(event)?;
        }
        while let Some(job) = arrivals.next_if(|job| trace.jobs[*job].arrival_ms <= now) {
            run.accounts.arrive(job);
            run.submit(job)?;
        }
        run.plan()?;
        tick(run.accounts.ended());
        if run.accounts.preemptions > MOST_PREEMPTIONS * trace.jobs.len() as u64 {
            break;
        }
    }
    run.accounts.close()
}

impl Run<'_> {
    fn apply(&mut self, command: Command) -> Result<Applied, WaitsError> {
        let index = LogIndex(self.state.applied.0 + 1);
        let outcome = self.state.apply(index, &command, UnixMs(self.now)).outcome;
        outcome.map_err(|refusal| self.accounts.violation(format!("the engine rejects a command: {refusal}")))
    }

    fn open(&mut self) -> Result<(), WaitsError> {
        self.apply(Command::RaiseLevel { to: Level::LATEST })?;
        self.apply(Command::BeginTerm { term: Term(1) })?;
        for (number, pool) in self.accounts.trace.pools.values().enumerate() {
            let gpus = Quota { reservation: pool.reservation * 1000, share: pool.share, ..Quota::default() };
            let resources = Quotas(BTreeMap::from([(Resource::Gpu, gpus)]));
            let spec = PoolSpec { resources, order: self.terms.order, ..PoolSpec::default() };
            let name = pool_name(number);
            self.apply(Command::SetPool { name, spec: Box::new(spec), expect: Expect::Absent })?;
        }
        Ok(())
    }

    fn submit(&mut self, job: usize) -> Result<(), WaitsError> {
        let trace = self.accounts.trace;
        let (members, pod) = trace.pods(job);
        let pool = trace.pools.keys().position(|name| *name == trace.jobs[job].pool).unwrap_or_default();
        let group = GroupSpec {
            name: "pod".parse().map_err(|e| self.accounts.violation(format!("{e}")))?,
            count: Some(members),
            min: None,
            max: None,
            cpu: Cpu(pod.cpu_milli),
            memory: Mib(pod.memory_mib),
            gpus: Gpus(pod.gpu_milli()),
            gpu: vec![],
        };
        let batch = BatchSpec { command: vec!["true".into()], image: None, groups: vec![group], launcher: None };
        let spec = WorkloadSpec {
            batch: Some(batch),
            pool: Some(pool_name(pool).into()),
            checkpoint_interval: trace.has_checkpoints.then_some(Span(CHECKPOINT_MS)),
            grace_period: Some(Span(GRACE_MS)),
            expected_duration: self.terms.declared.then(|| Span(trace.jobs[job].duration_ms.max(1))),
            ..WorkloadSpec::default()
        };
        self.apply(Command::Submit { key: key(pool, job), uid: uid(job), spec: spec.into() })?;
        Ok(())
    }

    fn pods(&self, job: usize) -> (u32, Pod) {
        self.accounts.trace.pods(job)
    }

    /// Reports the state of an attempt as its agent would.
    fn report(&mut self, job: usize, number: AttemptNumber, state: AttemptState) -> Result<(), WaitsError> {
        let Some(attempt) = self.live(job, number) else { return Ok(()) };
        let (cluster, revision) = (attempt.cluster.clone(), attempt.revision + 1);
        let id = protocol::ids::AttemptId { workload: uid(job), number };
        let placement = attempt.placement.clone();
        if state.is_final() {
            self.release(&cluster, &placement);
        }
        let report = AttemptReport {
            attempt: id,
            revision,
            state,
            resized: None,
            landed: vec![],
            at: UnixMs(self.now),
            progress: None,
            object: None,
            additions: Default::default(),
        };
        self.apply(Command::Report { cluster, report })?;
        Ok(())
    }

    /// Returns this attempt of a job if it is live.
    fn live(&self, job: usize, number: AttemptNumber) -> Option<&Attempt> {
        let workload = self.state.by_uid.get(&uid(job)).and_then(|key| self.state.workload(key))?;
        workload.live_attempt().filter(|a| a.number == number)
    }

    /// Returns why a job was last preempted.
    fn last_reason(&self, job: usize) -> Option<&PreemptionReason> {
        self.state.workload_by_uid(uid(job))?.timeline.iter().rev().find_map(|entry| match &entry.what {
            TimelineEvent::Preempted { reason, .. } => Some(&**reason),
            _ => None,
        })
    }

    fn handle(&mut self, event: FutureEvent) -> Result<(), WaitsError> {
        match event {
            // An attempt that is being preempted no longer ends by itself. Its run time was already
            // recorded.
            FutureEvent::Completed(job, number) => {
                if self.live(job, number).is_some_and(|a| a.stop.is_none()) {
                    self.report(job, number, AttemptState::Succeeded)?;
                    self.accounts.end(job, &self.pods(job).1)?;
                    let Some(key) = self.state.by_uid.get(&uid(job)).cloned() else { return Ok(()) };
                    self.apply(Command::Delete { key })?;
                }
            }
            FutureEvent::Preempted(job, number) => {
                if self.live(job, number).is_some() {
                    let reason = self.last_reason(job).map_or("unknown", name_of);
                    self.report(job, number, AttemptState::Stopped)?;
                    let Progress { saved, since } = self.progress[job];
                    // The attempt runs until it is told to end. Its work in the grace period
                    // doesn't count.
                    let ran = saved + (self.now - since).saturating_sub(GRACE_MS);
                    let saved_now = if self.accounts.trace.has_checkpoints { ran - ran % CHECKPOINT_MS } else { 0 };
                    self.progress[job].saved = saved_now;
                    self.accounts.preempt(job, &self.pods(job).1, ran - saved_now, reason)?;
                }
            }
        }
        Ok(())
    }

    /// Makes plans until one changes nothing.
    fn plan(&mut self) -> Result<(), WaitsError> {
        loop {
            let before = (&self.memory, &mut self.cache);
            let plan = plan_again(&self.state, &self.capacity, before, UnixMs(self.now), LIMITS);
            self.memory = plan.memory;
            let mut changed = !plan.bindings.is_empty();
            for binding in plan.bindings {
                let (cluster, placement) = (binding.cluster.clone(), binding.placement.clone());
                let (job, number) = (job_of(binding.uid), binding.attempt);
                let (members, pod) = self.pods(job);
                let shares = placement.iter().flat_map(|g| &g.nodes);
                let on = |share: &protocol::control::NodeShare| {
                    std::iter::repeat_n(node_of(&share.node), share.members as usize)
                };
                let nodes: Option<Vec<usize>> = shares.flat_map(on).collect();
                let nodes = nodes.filter(|n| n.len() == members as usize);
                let nodes = nodes.ok_or_else(|| self.accounts.violation("a gang is not whole"))?;
                self.apply(Command::Bind(Box::new(binding)))?;
                self.accounts.start(job, &pod, nodes)?;
                self.allocate(&cluster, &placement);
                self.report(job, number, AttemptState::Running)?;
                self.progress[job].since = self.now;
                let left = self.accounts.trace.jobs[job].duration_ms - self.progress[job].saved;
                self.events.push(Reverse((self.now + left, FutureEvent::Completed(job, number))));
            }
            for preemption in plan.preemptions {
                let victims: Vec<(Uid, AttemptNumber)> =
                    preemption.victims.iter().map(|v| (v.uid, v.attempt)).collect();
                // The plan's own placements may have removed the reason for a preemption. The
                // engine then rejects it, and the next plan decides again.
                if self.apply(Command::Preempt(Box::new(preemption))).is_err() {
                    continue;
                }
                changed = true;
                for (uid, number) in victims {
                    self.events.push(Reverse((self.now + GRACE_MS, FutureEvent::Preempted(job_of(uid), number))));
                }
            }
            if !changed {
                return Ok(());
            }
        }
    }

    /// Updates a cluster's capacity as its agent would report it.
    fn update_capacity(
        &mut self,
        cluster: &ClusterName,
        placement: &[GroupPlacement],
        update: fn(&mut Resources, Resources),
    ) {
        let last = self.state.clusters.get(cluster).map(|c| c.last_command);
        let Some(frame) = self.capacity.clusters.get_mut(cluster) else { return };
        frame.sequence += 1;
        frame.watermark = last.unwrap_or(frame.watermark);
        for group in placement {
            for share in &group.nodes {
                if let Some(node) = frame.nodes.iter_mut().find(|n| n.name == share.node) {
                    update(&mut node.free, group.each.times(u64::from(share.members)));
                }
            }
        }
    }

    fn allocate(&mut self, cluster: &ClusterName, placement: &[GroupPlacement]) {
        self.update_capacity(cluster, placement, |free, more| *free = free.saturating_sub(&more));
    }

    fn release(&mut self, cluster: &ClusterName, placement: &[GroupPlacement]) {
        self.update_capacity(cluster, placement, |free, more| *free += more);
    }
}

fn name_of(reason: &PreemptionReason) -> &'static str {
    match reason {
        PreemptionReason::OverEntitlement { .. }
        | PreemptionReason::StrandsGpus
        | PreemptionReason::BeyondReservation => "reclaim",
        PreemptionReason::Turn => "turn",
        PreemptionReason::Backfilled => "backfill",
        PreemptionReason::Consolidated => "move",
        PreemptionReason::AttainedService { .. } => "service",
        PreemptionReason::Priority { .. } | PreemptionReason::ExtraMembers => "priority",
    }
}

fn pool_name(number: usize) -> PoolName {
    PoolName::new(format!("pool-{number}")).expect("letters, a dash and digits are a name")
}

/// The pool is the namespace, because the jobs of one pool are similar.
fn key(pool: usize, job: usize) -> WorkloadKey {
    let namespace = Namespace::new(format!("pool-{pool}")).expect("letters, a dash and digits are a name");
    let name = WorkloadName::new(format!("j{job}")).expect("a letter and digits are a name");
    WorkloadKey { namespace, name }
}

fn uid(job: usize) -> Uid {
    Uid(job as u128 + 1)
}

fn job_of(uid: Uid) -> usize {
    uid.0 as usize - 1
}
