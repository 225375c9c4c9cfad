//! Member clusters: their nodes and capacity, and taking them out of service.

pub mod capacity;
pub mod clusters;
pub mod cordons;
pub(crate) mod gpu_warnings;
pub mod nodes;
pub mod quarantines;
pub(crate) mod relay;
pub mod supply;
