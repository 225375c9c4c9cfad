//! A Raft replica as a state machine without threads, clocks or sockets. Nothing here waits.
//!
//! The caller passes inputs in any order ([`Driver::tick`], [`Driver::receive`],
//! [`Driver::propose`], …). Then, as long as [`Driver::begin`] returns a [`PendingStep`], it sends
//! the step's early messages, persists the step, and sends and applies the output of
//! [`PendingStep::persist`], in order. A test can crash between any two of these. Inputs that
//! arrive together share one step, and so one sync of the disk.
//!
//! The caller must ensure the following:
//! - One thread owns the driver.
//! - The process ends after a [`DriverError`] and after a panic. The `raft` crate panics by design
//!   if a disk lost what it once confirmed.
//! - Committed entries are applied in order, once. After a restart, the state starts from
//!   [`Driver::snapshot`], and the entries after it are returned again.
//! - Messages may be lost, repeated and reordered, but not altered.

mod archive_copy;
mod config;
mod errors;
mod growth;
mod log;
mod new_disk;
mod old_disk;
mod proposals;
mod reads;
mod snapshots;
mod step;
mod tag;
mod validate;

use ::raft::{RawNode, StateRole};
use protocol::ids::ReplicaId;

use super::store::{Store, VoterStatus};
use super::wire::{HardState, PeerMessage};
pub use config::{DriverConfig, ElectionTimeout, Limits};
pub use errors::{AppendError, CompactError, DriverError, OpenError, TransferError};
use growth::Invitations;
pub use new_disk::PeerState;
use new_disk::PeerStates;
use old_disk::DiskCheck;
use proposals::ProposalQueue;
pub use reads::ReadIndexError;
use reads::ReadRequests;
use snapshots::SnapshotTransfers;
pub use step::{Committed, InstalledSnapshot, PendingStep, Role, StepOutput};
use tag::Tag;
pub use validate::ReceiveError;

/// A Raft replica.
pub struct Driver {
    /// Must precede the store, which its readers keep open: fields are dropped in order.
    snapshots: SnapshotTransfers,
    node: RawNode<Store>,
    config: DriverConfig,
    /// The current hard state. The `commit` on disk may be older, which Raft allows.
    hard_state: HardState,
    reads: ReadRequests,
    proposals: ProposalQueue,
    /// Proposals that Raft dropped. They are reported with the next step.
    dropped: Vec<u64>,
    /// The last entry that was returned to the caller.
    last_returned: u64,
    reported: Option<Role>,
    /// The responses of other replicas while this disk is new.
    peer_states: PeerStates,
    disk_check: DiskCheck,
    invitations: Invitations,
    /// False between the beginning of a step and its persistence, and forever after a failure.
    usable: bool,
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver")
            .field("role", &self.role())
            .field("given_out", &self.last_returned)
            .field("store", self.store())
            .finish_non_exhaustive()
    }
}

impl Driver {
    /// Starts a replica on its store. An empty store gets the configured voters; any other must
    /// have the same ones, unless it is that of a single replica (`growth`).
    pub fn open(config: DriverConfig, mut store: Store) -> Result<Driver, OpenError> {
        config.check(store.replica()).map_err(|error| OpenError::Config(error.to_string()))?;
        let voters = growth::initial_voters(&config, &store)?;
        store.record_start(voters)?;
        let applied = store.snapshot_index();
        let reads =
            ReadRequests::new(Tag::new(config.id, store.start_number(), 0), config.read_timeout_ticks, config.limits);
        let hard_state = store.hard_state();
        let disk_check = DiskCheck::new(store.confirmations().clone());
        let node = RawNode::new(&config.to_raft(applied), store, &log::logger())
            .map_err(|cause| OpenError::Config(cause.to_string()))?;
        let mut driver = Driver {
            snapshots: SnapshotTransfers::default(),
            node,
            config,
            hard_state,
            reads,
            proposals: ProposalQueue::default(),
            dropped: Vec::new(),
            last_returned: applied,
            reported: None,
            peer_states: PeerStates::new(),
            disk_check,
            invitations: Invitations::default(),
            usable: true,
        };
        // The last run may have ended between the copy and this change.
        driver.vote_if_caught_up()?;
        if driver.config.voters.len() == 1 {
            // A single replica has nobody to wait for.
            driver.admit_if_all_responded()?;
            driver.end_disk_check_if_sufficient();
            driver.campaign();
        } else if driver.is_inviting() {
            // It has never confirmed anything to a peer.
            driver.disk_check.end();
        }
        Ok(driver)
    }

    /// Returns the state to start from. The entries after its index are returned as committed.
    pub fn snapshot(&self) -> Result<Option<InstalledSnapshot>, DriverError> {
        let Some(reader) = self.store().read_snapshot()? else { return Ok(None) };
        let (index, term) = (reader.snapshot().index, reader.snapshot().term);
        Ok(Some(InstalledSnapshot { index, term, bytes: reader.state()? }))
    }

    /// Returns the store, for reading.
    pub fn store(&self) -> &Store {
        self.node.store()
    }

    /// Lets the store use a write-ahead log of this size ([`Store::enable_wal`]).
    pub fn enable_wal(&mut self, bytes: u64) {
        self.node.mut_store().enable_wal(bytes);
    }

    /// Returns the configuration.
    pub fn config(&self) -> &DriverConfig {
        &self.config
    }

    /// Returns the leader and term as far as this replica knows them.
    pub fn role(&self) -> Role {
        let raft = &self.node.raft;
        Role { leader: self.leader(), is_self_leader: raft.state == StateRole::Leader, term: raft.term }
    }

    fn leader(&self) -> Option<ReplicaId> {
        let id = self.node.raft.leader_id;
        (id != ::raft::INVALID_ID).then_some(ReplicaId(id))
    }

    fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns the highest index that is known to be committed.
    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the index of the last entry or snapshot that a [`StepOutput`] contained.
    pub fn last_returned(&self) -> u64 {
        self.last_returned
    }

    /// Returns how far each other voter's log is known to match the leader's. Empty on a follower.
    pub fn progress(&self) -> Vec<(ReplicaId, u64)> {
        if !self.is_leader() {
            return Vec::new();
        }
        let progress = self.node.raft.prs();
        let matched = |id: &ReplicaId| progress.get(id.0).map(|p| (*id, p.matched));
        self.config.sorted_voters().iter().filter_map(matched).collect()
    }

    /// Handles a tick of the clock, every [`DriverConfig::tick_ms`].
    pub fn tick(&mut self) {
        if !self.usable {
            return;
        }
        self.reads.tick();
        self.tick_snapshots();
        self.tick_disk_check();
        // A replica that may not vote must not campaign either.
        if self.may_vote() {
            self.set_election_timeout();
            self.node.tick();
        } else if self.is_copying() {
            self.tick_without_campaign();
        }
    }

    /// Handles a message from a peer. `from` is the identity in its certificate. A rejected message
    /// has no effect.
    pub fn receive(&mut self, from: ReplicaId, message: PeerMessage) -> Result<(), ReceiveError> {
        if !self.usable {
            return Err(ReceiveError::Fatal(DriverError::Stopped));
        }
        if self.ignores(&message) {
            return Ok(());
        }
        self.validate(from, &message)?;
        if let Some(confirmed) = self.lost_confirmation(&message) {
            return Ok(self.recover_old_disk(confirmed).map_err(DriverError::from)?);
        }
        self.note_confirmation(&message);
        let Some(message) = self.hold_offer(message) else { return Ok(()) };
        self.node.step(message.into()).map_err(|cause| ReceiveError::Raft { cause: cause.to_string() })
    }

    /// Proposes an entry with the next step. `id` is a number chosen by the caller. It is returned
    /// in [`Committed::own`] if the entry is committed during this run of the driver, or in
    /// [`StepOutput::dropped`] if it certainly never will be. If leadership is lost before either,
    /// the entry may still be committed.
    pub fn propose(&mut self, id: u64, payload: &[u8]) -> Result<(), AppendError> {
        if !self.usable {
            return Err(AppendError::Stopped);
        }
        // Raft would forward the proposal to the leader. The caller does so itself, because it must
        // know who has the command.
        if !self.is_leader() {
            return Err(AppendError::NotLeader { leader: self.leader() });
        }
        let limit = self.config.limits.max_proposal_bytes;
        if payload.len() > limit {
            return Err(AppendError::TooLarge { bytes: payload.len(), limit });
        }
        let uncommitted = self.node.raft.uncommitted_size() + self.proposals.bytes();
        let full = (uncommitted + payload.len()) as u64 > self.config.limits.max_uncommitted_bytes;
        if self.node.raft.lead_transferee.is_some() || (full && uncommitted > 0) {
            return Err(AppendError::Overloaded);
        }
        self.proposals.push(self.reads.tag(id), payload);
        Ok(())
    }

    /// Returns true if the next step appends entries.
    pub fn has_proposals(&self) -> bool {
        !self.proposals.is_empty()
    }

    /// Sets whether followers are told of commits at once. Otherwise they learn of them with the next
    /// entries, heartbeat or read, which halves the messages for each entry.
    pub fn announce_commits(&mut self, at_once: bool) {
        self.node.skip_bcast_commit(!at_once);
    }

    /// Passes the waiting proposals to Raft.
    fn pass_proposals(&mut self) {
        if self.proposals.is_empty() {
            return;
        }
        let (ids, message) = self.proposals.take(self.config.id.0);
        // Leadership may have been lost since the proposals were accepted, and Raft on a follower
        // would forward them.
        if !self.is_leader() || self.node.step(message).is_err() {
            self.dropped.extend(ids);
        }
    }

    /// Requests the index from which on a read sees everything that has been committed by now. `id`
    /// is returned in [`StepOutput::reads`] with the index, or in [`StepOutput::failed_reads`].
    pub fn read_index(&mut self, id: u64) -> Result<(), ReadIndexError> {
        if !self.usable {
            return Err(ReadIndexError::Stopped);
        }
        if self.leader().is_none() {
            return Err(ReadIndexError::NoLeader);
        }
        self.reads.wait(id)
    }

    /// Handles a message that could not be sent to this peer.
    pub fn report_unreachable(&mut self, peer: ReplicaId) {
        if self.usable {
            self.node.report_unreachable(peer.0);
        }
    }

    /// Transfers leadership to another voter. Proposals are rejected until that is done or an
    /// election timeout has passed.
    pub fn transfer_leader(&mut self, to: ReplicaId) -> Result<(), TransferError> {
        if !self.usable || !self.is_leader() {
            return Err(TransferError::NotLeader { leader: self.leader() });
        }
        if !self.config.voters.contains(&to) {
            return Err(TransferError::NotAVoter { to });
        }
        self.pass_proposals();
        self.node.transfer_leader(to.0);
        Ok(())
    }

    fn may_vote(&self) -> bool {
        self.store().voter_status() == VoterStatus::Voter && !self.is_checking_disk() && !self.is_inviting()
    }

    /// Campaigns now instead of after a timeout.
    pub fn campaign(&mut self) {
        if self.usable && self.may_vote() {
            // The call only fails for messages of other kinds.
            let _ = self.node.campaign();
        }
    }

    /// Replaces Raft's random election timeout if the caller needs reproducible runs. Only ticks
    /// use the timeout, so this is done before each.
    fn set_election_timeout(&mut self) {
        if let Some(ticks) = self.config.seeded_timeout(self.node.raft.term) {
            self.node.raft.set_randomized_election_timeout(ticks);
        }
    }
}
