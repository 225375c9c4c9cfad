//! The cluster's API server: the client, and what the agent learns of nodes and pods.
//!
//! - [`client`], [`tls`] and [`verifier`] connect, and [`follow`] lists and watches the objects of one kind.
//! - [`summary`] has the part of each object that is kept, [`dra`] the devices that are allocated
//!   by claims, and [`store`] adds up by node. [`feed`] passes changes on to the cluster role, as
//!   [`KubernetesInput`](agent_cluster::KubernetesInput).
//! - [`facts`] derives the other inputs of the scheduler's filters, which go straight to the coordinators.
//! - [`leadership`] elects the replica of the agent that acts, and [`review`] checks the tokens of
//!   nodes. [`certificate`] keeps the agent's own.
//! - [`node_health`] tells the runtime whether pods can go on, and [`notice`] recognises spot notices.
//!   [`node_claims`] reports the machines that Karpenter terminates.
//! - [`federation`] distinguishes the objects of several federations.

mod amounts;
pub mod certificate;
mod client;
mod dra;
mod facts;
pub mod federation;
mod feed;
pub(crate) mod follow;
mod http;
pub(crate) mod labels;
pub mod leadership;
mod node_claims;
mod node_error;
mod node_health;
mod notice;
pub(crate) mod objects;
mod offer;
pub mod policies;
mod retry_after;
pub mod review;
mod store;
mod summary;
mod tls;
pub mod verifier;

#[cfg(test)]
mod tests;

pub(crate) use agent_runtime::backoff::Backoff;
pub(crate) use client::with_causes;
pub use client::{Access, ClientError, connect, connect_behind};
pub(crate) use dra::{DRIVER, NodeSlices, any_slice, read_node, slices_of};
pub use facts::{Facts, Ownership};
pub use feed::{FeedSettings, run, run_with_facts, run_with_rules};
pub(crate) use follow::{Encoding, Followed, Selection, WatchEvent, WatchUpdate, follow};
pub(crate) use http::Failure;
pub(crate) use node_claims::follow_terminations;
pub use node_health::NodeHealthSender;
pub(crate) use node_health::{NodeHealth, WatchedNode};
pub(crate) use objects::NodeObject;
pub(crate) use retry_after::with_retry_after;

pub(crate) use protocol::kubernetes::GPU;
