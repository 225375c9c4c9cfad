//! The configuration of a driver.

use ::raft::{Config, ReadOnlyOption};
use protocol::ids::ReplicaId;
use protocol::seeds::mix;

use crate::raft::wire::MAX_PROPOSAL_BYTES;

/// The election timeout, between one and two times [`DriverConfig::election_ticks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionTimeout {
    /// A random timeout, as real clusters need it.
    Random,
    /// A timeout that depends on this seed, the replica's ID and the term, for reproducible
    /// simulations.
    Seeded(u64),
    /// Always this number of ticks, for tests that determine who campaigns first.
    Fixed(usize),
}

/// Limits on the work of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a message's entries after the first one, in bytes.
    pub max_message_bytes: u64,
    /// The maximum number of messages with entries that are in flight to one peer.
    pub max_inflight_messages: usize,
    /// The maximum size of uncommitted proposals, in bytes. Further ones are rejected.
    pub max_uncommitted_bytes: u64,
    /// The maximum size of the committed entries after the first one that a step returns, in bytes.
    pub max_committed_bytes_per_step: u64,
    /// The size of the entries in memory above which applied ones are evicted, in bytes.
    pub max_cached_bytes: u64,
    /// The maximum size of a proposal, in bytes.
    pub max_proposal_bytes: usize,
    /// The maximum number of reads that wait for an index.
    pub max_reads: usize,
}

impl Default for Limits {
    fn default() -> Self {
        const MIB: u64 = 1024 * 1024;
        Self {
            max_message_bytes: MIB,
            max_inflight_messages: 256,
            max_uncommitted_bytes: 64 * MIB,
            max_committed_bytes_per_step: 8 * MIB,
            max_cached_bytes: 4 * MIB,
            max_proposal_bytes: MAX_PROPOSAL_BYTES,
            max_reads: 100_000,
        }
    }
}

/// The configuration of a driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriverConfig {
    /// The ID of this replica.
    pub id: ReplicaId,
    /// All voters, including this replica.
    pub voters: Vec<ReplicaId>,
    /// The interval of ticks, in ms. The driver itself only counts ticks.
    pub tick_ms: u64,
    /// The number of ticks without a message from the leader after which a replica may campaign.
    pub election_ticks: usize,
    /// The number of ticks between a leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// How the election timeout is chosen.
    pub election_timeout: ElectionTimeout,
    /// The number of ticks after which a read without an index fails.
    pub read_timeout_ticks: u64,
    /// Limits on the work of the replica.
    pub limits: Limits,
}

impl DriverConfig {
    /// Returns the default configuration: ticks of 25 ms, heartbeats every 50 ms, elections after
    /// 300 to 600 ms, and failed reads after 600 ms.
    pub fn new(id: ReplicaId, voters: Vec<ReplicaId>) -> Self {
        Self {
            id,
            voters,
            tick_ms: 25,
            election_ticks: 12,
            heartbeat_ticks: 2,
            election_timeout: ElectionTimeout::Random,
            read_timeout_ticks: 24,
            limits: Limits::default(),
        }
    }

    pub(super) fn sorted_voters(&self) -> Vec<ReplicaId> {
        let mut voters = self.voters.clone();
        voters.sort_unstable();
        voters
    }

    /// Checks what Raft itself does not check.
    pub(super) fn check(&self, store: ReplicaId) -> Result<(), ConfigError> {
        let voters = self.sorted_voters();
        if voters.contains(&ReplicaId(0)) || voters.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(ConfigError::Voters(voters));
        }
        if !voters.contains(&self.id) {
            return Err(ConfigError::NoVoter { own: self.id, voters });
        }
        if store != self.id {
            return Err(ConfigError::OtherStore { store, own: self.id });
        }
        if self.limits.max_proposal_bytes > MAX_PROPOSAL_BYTES {
            return Err(ConfigError::ProposalSize);
        }
        if let ElectionTimeout::Fixed(ticks) = self.election_timeout
            && !(self.election_ticks..2 * self.election_ticks).contains(&ticks)
        {
            let to = 2 * self.election_ticks;
            return Err(ConfigError::ElectionTimeout { ticks, allowed: self.election_ticks..to });
        }
        Ok(())
    }

    /// Returns the election timeout of a term in ticks. `None` if it is random.
    pub(super) fn seeded_timeout(&self, term: u64) -> Option<usize> {
        match self.election_timeout {
            ElectionTimeout::Random => None,
            ElectionTimeout::Fixed(ticks) => Some(ticks),
            ElectionTimeout::Seeded(seed) => {
                let mixed = mix(mix(mix(seed) ^ self.id.0) ^ term);
                Some(self.election_ticks + (mixed % self.election_ticks as u64) as usize)
            }
        }
    }

    pub(super) fn to_raft(&self, applied: u64) -> Config {
        Config {
            id: self.id.0,
            election_tick: self.election_ticks,
            heartbeat_tick: self.heartbeat_ticks,
            applied,
            max_size_per_msg: self.limits.max_message_bytes,
            max_inflight_msgs: self.limits.max_inflight_messages,
            max_uncommitted_size: self.limits.max_uncommitted_bytes,
            max_committed_size_per_ready: self.limits.max_committed_bytes_per_step,
            // With this, a replica that was cut off can return without an election.
            pre_vote: true,
            // With this, a leader that is cut off steps down, so that clients use another replica.
            check_quorum: true,
            // Leases would rely on clocks.
            read_only_option: ReadOnlyOption::Safe,
            // See `proposals`.
            batch_append: false,
            ..Config::default()
        }
    }
}

/// A setting with which a replica can't start.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("voters {0:?} must be distinct and not 0")]
    Voters(Vec<ReplicaId>),
    #[error("replica {own} is not among the voters {voters:?}")]
    NoVoter { own: ReplicaId, voters: Vec<ReplicaId> },
    #[error("the log store belongs to replica {store}, but this is replica {own}")]
    OtherStore { store: ReplicaId, own: ReplicaId },
    #[error("proposals may have at most {MAX_PROPOSAL_BYTES} bytes")]
    ProposalSize,
    #[error("a fixed election timeout of {ticks} ticks is not in {allowed:?}")]
    ElectionTimeout { ticks: usize, allowed: std::ops::Range<usize> },
}
