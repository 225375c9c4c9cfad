//! Kubernetes objects one by one: their kinds, their fields, and what the status of a single pod means. Pure.

pub(super) mod departed;
pub(super) mod failure;
pub(super) mod fields;
pub(super) mod kind;
pub(super) mod pod_wait;
pub(super) mod pods;
