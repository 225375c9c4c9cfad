//! The replicated state machine, and every decision that Tidewater makes.
//!
//! This crate is pure: time, randomness and identities are inputs, and decisions are returned as
//! data with their reasons. It depends only on `protocol`, `record` and crates for encoding, errors
//! and collections.
//!
//! There are two entry points. Every replica calls [`State::apply`] for each committed command.
//! Only the leader calls [`plan::plan`], which reads the state and the capacity, and proposes
//! commands. `apply` checks these again.

pub mod access;
pub mod accounting;
mod activity;
pub mod ahead;
pub mod autoscaling;
pub mod capacity;
pub mod closed_nodes;
pub mod commands;
pub mod data;
pub mod definitions;
pub mod effects;
pub mod facts;
pub mod level;
pub mod overcommit;
mod placement;
pub mod plan;
#[cfg(feature = "planted")]
pub mod planted;
pub mod quarantine;
mod queue;
pub mod quota;
pub mod retention;
pub mod state;
pub mod token_keys;

pub use commands::{Applied, Command};
pub use effects::Effect;
pub use level::Level;
pub use lifecycle::Phase;
pub use placement::clusters::ModelOrder;
pub use placement::placer::Placer;
pub use protocol::lifecycle;
pub use state::{State, reasons};
