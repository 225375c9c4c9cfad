//! A model of the next release, for tests of upgrades. It has a new field (`State::rehearsals`), a
//! new command (`Command::Rehearse`) and a new rule, which counts every submission.
//!
//! All of it is part of the test build, so that the simulation and tests can run two releases side
//! by side. A replica of the current release reads stored data as if it did not exist
//! (`record::level::reading_as`).

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::level::Level;

/// The feature level of the next release. The field and the command are marked with the same
/// number.
pub const LEVEL: Level = Level(Level::LATEST.0 + 1);

impl CommandContext<'_> {
    /// Raises the counter as requested.
    pub(super) fn rehearse(&mut self, by: u64) -> Result<Outcome, Refusal> {
        self.state.rehearsals = self.state.rehearsals.wrapping_add(by);
        Ok(Outcome::Done)
    }

    /// Counts a submission, if the feature level includes this rule.
    pub(super) fn count_submission(&mut self) {
        let too_early = protocol::planted::is("rule-before-level") && record::level::is_known(LEVEL.0);
        if self.state.level >= LEVEL || too_early {
            self.state.rehearsals = self.state.rehearsals.wrapping_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, State};

    #[test]
    fn record_annotations_determine_feature_level() {
        assert_eq!(record::level::of(&Command::Rehearse { by: 1 }), LEVEL.0);
        assert_eq!(record::level::of(&State { rehearsals: 1, ..State::default() }), LEVEL.0);
        assert_eq!(record::level::of(&State::default()), 0);
    }
}
