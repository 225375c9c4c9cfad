//! Runtimes, which run attempts for the cluster role: [`process`] as processes of this machine, and
//! [`kubernetes`] as objects of a cluster.

pub mod any;

pub use agent_kubernetes::runtime as kubernetes;
pub use agent_process as process;
pub use agent_runtime::{
    Devices, FrameworkCheck, LOG_RETENTION, Runtime, RuntimeError, RuntimeEvent, code, members, page, tokens,
};

/// Adds the types of all records that runtimes store.
pub fn describe(schema: &mut record::Schema) {
    kubernetes::describe(schema);
    process::describe(schema);
}
