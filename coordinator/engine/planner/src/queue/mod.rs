//! Scheduling of queued workloads. A plan makes one pass over the queues. The caller turns its decisions into
//! commands, which are checked again when they are applied.
//!
//! 1. **Claims** (`claims`): gangs for which capacity was freed start there. Nobody else gets any of it. The same
//!    goes for nodes that were requested for a gang (`arrivals`), and for those of a failed attempt (`recovery`).
//!    Then `serving` workloads get the members that they lack, within their pools' entitlements.
//! 2. **Entitled work** (`rounds`), in the `order` of pools and queues. A gang within its pool's entitlement gets the
//!    best cluster (`candidates`). If none has room, it gets a claim where attempts are ending or can be preempted
//!    (`preemption`). Failing that, the first such gang of each pool gets nodes reserved (`reservations`).
//! 3. **Borrowing** (`rounds`): whatever still fits starts, beyond entitlements, and on reserved nodes if it can
//!    finish or save there. Pools that are behind (`balances`) go first.
//! 4. Such pools get `turns` for gangs beyond their entitlements, small workloads make way for gangs that need whole
//!    nodes (`consolidation`), and `elastic` workloads take what is left.
//!
//! So owed capacity arrives because every blocked gang has its own search, no GPU stays idle because of step 3, and
//! no preemption is wasted because each has a claim.
//!
//! A full fleet has long queues in which nearly nothing fits. An upper bound (`room`) rejects most gangs without a
//! search, the remaining searches have a budget (`review`), and waits are explained only on request (`waits`).
//!
//! | Term | Meaning |
//! |---|---|
//! | gang | All members (pods or processes) of a workload, in groups of equal members. They start together |
//! | attempt | One run of a workload. What it holds counts until it is known to be gone |
//! | entitlement | The part of the fleet that a pool is owed now. It depends on all pools' demand and shares |
//! | quota | A pool's limits: its entitlement, its hard limit, and for non-preemptible workloads its guaranteed share (`QuotaBound::Reservation`) |
//! | reservation | Nodes on which a waiting gang goes first. In the ledger: the same for quota |
//! | backfill | A workload on reserved nodes or quota. It ends in time, or is preempted for the gang |
//! | claim | An exact placement that is being freed for a gang |
//! | frame, row | The latest capacity report of a cluster, and the index of a node in it |

mod arrivals;
pub(crate) mod backlog;
mod balances;
mod candidates;
mod claims;
mod consolidation;
mod earliest_start;
mod earmarks;
mod elastic;
pub(crate) mod estimates;
mod evaluations;
pub(crate) mod fleet_usage;
mod models;
mod moves;
mod node_market;
mod non_preemptible;
mod order;
mod outlook;
mod preemption;
mod prospects;
mod recovery;
mod request;
mod reservations;
mod reserve;
mod review;
pub(crate) mod room;
mod rounds;
pub(crate) mod scale_up;
mod serving;
mod survey;
mod turns;
mod users;
mod victims;
mod waits;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ids::{ClusterName, Uid, UnixMs, WorkloadKey};
use protocol::sku::Sku;

use crate::capacity::Capacity;
use crate::commands::{Binding, Growth, Preemption};
use crate::placement::placer::Placer;
use crate::placement::plan_cache::PlanCache;
use crate::quarantine::TenantQuarantines;
use crate::quota::division::binding_entitlements;
use crate::quota::ledger::{Ledger, PoolAmounts};
use crate::state::balances::Balances;
use crate::state::planner_memory::PlannerMemory;
use crate::state::{QueueEntry, State, Workload};
use claims::ActiveClaims;
use earmarks::Earmarks;
use evaluations::EvaluationCache;
use fleet_usage::{FleetUsage, fleet_usage};
use non_preemptible::NonPreemptibleRows;
use request::ClassId;
use reservations::ActiveReservations;
use review::Review;
use room::Rooms;
use rounds::PoolProgress;
use users::Users;

/// One pass over all queues.
pub(crate) struct SchedulingPass<'a> {
    context: PlanContext<'a>,
    capacity: &'a Capacity,
    /// The memory of the last plan.
    memory: &'a PlannerMemory,
    /// The memory for the next one, as far as no other field has it.
    next: PlannerMemory,
    placer: Placer<'a>,
    /// Whether any cluster has Arm nodes.
    has_arm: bool,
    /// True if any cluster has nodes that are tainted for GPUs.
    has_gpu_taints: bool,
    /// Whether any cluster reports its scheduling facts.
    has_facts: bool,
    quarantines: TenantQuarantines,
    /// The clusters that count as the fleet.
    usable: BTreeSet<ClusterName>,
    ledger: Ledger<'a>,
    /// Demand of each pool at the start.
    demands: PoolAmounts,
    /// The balances now, still without their new rates.
    balances: Rc<Balances>,
    non_preemptible_rows: NonPreemptibleRows,
    /// Classes that no usable cluster could hold, if pools are configured.
    unplaceable: BTreeSet<ClassId>,
    /// The pools that have a queue, by name.
    pools: Vec<PoolProgress<'a>>,
    users: Users<'a>,
    rooms: Rooms<'a>,
    reservations: ActiveReservations<'a>,
    claims: ActiveClaims<'a>,
    earmarks: Earmarks<'a>,
    review: Review<'a>,
    evaluations: EvaluationCache<'a>,
    /// The fleet's whole GPU models; computed on first use.
    models: OnceCell<Vec<Sku>>,
    /// The workloads that others name in `sameClusterAs`; computed on first use.
    followed: OnceCell<BTreeSet<WorkloadKey>>,
    /// The indices of clusters where a gang waits for capacity: elastic attempts do not grow there.
    contended: BTreeSet<usize>,
    /// The workload about which somebody asks. The pass ends if it is placed, and its search is never postponed.
    focus: Option<&'a QueueEntry>,
    max_bindings: usize,
    /// True if the pass decides on requests for nodes, and binds nothing.
    is_scaling: bool,
    /// The workloads of `bindings`. In the state they are still queued.
    placed: BTreeSet<Uid>,
    /// How many tasks of each parent's window are among them.
    placed_of_window: BTreeMap<Uid, u32>,
    bindings: Vec<Binding>,
    preemptions: Vec<Preemption>,
    growths: Vec<Growth>,
}

/// The state on which a plan is based, and the time at which it is made.
#[derive(Clone, Copy)]
pub(crate) struct PlanContext<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: UnixMs,
}

/// The results of a pass.
pub(crate) struct PassOutcome {
    pub(crate) bindings: Vec<Binding>,
    pub(crate) preemptions: Vec<Preemption>,
    pub(crate) memory: PlannerMemory,
    pub(crate) cache: PlanCache,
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
        let mut rooms = Rooms::new(state);
        let FleetUsage { usable, fleet, held, demands, unplaceable } =
            fleet_usage(context, &mut placer.targets, &mut rooms);
        let entitled = binding_entitlements(state, &fleet, &demands);
        let has_facts = placer.targets.values().any(|target| target.facts().is_some());
        let has_arm = placer.targets.values().any(|target| target.profiles().has_arm());
        let has_gpu_taints = placer.targets.values().any(|target| target.profiles().has_gpu_taints());
        let mut balances = memory.balances.at(context.now);
        balances.follow(&state.pools);
        let balances = Rc::new(balances);
        let earmarks = Earmarks::restore(context, memory);
        let mut reservations = ActiveReservations::restore(&mut placer.targets, context, &memory.reservations);
        reservations.mark_earmarks(&mut placer.targets, earmarks.iter(state));
        Self {
            context,
            capacity,
            memory,
            next: memory.successor(state.level, context.now),
            has_arm,
            has_gpu_taints,
            has_facts,
            quarantines: TenantQuarantines::of(state, capacity, context.now),
            ledger: Ledger::new(state, &usable, fleet, entitled, held),
            usable,
            demands,
            unplaceable,
            pools: PoolProgress::of_all(context, memory),
            users: Users::new(context, memory, Rc::clone(&balances)),
            balances,
            non_preemptible_rows: NonPreemptibleRows::default(),
            rooms,
            reservations,
            claims: ActiveClaims::default(),
            earmarks,
            review: Review::new(context, &placer.targets, memory.local.sweep.clone()),
            placer,
            evaluations: EvaluationCache::default(),
            models: OnceCell::new(),
            followed: OnceCell::new(),
            contended: BTreeSet::new(),
            focus: None,
            max_bindings: 0,
            is_scaling: false,
            placed: BTreeSet::new(),
            placed_of_window: BTreeMap::new(),
            bindings: vec![],
            preemptions: vec![],
            growths: vec![],
        }
    }

    /// Decides what starts and what is preempted. It leaves the rest of the queues to the next plan after this many
    /// bindings.
    pub(crate) fn run(&mut self, max_bindings: usize) {
        self.max_bindings = max_bindings;
        let arrived = self.hold_arrivals();
        self.restore_claims();
        self.start_on_arrivals(&arrived);
        self.grow_serving(false);
        self.pass_on_turns();
        self.serve_entitled();
        self.lend_idle_capacity();
        if !self.is_cut_short() {
            self.give_turns();
            self.consolidate();
        }
        // Starting elsewhere makes a preemption needless, so these get only what nobody else wants.
        self.start_claimants_elsewhere(true);
    }

    /// Returns true if the pass ends before the queues do.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.bindings.len() >= self.max_bindings || self.focus.is_some_and(|entry| self.placed.contains(&entry.uid))
    }

    /// Ends the pass if the workload that was just placed is the last of its parent's window. The next tasks don't exist
    /// until the bindings are applied, so later workloads would get their capacity.
    fn stop_at_end_of_window(&mut self, workload: &Workload) {
        let Some(task) = workload.task.as_ref().filter(|_| workload.attempts.is_empty()) else { return };
        let placed = self.placed_of_window.entry(task.parent_uid).or_default();
        *placed += 1;
        let tasks = self.context.state.workload_by_uid(task.parent_uid).and_then(|parent| parent.tasks.as_ref());
        if self.focus.is_none() && tasks.is_some_and(|tasks| tasks.needs_refill_after(*placed)) {
            self.max_bindings = self.bindings.len();
        }
    }

    /// Asks for a plan at this time, even if nothing changes until then.
    fn plan_again_at(&mut self, at: UnixMs) {
        self.next.plan_again_at(at);
    }

    pub(crate) fn finish(mut self) -> PassOutcome {
        self.remember_blocked();
        // From then on others may use the nodes again.
        if let Some(at) = self.reservations.next_start().filter(|_| self.context.state.queue_length() > 1) {
            self.plan_again_at(at);
        }
        if let Some(at) = self.review.finish(self.context.now, !self.next.blocked_pools.is_empty()) {
            self.plan_again_at(at);
        }
        let mut memory = self.next;
        memory.reservations = self.reservations.to_remember();
        memory.claims = self.claims.to_remember();
        memory.local.sweep = self.review.sweep;
        memory.local.earmarks = self.earmarks.all;
        memory.local.served_at = self.users.served_at;
        PassOutcome { bindings: self.bindings, preemptions: self.preemptions, memory, cache: self.placer.into_cache() }
    }
}
