//! Real Kubernetes on one machine, for tests and manual use. It runs any number of control planes
//! on loopback, fleets of fake nodes (kwok), and nodes that run containers ([`node`]) from images
//! made here ([`images`]).
//!
//! Nothing is installed, and no images are pulled: the programs are built once from pinned Go
//! modules ([`build`]) into the user's cache. A [`ControlPlane`] has its own folder, ports,
//! certificates and processes. The processes end with the process that started them, unless they
//! are released (`cargo xtask kubernetes up`).
//!
//! Tests, benchmarks and `xtask` use this crate. It doesn't depend on the rest of Tidewater.

pub mod bed;
pub mod build;
mod cargo;
pub mod client;
pub mod control_plane;
pub mod fake;
mod folders;
pub mod images;
pub mod node;
mod polling;
pub mod process;

pub use build::{Binaries, BuildError, Tool};
pub use cargo::cargo;
pub use client::{ServerAccess, connect, drivers_may_make_executors, make_namespace, server_access};
pub use control_plane::{Component, ControlPlane, Operator, Settings, StartError, free_port};
pub use fake::{FakeNodes, NodeShape};
pub use images::{Image, ImageError, Images};
pub use node::{MissingPrerequisite, NodeError, NodeSettings};
pub use polling::pause_after;
