//! The fleet file, which declares clusters with their regions, nodes and prices.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use agent::cluster::DeclaredNode;
use anyhow::{Context, bail};
use protocol::control::{ClusterInfo, Price};
use protocol::ids::{ClusterName, NodeName, Region, Zone};
use protocol::resources::{Cpu, Memory};
use protocol::sku::Sku;
use protocol::workload::Framework;
use serde::Deserialize;

use super::gpu_models::GpuModel;
use super::node_groups::{AutoscalingSection, NodeGroupSection};
use super::topology::{self, LevelSection};
use crate::exit::Failure;

/// The fleet of `tidewater dev` if no file is given: three clusters in two regions.
const BUILT_IN: &str = include_str!("fleet.toml");

/// A declared fleet.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Fleet {
    /// The clusters of the fleet.
    #[serde(rename = "cluster")]
    pub clusters: Vec<Cluster>,
    /// Rules for the GPU models of Kubernetes nodes, which go before the built-in ones.
    #[serde(default, rename = "gpu-model")]
    pub gpu_models: Vec<GpuModel>,
    /// Levels of topology by the labels of Kubernetes nodes, the widest first.
    #[serde(default)]
    pub topology: Vec<LevelSection>,
    /// The settings for all node groups.
    #[serde(default)]
    pub autoscaling: AutoscalingSection,
}

/// A cluster.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Cluster {
    /// The name of the cluster.
    pub name: ClusterName,
    /// The region of the cluster.
    pub region: Region,
    /// The zone of nodes that name none themselves; `None` if it is unknown.
    #[serde(default)]
    pub zone: Option<Zone>,
    /// The frameworks that the cluster supports; all by default.
    #[serde(default = "all_frameworks")]
    pub frameworks: Vec<Framework>,
    /// The price of a GPU-hour by model.
    #[serde(default)]
    pub prices: BTreeMap<String, f64>,
    /// The GPU models that only workloads which name them may use, in the whole fleet.
    #[serde(default)]
    pub named_only: Vec<String>,
    /// Groups of identical nodes. Clusters with Kubernetes don't need them.
    #[serde(default)]
    pub nodes: Vec<Nodes>,
    /// The groups of nodes that the autoscaler of a Kubernetes cluster can grow.
    #[serde(default, rename = "node-group")]
    pub node_groups: Vec<NodeGroupSection>,
    /// The fleet's settings for those.
    #[serde(skip)]
    pub autoscaling: AutoscalingSection,
    /// The fleet's levels of topology.
    #[serde(skip)]
    pub levels: Vec<LevelSection>,
}

/// A group of identical nodes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Nodes {
    /// The prefix of the nodes' names, which are NAME-1, NAME-2 and so on.
    pub name: String,
    /// The number of nodes.
    pub count: u32,
    /// The GPU model.
    #[serde(default)]
    pub sku: Option<String>,
    /// The number of GPUs per node.
    #[serde(default)]
    pub gpus: u16,
    /// The zone of the nodes, if it differs from the cluster's.
    #[serde(default)]
    pub zone: Option<Zone>,
    /// The network domains of the nodes, by level.
    #[serde(default)]
    pub domains: BTreeMap<String, String>,
    /// The CPU cores per node.
    pub cpu: Cpu,
    /// The memory per node.
    pub memory: Memory,
}

fn all_frameworks() -> Vec<Framework> {
    Framework::ALL.into()
}

/// Says what to write where the parser names Rust's types, or stumbles over a character that looks like another.
fn explain_toml(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let start = error.span().and_then(|span| text.get(..span.start)?.rfind('\n')).map_or(0, |end| end + 1);
    let line = text[start..].split(['\n', '#']).next().unwrap_or_default();
    let mut message = error.to_string().trim_end().to_owned();
    for integer in ["u8", "u16", "u32", "u64", "usize"] {
        message = message.replace(&format!("expected {integer}"), "expected a whole number, 0 or more, without quotes");
    }
    if let Some(letter) = line.chars().find(|letter| !letter.is_ascii() && !letter.is_alphanumeric()) {
        let code = u32::from(letter);
        message +=
            &format!("\nThe line has the character U+{code:04X}: type it again with plain spaces, quotes and dashes");
    }
    anyhow::Error::msg(message)
}

impl Fleet {
    /// Reads a fleet file, or returns the built-in fleet. All errors count as invalid input.
    pub fn load(file: Option<&Path>) -> Result<Self, Failure> {
        Self::read(file).map_err(|e| Failure::input(format!("{e:#}")))
    }

    fn read(file: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = file else { return Self::parse(BUILT_IN).context("the built-in fleet") };
        let bytes = std::fs::read(path).with_context(|| format!("can't read {}", path.display()))?;
        let text = protocol::text::decode(bytes)
            .map_err(|error| anyhow::anyhow!("{}:{}: {error}", path.display(), error.line))?;
        Self::parse(&text).with_context(|| path.display().to_string())
    }

    /// Parses and checks the text of a fleet file.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut fleet: Fleet = toml::from_str(text).map_err(|error| explain_toml(text, &error))?;
        for cluster in &mut fleet.clusters {
            cluster.levels.clone_from(&fleet.topology);
            cluster.autoscaling.clone_from(&fleet.autoscaling);
        }
        fleet.check()?;
        Ok(fleet)
    }

    fn check(&self) -> anyhow::Result<()> {
        if self.clusters.is_empty() {
            bail!("it has no [[cluster]]: a fleet has at least one");
        }
        for (i, cluster) in self.clusters.iter().enumerate() {
            if self.clusters[..i].iter().any(|c| c.name == cluster.name) {
                bail!("cluster {} is listed twice", cluster.name);
            }
            cluster.declared().with_context(|| format!("cluster {}", cluster.name))?;
            cluster.info().with_context(|| format!("cluster {}", cluster.name))?;
        }
        let groups = self.clusters.iter().flat_map(|cluster| &cluster.nodes);
        topology::check(&self.topology, groups.flat_map(|group| group.domains.keys()))
    }
}

impl Cluster {
    /// Returns the properties that the cluster's agent reports.
    pub fn info(&self) -> anyhow::Result<ClusterInfo> {
        let mut prices = Vec::new();
        for (sku, price) in &self.prices {
            if !price.is_finite() || *price < 0.0 || *price > 1e9 {
                bail!("the price of {sku} is {price}: write a price for a GPU-hour, such as 2.50");
            }
            prices.push(Price { sku: Sku::parse(sku)?, milli_per_gpu_hour: (price * 1000.0).round() as u64 });
        }
        let autoscaling = self.autoscaling.of(&self.node_groups, &self.levels)?;
        // Budgets and cost limits count GPU-hours, so a model without a price gets that of its dearest group.
        let groups = autoscaling.iter().flat_map(|autoscaling| &autoscaling.groups);
        let of_groups =
            groups.filter_map(|group| Some((group.price.0.checked_div(group.shape.gpus())?, group.sku.clone()?)));
        for (milli_per_gpu_hour, sku) in BTreeSet::from_iter(of_groups).into_iter().rev() {
            if prices.iter().all(|price| price.sku != sku) {
                prices.push(Price { sku, milli_per_gpu_hour });
            }
        }
        Ok(ClusterInfo {
            name: self.name.clone(),
            region: self.region.clone(),
            frameworks: self.frameworks.clone(),
            fences: true,
            secrets: true,
            manifests: vec![],
            prices,
            separates_jobs: false,
            autoscaling: autoscaling.map(Arc::new),
            named_only: self
                .named_only
                .iter()
                .map(|model| Sku::parse(model))
                .collect::<Result<_, _>>()
                .context("named-only")?,
            features: Default::default(),
            kinds: Default::default(),
        })
    }

    /// Returns the properties of a cluster whose jobs are processes, which has no autoscaler.
    pub fn info_without_kubernetes(&self) -> anyhow::Result<ClusterInfo> {
        if !self.node_groups.is_empty() {
            let name = &self.name;
            let error =
                format!("cluster {name} has a node-group, which needs Kubernetes: declare its nodes with `nodes`");
            return Err(Failure::input(error).into());
        }
        self.info()
    }

    /// Returns the nodes.
    pub fn declared(&self) -> anyhow::Result<Vec<DeclaredNode>> {
        let mut nodes = Vec::new();
        for group in &self.nodes {
            if group.count == 0 || group.count > 100_000 {
                bail!("nodes {:?}: count is {}; write 1 to 100000", group.name, group.count);
            }
            if (group.gpus == 0) != group.sku.is_none() {
                bail!("nodes {:?}: sku and gpus go together: set both, or neither", group.name);
            }
            let sku = group.sku.as_deref().map(Sku::parse).transpose()?;
            for i in 1..=group.count {
                let node = DeclaredNode {
                    name: NodeName::new(format!("{}-{i}", group.name))?,
                    sku: sku.clone(),
                    devices: group.gpus,
                    cpu_milli: group.cpu.0,
                    memory_mib: group.memory.0,
                    zone: group.zone.as_ref().or(self.zone.as_ref()).cloned(),
                    domains: topology::declared(&group.domains, &self.levels),
                };
                if nodes.iter().any(|n: &DeclaredNode| n.name == node.name) {
                    bail!("node {} is listed twice: give each group of nodes its own name", node.name);
                }
                nodes.push(node);
            }
        }
        Ok(nodes)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn default_fleet_has_expected_clusters_and_regions() {
        let fleet = Fleet::load(None).unwrap();
        let regions: std::collections::BTreeSet<_> = fleet.clusters.iter().map(|c| &c.region).collect();
        assert_eq!((fleet.clusters.len(), regions.len()), (3, 2));
    }

    #[test]
    fn invalid_fleet_errors_explain_problem() {
        let bad = |text: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            format!("{:#}", Fleet::load(Some(file.path())).unwrap_err())
        };
        let cluster = "[[cluster]]\nname = \"a\"\nregion = \"r\"\n";
        let unknown = bad(&format!(
            "{cluster}nodes = [{{ name = \"n\", count = 1, sku = \"H10O\", gpus = 8, cpu = 1, memory = \"1Gi\" }}]"
        ));
        assert!(unknown.contains("did you mean H100?"), "{unknown}");
        let unknown = bad(&format!("{cluster}named-only = [\"H10O\"]"));
        assert!(unknown.contains("named-only") && unknown.contains("did you mean H100?"), "{unknown}");
        let twice = bad(&format!("{cluster}nodes = []\n{cluster}nodes = []"));
        assert!(twice.contains("is listed twice"), "{twice}");
        let half =
            bad(&format!("{cluster}nodes = [{{ name = \"n\", count = 1, gpus = 8, cpu = 1, memory = \"1Gi\" }}]"));
        assert!(half.contains("sku and gpus go together"), "{half}");
        let typo = bad(&format!("{cluster}nodez = []"));
        assert!(typo.contains("nodez"), "{typo}");
    }
}
