//! The readings of the GPUs that attempts hold. Capacity frames have the readings of all devices, but not their holders.

use record::Record;
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptId, NodeName};
use crate::sku::Sku;

/// The time between two messages of an agent, in ms. An agent without measured attempts sends none.
pub const INTERVAL_MS: u64 = 5_000;

/// The readings of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct NodeReadings {
    /// The node.
    pub node: NodeName,
    /// Its GPU model.
    pub model: Option<Sku>,
    /// The devices whose holders are certain.
    pub gpus: Vec<GpuReading>,
}

/// The reading of a device that an attempt holds. For a share, it is that of the whole device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct GpuReading {
    /// The attempt.
    pub attempt: AttemptId,
    /// The index of the device on its node.
    pub device: u16,
    /// The thousandths of the device that the attempt holds.
    pub milli: u16,
    /// Its activity.
    pub activity_percent: u8,
    /// Its used memory, if that is known.
    pub memory_used_mib: Option<u32>,
}
