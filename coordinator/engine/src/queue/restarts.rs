//! Rehearses the plans after a consolidation, to find out whether the gang and all moved workloads start.
//!
//! Each takes the best node at its turn, so the outcome depends on their order. That in turn depends on whether
//! the planner sees the ends before or after the frame that shows their capacity as free. Both must work.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::PoolName;
use protocol::pool::Amounts;
use protocol::workload::GroupNeed;

use super::order::Turn;
use super::preemption::BlockedGang;
use super::reservations::ReservationAccess;
use super::victims::assignments;
use super::{LiveWorkload, PlanContext};
use crate::placement::architecture::keep_architecture;
use crate::placement::clusters::TargetCluster;
use crate::placement::evaluation::allocate;
use crate::placement::fit::Scorer;
use crate::placement::free_capacity::{AVOIDED, ReservationId};
use crate::placement::gpu_taints::keep_off_gpu_nodes;
use crate::placement::price::affordable_gangs;
use crate::quota::admission::Ledger;
use crate::state::usage::{holds, needs};
use crate::state::{EquivalenceClass, QueueKey, State, Workload};

/// A consolidation that may be made.
pub(super) struct Rehearsal<'r, 'a> {
    pub(super) context: PlanContext<'a>,
    pub(super) ledger: &'r Ledger,
    pub(super) scorer: &'r dyn Scorer,
    pub(super) gang: &'r BlockedGang<'a>,
    /// The nodes that will be reserved for the gang.
    pub(super) rows: &'r BTreeSet<u32>,
    /// The gang's access. The moved workloads have it too, because the gang gives up its present reservation.
    pub(super) access: &'r ReservationAccess,
    pub(super) moved: &'r [LiveWorkload<'a>],
}

/// When the frame arrives that shows the capacity of the moved workloads as free.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frame {
    BeforeFirstPlan,
    AfterFirstPlan,
}

impl Rehearsal<'_, '_> {
    /// Returns whether the gang and all moved workloads start. Free capacity is restored afterwards.
    pub(super) fn all_start(&self, target: &mut TargetCluster<'_>) -> bool {
        [Frame::BeforeFirstPlan, Frame::AfterFirstPlan].into_iter().all(|frame| self.all_start_with(target, frame))
    }

    fn all_start_with(&self, target: &mut TargetCluster<'_>, frame: Frame) -> bool {
        let (checkpoint, rows) = (target.free_capacity.checkpoint(), target.node_rows());
        let marks: Vec<(u32, Option<ReservationId>)> =
            self.rows.iter().map(|row| (*row, target.free_capacity.reserved_for(*row))).collect();
        let open_nodes_of_gang = |target: &mut TargetCluster<'_>| {
            marks.iter().for_each(|(row, id)| target.free_capacity.reserve_for(*row, *id));
        };
        let is_gang = |workload: &Workload| workload.uid == self.gang.workload.uid;
        self.rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, Some(AVOIDED)));
        let mut queues = Queues::of(self);
        if frame == Frame::AfterFirstPlan {
            queues.plan(|workload| !is_gang(workload) && self.restart(target, workload));
        }
        self.moved.iter().for_each(|(workload, attempt)| target.release(&rows, workload, &attempt.placement));
        queues.plan(|workload| {
            if !is_gang(workload) {
                return self.restart(target, workload);
            }
            open_nodes_of_gang(target);
            self.place(target, workload, &self.gang.gang)
        });
        // Workloads ahead of the gang can use the room beside it only in the next plan.
        queues.plan(|workload| !is_gang(workload) && self.restart(target, workload));
        target.free_capacity.roll_back_to(checkpoint);
        queues.are_empty()
    }

    /// Allocates capacity to a moved workload if it fits.
    fn restart(&self, target: &mut TargetCluster<'_>, workload: &Workload) -> bool {
        let mut gang = workload.spec.gang();
        if target.profiles().has_arm() {
            let placement = workload.live_attempt().map_or(&[][..], |attempt| &attempt.placement);
            for (need, placed) in gang.iter_mut().zip(placement) {
                keep_architecture(need, target.nodes_of(std::slice::from_ref(placed)).into_iter());
            }
        }
        keep_off_gpu_nodes(target, workload, &mut gang);
        affordable_gangs(target, &workload.spec, &gang).into_iter().any(|option| self.place(target, workload, &option))
    }

    /// Allocates capacity to a gang if it fits.
    fn place(&self, target: &mut TargetCluster<'_>, workload: &Workload, gang: &[GroupNeed]) -> bool {
        let found = assignments(target, workload, gang, self.access, self.scorer);
        found.map(|found| allocate(target, Some(workload), gang, &found)).is_some()
    }
}

/// A workload that has yet to start.
struct Queued<'a> {
    workload: &'a Workload,
    class: EquivalenceClass,
    /// The resources that it holds once it starts.
    holds: Amounts,
}

/// The gang and the moved workloads in their pools' queues.
struct Queues<'a> {
    state: &'a State,
    ledger: Ledger,
    by_pool: BTreeMap<&'a PoolName, BTreeMap<QueueKey, Queued<'a>>>,
}

impl<'a> Queues<'a> {
    fn of(rehearsal: &Rehearsal<'_, 'a>) -> Self {
        let (PlanContext { state, now }, gang) = (rehearsal.context, rehearsal.gang.workload);
        let moved = rehearsal.moved.iter().map(|(workload, attempt)| {
            (QueueKey::when_queued_again(workload, &state.pools, now), *workload, holds(attempt.held()))
        });
        let mut by_pool: BTreeMap<&PoolName, BTreeMap<QueueKey, Queued<'a>>> = BTreeMap::new();
        for (key, workload, holds) in moved.chain([(QueueKey::of(gang), gang, needs(&gang.spec.gang()))]) {
            let queued = Queued { workload, class: EquivalenceClass::of(workload), holds };
            by_pool.entry(&workload.pool).or_default().insert(key, queued);
        }
        Self { state, ledger: rehearsal.ledger.without(&state.pools, rehearsal.moved.iter().copied()), by_pool }
    }

    /// Gives each workload its turn as a plan does (`order`), and removes those that `start` places. A workload
    /// has no turn after an equivalent one has failed (`request`).
    fn plan(&mut self, mut start: impl FnMut(&Workload) -> bool) {
        let mut left = std::mem::take(&mut self.by_pool);
        let turn = |pool: &PoolName, queue: &BTreeMap<QueueKey, Queued<'_>>| {
            let others = self.state.indices.usage.get(pool).and_then(|usage| usage.queue.keys().next());
            Turn::new(&self.ledger, pool, others.into_iter().chain(queue.keys().next()).min())
        };
        let mut turns: BTreeMap<&PoolName, Turn> =
            left.iter().map(|(pool, queue)| (*pool, turn(pool, queue))).collect();
        let mut failed: BTreeSet<EquivalenceClass> = BTreeSet::new();
        while let Some(pool) = left.keys().copied().min_by_key(|pool| turns.get(pool)) {
            let Some((key, queued)) = left.get_mut(pool).and_then(BTreeMap::pop_first) else {
                left.remove(pool);
                continue;
            };
            if !failed.contains(&queued.class) && start(queued.workload) {
                self.ledger.allocate(&self.state.pools, pool, &queued.holds, queued.workload.spec.preemptible);
                turns.entry(pool).and_modify(|turn| *turn = turn.after_placement(&self.ledger, pool));
            } else {
                failed.insert(queued.class.clone());
                self.by_pool.entry(pool).or_default().insert(key, queued);
            }
        }
    }

    fn are_empty(&self) -> bool {
        self.by_pool.is_empty()
    }
}
