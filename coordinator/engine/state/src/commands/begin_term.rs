//! Begins the term of a new leader. From then on, bindings that an earlier leader planned are
//! rejected.

use protocol::ids::Term;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::State;

impl CommandContext<'_> {
    pub(super) fn begin_term(&mut self, term: Term) -> Result<Outcome, Refusal> {
        let current = self.state.term;
        if term <= current {
            return Err(Refusal::OldTerm { term, current });
        }
        self.state.term = term;
        if self.state.accounts.losses.last().is_some_and(|loss| loss.until.is_none()) {
            self.state.accounts.extend_loss(self.now);
        }
        Ok(Outcome::Done)
    }
}

impl State {
    /// Checks that a command was planned in the current term.
    pub(super) fn check_planned_in(&self, term: Term) -> Result<(), OtherTerm> {
        if term == self.term {
            return Ok(());
        }
        Err(OtherTerm { planned: term, current: self.term })
    }
}

/// A command of an earlier leader.
#[derive(Debug, thiserror::Error)]
#[error("it was planned in term {planned}, and the current term is {current}")]
pub(super) struct OtherTerm {
    planned: Term,
    current: Term,
}
