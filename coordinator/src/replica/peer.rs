//! Messages between replicas: Raft's, and commands on their way to the leader.

use engine::Level;
use engine::commands::Command;
use protocol::ids::{ClusterName, ReplicaId, Term, UnixMs};
use record::Record;

use super::releases::ANNOUNCEMENT_TICKS;
use super::{Fatal, Now, ProposalId, Replica};
use crate::handle::Release;
use crate::raft::chunks::CopyMessage;
use crate::raft::driver;
use crate::raft::driver::{PeerState, ReceiveError};
use crate::raft::store::Confirmation;
use crate::raft::wire::PeerMessage;

/// The time after which a change of this replica's log is announced: a quarter of a second.
const CONFIRMATION_TICKS: u64 = 10;
/// The time between two requests of a replica that does not take part yet.
const REQUEST_TICKS: u64 = 4;

/// A message between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum PeerFrame {
    /// A message of Raft.
    Raft(PeerMessage),
    /// A command that a follower forwards. The follower answers its client when it applies the
    /// entry with this ID.
    Forward {
        /// The ID of the proposal.
        id: ProposalId,
        /// The command.
        command: Command,
        /// The term of the leader that is to append it. Earlier releases don't send it.
        #[n(2, default)]
        term: Option<Term>,
    },
    /// A forwarded command was rejected and had no effect.
    ForwardRefused {
        /// The ID of the proposal.
        id: ProposalId,
        /// True if the leader is overloaded, false if the receiver does not lead.
        overloaded: bool,
    },
    /// A replica with a new disk requests the receiver's term and log position. One that has
    /// started on an existing disk requests `Confirmed`.
    Meet {
        /// The requesting run of the process.
        boot: u64,
        /// True if the disk is not new. Earlier releases respond with `Met` nevertheless.
        #[n(1, default)]
        checks_disk: bool,
    },
    /// The response to `Meet`.
    Met {
        /// The run that requested it. A response to an earlier run may date from before its disk
        /// was lost.
        boot: u64,
        /// The sender's term and log position.
        word: PeerState,
    },
    /// The release of the sender.
    Runs(Release),
    /// A message about copying a snapshot.
    Copying(CopyMessage),
    /// The confirmations of the sender, and those that it remembers of the receiver. Sent in
    /// response to `Meet`, after changes, and once a second.
    Confirmed {
        /// The run that requested it, if any.
        boot: Option<u64>,
        /// How far the sender's log reaches.
        own: Confirmation,
        /// How far the receiver's log reached according to the sender.
        yours: Confirmation,
    },
    /// The date of the sender's machine.
    Date(UnixMs),
    /// A replica that was the only one asks the receiver to become a voter.
    Invite {
        /// The inviting run of the process.
        boot: u64,
    },
    /// The response to `Invite` of a replica with an unused disk.
    Accept {
        /// The inviting run.
        boot: u64,
    },
    /// The clusters whose agents are connected to the sender, which was once the only replica.
    Agents(Vec<ClusterName>),
}

protocol::limits! {
    PeerFrame: 64 * 1024 * 1024,
}

impl Replica {
    pub(super) fn peer(&mut self, now: Now, from: ReplicaId, frame: PeerFrame) -> Result<(), Fatal> {
        match frame {
            PeerFrame::Raft(message) => match self.driver.receive(from, message) {
                Ok(()) => {}
                Err(ReceiveError::Fatal(fatal)) => return Err(fatal.into()),
                Err(refused) => tracing::warn!(%from, %refused, "rejected a message of a peer"),
            },
            PeerFrame::Forward { id, command, term } => self.receive_forward(now, from, id, term, command),
            PeerFrame::ForwardRefused { id, overloaded } => self.forward_refused(id, overloaded),
            PeerFrame::Meet { boot, checks_disk: true } => self.tell_confirmations(from, Some(boot)),
            PeerFrame::Meet { boot, checks_disk: false } => {
                let word = self.driver.own_state(from);
                self.outputs.extend(word.map(|word| super::Output::Peer(from, PeerFrame::Met { boot, word })));
            }
            PeerFrame::Met { boot, word } if boot == self.settings.boot => {
                self.driver.receive_peer_state(from, word).map_err(driver::DriverError::from)?;
                self.status.awaits = self.driver.awaits();
            }
            PeerFrame::Invite { boot } => {
                let accepts = self.driver.receive_invitation();
                self.outputs.extend(accepts.then_some(super::Output::Peer(from, PeerFrame::Accept { boot })));
            }
            PeerFrame::Accept { boot } if boot == self.settings.boot => self.driver.receive_acceptance(from)?,
            PeerFrame::Met { .. } | PeerFrame::Accept { .. } => {}
            PeerFrame::Agents(clusters) => self.receive_agents(from, &clusters),
            PeerFrame::Runs(release) => self.receive_release(from, release),
            PeerFrame::Date(date) => self.clock.receive(from, date),
            PeerFrame::Copying(message) => self.driver.receive_copy_message(from, message)?,
            PeerFrame::Confirmed { boot, own, yours } => {
                let responds = boot == Some(self.settings.boot);
                let received = self.driver.receive_confirmations(from, (own, yours), responds);
                received.map_err(driver::DriverError::from)?;
            }
        }
        Ok(())
    }

    /// Tells a replica how far this one's log reaches, and what it remembers of that replica's.
    pub(super) fn tell_confirmations(&mut self, to: ReplicaId, boot: Option<u64>) {
        let (own, yours) = (self.driver.own_confirmation(), self.driver.confirmation_of(to));
        self.outputs.push(super::Output::Peer(to, PeerFrame::Confirmed { boot, own, yours }));
    }

    /// Tells the others how far this replica's log reaches: soon after a change, and once a second.
    pub(super) fn announce_confirmation(&mut self) {
        let own = self.driver.own_confirmation();
        let has_changed = own != self.told && self.ticks.is_multiple_of(CONFIRMATION_TICKS);
        if !has_changed && !self.ticks.is_multiple_of(ANNOUNCEMENT_TICKS) {
            return;
        }
        self.told = own;
        // Releases below level 2 would log each of these messages as unknown.
        let me = self.settings.id;
        let releases = self.status.releases.iter().filter(|(peer, release)| **peer != me && release.level >= Level(2));
        for peer in releases.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.tell_confirmations(peer, None);
        }
    }

    /// Requests what this replica must know before it takes part: the term and log position of all
    /// others if its disk is new, their acceptance if it was the only one, or else what it once confirmed
    /// to them. Requests are repeated, because a replica may be down or still have an empty log.
    pub(super) fn request_peer_states(&mut self) {
        self.ticks += 1;
        self.status.awaits = self.driver.awaits();
        self.status.is_inviting = self.driver.is_inviting();
        let checks_disk = self.driver.is_checking_disk();
        if (self.status.awaits.is_empty() && !checks_disk) || self.ticks % REQUEST_TICKS != 1 {
            return;
        }
        let (me, boot) = (self.settings.id, self.settings.boot);
        let others = self.status.voters.iter().copied().filter(|voter| *voter != me);
        let request =
            if self.status.is_inviting { PeerFrame::Invite { boot } } else { PeerFrame::Meet { boot, checks_disk } };
        self.outputs.extend(others.map(|peer| super::Output::Peer(peer, request.clone())));
    }
}

impl PeerFrame {
    /// Returns true if the message carries a part of a snapshot. Heartbeats and votes must not wait
    /// behind those.
    pub fn is_snapshot_part(&self) -> bool {
        matches!(self, PeerFrame::Copying(CopyMessage::Chunk { .. } | CopyMessage::Records { .. }))
    }
}
