//! Tests of the whole way from an API server's bytes to the cluster role's inputs, and of its
//! parts.
#![allow(clippy::unwrap_used)]

mod amounts;
mod clouds;
mod dra;
pub(super) mod node_tokens;
mod offers;
mod server;
mod store;
mod tls;
