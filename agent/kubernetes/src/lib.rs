//! The agent's use of Kubernetes: [`kube`] follows a cluster, and [`runtime`] runs attempts in it.
//! Other crates use it through `agent`.

pub mod kube;
pub mod locked;
#[cfg(feature = "planted")]
pub mod planted;
pub mod runtime;
#[cfg(feature = "planted")]
pub mod simulated;
