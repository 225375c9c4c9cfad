//! Detection of a disk that is older than it was: somebody restored a copy of it, or it lost what
//! it had synced.
//!
//! Such a replica lacks votes that it gave and entries that it confirmed, and does not know it. If
//! it voted, a leader could be elected without an entry that was committed with its help. So every
//! replica remembers what each other one has confirmed, and tells it after a restart:
//!
//! - A leader learns from each response how far the follower's log reaches. All replicas tell each
//!   other the same within a quarter of a second. They write it to disk once a second, because all
//!   of them may restart at the same time.
//! - A replica that starts ignores all messages of Raft until the others have said what it once
//!   confirmed. If its disk has less than that, it continues like one with a new disk (`new_disk`),
//!   except that it keeps its log. So it needs no action by an operator.
//! - The leader's heartbeats contain the same information while a replica runs.
//!
//! It waits for all other replicas, but after the time of an election a majority is sufficient,
//! including itself. It could not vote for anybody without a majority, so this costs no
//! availability: one replica may be down for good, all may restart at once, and a single replica
//! asks nobody.
//!
//! Assume that an entry was committed with the help of this replica, which then lost it. Every
//! replica that was connected to this one a quarter of a second later knows about it, and so does
//! the leader to which it was confirmed. The entry can only be lost if none of them responds, which
//! takes a second failure in addition to the old disk, or if the disk was replaced by a copy that
//! lacks no more than that last moment. Replicas of releases before 0.2.0 remember nothing.

use std::collections::BTreeSet;

use ::raft::INVALID_ID;
use protocol::ids::ReplicaId;

use super::Driver;
use crate::raft::store::{Confirmation, Confirmations, PersistError, VoterStatus};
use crate::raft::wire::{HardState, MessageKind, PeerMessage};

/// The number of ticks between two writes of what the others have confirmed: one second.
const WRITE_TICKS: u64 = 40;

/// The confirmations of this replica and the others, and the check at the start.
#[derive(Debug)]
pub(super) struct DiskCheck {
    /// The latest confirmations of the others.
    others: Confirmations,
    /// True if the next step writes them.
    pub is_due: bool,
    /// This replica's latest confirmation to a leader in this run.
    own: Confirmation,
    /// The replicas that have responded since the start. `None` once the check is over.
    responded: Option<BTreeSet<ReplicaId>>,
    ticks: u64,
}

impl DiskCheck {
    pub fn new(others: Confirmations) -> Self {
        Self { others, is_due: false, own: Confirmation::default(), responded: Some(BTreeSet::new()), ticks: 0 }
    }

    /// Returns the confirmations to write with the next step, if they are due.
    pub fn take_due(&mut self) -> Option<Confirmations> {
        std::mem::take(&mut self.is_due).then(|| self.others.clone())
    }

    /// Ends the check.
    pub fn end(&mut self) {
        self.responded = None;
    }

    /// Notes that this replica sends a message, now that the step is on disk.
    pub fn sending(&mut self, message: &PeerMessage) {
        if message.kind == MessageKind::AppendResponse && !message.reject {
            self.own = self.own.max(Confirmation { term: message.term, index: message.index });
        }
    }
}

impl Driver {
    /// Returns true if this replica has started and does not know yet whether its disk has
    /// everything that it confirmed. Until then it does not take part.
    pub fn is_checking_disk(&self) -> bool {
        self.disk_check.responded.is_some() && self.store().voter_status() != VoterStatus::New
    }

    /// Returns how far this replica's log reaches on disk.
    pub fn own_confirmation(&self) -> Confirmation {
        let HardState { term, commit, .. } = self.store().hard_state();
        // Within its term, a leader only appends to its log. A follower may have to replace entries
        // that it has not confirmed to this leader.
        let leads = self.is_leader() && self.node.raft.term == term;
        let on_disk = Confirmation { term, index: if leads { self.store().last() } else { commit } };
        on_disk.max(self.disk_check.own)
    }

    /// Returns what another replica has confirmed, as far as this one knows.
    pub fn confirmation_of(&self, peer: ReplicaId) -> Confirmation {
        self.disk_check.others.of(peer)
    }

    /// Handles what another replica says of its own log, and what it remembers of this replica's.
    /// `responds` is true if this run of the replica asked for it.
    pub fn receive_confirmations(
        &mut self,
        from: ReplicaId,
        (theirs, own): (Confirmation, Confirmation),
        responds: bool,
    ) -> Result<(), PersistError> {
        if !self.usable || self.is_inviting() || !self.others().any(|peer| peer == from) {
            return Ok(());
        }
        self.disk_check.others.add(from, theirs);
        if self.store().voter_status() == VoterStatus::New {
            return Ok(());
        }
        let on_disk = Confirmation { term: self.store().hard_state().term, index: self.store().last() };
        if own > on_disk {
            return self.recover_old_disk(own);
        }
        if responds && let Some(responded) = &mut self.disk_check.responded {
            responded.insert(from);
            self.end_disk_check_if_sufficient();
        }
        Ok(())
    }

    /// Notes what a valid message says about its sender's disk.
    pub(super) fn note_confirmation(&mut self, message: &PeerMessage) {
        let index = match message.kind {
            MessageKind::AppendResponse if !message.reject => message.index,
            // Their term is the next one, which nobody has on disk yet, or none.
            MessageKind::RequestPreVote | MessageKind::RequestPreVoteResponse | MessageKind::ReadIndex => return,
            _ => 0,
        };
        self.disk_check.others.add(message.from, Confirmation { term: message.term, index });
    }

    pub(super) fn tick_disk_check(&mut self) {
        self.disk_check.ticks += 1;
        if self.disk_check.ticks.is_multiple_of(WRITE_TICKS) {
            self.disk_check.is_due = self.disk_check.others != *self.store().confirmations();
        }
        self.end_disk_check_if_sufficient();
    }

    pub(super) fn end_disk_check_if_sufficient(&mut self) {
        let Some(responded) = &self.disk_check.responded else { return };
        let voters = self.config.voters.len();
        let is_majority = responded.len() + 1 > voters / 2;
        let has_waited = self.disk_check.ticks >= self.config.election_ticks as u64;
        if responded.len() + 1 == voters || (is_majority && has_waited) {
            self.disk_check.end();
        }
    }

    /// Makes this replica continue like one with a new disk, because its disk has less than it
    /// confirmed.
    pub(super) fn recover_old_disk(&mut self, confirmed: Confirmation) -> Result<(), PersistError> {
        let (hard_state, start_number) = (self.store().hard_state(), self.store().start_number());
        tracing::error!(
            replica = self.config.id.0,
            confirmed = confirmed.index,
            in_term = confirmed.term,
            found = self.store().last(),
            found_term = hard_state.term,
            "the disk is older than it was: this replica confirmed more than it has. An old copy was restored, or the disk lost \
             data. This replica copies what it lacks once all others have responded; check the disk if nobody restored a copy"
        );
        self.node.mut_store().admit(hard_state, VoterStatus::New, start_number)?;
        self.peer_states.clear();
        self.discard_copy();
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, INVALID_ID);
        // A vote or confirmation that was not sent yet must not be.
        self.node.raft.msgs.clear();
        Ok(())
    }
}
