//! The data that all phases of one plan share: the capacity and the quotas as the decisions so far leave them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ids::{Uid, UnixMs};

use super::PlanContext;
use super::claims::ActiveClaims;
use super::earmarks::Earmarks;
use super::evaluations::EvaluationCache;
use super::fleet_usage::{FleetUsage, fleet_usage};
use super::non_preemptible::NonPreemptibleRows;
use super::open_room::OpenRooms;
use super::pool_progress::PoolProgress;
use super::request::RequestInputs;
use super::reservations::ActiveReservations;
use super::room::Rooms;
use super::users::Users;
use crate::capacity::Capacity;
use crate::commands::{Binding, Growth, Preemption};
use crate::placement::placer::Placer;
use crate::placement::plan_cache::PlanCache;
use crate::plan::{Plan, Work};
use crate::quota::division::binding_entitlements;
use crate::quota::ledger::Ledger;
use crate::state::balances::Balances;
use crate::state::planner_memory::PlannerMemory;
use crate::state::{QueueEntry, State, Workload};

pub(crate) struct Cycle<'a> {
    pub(super) context: PlanContext<'a>,
    /// The memory of the last plan.
    pub(super) memory: &'a PlannerMemory,
    /// The memory for the next plan, as far as no other field has it.
    pub(super) next: PlannerMemory,
    /// The workload about which somebody asks. The cycle ends once that workload is placed.
    pub(super) focus: Option<&'a QueueEntry>,
    pub(super) inputs: RequestInputs,
    /// As of the start of the cycle.
    pub(super) usage: FleetUsage,

    pub(super) placer: Placer<'a>,
    pub(super) rooms: Rooms<'a>,
    pub(super) open_rooms: OpenRooms<'a>,
    pub(super) evaluations: EvaluationCache<'a>,
    pub(super) non_preemptible_rows: NonPreemptibleRows,
    pub(super) reservations: ActiveReservations<'a>,
    pub(super) earmarks: Earmarks<'a>,
    pub(super) claims: ActiveClaims<'a>,
    /// The indices of clusters where a gang waits for capacity: elastic attempts do not grow there.
    pub(super) contended: BTreeSet<usize>,

    pub(super) ledger: Ledger<'a>,
    /// The balances now, still without their new rates.
    pub(super) balances: Rc<Balances>,
    /// The pools that have a queue, by name.
    pub(super) pools: Vec<PoolProgress<'a>>,
    pub(super) users: Users<'a>,

    pub(super) decisions: Decisions,
    pub(super) work: Work,
}

#[derive(Default)]
pub(super) struct Decisions {
    /// The cycle leaves the rest of the queues to the next plan after this many bindings.
    pub(super) max_bindings: usize,
    /// The workloads of `bindings`. In the state they are still queued.
    pub(super) placed: BTreeSet<Uid>,
    /// How many tasks of each parent's window are among them.
    placed_of_window: BTreeMap<Uid, u32>,
    pub(super) bindings: Vec<Binding>,
    pub(super) preemptions: Vec<Preemption>,
    pub(super) growths: Vec<Growth>,
}

impl<'a> Cycle<'a> {
    pub(super) fn new(
        state: &'a State,
        capacity: &'a Capacity,
        memory: &'a PlannerMemory,
        mut cache: PlanCache,
        at: UnixMs,
    ) -> Self {
        let context = PlanContext { state, now: state.now.max(at) };
        let queued = std::mem::take(&mut cache.queued);
        let mut placer = Placer::new(state, capacity, cache);
        let mut rooms = Rooms::new(state);
        let mut usage = fleet_usage(context, &mut placer.targets, &mut rooms, queued);
        let entitled = binding_entitlements(state, &usage.fleet, &usage.demands);
        let mut balances = memory.balances.at(context.now);
        balances.follow(&state.pools);
        let balances = Rc::new(balances);
        let earmarks = Earmarks::restore(context, memory);
        let mut reservations = ActiveReservations::restore(&mut placer.targets, context, &memory.reservations);
        reservations.mark_earmarks(&mut placer.targets, earmarks.iter(state));
        let reserved_nodes: usize = memory.reservations.values().map(|reservation| reservation.nodes.len()).sum();
        let updated_nodes: usize = placer.targets.values().map(|target| target.updated_nodes()).sum();
        Self {
            context,
            memory,
            next: memory.successor(state.level, context.now),
            focus: None,
            inputs: RequestInputs::new(context, capacity, &placer.targets),
            placer,
            rooms,
            open_rooms: OpenRooms::default(),
            evaluations: EvaluationCache::default(),
            non_preemptible_rows: NonPreemptibleRows::default(),
            reservations,
            earmarks,
            claims: ActiveClaims::default(),
            contended: BTreeSet::new(),
            ledger: Ledger::new(state, &usage.usable, usage.fleet.clone(), entitled, std::mem::take(&mut usage.held))
                .with_leaving(usage.leaving.clone()),
            pools: PoolProgress::of_all(context, memory),
            users: Users::new(context, memory, Rc::clone(&balances)),
            balances,
            decisions: Decisions { max_bindings: usize::MAX, ..Decisions::default() },
            work: Work { requests: usage.updated_classes, nodes: (reserved_nodes + updated_nodes) as u64, attempts: 0 },
            usage,
        }
    }

    /// Returns true if the cycle ends before the queues do.
    pub(super) fn is_cut_short(&self) -> bool {
        let Decisions { max_bindings, placed, bindings, .. } = &self.decisions;
        bindings.len() >= *max_bindings || self.focus.is_some_and(|entry| placed.contains(&entry.uid))
    }

    /// Returns the number of bindings and changes of claims so far. Capacity and quotas change only with it.
    pub(super) fn version(&self) -> usize {
        self.decisions.bindings.len() + self.claims.changes
    }

    /// Ends the cycle if the workload that was just placed is the last of its parent's window. The next tasks don't exist
    /// until the bindings are applied, so later workloads would get their capacity.
    pub(super) fn stop_at_end_of_window(&mut self, workload: &Workload) {
        let Some(task) = workload.task.as_ref().filter(|_| workload.attempts.is_empty()) else { return };
        let placed = self.decisions.placed_of_window.entry(task.parent_uid).or_default();
        *placed += 1;
        let tasks = self.context.state.workload_by_uid(task.parent_uid).and_then(|parent| parent.tasks.as_ref());
        if self.focus.is_none() && tasks.is_some_and(|tasks| tasks.needs_refill_after(*placed)) {
            self.decisions.max_bindings = self.decisions.bindings.len();
        }
    }

    /// Asks for a plan at this time, even if nothing changes until then.
    pub(super) fn plan_again_at(&mut self, at: UnixMs) {
        self.next.plan_again_at(at);
    }

    /// Returns the decisions as a plan, and leaves the results that the next cycle reuses in `cache`.
    pub(super) fn finish(mut self, cache: &mut PlanCache) -> Plan {
        // From then on others may use the nodes again.
        let reopenings = [self.reservations.next_start(self.context.now), self.earmarks.next_expiry()];
        if let Some(at) = reopenings.into_iter().flatten().min().filter(|_| self.context.state.queue_length() > 1) {
            self.plan_again_at(at);
        }
        let Decisions { placed, bindings, preemptions, growths, .. } = self.decisions;
        let mut memory = self.next;
        memory.blocked.retain(|uid, _| !placed.contains(uid));
        memory.reservations = self.reservations.to_remember();
        memory.claims = self.claims.to_remember();
        memory.local.earmarks = self.earmarks.all;
        memory.local.served_at = self.users.served_at;
        *cache = self.placer.into_cache();
        cache.queued = self.usage.queued;
        let work = Work { nodes: self.work.nodes + self.rooms.visited_nodes, ..self.work };
        Plan { bindings, preemptions, growths, memory, work, ..Plan::default() }
    }
}
