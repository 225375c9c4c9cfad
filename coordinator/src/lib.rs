//! The control plane: Raft, the log store, agent sessions, the capacity of all clusters, and the
//! planner loop. Its HTTP API is in the crate `api`.

pub mod backup;
pub mod code;
pub mod event_counts;
pub mod fleet;
pub mod handle;
pub mod identity;
pub mod planner;
pub mod raft;
pub mod replica;
pub mod run;
pub mod sessions;
pub mod transport;
mod view;
