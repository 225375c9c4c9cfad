//! The state that the steps of an attempt work with: that of the runtime, and that of one attempt.

pub(super) mod attempt;
pub(super) mod layout_inputs;
pub(super) mod member_reports;
mod rollout;
pub(super) mod shared;
pub(super) mod shared_services;
