//! The releases of all replicas. Replicas announce theirs to each other, so that the feature level
//! is only raised once all of them support the new one, and no command is proposed that some
//! replica does not support.

use engine::Level;
use engine::commands::{Command, Refusal};
use protocol::ids::{ReplicaId, Term};

use super::{Fatal, Output, PeerFrame, Replica, commands_of};
use crate::handle::{Release, ReplicaStatus};
use crate::raft::wire::RaftEntry;

/// The time between two announcements: one second.
pub(super) const ANNOUNCEMENT_TICKS: u64 = 40;
/// The time without an announcement after which a replica's release is unknown. It may return with
/// another one.
const FORGET_TICKS: u64 = 10 * ANNOUNCEMENT_TICKS;

impl Release {
    /// Fails if this release does not support the feature level of a state.
    pub(super) fn check(&self, level: Level) -> Result<(), Fatal> {
        if level > self.level {
            return Err(Fatal::TooOld { level, version: self.version.clone(), known: self.level });
        }
        Ok(())
    }
}

impl ReplicaStatus {
    /// Checks that all replicas support a feature level.
    ///
    /// # Errors
    /// Names a replica that does not, or whose release is unknown, and what to do.
    pub fn check_raise(&self, to: Level) -> Result<(), Refusal> {
        let stays = |why| Err(Refusal::LevelStays { why });
        for voter in &self.voters {
            match self.releases.get(voter) {
                None => {
                    return stays(format!(
                        "the version of replica {voter} is unknown: start it, or fix its connection"
                    ));
                }
                Some(Release { version, level }) if *level < to => {
                    return stays(format!(
                        "replica {voter} runs {version}, which supports level {level} but not {to}: upgrade it first"
                    ));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

impl Replica {
    /// Returns the command that lets a new federation begin at the latest level. Nobody can have
    /// started it with an older release, so this doesn't wait for the other replicas: one that is
    /// too old stops with an error.
    pub(super) fn initial_level(&self) -> Option<Command> {
        let to = self.settings.release.level;
        (self.is_new_federation() && to > self.state.level).then_some(Command::RaiseLevel { to })
    }

    /// Returns true if no term has ever begun. After a start without a snapshot, a replica may lead before it
    /// has applied its log.
    fn is_new_federation(&self) -> bool {
        let begins_term = |entry: RaftEntry| {
            commands_of(&entry.data).is_some_and(|(commands, _)| matches!(commands[..], [Command::BeginTerm { .. }]))
        };
        let mut unapplied =
            self.driver.store().cached_entries().skip_while(|entry| entry.index <= self.state.applied.0);
        self.state.term == Term(0) && !unapplied.any(begins_term)
    }

    /// Rejects a command that some replica does not support.
    pub(super) fn check_level(&self, command: &Command, needs: u16) -> Result<(), Refusal> {
        if let Command::RaiseLevel { to } = command.action()
            && !self.is_new_federation()
        {
            self.status.check_raise(*to)?;
        }
        let (needs, level) = (Level(needs), self.state.level);
        if needs > level { Err(Refusal::NeedsLevel { needs, level }) } else { Ok(()) }
    }

    /// Announces this replica's release and date once a second, and forgets the releases of silent
    /// replicas.
    pub(super) fn announce_release(&mut self) {
        if !self.ticks.is_multiple_of(ANNOUNCEMENT_TICKS) {
            return;
        }
        let (me, ticks) = (self.settings.id, self.ticks);
        let others = self.status.voters.iter().copied().filter(|voter| *voter != me);
        let release = &self.settings.release;
        let date = self.clock.own_date();
        for peer in others {
            self.outputs.push(Output::Peer(peer, PeerFrame::Runs(release.clone())));
            self.outputs.extend(date.map(|date| Output::Peer(peer, PeerFrame::Date(date))));
        }
        self.announced_at.retain(|_, announced_at| ticks - *announced_at < FORGET_TICKS);
        let announced_at = &self.announced_at;
        self.status.releases.retain(|replica, _| *replica == me || announced_at.contains_key(replica));
    }

    pub(super) fn receive_release(&mut self, from: ReplicaId, release: Release) {
        self.announced_at.insert(from, self.ticks);
        self.status.releases.insert(from, release);
    }
}
