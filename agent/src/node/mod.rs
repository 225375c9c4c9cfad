//! The node role: reads this node's GPUs through NVML and sends changes.
//!
//! One thread makes every NVML call. A second one watches it, because a call can block forever if
//! the driver has a problem. No socket and no async runtime are needed: frames are sent through a
//! channel to the agent's cluster role or to `tidewater node`.
//!
//! An unknown reading is `None`, never 0, so that an idle GPU can be told from a silent one.
//!
//! `device` reads GPUs through `nvml` and `gpm`, and `health` judges them. `known` keeps facts that
//! outlive a driver session. `publish` and `changes` create frames. `session` runs from opening the
//! driver to its end, and `sampler` has the two threads.
//!
//! [`kubelet`] is separate: it queries which pods have which GPUs, asynchronously and on its own
//! socket.

pub mod changes;
mod device;
mod gpm;
mod known;
pub mod kubelet;
mod nvml;
mod publish;
mod sampler;
mod session;
mod watch;

pub use agent_cluster::gpu_health as health;

pub use nvml::OpenError;
pub use sampler::{NodeSampler, StartError, run_once};

use std::path::PathBuf;
use std::time::Duration;

use protocol::ids::NodeName;

/// The configuration of the node role. [`NodeConfig::new`] has the default intervals.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// This node's name in its cluster.
    pub node: NodeName,
    /// The path of `libnvidia-ml.so.1`. `None` for the loader's search path.
    pub nvml_lib: Option<PathBuf>,
    /// Interval between readings of activity and memory.
    pub interval: Duration,
    /// Interval between checks for XIDs. It is short because a program may end within a second of
    /// an XID.
    pub xid_interval: Duration,
    /// Interval between readings of processes, temperature, power and the slow indicators of
    /// health.
    pub slow_interval: Duration,
    /// Time after which a blocked call counts as stalled.
    pub stall_after: Duration,
    /// The maximum time between two frames. If nothing changed, an empty one shows that the state
    /// is current.
    pub heartbeat: Duration,
    /// The first and the longest wait before a missing driver is opened again.
    pub driver_retry: (Duration, Duration),
    /// The first and the longest wait before the driver is reopened to find a lost GPU.
    pub lost_retry: (Duration, Duration),
}

impl NodeConfig {
    /// Creates a configuration with readings every second and slow readings every 10 s.
    pub fn new(node: NodeName, nvml_lib: Option<PathBuf>) -> Self {
        Self {
            node,
            nvml_lib,
            interval: Duration::from_secs(1),
            xid_interval: Duration::from_millis(200),
            slow_interval: Duration::from_secs(10),
            stall_after: Duration::from_secs(2),
            heartbeat: Duration::from_secs(10),
            driver_retry: (Duration::from_secs(1), Duration::from_secs(60)),
            lost_retry: (Duration::from_secs(10), Duration::from_secs(300)),
        }
    }
}
