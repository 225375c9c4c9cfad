//! The planner. Only the leader calls [`plan::plan`], which reads the state and the capacity, and
//! proposes commands. The state checks each command again when it is applied.
//!
//! This crate is pure. Other crates use it through `engine`.

extern crate protocol_types as protocol;

mod activity;
pub mod ahead;
pub mod autoscaling;
pub mod capacity;
pub mod closed_nodes;
pub mod overcommit;
mod placement;
pub mod plan;
#[cfg(feature = "planted")]
pub mod planted;
pub mod quarantine;
mod queue;

use engine_state::{commands, facts, level, lifecycle, pods, quota, requirements, state};
pub use placement::clusters::ModelOrder;
pub use placement::placer::Placer;
