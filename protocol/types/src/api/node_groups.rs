//! The state of the node groups that can grow.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{ClusterName, NodeGroupName, UnixMs};
use crate::sku::Sku;

/// A node group with its present, incoming and possible nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeGroupStatus {
    /// Its cluster.
    pub cluster: ClusterName,
    /// Its name.
    pub name: NodeGroupName,
    /// Its GPU model. `None` for nodes without GPUs.
    pub sku: Option<Sku>,
    /// The number of GPUs on each node.
    pub gpus_per_node: u64,
    /// True if its nodes are spot nodes.
    pub spot: bool,
    /// The number of nodes that exist.
    pub nodes: u32,
    /// The number of those that are kept for gangs which wait for more.
    pub held: u32,
    /// The number of requested nodes that have not arrived.
    pub incoming: u32,
    /// The number of further nodes that could be requested now, within its maximum and the cap on spending.
    pub possible: u32,
    /// The most nodes.
    pub max: u32,
    /// The price of a node-hour in thousandths of the fleet's currency.
    pub price_milli: u64,
    /// The usual time until a requested node takes jobs, in ms.
    pub boot_time_ms: u64,
    /// Until when it is not asked, because a request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>")]
    pub paused_until: Option<UnixMs>,
    /// Why it can't grow now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}
