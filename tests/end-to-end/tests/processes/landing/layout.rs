//! Where the API server shows the pods, and what that leaves free.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::cluster::Cluster;
use super::objects::{GPU, items, name_of};
use crate::api::text;

/// Free resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Free {
    pub gpus: u64,
    pub cores: u64,
}

/// The nodes and pods of the cluster.
pub struct Layout {
    pub nodes: Vec<Value>,
    pub pods: Vec<Value>,
}

impl Layout {
    pub fn read(cluster: &Cluster) -> anyhow::Result<Self> {
        Ok(Self { nodes: cluster.list("Node", "")?, pods: cluster.list("Pod", "")? })
    }

    /// Returns the pods of a workload by rank.
    pub fn members(&self, name: &str) -> Vec<&Value> {
        let is_member = |pod: &&Value| pod["metadata"]["labels"]["tidewater.dev/workload"] == name;
        let mut members: Vec<&Value> = self.pods.iter().filter(is_member).collect();
        members.sort_by_key(|pod| number(&pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"]));
        members
    }

    pub fn pods_on<'a>(&'a self, node: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.pods.iter().filter(|pod| pod["spec"]["nodeName"] == node["metadata"]["name"])
    }

    pub fn pod_names(&self) -> BTreeSet<String> {
        self.pods.iter().map(name_of).collect()
    }

    /// Checks that all members run on the planned nodes, and that each node has consecutive ranks.
    pub fn check_plan(&self, name: &str, planned: &[String]) -> anyhow::Result<()> {
        let members = self.members(name);
        ensure!(members.iter().all(|pod| pod["status"]["phase"] == "Running"), "it is partly started");
        let by_rank: Vec<String> = members.iter().map(|pod| text(&pod["spec"]["nodeName"])).collect();
        let mut sorted = by_rank.clone();
        sorted.sort();
        ensure!(sorted == planned, "it was planned on {planned:?}, but runs on {by_rank:?}");
        let runs = |nodes: &[String]| nodes.chunk_by(|a, b| a == b).count();
        ensure!(runs(&by_rank) == runs(&sorted), "consecutive ranks are not neighbours: {by_rank:?}");
        Ok(())
    }

    /// Returns the free resources by node.
    pub fn free(&self) -> anyhow::Result<BTreeMap<String, Free>> {
        let left = |node: &Value, resource: &str| {
            let containers = self.pods_on(node).flat_map(|pod| items(&pod["spec"]["containers"]));
            let used = containers.map(|container| number(&container["resources"]["requests"][resource])).sum();
            let left = number(&node["status"]["allocatable"][resource]).checked_sub(used);
            left.with_context(|| format!("{resource} of {} is oversubscribed", name_of(node)))
        };
        let of_node = |node| Ok((name_of(node), Free { gpus: left(node, GPU)?, cores: left(node, "cpu")? }));
        self.nodes.iter().map(of_node).collect()
    }
}

/// Reads a whole number, which may be a string. A missing one is 0.
pub fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}
