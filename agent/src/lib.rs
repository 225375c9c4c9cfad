//! The agent of one cluster. Its node role reads GPUs; its cluster role streams capacity to the
//! coordinators and carries out their commands.
//!
//! This crate has the node role, and connects the parts of the cluster role. These parts are crates
//! of their own, and are re-exported here.

pub mod listen;
pub mod node;
pub mod run;
pub mod runtime;
#[cfg(feature = "planted")]
pub mod simulated;

pub use agent_cluster as cluster;
pub use agent_kubernetes::{kube, locked};
pub use agent_runtime::{clock, guard};

/// Bugs that the simulation has to find. Only test builds have them.
#[cfg(feature = "planted")]
pub mod planted {
    pub use agent_cluster::planted::{BUGS, select};
    pub use agent_kubernetes::planted::KUBERNETES_BUGS;
}
