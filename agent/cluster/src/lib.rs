//! The cluster role. It combines node frames and the state of Kubernetes in the capacity table,
//! streams that to every coordinator replica, and carries out each command of the leader once.
//!
//! [`Agent`] is a state machine: each step takes the time and an input, and returns outputs. It
//! touches no clock, socket or task. Its only side effect is the journal, which is committed within
//! the step, before anyone can see an output that depends on it. The code around it (`run`) owns
//! the connections, the runtime and the clocks.

mod agent;
mod allocations;
mod attempt;
mod bits;
mod devices;
mod errors;
mod fence;
pub mod gpu_health;
mod inbox;
mod interface;
mod job;
mod journal;
mod landing;
mod lease;
mod member_pods;
mod nodes;
mod offer;
#[cfg(feature = "planted")]
pub mod planted;
mod reports;
mod size;
mod table;
mod unowned;
mod uplink;

#[cfg(test)]
mod tests;

pub use agent::Agent;
pub use attempt::{Assignment, KnownAttempt, KnownLaunch, KnownSize, MemberAssignment, Outline};
pub use devices::Devices;
pub use errors::{OpenError, StepError};
pub use interface::{
    AgentConfig, ClusterNode, DeclaredNode, Input, KubernetesInput, NodePods, Output, PodGpus, PodName,
};
pub use job::JobUpdate;
pub use journal::{ExternalState, Journal, JournalError, describe};
pub use member_pods::{GroupPods, MemberPod, MemberPods};
pub use nodes::{NodeInput, NodeSession};
pub use offer::{ByClaims, ClaimDevice, Offer};
pub use table::{IDLE_MEMORY_MIB, KUBERNETES_SILENT_AFTER_MS, MAX_DEVICES, STALE_AFTER_MS, Table};
pub use uplink::{Pace, Uplink};
