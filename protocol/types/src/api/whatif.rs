//! What-if questions and their answers.

use serde::{Deserialize, Serialize};

use crate::data::DataSpec;
use crate::ids::{ClusterName, DataName, NodeName, PoolName, Region, UnixMs, WorkloadKey};
use crate::pool::PoolSpec;
use crate::resources::{Cpu, Memory};
use crate::sku::Sku;
use crate::workload::WorkloadSpec;

/// An imaginary change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind", deny_unknown_fields)]
pub enum Edit {
    /// A cluster joins. It has no nodes yet.
    AddCluster {
        /// Its name.
        cluster: ClusterName,
        /// Its region.
        region: Region,
    },
    /// A cluster gets empty nodes.
    AddNodes {
        /// The cluster.
        cluster: ClusterName,
        /// How many.
        count: u32,
        /// Their GPU model; `None` for nodes without GPUs.
        #[serde(default)]
        sku: Option<Sku>,
        /// The GPUs of each node.
        #[serde(default)]
        gpus: u16,
        /// The cores of each node. By default as many as a node of the fleet with the same GPUs
        /// has.
        #[serde(default)]
        cpu: Option<Cpu>,
        /// The memory of each node, with the same default.
        #[serde(default)]
        memory: Option<Memory>,
    },
    /// A node is drained: what runs there ends and is placed elsewhere.
    DrainNode {
        /// The cluster.
        cluster: ClusterName,
        /// The node.
        node: NodeName,
        /// Whether it waits for workloads that may not be preempted, as without `--force`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        waits: bool,
    },
    /// A cluster is drained, as by `tidewater cluster drain --force`.
    DrainCluster {
        /// The cluster.
        cluster: ClusterName,
        /// Whether it waits for workloads that may not be preempted, as without `--force`.
        #[serde(default)]
        waits: bool,
    },
    /// A cordoned or drained cluster is opened again, as by `tidewater cluster uncordon`.
    OpenCluster {
        /// The cluster.
        cluster: ClusterName,
    },
    /// A pool is created or changed.
    SetPool {
        /// Its name.
        name: PoolName,
        /// Its new specification.
        spec: Box<PoolSpec>,
    },
    /// A pool is deleted.
    DeletePool {
        /// Its name.
        name: PoolName,
    },
    /// A data location is created or changed.
    SetData {
        /// Its name.
        name: DataName,
        /// Its new specification.
        spec: Box<DataSpec>,
    },
    /// A data location is deleted.
    DeleteData {
        /// Its name.
        name: DataName,
    },
    /// A workload is submitted.
    Submit {
        /// Its name, which must be new.
        key: WorkloadKey,
        /// Its specification.
        spec: Box<WorkloadSpec>,
    },
}

/// The expected outcome of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum Fate {
    /// It does not exist.
    Absent,
    /// It continues where it runs.
    Runs {
        /// The cluster.
        cluster: ClusterName,
    },
    /// It starts.
    Starts {
        /// The cluster.
        cluster: ClusterName,
        /// When it starts.
        at: UnixMs,
        /// The cluster where it runs now, if it moves.
        from: Option<ClusterName>,
    },
    /// It waits, and it is unknown for how long.
    Waits {
        /// Why, in one sentence.
        why: String,
        /// The cluster where it runs now: it is preempted, or its node is drained.
        from: Option<ClusterName>,
    },
}

/// A workload for which the edits change something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FateChange {
    /// Its name.
    pub workload: String,
    /// Without the edits.
    pub before: Fate,
    /// With the edits.
    pub after: Fate,
}

/// The effects of the edits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Changes {
    /// The time of the comparison.
    pub now: UnixMs,
    /// Workloads for which something changes, by name; at most 1,000.
    pub changes: Vec<FateChange>,
    /// How many there are.
    pub changed: u64,
    /// For how many workloads that have not ended nothing changes.
    pub same: u64,
}
