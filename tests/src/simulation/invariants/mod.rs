//! The invariants, each in its own file. They share no code with what they check. An invariant sees
//! only facts, keeps its own records of them, and describes violations. The numbers are those of
//! the project's list of invariants.

mod agent_reports;
mod agents_terms;
mod alive;
mod attempts_grow;
mod cancel_final;
mod consensus;
mod cordons;
mod corruption;
mod devices;
mod done_in_time;
mod gangs;
mod hard_state;
pub(crate) mod holds;
mod idle;
pub(crate) mod indexes;
mod log_replay;
mod no_loss;
pub(crate) mod occurrences;
mod one_live;
#[path = "../../../../coordinator/engine/tests/promises/oracle/mod.rs"]
pub(crate) mod oracle;
pub(crate) mod promises;
mod quotas;
#[path = "../../../../coordinator/engine/tests/support/reference_division.rs"]
mod reference_division;
#[path = "../../../../coordinator/engine/tests/support/reference_pools.rs"]
#[allow(dead_code, clippy::unwrap_used)]
mod reference_pools;
#[path = "../../../../coordinator/engine/tests/support/reference_preemptions.rs"]
#[allow(clippy::unwrap_used)]
mod reference_preemptions;
#[path = "../../../../coordinator/engine/tests/support/reference_queue.rs"]
mod reference_queue;
mod reruns;
mod sequences;
mod state_hash;
mod stops_at_failure;
mod templates;
mod terminal;
pub(crate) mod ticks;

use protocol::ids::{ClusterName, NodeName};
use protocol::sku::Sku;

use super::facts::Fact;

/// An invariant.
pub(crate) trait Invariant {
    /// Returns its number and name.
    fn name(&self) -> &'static str;

    /// Processes a fact. The error describes a violation.
    fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), String>;

    /// Returns how often it put the scheduling promises to the test.
    fn coverage(&self) -> oracle::Coverage {
        oracle::Coverage::new()
    }

    /// Returns the situations of tasks or schedules that it has seen.
    fn occurrences(&self) -> Option<&occurrences::Occurrences> {
        None
    }
}

/// The resources of a simulated node.
#[derive(Debug, Clone)]
pub(crate) struct NodeLayout {
    pub name: NodeName,
    pub sku: Sku,
    pub devices: u16,
    pub cpu_milli: u64,
    pub memory_mib: u64,
}

/// The clusters and nodes of a simulation.
pub(crate) type Layout = Vec<(ClusterName, Vec<NodeLayout>)>;

/// Returns all invariants for a new simulation.
pub(crate) fn all(layout: &Layout) -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(alive::Alive),
        Box::new(stops_at_failure::StopsAtFailure),
        Box::<no_loss::NoLoss>::default(),
        Box::<one_live::OneLive>::default(),
        Box::<attempts_grow::AttemptsGrow>::default(),
        Box::<agents_terms::AgentsTerms>::default(),
        Box::new(devices::DeviceOwners::new(layout)),
        Box::new(gangs::Gangs::new(layout)),
        Box::<sequences::Sequences>::default(),
        Box::<state_hash::StateHash>::default(),
        Box::<consensus::Consensus>::default(),
        Box::<hard_state::HardStates>::default(),
        Box::<agent_reports::AgentReports>::default(),
        Box::new(corruption::Corruption),
        Box::<cancel_final::CancelFinal>::default(),
        Box::<terminal::Terminal>::default(),
        Box::<quotas::Quotas>::default(),
        Box::<cordons::Cordons>::default(),
        Box::<idle::Idle>::default(),
        Box::new(done_in_time::DoneInTime),
    ]
}
