//! The nodes, quotas and jobs, which are the same for both sides.

use std::path::Path;

use anyhow::{Result, bail};
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, FakeNodes, NodeShape, Settings, fake};

use crate::landing::cluster::{NAMESPACE, TIMEOUT};
use crate::landing::gangs::{self, Gang};

pub const PRODUCT: &str = "nvidia.com/gpu.product";
/// The levels of the network, the widest first. Tidewater detects these labels.
pub const LEVELS: [&str; 2] = ["cloud.google.com/gce-topology-block", "cloud.google.com/gce-topology-subblock"];
pub const RUNS_FOR: &str = "testbed.tidewater.dev/runs-for";

const NODES_PER_RACK: u32 = 10;
const RACKS_PER_BLOCK: u32 = 4;
const GPUS_PER_NODE: u32 = 8;
const PROBE_NODES: u32 = 8;
/// The GPUs that the borrowers request, in percent of the fleet's. Enough are still waiting after the last end.
const DEMAND_PERCENT: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Model {
    pub name: &'static str,
    pub product: &'static str,
}

pub const H100: Model = Model { name: "H100", product: "NVIDIA-H100-80GB-HBM3" };
pub const L4: Model = Model { name: "L4", product: "NVIDIA-L4" };

/// A pool of Tidewater, or a ClusterQueue of Kueue.
#[derive(Clone, Copy)]
pub struct Team {
    pub name: &'static str,
    pub model: Model,
}

const BORROWERS: [Team; 3] =
    [Team { name: "vision", model: H100 }, Team { name: "speech", model: H100 }, Team { name: "text", model: H100 }];
const OWNER: Team = Team { name: "owner", model: H100 };
const PROBES: Team = Team { name: "probes", model: L4 };

pub struct Job {
    pub gang: Gang,
    pub team: Team,
}

#[derive(Clone, Copy)]
pub struct Fleet {
    pub racks: u32,
    /// The number of jobs whose latency is measured.
    pub probes: usize,
}

impl Fleet {
    /// Returns the number of H100 nodes.
    pub fn nodes(self) -> u32 {
        self.racks * NODES_PER_RACK
    }

    pub fn gpus(self) -> usize {
        (self.nodes() * GPUS_PER_NODE) as usize
    }

    /// Returns the teams with the GPUs that each is guaranteed.
    pub fn quotas(self) -> impl Iterator<Item = (Team, usize)> {
        let quarters = BORROWERS.into_iter().chain([OWNER]).map(move |team| (team, self.gpus() / 4));
        quarters.chain([(PROBES, (PROBE_NODES * GPUS_PER_NODE) as usize)])
    }

    pub async fn start(self, binaries: &Binaries, folder: &Path) -> Result<ControlPlane> {
        let plane = ControlPlane::start(binaries, Settings::with_fake_nodes(folder.join("plane"))).await?;
        let client = plane.client();
        testbed::make_namespace(&client, NAMESPACE).await?;
        for rack in 0..=self.racks {
            let (model, count) = if rack < self.racks { (H100, NODES_PER_RACK) } else { (L4, PROBE_NODES) };
            let name = format!("rack-{rack}");
            let domains = [format!("block-{}", rack / RACKS_PER_BLOCK), name.clone()];
            let labels = LEVELS.map(str::to_owned).into_iter().zip(domains).collect();
            let product = model.product.to_owned();
            let nodes =
                FakeNodes { shape: NodeShape::FeatureDiscovery, product, labels, ..FakeNodes::h100(&name, count) };
            nodes.make(&client).await?;
        }
        let nodes = (self.nodes() + PROBE_NODES) as usize;
        if let Err(ready) = fake::until_ready(&client, nodes, TIMEOUT).await? {
            bail!("only {ready} of {nodes} nodes are ready");
        }
        Ok(plane)
    }

    /// Returns the jobs that fill the fleet and the queues. They have no anti-affinity, which Kueue would ignore.
    pub fn borrowers(self) -> Result<Vec<Job>> {
        let gangs = gangs::requesting(self.gpus() * DEMAND_PERCENT / 100)?.into_iter();
        let plain = gangs.map(|gang| Gang { needs_fabric: false, has_anti_affinity: false, ..gang });
        Ok(plain.zip(BORROWERS.into_iter().cycle()).map(|(gang, team)| Job { gang, team }).collect())
    }

    /// Returns gangs of two nodes that need the owner's whole quota.
    pub fn owners(self) -> Vec<Job> {
        Job::many(OWNER, self.nodes() as usize / 8, 2, GPUS_PER_NODE as usize)
    }

    /// Returns small gangs that always fit.
    pub fn probes(self) -> Vec<Job> {
        Job::many(PROBES, self.probes, 2, 1)
    }
}

impl Job {
    fn many(team: Team, count: usize, members: usize, gpus: usize) -> Vec<Self> {
        let gang = |number| Gang { name: format!("{}-{number}", team.name), members, gpus, ..Gang::default() };
        (0..count).map(|number| Self { gang: gang(number), team }).collect()
    }

    pub fn gpus(&self) -> usize {
        self.gang.members * self.gang.gpus
    }

    pub fn manifest(&self) -> Value {
        let mut job = self.gang.job();
        let template = &mut job["spec"]["template"];
        template["spec"]["nodeSelector"][PRODUCT] = json!(self.team.model.product);
        let annotations = &mut template["metadata"]["annotations"];
        if self.gang.members > 1 {
            annotations["kueue.x-k8s.io/podset-preferred-topology"] = json!(LEVELS[1]);
        }
        if self.team.model == L4 {
            annotations[RUNS_FOR] = json!("1s");
        }
        job
    }
}
