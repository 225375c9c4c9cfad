//! Bindings and reports that share an entry of the log. On a busy leader they are nearly all commands, and an entry
//! for each would cost more than applying them.
//!
//! The commands of an entry are applied one by one, and each succeeds or fails by itself. Only their results are
//! visible, and these have the same version. So an idle leader still gives each command an entry of its own.

use engine::Level;
use engine::commands::Command;

use super::{Now, Replica};

/// The feature level from which on an entry may have several commands.
const LEVEL: Level = Level(6);
/// The maximum number of commands in an entry. A watch that resumes at its version gets all their events again.
const MAX_BATCH: usize = 64;

impl Replica {
    /// Proposes a command like [`Self::propose_own`], but a binding or report waits for others until the next flush.
    pub(super) fn propose_in_batch(&mut self, now: Now, command: Command) {
        if self.state.level < LEVEL || !matches!(command, Command::Bind(_) | Command::Report { .. }) {
            self.propose_own(now, command);
            return;
        }
        self.batch.push(command);
        if self.batch.len() >= MAX_BATCH {
            self.propose_batch(now);
        }
    }

    /// Proposes the waiting commands. Any other command must follow them.
    pub(super) fn propose_batch(&mut self, now: Now) {
        let mut commands = std::mem::take(&mut self.batch);
        if commands.len() >= self.settings.min_batch {
            // An entry that is too large, or finds the log full, says nothing about a single command.
            commands = self.append_batch(now, commands).err().unwrap_or_default();
        }
        for command in commands {
            self.propose_own(now, command);
        }
    }

    /// Returns true if the next flush appends entries.
    pub fn has_proposals(&self) -> bool {
        !self.batch.is_empty() || self.driver.has_proposals()
    }
}
