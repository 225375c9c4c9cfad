//! Checks the promises of a full fleet against the replicated state and the true nodes. It shares no code with the
//! planner, and sees neither its memory nor its capacity frames. The simulation uses it too.
//!
//! Where it can't know what the planner has decided, it assumes the worst for a waiting job, so it may miss a
//! violation but does not invent one. [`Coverage`] shows how often a promise applied.
//!
//! It models whole GPUs, GPU models, required regions, and gangs with at most one group that uses GPUs. Queues must be
//! in the order of submission. A job that has failed avoids places, so only its recovery has a deadline.

mod claims;
mod idle;
mod owed;
mod preemptions;
mod quotas;
mod recovery;
mod reservations;
mod snapshot;
mod victims;
mod witness;

use engine::State;
use engine::commands::Command;
use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, NodeName, Uid};
use protocol::resources::Resources;
use protocol::sku::Sku;

use claims::Claims;
use idle::IdleCapacity;
use owed::Debts;
#[allow(unused_imports, reason = "the simulation has its own programs")]
pub use owed::unsaved_part;
use preemptions::Handovers;
use recovery::Recoveries;
use reservations::StaticReservations;
use snapshot::{Fleet, Snapshot};

/// The time that each promise allows for planning and for messages.
pub const SLACK_MS: u64 = 5_000;

/// How many jobs of each queue can have a deadline. Each is compared with all claims, which would take too long for a
/// thousand.
const MAX_JOBS: usize = 64;

/// A healthy node.
#[derive(Debug, Clone)]
pub struct Node {
    pub cluster: ClusterName,
    pub name: NodeName,
    pub model: Option<Sku>,
    pub total: Resources,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    OwedCapacityArrives,
    NoGpuIsIdle,
    NoPreemptionIsWasted,
    MinRunTimeHolds,
    StaticReservationsStayFree,
    PreemptionsCease,
    ReservationsHoldAlongTheTree,
    FailedGangsKeepTheirNodes,
    TurnsLetJobsFinish,
}

#[derive(Debug, Clone)]
pub struct Violation {
    pub promise: Promise,
    pub what: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}: {}", self.promise, self.what)
    }
}

impl Promise {
    fn broken(self, what: String) -> Result<(), Violation> {
        Err(Violation { promise: self, what })
    }
}

/// A situation that puts a promise to the test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trial {
    /// A job within its entitlement was bound after a preemption, while it had a deadline.
    Owed,
    /// The same for a job that was owed only because of its priority.
    Urgent,
    /// A job beyond its entitlement was bound to idle GPUs, while it had a deadline.
    Borrowed,
    /// A gang was bound after a preemption.
    Handover,
    /// A job was bound again after a consolidation.
    Moved,
    /// An attempt with a minimum run time was preempted.
    MinRunTime,
    /// Members were placed while another pool had an unused STATIC reservation.
    StaticReservation,
    /// A job was bound again after an eviction, while it had a deadline.
    Recovered,
    /// An attempt was preempted for the turn of another pool.
    Turn,
}

/// How often each situation occurred.
pub type Coverage = std::collections::BTreeMap<Trial, u64>;

pub struct Oracle {
    fleet: Fleet,
    reclaim_after_ms: u64,
    claims: Claims,
    debts: Debts,
    idle: IdleCapacity,
    handovers: Handovers,
    reservations: StaticReservations,
    recoveries: Recoveries,
    pub coverage: Coverage,
}

impl Oracle {
    pub fn new(nodes: Vec<Node>, reclaim_after_ms: u64) -> Self {
        Self {
            fleet: Fleet::new(nodes),
            reclaim_after_ms,
            claims: Claims::default(),
            debts: Debts::default(),
            idle: IdleCapacity::default(),
            handovers: Handovers::default(),
            reservations: StaticReservations::default(),
            recoveries: Recoveries::default(),
            coverage: Coverage::new(),
        }
    }

    /// Checks all deadlines. It must see every state that lasts, and should be called at least once a second.
    pub fn observe(&mut self, state: &State, now_ms: u64) -> Result<(), Violation> {
        let snapshot = Snapshot::new(&self.fleet, state, now_ms);
        self.claims.observe(&snapshot);
        self.reservations.observe(&snapshot)?;
        self.recoveries.observe(&snapshot)?;
        self.handovers.observe(&snapshot, &self.claims, self.reclaim_after_ms)?;
        self.idle.observe(&snapshot, &self.claims)?;
        self.debts.observe(&snapshot, &self.claims, &self.handovers, self.reclaim_after_ms)
    }

    /// Drops all deadlines, because something has failed.
    pub fn suspend(&mut self) {
        self.debts = Debts::default();
        self.idle = IdleCapacity::default();
        self.handovers.suspend();
        self.reservations = StaticReservations::default();
        self.recoveries = Recoveries::default();
    }

    /// Notes that a node is gone.
    #[allow(dead_code, reason = "the simulation suspends the promises instead")]
    pub fn lose(&mut self, cluster: &ClusterName, name: &NodeName) {
        let mut nodes = self.fleet.nodes.clone();
        nodes[self.fleet.clusters[cluster][name]].total = Resources::ZERO;
        self.fleet = Fleet::new(nodes);
        self.suspend();
    }

    /// Checks a command that has succeeded, with the state after it.
    pub fn applied(&mut self, command: &Command, state: &State) -> Result<(), Violation> {
        match command {
            Command::Bind(binding) => {
                let handover = self.handovers.bound(&state.workloads[&binding.key]);
                let debt = self.debts.bound(binding.uid).filter(|_| handover.is_some());
                let borrowed = self.idle.bound(binding.uid);
                let recovered = self.recoveries.bound(binding.uid);
                self.count([handover, debt, borrowed, recovered].into_iter().flatten());
                self.placed(state, binding.uid, &binding.placement);
                self.claims.bound(binding.uid);
            }
            Command::Grow(growth) => self.placed(state, growth.uid, &growth.members),
            Command::Preempt(preemption) => {
                self.claims.preempted(preemption);
                self.handovers.preempted(preemption, state)?;
                self.count(preemptions::check_min_run_times(preemption, state)?);
                self.count(victims::check_turns(preemption, state)?);
                victims::check_tree(preemption, &Snapshot::new(&self.fleet, state, state.now.0))?;
            }
            Command::Submit { .. } | Command::Cancel { .. } | Command::SetPool { .. } => self.handovers.disturb(),
            Command::Report { report, .. } if preemptions::ended_by_itself(report) => {
                self.handovers.disturb();
                self.recoveries.ended(report.attempt.workload, state);
            }
            _ => {}
        }
        Ok(())
    }

    fn placed(&mut self, state: &State, uid: Uid, members: &[GroupPlacement]) {
        let workload = &state.workloads[&state.by_uid[&uid]];
        let attempt = workload.live_attempt().expect("it was just placed");
        self.idle.allocate(&self.fleet.locate(&attempt.cluster, members));
        // A claim holds whatever quotas have done since it was made.
        if quotas::has_static_reservations(state) && !self.claims.includes(uid) {
            let snapshot = Snapshot::new(&self.fleet, state, state.now.0);
            let trial = self.reservations.placed(&snapshot, workload, members);
            self.count(trial);
        }
    }

    fn count(&mut self, trials: impl IntoIterator<Item = Trial>) {
        for trial in trials {
            *self.coverage.entry(trial).or_default() += 1;
        }
    }
}
