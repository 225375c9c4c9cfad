//! The agent of one cluster. Its node role reads GPUs; its cluster role streams capacity to the
//! coordinators and carries out their commands.

pub mod clock;
pub mod cluster;
pub mod guard;
pub mod kube;
pub mod listen;
pub mod locked;
pub mod node;
#[cfg(feature = "planted")]
pub mod planted;
pub mod run;
pub mod runtime;
#[cfg(feature = "planted")]
pub mod simulated;
