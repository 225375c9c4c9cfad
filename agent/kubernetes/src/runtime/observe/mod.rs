//! Watches the objects of all attempts and the health of their nodes.

pub(super) mod ancestry;
pub(super) mod incidents;
mod job_events;
pub(super) mod node_health;
pub(super) mod pod_creation_errors;
pub(super) mod refusal;
pub(super) mod store;
pub(super) mod watched;
pub(super) mod watches;
