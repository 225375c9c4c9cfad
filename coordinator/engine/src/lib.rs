//! The replicated state machine, and every decision that Tidewater makes.
//!
//! This crate is pure: time, randomness and identities are inputs, and decisions are returned as
//! data with their reasons. It depends only on `protocol`, `record` and crates for encoding, errors
//! and collections.
//!
//! There are two entry points. Every replica calls [`State::apply`] for each committed command.
//! Only the leader calls [`plan::plan`], which reads the state and the capacity, and proposes
//! commands. `apply` checks these again.
//!
//! The code is in `engine-state` and `engine-planner`, so that a change of the planner doesn't
//! rebuild the state. This crate re-exports both, and has the tests that need both.

pub use engine_planner::{
    ModelOrder, Placer, ahead, autoscaling, capacity, closed_nodes, overcommit, plan, quarantine,
};
pub use engine_state::{
    Applied, Command, Effect, Level, Phase, State, access, accounting, commands, data, definitions, effects, facts,
    level, lifecycle, quota, reasons, retention, state, token_keys,
};

/// Bugs that the simulation and the random histories have to find. Only test builds have them.
#[cfg(feature = "planted")]
pub mod planted {
    pub use engine_planner::planted::BUGS_ON_FULL_FLEETS;
    pub use engine_state::planted::{BUGS, BUGS_WITH_AGENTS, BUGS_WITH_TASKS, select};
}
