//! The answers to questions about free capacity.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{GpuCounts, NodeGroupStatus};
use crate::capacity::{Sharing, Source};
use crate::ids::{ClusterName, Region};
use crate::sku::Sku;

/// The response to `GET /capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapacityAnswer {
    /// The filtered rows, by cluster and model.
    pub rows: Vec<CapacityRow>,
    /// With `gang=N`: the number of gangs that fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gang: Option<GangFit>,
    /// Clusters and nodes whose capacity doesn't count because they are cordoned. Each cluster has one line, with the
    /// way to change that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cordoned: Vec<String>,
    /// The node groups that can grow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_groups: Vec<NodeGroupStatus>,
}

/// The capacity for one GPU model in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapacityRow {
    /// The cluster.
    pub cluster: ClusterName,
    /// Its region.
    pub region: Region,
    /// The model. `None` for nodes without GPUs.
    pub sku: Option<Sku>,
    /// The source of the figures.
    pub source: Source,
    /// The sharing mode of its devices.
    #[serde(default)]
    pub sharing: Sharing,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of GPUs by state.
    pub gpus: GpuCounts,
    /// The free cores, in thousandths.
    pub free_cpu_milli: u64,
    /// The free memory in MiB.
    pub free_memory_mib: u64,
    /// The mean activity of the devices in percent, if any is known.
    pub activity_percent: Option<u8>,
    /// The age of the data, in ms.
    pub age_ms: u64,
    /// The price of a GPU-hour in thousandths of the fleet's currency, if it is known.
    pub price_milli: Option<u64>,
}

/// The number of gangs of the requested shape that fit now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GangFit {
    /// The number of nodes of a gang.
    pub nodes: u32,
    /// The number of GPUs on each node.
    pub gpus_per_node: u32,
    /// The level of topology at which each gang shares a domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within: Option<String>,
    /// The number of gangs that fit now, by cluster.
    pub fits: BTreeMap<String, u32>,
    /// The size in nodes of the largest gang that could start now.
    pub largest: u32,
}
