//! The replicated state, and the commands that change it. Every replica calls [`State::apply`] for
//! each committed command.
//!
//! This crate is pure, and knows neither the planner nor the capacity of clusters. Other crates use
//! it through `engine`.

extern crate protocol_types as protocol;

pub mod access;
pub mod accounting;
pub mod commands;
pub mod data;
pub mod definitions;
pub mod effects;
pub mod facts;
pub mod level;
#[cfg(feature = "planted")]
pub mod planted;
pub mod pods;
pub mod quota;
pub mod requirements;
pub mod retention;
pub mod state;
pub mod token_keys;

pub use commands::{Applied, Command};
pub use effects::Effect;
pub use level::Level;
pub use lifecycle::Phase;
pub use protocol::lifecycle;
pub use state::{State, reasons};
