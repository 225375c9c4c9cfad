//! The places of nodes in their cluster's network. A level, such as `leaf`, divides nodes into domains, whose nodes
//! reach each other faster than the rest. Levels have the same names in all clouds, so one workload suits them all.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The level of the nodes whose GPUs share memory. Its domains need not lie within those of other levels.
pub const NVLINK: &str = "nvlink";
/// The level at which each node is a domain. All clusters have it.
pub const NODE: &str = "node";
/// The level of zones.
pub const ZONE: &str = "zone";
/// The most levels of one cluster.
pub const MAX_LEVELS: usize = 16;

/// The names of the levels of switches, from the nodes upwards.
const SWITCHES: [&str; 3] = ["leaf", "spine", "core"];

/// The labels of switches from each source, the widest first. A node may lack some.
const NETWORKS: [&[&str]; 5] = [
    &[
        "topology.k8s.aws/network-node-layer-1",
        "topology.k8s.aws/network-node-layer-2",
        "topology.k8s.aws/network-node-layer-3",
        "topology.k8s.aws/network-node-layer-4",
    ],
    &["cloud.google.com/gce-topology-block", "cloud.google.com/gce-topology-subblock"],
    &[
        "topology.nebius.com/gpu-cluster-id",
        "topology.nebius.com/tier-2",
        "topology.nebius.com/tier-1",
        "topology.nebius.com/tier-0",
    ],
    &[
        "fabric.topograph.run/tier-3",
        "fabric.topograph.run/tier-2",
        "fabric.topograph.run/tier-1",
        "fabric.topograph.run/tier-0",
    ],
    // Earlier releases of Topograph write either datacenter and block, or core and leaf.
    &[
        "network.topology.nvidia.com/datacenter",
        "network.topology.nvidia.com/core",
        "network.topology.nvidia.com/spine",
        "network.topology.nvidia.com/block",
        "network.topology.nvidia.com/leaf",
    ],
];

/// The labels of NVLink domains. NVIDIA's own comes first, because it says that the fabric is up.
const NVLINK_LABELS: [&str; 5] = [
    "nvidia.com/gpu.clique",
    "accelerator.topograph.run/domain",
    "network.topology.nvidia.com/accelerator",
    "topology.k8s.aws/ultraserver-id",
    "ds.coreweave.com/nvlink.domain",
];

/// A node's domain at one level.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
pub struct Domain {
    /// The name of the level.
    pub level: SmolStr,
    /// The label from which it was read, or nothing if it is declared.
    pub label: SmolStr,
    /// The names of the domains above it and its own, with slashes between them. Names repeat under different parents.
    pub path: SmolStr,
}

/// The domains of a node, one for each level at most.
pub type Domains = Vec<Domain>;

/// A level that an administrator defines by a label of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LevelRule {
    /// Its name.
    pub level: SmolStr,
    /// The label.
    pub label: SmolStr,
}

/// Returns the domains of a node with these labels. `rules` are listed the widest first, and replace the built-in
/// levels of the same names.
pub fn detect(labels: &BTreeMap<String, String>, rules: &[LevelRule]) -> Domains {
    let value = |label: &str| labels.get(label).map(String::as_str).filter(|value| !value.is_empty());
    let mut all = Domains::new();
    let mut add = |level: &str, label: &str, path: &[&str]| {
        if all.iter().all(|domain| domain.level != level) {
            all.push(Domain { level: level.into(), label: label.into(), path: path.join("/").into() });
        }
    };
    let mut path = vec![];
    for (rule, own) in rules.iter().filter_map(|rule| Some((rule, value(&rule.label)?))) {
        if rule.level == NVLINK {
            add(NVLINK, &rule.label, &[own]);
        } else {
            path.push(own);
            add(&rule.level, &rule.label, &path);
        }
    }
    if let Some(network) = NETWORKS.iter().find(|network| network.iter().any(|label| value(label).is_some())) {
        let (labels, path): (Vec<&str>, Vec<&str>) =
            network.iter().filter_map(|label| Some((*label, value(label)?))).unzip();
        for (level, index) in SWITCHES.into_iter().zip((0..labels.len()).rev()) {
            add(level, labels[index], &path[..=index]);
        }
    }
    // A GPU outside any fabric has a cluster UUID of zeros.
    let is_real = |clique: &&str| !clique.starts_with("00000000-0000-0000-0000-000000000000");
    if let Some((label, own)) = NVLINK_LABELS.iter().find_map(|label| Some((label, value(label).filter(is_real)?))) {
        add(NVLINK, label, &[own]);
    }
    all
}

/// Returns true for the name of a level, and for the key of a label.
pub fn is_level(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
    text.len() <= 317 && text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_inner)
}

/// Names one domain of a level in a sentence, such as `rack` or `NVLink domain`.
pub fn noun(level: &str) -> String {
    match level {
        NVLINK => "NVLink domain".into(),
        label if label.contains(['/', '.']) => format!("domain of {label}"),
        name => name.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detected(labels: &[(&str, &str)], rules: &[(&str, &str)]) -> Vec<String> {
        let labels = labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let rules: Vec<_> =
            rules.iter().map(|(level, label)| LevelRule { level: (*level).into(), label: (*label).into() }).collect();
        detect(&labels, &rules).iter().map(|domain| format!("{}={}", domain.level, domain.path)).collect()
    }

    #[test]
    fn narrowest_switch_of_each_cloud_is_the_leaf() {
        let aws: Vec<_> = NETWORKS[0].iter().copied().zip(["a", "b", "c", "d"]).collect();
        assert_eq!(detected(&aws[..3], &[]), ["leaf=a/b/c", "spine=a/b", "core=a"]);
        assert_eq!(detected(&aws, &[]), ["leaf=a/b/c/d", "spine=a/b/c", "core=a/b"]);
        let google = [(NETWORKS[1][0], "b"), (NETWORKS[1][1], "s"), (NVLINK_LABELS[0], "uuid.7")];
        assert_eq!(detected(&google, &[]), ["leaf=b/s", "spine=b", "nvlink=uuid.7"]);
        assert_eq!(detected(&[(NVLINK_LABELS[0], "00000000-0000-0000-0000-000000000000.0")], &[]), [""; 0]);
    }

    #[test]
    fn rules_nest_and_replace_built_in_levels() {
        let labels = [("x/hall", "h"), ("x/rack", "r"), ("x/nvl", "n"), (NETWORKS[1][1], "s"), (NVLINK_LABELS[0], "c")];
        let rules = [("hall", "x/hall"), ("nvlink", "x/nvl"), ("row", "x/row"), ("leaf", "x/rack")];
        assert_eq!(detected(&labels, &rules), ["hall=h", "nvlink=n", "leaf=h/r"]);
    }
}
