//! Edits for what-if questions: to the fleet, a pool, or a queue.

use protocol::api::Edit;
use protocol::capacity::Source;
use protocol::control::ClusterInfo;
use protocol::ids::{ClusterName, CommandNumber, Incarnation, NodeName, Region, Uid};
use protocol::resources::{Cpu, Memory, Resources};
use protocol::sku::Sku;
use protocol::workload::{Features, Framework, WorkloadSpec};

use super::Projection;
use crate::capacity::{ClusterCapacity, NodeCapacity, Nodes};
use crate::commands::{Command, Cordoning, Expect, Refusal};
use crate::state::State;

/// The most nodes that one edit adds.
const MAX_NODES: u32 = 10_000;

/// Why an edit is not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditFault {
    /// No such cluster.
    #[error("cluster {0} has not joined: choose another one, or add it first")]
    NoCluster(ClusterName),
    /// No such node.
    #[error("cluster {0} has no node {1}")]
    NoNode(ClusterName, NodeName),
    /// The cluster exists already.
    #[error("cluster {0} already exists")]
    ClusterExists(ClusterName),
    /// The fleet has no such node from which to take defaults.
    #[error("the fleet has no such nodes from which to take defaults: specify cpu and memory")]
    NoSuchShape,
    /// GPUs without a model, or a model without GPUs.
    #[error("nodes with GPUs need both a model and a number of GPUs; nodes without GPUs have neither")]
    HalfGpus,
    /// Too many nodes.
    #[error("{0} nodes are too many: one edit can add at most {MAX_NODES}")]
    TooMany(u32),
    /// The engine would refuse it.
    #[error(transparent)]
    Refused(#[from] Box<Refusal>),
}

impl Projection {
    /// Makes an edit. `number` keeps the names of several edits apart.
    pub(super) fn edit(&mut self, number: usize, edit: &Edit) -> Result<(), EditFault> {
        match edit {
            Edit::AddCluster { cluster, region } => self.add_cluster(cluster, region),
            Edit::AddNodes { cluster, count, sku, gpus, cpu, memory } => {
                if sku.is_some() != (*gpus > 0) {
                    return Err(EditFault::HalfGpus);
                }
                if *count > MAX_NODES {
                    return Err(EditFault::TooMany(*count));
                }
                let total = self.total(sku.as_ref(), *gpus, *cpu, *memory)?;
                self.add_nodes(cluster, number, *count, sku.as_ref(), total)
            }
            Edit::DrainNode { cluster, node, waits } => {
                self.cordon_node(cluster, node, Cordoning::Drain { reason: None, force: !waits, max_at_once: None })
            }
            Edit::DrainCluster { cluster, waits } => {
                self.cordon(cluster, Cordoning::Drain { reason: None, force: !waits, max_at_once: None })
            }
            Edit::OpenCluster { cluster } => self.cordon(cluster, Cordoning::Lift),
            Edit::SetPool { name, spec } => {
                self.must(Command::SetPool { name: name.clone(), spec: spec.clone(), expect: Expect::Any })
            }
            Edit::DeletePool { name } => self.must(Command::DeletePool { name: name.clone() }),
            Edit::SetData { name, spec } => {
                self.must(Command::SetData { name: name.clone(), spec: spec.clone(), expect: Expect::Any })
            }
            Edit::DeleteData { name } => self.must(Command::DeleteData { name: name.clone() }),
            Edit::Submit { key, spec } => {
                let uid = free_uid(&self.state);
                self.must(Command::Submit { key: key.clone(), uid, spec: WorkloadSpec::clone(spec).into() })
            }
        }
    }

    fn must(&mut self, command: Command) -> Result<(), EditFault> {
        self.apply(command).map(|_| ()).map_err(|refusal| EditFault::Refused(Box::new(refusal)))
    }

    fn add_cluster(&mut self, cluster: &ClusterName, region: &Region) -> Result<(), EditFault> {
        if self.state.clusters.contains_key(cluster) {
            return Err(EditFault::ClusterExists(cluster.clone()));
        }
        let info = ClusterInfo {
            name: cluster.clone(),
            region: region.clone(),
            frameworks: Framework::ALL.into(),
            fences: true,
            secrets: true,
            manifests: Framework::ALL.into(),
            prices: vec![],
            separates_jobs: false,
            autoscaling: None,
            named_only: Default::default(),
            features: Features::OF_KUBERNETES,
            kinds: self.state.definitions.catalog().kinds().map(|kind| kind.resource()).collect(),
        };
        let (incarnation, last_command) = (Incarnation(0), CommandNumber(0));
        self.must(Command::Join { info, incarnation, last_command, attempts: vec![] })?;
        let nodes = Nodes::default();
        let frame = ClusterCapacity { sequence: 0, watermark: CommandNumber(0), age_ms: 0, fresh: true, nodes };
        self.capacity.clusters.insert(cluster.clone(), frame);
        Ok(())
    }

    /// Returns the resources of an added node.
    fn total(
        &self,
        sku: Option<&Sku>,
        gpus: u16,
        cpu: Option<Cpu>,
        memory: Option<Memory>,
    ) -> Result<Resources, EditFault> {
        let gpu_milli = u64::from(gpus) * 1000;
        let nodes = self.capacity.clusters.values().flat_map(|c| &c.nodes);
        let like = nodes.filter(|n| n.sku.as_ref() == sku && n.total.gpu_milli == gpu_milli).map(|n| n.total).next();
        let cpu_milli = cpu.map(|c| c.0).or(like.map(|l| l.cpu_milli)).ok_or(EditFault::NoSuchShape)?;
        let memory_mib = memory.map(|m| m.0).or(like.map(|l| l.memory_mib)).ok_or(EditFault::NoSuchShape)?;
        Ok(Resources { cpu_milli, memory_mib, gpu_milli })
    }

    fn add_nodes(
        &mut self,
        cluster: &ClusterName,
        number: usize,
        count: u32,
        sku: Option<&Sku>,
        total: Resources,
    ) -> Result<(), EditFault> {
        let frame = self.capacity.clusters.get_mut(cluster).ok_or_else(|| EditFault::NoCluster(cluster.clone()))?;
        // If all nodes are in one zone, so are the new ones. Otherwise theirs is unknown.
        let first = frame.nodes.first().and_then(|node| node.zone.clone());
        let zone = first.filter(|zone| frame.nodes.iter().all(|node| node.zone.as_ref() == Some(zone)));
        for i in 0..count {
            let name = NodeName::new(format!("whatif-{number}-{i}")).expect("letters, digits and dashes are a name");
            let node = NodeCapacity::untouched(name, sku.cloned(), Source::Declared, total);
            frame.nodes.push(NodeCapacity { zone: zone.clone(), ..node });
        }
        Ok(())
    }

    fn cordon_node(&mut self, cluster: &ClusterName, node: &NodeName, to: Cordoning) -> Result<(), EditFault> {
        let frame = self.capacity.clusters.get(cluster).ok_or_else(|| EditFault::NoCluster(cluster.clone()))?;
        if frame.nodes.iter().all(|known| known.name != *node) {
            return Err(EditFault::NoNode(cluster.clone(), node.clone()));
        }
        self.must(Command::CordonNode { cluster: cluster.clone(), node: node.clone(), to })
    }

    /// Cordons, drains or opens a cluster as a person would: the planner ends what runs there.
    fn cordon(&mut self, cluster: &ClusterName, to: Cordoning) -> Result<(), EditFault> {
        if !self.state.clusters.contains_key(cluster) {
            return Err(EditFault::NoCluster(cluster.clone()));
        }
        self.must(Command::Cordon { cluster: cluster.clone(), to })
    }
}

/// Returns an unused uid.
fn free_uid(state: &State) -> Uid {
    Uid((0..).find(|uid| !state.by_uid.contains_key(&Uid(*uid))).unwrap_or_default())
}
