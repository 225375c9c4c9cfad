//! Stores the planner's memory. No command is checked against it.

use protocol::ids::Term;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::planner_memory::PlannerMemory;

impl CommandContext<'_> {
    pub(super) fn remember(&mut self, term: Term, memory: &PlannerMemory) -> Result<Outcome, Refusal> {
        let current = self.state.term;
        if term != current {
            return Err(Refusal::OldTerm { term, current });
        }
        self.state.memory = memory.clone();
        Ok(Outcome::Done)
    }
}
