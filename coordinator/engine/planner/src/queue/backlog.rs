//! Counts all queued workloads by the reason why they wait, for metrics. `waits` explains single workloads exactly,
//! but looks at every node for each class. This uses the ledger and the bounds of `room`, and searches only for a few.

use std::collections::BTreeMap;

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};

use super::cycle::Cycle;
use super::request::ClassId;
use super::room::View;
use crate::capacity::Capacity;
use crate::placement::plan_cache::PlanCache;
use crate::quota::admission::AdmissionRequest;
use crate::quota::ledger::NOTHING;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{QuotaBound, Shortfall, WaitCause};
use crate::state::usage::{Usage, needs};
use crate::state::{QueueEntry, QueueKey, State, Workload};

/// How many classes are checked with a search. They are divided among the pools, and each gets at least one.
const SEARCHES: usize = 256;

/// Why workloads wait, without details.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueReason {
    /// Their quota admits them, but they have no nodes yet.
    Capacity,
    /// They exceed their pool's entitlement.
    Entitlement,
    /// They exceed the limit of their pool, or of one above it.
    Limit,
    /// They are not preemptible, and exceed their pool's reservation.
    Reservation,
    /// No usable cluster could run them, even if it were empty.
    Unplaceable,
    /// They wait for other workloads.
    Dependencies,
    /// They wait for a retry.
    Backoff,
    /// They may have run since the backup from which they were restored.
    InDoubt,
    /// They are on hold.
    Held,
    /// A budget is used up.
    Budget,
}

impl From<Shortfall> for QueueReason {
    fn from(shortfall: Shortfall) -> Self {
        match shortfall.bound {
            QuotaBound::Entitlement => Self::Entitlement,
            QuotaBound::Limit => Self::Limit,
            QuotaBound::Reservation => Self::Reservation,
        }
    }
}

/// The workloads of a pool that wait for one reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuedGroup {
    /// Their number.
    pub workloads: u64,
    /// When the first of them entered the queue.
    pub since: UnixMs,
}

/// A summary of a pool's queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Its workloads by reason.
    pub by_reason: BTreeMap<QueueReason, QueuedGroup>,
    /// The GPUs of the gangs that lack only nodes, as far as the pool's unused entitlement holds them together.
    pub owed_gpu_milli: u64,
}

pub(crate) struct Backlogs<'a> {
    cycle: Cycle<'a>,
}

impl<'a> Backlogs<'a> {
    pub(crate) fn new(state: &'a State, capacity: &'a Capacity, memory: &'a PlannerMemory, at: UnixMs) -> Self {
        Self { cycle: Cycle::new(state, capacity, memory, PlanCache::default(), at) }
    }

    /// Summarises all queues. `entitled` returns a pool's entitlement to GPUs.
    pub(crate) fn summarise(mut self, entitled: impl Fn(&PoolName) -> u64) -> BTreeMap<PoolName, Backlog> {
        let searches = SEARCHES.div_ceil(self.cycle.pools.len().max(1));
        let queues = self.cycle.context.state.indices.usage.iter().filter(|(_, usage)| !usage.queue.is_empty());
        queues.map(|(pool, usage)| (pool.clone(), self.backlog(pool, usage, entitled(pool), searches))).collect()
    }

    fn backlog(&mut self, pool: &PoolName, usage: &'a Usage, entitled: u64, mut searches: usize) -> Backlog {
        let state = self.cycle.context.state;
        let unused = entitled.saturating_sub(self.cycle.ledger.held(pool).of(&Resource::Gpu));
        let mut by_reason = BTreeMap::new();
        let mut of_class = BTreeMap::new();
        let mut owed = Amounts::default();
        for (position, entry) in &usage.queue {
            // Most entries say enough, and a lookup costs more than all the rest.
            let workload = (entry.is_retry || entry.dependent).then(|| state.workload(&entry.key)).flatten();
            let reason = match workload {
                Some(workload) if workload.spec.hold => QueueReason::Held,
                Some(workload) if workload.is_over_budget => QueueReason::Budget,
                _ if entry.not_before > Some(self.cycle.context.now) => QueueReason::Backoff,
                Some(workload) if workload.in_doubt => QueueReason::InDoubt,
                _ if entry.dependent => QueueReason::Dependencies,
                _ => *of_class
                    .entry(ClassId::of(&entry.class))
                    .or_insert_with(|| self.class_reason(entry, *position, &mut searches)),
            };
            let since = workload.map_or(entry.since, Workload::queued_since);
            let group = by_reason.entry(reason).or_insert(QueuedGroup { workloads: 0, since });
            group.workloads += 1;
            group.since = group.since.min(since);

            let left = unused.saturating_sub(owed.of(&Resource::Gpu));
            if reason == QueueReason::Capacity && (1..=left).contains(&entry.class.total.gpu_milli) {
                let mut together = needs(&entry.class.gang);
                together.add_all(&owed);
                if self.cycle.ledger.is_entitled_to(pool, &together, &NOTHING) {
                    owed = together;
                }
            }
        }
        Backlog { by_reason, owed_gpu_milli: owed.of(&Resource::Gpu) }
    }

    fn class_reason(&mut self, entry: &'a QueueEntry, position: QueueKey, searches: &mut usize) -> QueueReason {
        let state = self.cycle.context.state;
        let class = &*entry.class;
        if !self.cycle.rooms.of((class, position), &mut self.cycle.placer.targets, View::Healthy, 0).may_hold(class) {
            return match state.workload(&entry.key).map(|workload| state.companion(workload)) {
                Some(Err(WaitCause::Companion { .. })) => QueueReason::Dependencies,
                _ => QueueReason::Unplaceable,
            };
        }
        let admission =
            AdmissionRequest { preemptible: class.preemptible, position: Some(position), end: None, borrows: false };
        if let Some(shortfall) = self.cycle.ledger.shortfall(&class.pool, &needs(&class.gang), admission) {
            return shortfall.into();
        }
        let Some(left) = searches.checked_sub(1) else { return QueueReason::Capacity };
        *searches = left;
        match self.cycle.request(entry) {
            Ok(request) if request.is_plain() || self.cycle.could_ever_fit(&request) => {
                self.cycle.allowed_models(&request, admission).map_or_else(QueueReason::from, |_| QueueReason::Capacity)
            }
            _ => QueueReason::Unplaceable,
        }
    }
}
