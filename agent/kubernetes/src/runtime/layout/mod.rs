//! Lays out the Kubernetes objects of a launch order. Pure: the same order gives the same objects, byte for byte, so
//! that a restarted agent knows what was created.
//!
//! All kinds take the path in [`steps`]. It makes a [`draft`] of the manifest, builds each [`pod`] template in it, and
//! returns the [`manifests`]. A kind's [`definition`] says where the templates are, unless its [`hook`] does.

mod companions;
pub(super) mod definition;
pub(super) mod draft;
pub(super) mod error;
pub(super) mod gang;
pub(super) mod hook;
pub(super) mod input;
pub(super) mod manifests;
mod metadata;
pub(super) mod names;
mod network_policy;
pub(super) mod object_name;
pub(super) mod pod;
pub(super) mod revision;
pub(super) mod steps;
