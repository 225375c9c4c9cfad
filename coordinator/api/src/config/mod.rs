//! Configuration objects: resource pools, ownership rules, data locations, access bindings and definitions.
//!
//! They have no namespace. Each kind's file says how its objects are stored and what their status is.

mod bindings;
mod data;
mod definitions;
mod object;
mod ownership;
mod pool_summaries;
pub(crate) mod pools;
pub(crate) mod watch;

use object::object_fields;
pub use object::{ConfigName, ConfigObject, ConfigReader, ConfigView, Stored};
pub use pool_summaries::PoolSummaries;
