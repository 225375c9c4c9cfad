//! The settings of simulated processes. Leases and fences are a tenth as long as in production, so
//! that more can happen in a second of virtual time. Snapshots are frequent, and limits small.

use agent::cluster::AgentConfig;
use coordinator::raft::driver::Limits;
use coordinator::sessions::LEASE_MS;

use super::hazards::{Hazard, Hazards};
use super::random::Random;

/// How many times shorter leases and fences are than in production.
pub(crate) const SPEED: u64 = 10;

/// The settings of all replicas.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSettings {
    pub snapshot_every: u64,
    pub keep_entries: u64,
    pub chunk_bytes: usize,
    pub reclaim_after_ms: u64,
    pub kept_ended: usize,
    pub small_fleet: usize,
    pub lease_ms: u64,
    pub limits: Limits,
}

impl ReplicaSettings {
    pub fn new(setup: &mut Random, hazards: Hazards) -> Self {
        let snapshot_every = setup.between(10, 80);
        Self {
            snapshot_every,
            keep_entries: setup.between(1, 30),
            // A small size, so that a state has many chunks.
            chunk_bytes: setup.between(300, 5_000) as usize,
            // Mostly short, because few jobs wait for seconds, and only those that do reclaim.
            reclaim_after_ms: setup.between(200, 4_000).pow(3) / 4_000_u64.pow(2),
            kept_ended: setup.between(0, 6) as usize,
            // A third of the simulations plan in two lanes, as on a large fleet.
            small_fleet: if snapshot_every.is_multiple_of(3) { 0 } else { engine::plan::SMALL_FLEET },
            lease_ms: LEASE_MS / SPEED,
            limits: limits(setup, hazards),
        }
    }
}

/// Returns limits that the replicas reach, in half of the simulations for each.
fn limits(setup: &mut Random, hazards: Hazards) -> Limits {
    let usual = Limits::default();
    let mut small = |most: u64| if setup.chance(500) { setup.between(1, most) } else { u64::MAX };
    let (message, inflight, committed) = (small(2_000), small(8), small(2_000));
    let (uncommitted, proposal) = (small(2_000), small(2_000));
    let mut limits = Limits {
        max_message_bytes: usual.max_message_bytes.min(message),
        max_inflight_messages: usual.max_inflight_messages.min(usize::try_from(inflight).unwrap_or(usize::MAX)),
        max_committed_bytes_per_step: usual.max_committed_bytes_per_step.min(committed),
        ..usual
    };
    if hazards.has(Hazard::FullLog) {
        limits.max_uncommitted_bytes = limits.max_uncommitted_bytes.min(uncommitted);
        // Raft requires that a message can't exceed it.
        limits.max_message_bytes = limits.max_message_bytes.min(uncommitted);
    }
    if hazards.has(Hazard::SmallEntries) && proposal != u64::MAX {
        // One attempt with a long text fits into an entry, but not two.
        limits.max_proposal_bytes = 6_000;
    }
    limits
}

/// Sets the intervals of an agent.
pub(crate) fn speed_up(config: AgentConfig) -> AgentConfig {
    AgentConfig { lease_every_ms: 1_000, resend_every_ms: 1_000, fence_speed: SPEED, ..config }
}
