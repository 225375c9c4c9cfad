//! Raises the feature level; it never goes down. The proposer has checked that all replicas support
//! the new level. A replica that does not stops here instead of applying this.

use protocol::ids::Term;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::level::Level;

impl CommandContext<'_> {
    pub(super) fn raise_level(&mut self, to: Level) -> Result<Outcome, Refusal> {
        // Only a new federation gets its level before its first term. An upgrade must delete no record.
        if to >= Level(7) && self.state.term == Term(0) && self.state.submitted == 0 {
            self.state.retention = Some(crate::retention::DEFAULT);
        }
        if to >= Level(7) && !self.state.accounts.is_kept {
            self.state.begin_accounts();
        }
        self.state.level = self.state.level.max(to);
        Ok(Outcome::Done)
    }
}
