//! Reads the files that people submit: Tidewater's own objects, and Kubernetes manifests as they
//! are written for `kubectl create -f`. The CLI and the API share it, so both accept the same input.
//! All files are checked before anything is submitted. Errors name file, line and field.

mod budget;
mod check;
mod digests;
mod entry;
mod explain;
pub mod fields;
mod invisible;
mod kubectl;
mod list;
mod locate;
mod object;
mod others;
mod priority_classes;
mod problem;
pub mod runtimes;
mod source;
mod workloads;

pub use budget::{Budget, Limit, OverBudget, json_repeats_key};
pub use check::{companion_problems, problems, warnings};
pub use digests::Digests;
pub use entry::{Entry, NamePrefix, new_uid};
pub use invisible::has_invisible;
pub use object::Object;
pub use others::{ADVICE, OTHER_ADVICE};
pub use problem::{Problem, first_of};
pub use protocol::workload::VALIDATE_ANNOTATION;
pub use source::{Document, MAX_BYTES, Source, make_absolute, reread_kubernetes_parts};
pub use workloads::{Context, read_workloads};
