//! The integration tests of the engine. They are one binary, because linking the engine again for
//! each file would take long.

#![allow(clippy::unwrap_used)]

extern crate protocol_types as protocol;

mod activity;
mod additions;
mod autoscaling;
mod bounded_waiting;
mod budgets;
mod claims;
mod clouds;
mod consolidation;
mod division;
mod edits;
mod filters;
mod fuzzed;
mod golden_bytes;
mod gpu_taints;
mod histories;
mod holds;
mod hostile;
mod idle;
mod landing;
mod late_frames;
mod levels;
mod lifecycle;
mod lists;
mod manifests;
mod named_models;
mod node_cordons;
mod packing;
mod plan_cache;
mod plan_work;
mod promises;
mod quarantine;
mod refusals;
mod restored;
mod retention;
mod rules;
mod schedules;
mod serving;
mod shares;
mod stories;
mod support;
mod tasks;
mod time_limits;
mod topology;

/// The product's allocator. These tests would spend a tenth of their time in that of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
