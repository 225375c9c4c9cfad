//! Growth from one replica to three, the only change of members. The single replica, called the
//! founder, is restarted with two peers:
//!
//! 1. It invites them, and takes no part in Raft until both have accepted. Only a replica with an
//!    unused disk accepts, so two unrelated logs never meet. Until then the founder's voters are
//!    unchanged on disk, and it may be started alone again.
//! 2. It writes the new voters and the end of its log. From then on it can't commit alone.
//! 3. While its log still ends there, it has not led the three, so nobody else has had an entry. It
//!    says so to replicas with new disks (`new_disk`), which would otherwise wait for a second log.
//! 4. Until an added replica has copied that much, it doesn't campaign, and only votes for a
//!    candidate that has it. So every leader has all that the founder committed alone.

use std::collections::BTreeSet;

use ::raft::eraftpb::{ConfChange, ConfChangeType};
use protocol::ids::ReplicaId;

use super::{Driver, DriverConfig, DriverError, OpenError};
use crate::raft::store::{LogPosition, ReplicaOrigin, Store, VoterStatus};
use crate::raft::wire::{ConfState, PeerMessage};

/// The invitations of this run.
#[derive(Debug, Default)]
pub(super) struct Invitations {
    /// The peers that have accepted this replica's invitation.
    pub accepted_by: BTreeSet<ReplicaId>,
    /// True if this replica has accepted one. It must not begin an empty log with the others then.
    pub has_accepted: bool,
}

fn configured_voters(config: &DriverConfig) -> ConfState {
    ConfState { voters: config.sorted_voters(), ..ConfState::default() }
}

fn is_unused(store: &Store) -> bool {
    store.voter_status() == VoterStatus::New && store.last() == 0
}

/// Returns the voters with which a replica starts.
pub(super) fn initial_voters(config: &DriverConfig, store: &Store) -> Result<ConfState, OpenError> {
    let configured = configured_voters(config);
    let stored = store.conf_state();
    let was_single = stored.voters == [config.id];
    if *stored == ConfState::default() || *stored == configured || (was_single && is_unused(store)) {
        Ok(configured)
    } else if was_single {
        tracing::warn!("this data is from a single replica, which waits for two new peers: see /readyz");
        Ok(stored.clone())
    } else {
        Err(OpenError::Voters { stored: stored.voters.clone(), configured: configured.voters })
    }
}

impl Driver {
    /// Returns true if this replica was the only one, and waits for its peers to accept.
    pub fn is_inviting(&self) -> bool {
        self.store().conf_state().voters.len() < self.config.voters.len()
    }

    /// Returns true if this replica was once the only one, and is able to lead.
    pub fn is_founder(&self) -> bool {
        matches!(self.store().origin(), Some(ReplicaOrigin::Founder(_))) && self.may_vote()
    }

    /// Handles an invitation. Returns whether this replica accepts it.
    pub fn receive_invitation(&mut self) -> bool {
        let accepts = self.usable && is_unused(self.store());
        self.invitations.has_accepted |= accepts;
        accepts
    }

    /// Handles a peer's acceptance of an invitation of this run.
    pub fn receive_acceptance(&mut self, from: ReplicaId) -> Result<(), DriverError> {
        if !self.usable || !self.is_inviting() {
            return Ok(());
        }
        self.invitations.accepted_by.insert(from);
        if !self.awaits().is_empty() {
            return Ok(());
        }
        let origin = ReplicaOrigin::Founder(self.store().end());
        self.node.mut_store().set_origin(origin, configured_voters(&self.config))?;
        for peer in self.others().collect::<Vec<_>>() {
            let mut change = ConfChange { node_id: peer.0, ..ConfChange::default() };
            change.set_change_type(ConfChangeType::AddNode);
            self.node.apply_conf_change(&change).expect("Raft accepts one new voter at a time");
        }
        tracing::info!("the peers are voters now, and copy this replica's data");
        Ok(())
    }

    /// Returns whether this replica was added when the log ended at `end`, and a candidate has that log.
    pub(super) fn may_vote_early(&self, end: LogPosition, request: &PeerMessage) -> bool {
        let candidate = LogPosition { term: request.log_term, index: request.index };
        self.store().origin() == Some(ReplicaOrigin::Added(end)) && candidate >= end
    }
}
