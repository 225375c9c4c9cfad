//! Recovery of a replica with a new disk, or with an older copy of its disk (`old_disk`).
//!
//! The replica may have had another disk, which is lost with its votes and confirmed entries, while
//! the others rely on both. So it does not take part before all other replicas have responded:
//!
//! - If none of them has a log, nothing was ever committed. This is a new coordinator cluster, and
//!   the replica becomes a normal voter.
//! - If one of them was the only replica until now, its log is sufficient (`growth`).
//! - Otherwise, enough of them must have a log that every earlier quorum includes one of them,
//!   because only they know what this replica confirmed. It continues in a term that none of them
//!   has reached: all of its earlier votes, and all leaders that counted its confirmations, belong
//!   to earlier terms. It does not vote until its log ends where the latest of theirs ended, or
//!   later. Then it has everything that was committed with its help.
//!
//! This is the recovery of Viewstamped Replication (Liskov and Cowling, "Viewstamped Replication
//! Revisited", 2012, 4.3), which was designed for replicas without disks. It needs no change of
//! members and no action by an operator.

use std::collections::BTreeMap;

use protocol::ids::ReplicaId;
use record::Record;

use super::tag::Tag;
use super::{Driver, ReadRequests};
use crate::raft::store::{LogPosition, PersistError, ReplicaOrigin, VoterStatus};
use crate::raft::wire::{HardState, MessageKind, PeerMessage};

/// The term and log position of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Record)]
#[n(name = "Word")]
pub struct PeerState {
    /// Its term.
    pub term: u64,
    /// The end of its log. The index is 0 if the log is empty.
    pub end: LogPosition,
    /// True if no other replica has ever had an entry of this log.
    #[n(2, default)]
    pub is_only_copy: bool,
}

/// The latest response of each replica.
pub(super) type PeerStates = BTreeMap<ReplicaId, PeerState>;

impl Driver {
    /// Returns this replica's term and log position for a peer with a new disk. `None` while this
    /// replica does not have everything that it once confirmed, or does not know whether it does.
    pub fn own_state(&self, peer: ReplicaId) -> Option<PeerState> {
        let log = &self.node.raft.raft_log;
        let end = LogPosition { term: log.last_term(), index: log.last_index() };
        let is_complete = match self.store().voter_status() {
            // A replica with an old disk has a log, and must not count as one that never had any.
            VoterStatus::New => end.index == 0,
            VoterStatus::Behind(_) => false,
            VoterStatus::Voter => self.may_vote(),
        };
        // The peer may have reached a later term than this replica.
        let term = self.node.raft.term.max(self.confirmation_of(peer).term);
        let is_only_copy = self.store().origin() == Some(ReplicaOrigin::Founder(end));
        is_complete.then_some(PeerState { term, end, is_only_copy })
    }

    /// Returns the replicas that have yet to respond, or to get a log, before this replica with a
    /// new disk or new peers takes part. Empty once it does.
    pub fn awaits(&self) -> Vec<ReplicaId> {
        if self.is_inviting() {
            return self.others().filter(|peer| !self.invitations.accepted_by.contains(peer)).collect();
        }
        if self.store().voter_status() != VoterStatus::New {
            return vec![];
        }
        let has_log = |peer: &ReplicaId| self.peer_states.get(peer).is_some_and(|state| state.end.index > 0);
        self.others().filter(|peer| !has_log(peer)).collect()
    }

    /// Handles the response of another replica to a request of this run.
    pub fn receive_peer_state(&mut self, from: ReplicaId, state: PeerState) -> Result<(), PersistError> {
        if self.is_checking_disk() {
            // The peer runs an earlier release, which remembers nothing.
            return self.receive_confirmations(from, Default::default(), true);
        }
        if self.usable && self.store().voter_status() == VoterStatus::New && self.others().any(|peer| peer == from) {
            self.peer_states.insert(from, state);
            self.admit_if_all_responded()?;
        }
        Ok(())
    }

    pub(super) fn others(&self) -> impl Iterator<Item = ReplicaId> {
        self.config.voters.iter().copied().filter(|voter| *voter != self.config.id)
    }

    pub(super) fn admit_if_all_responded(&mut self) -> Result<(), PersistError> {
        let all = self.config.voters.len();
        if self.store().voter_status() != VoterStatus::New || self.peer_states.len() + 1 < all {
            return Ok(());
        }
        let with_log = self.peer_states.values().filter(|state| state.end.index > 0).count();
        // An old disk has a term, a commit index and a log. On a new one, they are 0.
        let own = self.store().hard_state();
        let has_log = self.store().last() > 0;
        let term = self.peer_states.values().map(|state| state.term).max().unwrap_or_default().max(own.term);
        let end = self.peer_states.values().map(|state| state.end).max().unwrap_or_default();
        let quorum = all / 2 + 1;
        let me = self.config.id.0;
        let is_added = with_log <= 1 && self.peer_states.values().any(|state| state.is_only_copy && state.end == end);
        let (hard_state, voter_status) = if is_added && !has_log {
            // The origin has no effect without the status, so a crash between the two writes is harmless.
            let voters = self.store().conf_state().clone();
            self.node.mut_store().set_origin(ReplicaOrigin::Added(end), voters)?;
            (HardState { term: term + 1, vote: 0, commit: 0 }, VoterStatus::Behind(end))
        } else if with_log == 0 && !has_log && !self.invitations.has_accepted {
            // This replica may have voted in a term that others know. A vote for itself prevents a
            // second one.
            (HardState { term, vote: if term > 0 { me } else { 0 }, commit: 0 }, VoterStatus::Voter)
        } else if with_log + quorum > all {
            tracing::warn!(
                replica = me,
                "new or old disk: this replica copies the data of the others, and votes again once it has everything"
            );
            (HardState { term: term + 1, vote: 0, commit: own.commit }, VoterStatus::Behind(end))
        } else {
            return Ok(());
        };
        // Responses to reads of a run before the loss must not be taken for this run's, so the
        // count of runs continues above all earlier ones.
        let start_number = self.store().start_number().max(hard_state.term << 32);
        self.node.mut_store().admit(hard_state, voter_status, start_number)?;
        self.reads = ReadRequests::new(
            Tag::new(self.config.id, start_number, 0),
            self.config.read_timeout_ticks,
            self.config.limits,
        );
        self.hard_state = hard_state;
        self.disk_check.end();
        if hard_state.term > 0 {
            self.node.raft.become_follower(hard_state.term, ::raft::INVALID_ID);
            self.node.raft.vote = hard_state.vote;
        }
        Ok(())
    }

    /// Returns true if this replica must ignore a message for now.
    pub(super) fn ignores(&self, message: &PeerMessage) -> bool {
        match self.store().voter_status() {
            VoterStatus::New => true,
            _ if self.is_checking_disk() || self.is_inviting() => true,
            VoterStatus::Behind(end) => match message.kind {
                MessageKind::RequestVote | MessageKind::RequestPreVote => !self.may_vote_early(end, message),
                kind => kind == MessageKind::TimeoutNow,
            },
            VoterStatus::Voter => false,
        }
    }

    /// Returns true if this replica takes entries, but does not have enough of them to be a voter.
    pub fn is_copying(&self) -> bool {
        matches!(self.store().voter_status(), VoterStatus::Behind(_))
    }

    /// Forgets a silent leader, which Raft only does by campaigning. Otherwise this replica would report
    /// it forever, and refuse to elect a founder again that crashed during the copy.
    pub(super) fn tick_without_campaign(&mut self) {
        let raft = &mut self.node.raft;
        if raft.election_elapsed < self.config.election_ticks {
            raft.election_elapsed += 1;
        } else {
            raft.leader_id = ::raft::INVALID_ID;
        }
    }

    /// Lets the replica vote again once its log is long enough.
    pub(super) fn vote_if_caught_up(&mut self) -> Result<(), PersistError> {
        match self.store().voter_status() {
            VoterStatus::Behind(end) if self.store().end() >= end => {
                let (hard_state, start_number) = (self.store().hard_state(), self.store().start_number());
                self.node.mut_store().admit(hard_state, VoterStatus::Voter, start_number)
            }
            _ => Ok(()),
        }
    }
}
