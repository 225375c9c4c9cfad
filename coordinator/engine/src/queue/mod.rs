//! Scheduling of queued workloads. A plan makes one pass over all queues, and each step of the pass
//! handles one workload. The caller turns a placement into a command, which is checked again when
//! it is applied.
//!
//! 1. **Ordering** (`order`): the pool that uses the smallest part of its entitlement is next,
//!    until one of its workloads is placed. Within a pool the order is that of the stored queue
//!    keys: highest priority first, then earliest submission, or least attained service if the pool
//!    says so.
//! 2. **Candidates** (`candidates`): the gang must fit its pool's quota, and every cluster is
//!    evaluated for it. The best feasible cluster gets the workload.
//! 3. **Reservations** (`reservations`): if no cluster has enough free capacity, the first such
//!    gang of each pool gets nodes reserved where it can start earliest (`earliest_start`), up to a
//!    limit for very many pools. This bounds its wait behind smaller ones.
//! 4. **Preemption** (`preemption`), after the pass: gangs within their pool's entitlement take
//!    back capacity from pools that exceed theirs, and small workloads make way for gangs that need
//!    whole nodes (`consolidation`).
//!
//! | Who may use nodes that are reserved for a gang | Until |
//! |---|---|
//! | workloads that end before its expected start, by their longest expected duration | they end |
//! | preemptible workloads that fit nowhere else (`backfill`) | the gang can start without them |
//! | all others, and new members of elastic workloads | never |
//!
//! | Who is preempted for a gang | Condition |
//! |---|---|
//! | workloads that were backfilled on its reservation | it can start once they are gone |
//! | workloads of pools that exceed their entitlement | they have done so for `reclaim_after_ms` |
//! | extra members of elastic workloads in its own pool | none |
//! | other workloads of its own pool | the pool allows it, and the gang was blocked for `reclaim_after_ms` |
//! | small workloads on nodes that it needs as a whole | they fit elsewhere in their cluster |
//!
//! Capacity that nobody in the queues can use then goes to elastic workloads (`elastic`), and pools
//! that got less than their entitlement for a long time may exceed it for a while
//! (`credit_grants`).
//!
//! | Term | Meaning |
//! |---|---|
//! | gang | All members (pods or processes) of a workload, in groups of equal members. They start together |
//! | attempt | One run of a workload. What it holds counts until it is known to be gone |
//! | entitlement | What a pool may hold now. It depends on the fleet, on all pools' demand, and on their shares. A pool without competition is entitled to more, and exceeds its entitlement once others' demand returns |
//! | quota | A pool's limits: its entitlement, its hard limit, and for non-preemptible workloads its guaranteed share (`QuotaBound::Reservation`) |
//! | reservation | Nodes that are kept for one waiting gang. In the ledger: quota that is kept for it |
//! | frame, row | The latest capacity report of a cluster, and the index of a node in it |

mod backfill;
mod candidates;
mod consolidation;
mod credit_grants;
mod earliest_start;
mod elastic;
pub(crate) mod estimates;
mod evaluations;
pub(crate) mod fleet_usage;
mod models;
pub(crate) mod order;
mod preemption;
mod request;
mod reservations;
mod restarts;
mod victim_search;
mod victims;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, PoolName, Uid, UnixMs};
use protocol::pool::Amounts;
use protocol::sku::Sku;

use crate::capacity::Capacity;
use crate::commands::Preemption;
use crate::placement::filters::Repulsion;
use crate::placement::placer::Placer;
use crate::placement::plan_cache::PlanCache;
use crate::quarantine::TenantQuarantines;
use crate::quota::admission::Ledger;
use crate::quota::reclaim::ReclaimRights;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{Borrower, Decision, WaitCause, Waiting};
use crate::state::{Attempt, QueueEntry, State, Workload};
use evaluations::EvaluationCache;
use order::{PoolQueues, QueuePosition};
use preemption::BlockedGang;
use request::{FailureKey, Unschedulable};
use reservations::ActiveReservations;

/// One pass over all queues.
pub(crate) struct SchedulingPass<'a> {
    context: PlanContext<'a>,
    memory: &'a PlannerMemory,
    placer: Placer<'a>,
    /// Whether any cluster has Arm nodes.
    has_arm: bool,
    /// True if any cluster has nodes that are tainted for GPUs.
    has_gpu_taints: bool,
    /// Whether any cluster reports its scheduling facts.
    has_facts: bool,
    /// A number for each set of anti-affinities that has selected a workload.
    repulsions: BTreeMap<BTreeSet<Repulsion>, usize>,
    quarantines: TenantQuarantines,
    /// All resources that are divided among pools.
    fleet: Amounts,
    ledger: Ledger,
    /// Demand of each pool at the start.
    demands: BTreeMap<PoolName, Amounts>,
    queues: PoolQueues<'a>,
    /// The pool and position of the workload of the last step.
    last: Option<(&'a PoolName, QueuePosition)>,
    reservations: ActiveReservations<'a>,
    evaluations: EvaluationCache<'a>,
    /// The fleet's whole GPU models; computed on first use.
    models: OnceCell<Vec<Sku>>,
    /// Why workloads can't be placed in this pass. Equivalent workloads fail for the same reason,
    /// because capacity and quota shrink during a pass. If a reservation is released, the next plan
    /// sees its nodes.
    unschedulable: BTreeMap<FailureKey, Rc<Unschedulable>>,
    /// Whether to skip workloads whose equivalence class already failed.
    skips_failed_classes: bool,
    /// Workloads that were placed. In `state` they are still queued.
    placed: BTreeSet<Uid>,
    /// Gangs for which other workloads may be preempted.
    blocked: Vec<BlockedGang<'a>>,
    /// Clusters where a gang waits for capacity that may become free: elastic attempts do not grow
    /// there.
    contended: BTreeSet<ClusterName>,
    /// Preemptions of backfilled workloads for gangs that can start now.
    backfill_preemptions: Vec<Preemption>,
    /// Which pools may take capacity back from which; computed on first use.
    rights: OnceCell<ReclaimRights>,
    /// Pools that exceed their entitlements; computed on first use.
    borrowers: OnceCell<Vec<Borrower>>,
}

/// A workload and its live attempt.
type LiveWorkload<'a> = (&'a Workload, &'a Attempt);

/// The state on which a plan is based, and the time at which it is made.
#[derive(Clone, Copy)]
pub(crate) struct PlanContext<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: UnixMs,
}

/// The result of one step.
pub(crate) enum StepOutcome<'a> {
    /// The workload gets this placement.
    Placed { workload: &'a Workload, cluster: ClusterName, placement: Vec<GroupPlacement>, decision: Decision },
    /// The workload stays in the queue. [`SchedulingPass::waiting`] turns this into an explanation.
    Waits(Rc<Unschedulable>),
}

impl<'a> SchedulingPass<'a> {
    pub(crate) fn new(
        state: &'a State,
        capacity: &'a Capacity,
        memory: &'a PlannerMemory,
        cache: PlanCache,
        at: UnixMs,
    ) -> Self {
        let context = PlanContext { state, now: state.now.max(at) };
        let mut placer = Placer::new(state, capacity, cache);
        let usage = fleet_usage::fleet_usage(context, &placer.targets);
        let (fleet, demands) = (usage.fleet.clone(), usage.demands.clone());
        let ledger = fleet_usage::ledger(context, usage);
        let queues = PoolQueues::new(state, &ledger);
        let reservations = ActiveReservations::restore(&mut placer, context, &ledger, &memory.reservations);
        let has_facts = placer.targets.values().any(|target| target.facts().is_some());
        let has_arm = placer.targets.values().any(|target| target.profiles().has_arm());
        let has_gpu_taints = placer.targets.values().any(|target| target.profiles().has_gpu_taints());
        Self {
            context,
            memory,
            has_arm,
            has_gpu_taints,
            has_facts,
            repulsions: BTreeMap::new(),
            placer,
            quarantines: TenantQuarantines::of(state, capacity, context.now),
            fleet,
            ledger,
            demands,
            queues,
            last: None,
            reservations,
            evaluations: EvaluationCache::default(),
            models: OnceCell::new(),
            unschedulable: BTreeMap::new(),
            skips_failed_classes: false,
            placed: BTreeSet::new(),
            blocked: vec![],
            contended: BTreeSet::new(),
            backfill_preemptions: vec![],
            rights: OnceCell::new(),
            borrowers: OnceCell::new(),
        }
    }

    /// Handles the next workload. Returns `None` at the end of all queues.
    pub(crate) fn step(&mut self) -> Option<(&'a QueueEntry, StepOutcome<'a>)> {
        if self.skips_failed_classes {
            self.skip_failed_classes();
        }
        let (entry, position) = self.queues.next()?;
        self.last = Some((&entry.class.pool, position));
        let outcome = self.schedule(entry);
        if matches!(outcome, StepOutcome::Placed { .. }) {
            self.placed.insert(entry.uid);
            self.queues.reorder(&self.ledger);
        }
        Some((entry, outcome))
    }

    /// Places a workload, or finds out why it has to wait.
    fn schedule(&mut self, entry: &'a QueueEntry) -> StepOutcome<'a> {
        if let Some(until) = entry.not_before.filter(|until| *until > self.context.now) {
            return StepOutcome::Waits(Unschedulable::because(WaitCause::Backoff { until }));
        }
        if let Some(known) = self.known_failure_of_class(entry) {
            return StepOutcome::Waits(known);
        }
        let request = match self.request(entry) {
            Ok(request) => request,
            Err(cause) => return StepOutcome::Waits(Unschedulable::because(cause)),
        };
        if let Some(known) = self.known_failure(&request) {
            return StepOutcome::Waits(known);
        }
        let result = self.place(&request);
        // A gang that was placed, or got no new reservation, gives up its earlier one. One that was not
        // evaluated keeps it.
        if result.as_ref().map_or_else(|reason| reason.reservation.is_none(), |_| true) {
            self.reservations.release_of(&mut self.placer, request.workload.uid);
        }
        match result {
            Ok(outcome) => outcome,
            Err(reason) => {
                self.remember_failure(&request, &reason);
                StepOutcome::Waits(Rc::new(reason))
            }
        }
    }

    /// Skips equivalent workloads from here on once one of them failed. That saves the time for
    /// their explanations. It may skip a non-preemptible workload that could be backfilled because
    /// it is shorter than the one that failed.
    pub(crate) fn skip_equivalent_failures(&mut self) {
        self.skips_failed_classes = true;
    }

    /// Returns whether any cluster has joined.
    pub(crate) fn has_clusters(&self) -> bool {
        !self.placer.targets.is_empty()
    }

    /// Returns what the next plan can reuse.
    pub(crate) fn into_cache(self) -> PlanCache {
        self.placer.into_cache()
    }

    /// Returns the queue position of the workload of the last step.
    pub(crate) fn position(&self) -> QueuePosition {
        self.last.map_or_else(QueuePosition::default, |(_, position)| position)
    }

    /// Explains why the workload of the last step waits. It is separate from the step because most
    /// workloads of a long queue are never explained.
    pub(crate) fn waiting(&self, reason: &Unschedulable) -> Waiting {
        let pool = self.last.map_or_else(|| crate::state::pools::DEFAULT.clone(), |(pool, _)| pool.clone());
        let QueuePosition { position, of } = self.position();
        let waits_for_capacity = matches!(reason.cause, WaitCause::NoRoom | WaitCause::BehindOthers { .. });
        let lent = if waits_for_capacity { self.other_borrowers(&pool) } else { vec![] };
        Waiting {
            place: position,
            of,
            pool,
            cause: reason.cause.clone(),
            candidates: reason.candidates(),
            lent,
            reserved: reason.reservation.as_deref().cloned(),
            rule: None,
        }
    }

    /// Returns the pools that exceed their entitlements, except `own`.
    fn other_borrowers(&self, own: &PoolName) -> Vec<Borrower> {
        if self.context.state.pools.is_unconfigured() {
            return vec![];
        }
        let all = self.borrowers.get_or_init(|| preemption::borrowers(self));
        all.iter().filter(|borrower| borrower.pool != *own).cloned().collect()
    }
}
