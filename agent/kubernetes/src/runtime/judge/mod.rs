//! Judges an attempt by an [`observation`] of its objects, without requests. Each look at an attempt asks, in this order:
//!
//! 1. [`ownership`]: which pods are the attempt's own?
//! 2. [`progress`]: has the attempt started, or ended? Its kind's [`hook`] reads the status of the main object, by
//!    default with the [`status_rules`] of the definition.
//! 3. [`verdict`]: if it has failed, is the program to blame, or an eviction or a node?
//! 4. [`waits`]: otherwise, what does it wait for? The [`wait_clock`] ends an attempt that has waited for too long.
//!
//! `attempt::follow::follower` asks these questions. It also ends an attempt whose node is about to go, or whose pods
//! the cluster refuses (`observe::refusal`). `attempt::follow::job_progress` counts the failures of independent pods.
//! What the status of a single pod means is in `objects::failure` and `objects::pod_wait`.

pub(super) mod hook;
pub(super) mod lineage;
pub(super) mod member_waits;
pub(super) mod observation;
mod operator_waits;
pub(super) mod ownership;
pub(super) mod progress;
mod status_rules;
pub(super) mod verdict;
pub(super) mod wait_clock;
pub(super) mod waits;
