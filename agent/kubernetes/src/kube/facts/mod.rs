//! The inputs of kube-scheduler's filters, which the planner needs in order to choose nodes that the scheduler accepts.
//!
//! - [`watches`] follows the kinds that capacity does not need. The feed shares its watches of the others.
//! - [`nodes`], [`pods`], [`storage`], [`devices`] and [`runtime_class`] read objects and derive facts from them.
//! - [`store`] keeps the objects in [`table`]s, and derives again what has read a changed row.
//! - [`published`] is the result, which each connection to a coordinator compares with what it has sent.

mod devices;
mod json;
mod nodes;
mod pods;
mod published;
mod runtime_class;
mod selectors;
mod storage;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod watches;

pub(super) use devices::{DeviceClaim, DeviceSlice};
pub(super) use nodes::NodeRow;
pub use pods::Ownership;
pub(super) use pods::{Affinity, PodClaim, PodRow, PodVolume, Port};
pub use published::Facts;
pub(super) use store::{FactsStore, Update};
pub(super) use watches::Watches;
