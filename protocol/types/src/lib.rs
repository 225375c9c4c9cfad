//! Tidewater's shared vocabulary: the types that coordinators, agents and users exchange, and their
//! encoding.
//!
//! This crate owns the types that cross a process boundary, and their codec. It uses no clock,
//! socket or file, except that [`private_file`] writes keys and tokens. JSON and YAML (serde) are for
//! people and the HTTP API, `record` is for the wire and for stored data.

pub mod access;
pub mod api;
pub mod atomic_file;
pub mod autoscaling;
pub mod budget;
pub mod capacity;
pub mod code;
pub mod codec;
pub mod control;
pub mod data;
pub mod errors;
pub mod failure;
pub mod identity;
pub mod ids;
pub mod incident;
pub mod kinds;
pub mod kubernetes;
pub mod lifecycle;
pub mod log_excerpt;
pub mod log_lines;
pub mod log_position;
pub mod nesting;
pub mod node;
pub mod object_report;
pub mod placement;
pub mod planted;
pub mod pool;
pub mod private_file;
pub mod progress;
pub mod readings;
pub mod resources;
mod schema;
pub mod seeds;
pub mod selector;
pub mod sku;
pub mod text;
pub mod token;
pub mod topology;
pub mod tunnel;
pub mod workload;
