//! 25: owed capacity arrives, no GPU is idle, and no preemption is wasted, as long as the leader and the agents
//! respond. The log is executed again for the oracle of the engine's tests.

use engine::State;
use protocol::resources::Resources;

use super::log_replay::LogReplay;
use super::oracle::{Coverage, Node, Oracle};
use super::{Invariant, Layout};
use crate::simulation::clock::{MS, SECOND};
use crate::simulation::facts::Fact;

/// The longest fault, and the time to recover from it.
const FAULT_US: u64 = 20 * SECOND;
/// The time for agents to find a new leader, or to come back after a restart.
const RECOVERY_US: u64 = 5 * SECOND;

pub(crate) struct Promises {
    oracle: Oracle,
    log: LogReplay,
    clusters: usize,
    suspended_until_us: u64,
    changed_us: u64,
    observed_us: u64,
}

impl Promises {
    pub fn new(layout: &Layout, reclaim_after_ms: u64) -> Self {
        let nodes = layout.iter().flat_map(|(cluster, nodes)| {
            nodes.iter().map(|node| {
                let gpu_milli = u64::from(node.devices) * 1000;
                let total = Resources { cpu_milli: node.cpu_milli, memory_mib: node.memory_mib, gpu_milli };
                Node { cluster: cluster.clone(), name: node.name.clone(), model: Some(node.sku.clone()), total }
            })
        });
        Self {
            oracle: Oracle::new(nodes.collect(), reclaim_after_ms),
            log: LogReplay::default(),
            clusters: layout.len(),
            suspended_until_us: 0,
            changed_us: 0,
            observed_us: 0,
        }
    }

    /// Returns whether all clusters are connected, and no workload may be avoiding a place where it failed.
    fn is_healthy(&self, state: &State) -> bool {
        state.clusters.values().filter(|cluster| cluster.lost_since.is_none()).count() == self.clusters
            && state.workloads().all(|workload| workload.phase.is_terminal() || workload.infrastructure_failures == 0)
    }
}

impl Invariant for Promises {
    fn name(&self) -> &'static str {
        "25 a full fleet keeps its promises"
    }

    fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let until_us = match fact {
            Fact::Fault { .. } | Fact::Crashed { .. } => at_us + FAULT_US,
            Fact::Started { .. } | Fact::Elected { .. } => at_us + RECOVERY_US,
            // Processes may stay dead from now on.
            Fact::Calm => u64::MAX,
            _ => 0,
        };
        self.suspended_until_us = self.suspended_until_us.max(until_us);
        let applied = self.log.state().applied;
        let is_suspended = at_us < self.suspended_until_us;
        self.log.observe(fact, |_, command, state| {
            if is_suspended {
                self.oracle.suspend();
            }
            self.oracle.applied(command, state).map_err(|violation| violation.to_string())
        })?;
        let state = self.log.state();
        if state.applied > applied {
            self.changed_us = at_us;
        } else if at_us < self.observed_us + SECOND {
            return Ok(());
        }
        self.observed_us = at_us;
        if is_suspended || !self.is_healthy(state) {
            self.oracle.suspend();
        }
        let now_ms = state.now.0 + (at_us - self.changed_us) / MS;
        self.oracle.observe(state, now_ms).map_err(|violation| violation.to_string())
    }

    fn coverage(&self) -> Coverage {
        self.oracle.coverage.clone()
    }
}
