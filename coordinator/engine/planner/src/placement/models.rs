//! The GPU models of one cluster.

use std::collections::{BTreeMap, BTreeSet};

use protocol::capacity::{NodeState, Sharing};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::sku::Sku;

use super::free_capacity::{FreeCapacity, SkuId};
use crate::capacity::NodeCapacity;

/// A GPU model of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterModel {
    pub(crate) sku: Sku,
    /// How its nodes share their devices.
    pub(crate) sharing: BTreeSet<Sharing>,
    /// Thousandths of a GPU on nodes that accept members.
    pub(crate) gpu_milli: u64,
    /// The largest node that accepts members.
    pub(crate) largest: Option<Resources>,
}

/// The GPU models of a cluster, sorted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterModels(Vec<ClusterModel>);

impl ClusterModels {
    pub(crate) fn of(nodes: &[NodeCapacity]) -> Self {
        let mut models: BTreeMap<&Sku, ClusterModel> = BTreeMap::new();
        for node in nodes {
            let Some(sku) = &node.sku else { continue };
            let model = models.entry(sku).or_insert_with(|| ClusterModel {
                sku: sku.clone(),
                sharing: BTreeSet::new(),
                gpu_milli: 0,
                largest: None,
            });
            if node.total.gpu_milli > 0 {
                model.sharing.insert(node.sharing);
            }
            if node.state == NodeState::Ready {
                model.gpu_milli = model.gpu_milli.saturating_add(node.total.gpu_milli);
                let largest = model.largest.get_or_insert_default();
                *largest = larger_node(*largest, node.total);
            }
        }
        Self(models.into_values().collect())
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, ClusterModel> {
        self.0.iter()
    }

    pub(crate) fn skus(&self) -> impl Iterator<Item = &Sku> {
        self.0.iter().map(|model| &model.sku)
    }

    pub(crate) fn at(&self, index: u16) -> Option<&ClusterModel> {
        self.0.get(usize::from(index))
    }

    pub(crate) fn index_of(&self, sku: Option<&Sku>) -> SkuId {
        let sku = sku?;
        let index = self.0.binary_search_by(|model| model.sku.cmp(sku)).ok()?;
        u16::try_from(index).ok()
    }

    /// Adds up all free capacity.
    pub(crate) fn free_in(&self, capacity: &FreeCapacity) -> Amounts {
        self.sum(capacity.by_node().map(|(sku, free)| (sku, *free)))
    }

    /// Adds up resources of nodes, each with its model.
    pub(crate) fn sum(&self, nodes: impl Iterator<Item = (SkuId, Resources)>) -> Amounts {
        let (mut cpu, mut memory, mut gpu) = (0u64, 0u64, 0u64);
        let mut by_model = vec![0u64; self.0.len()];
        for (sku, free) in nodes {
            cpu = cpu.saturating_add(free.cpu_milli);
            memory = memory.saturating_add(free.memory_mib);
            gpu = gpu.saturating_add(free.gpu_milli);
            if let Some(of_model) = sku.and_then(|sku| by_model.get_mut(usize::from(sku))) {
                *of_model = of_model.saturating_add(free.gpu_milli);
            }
        }
        let mut free = Amounts::default();
        free.add(Resource::Cpu, cpu);
        free.add(Resource::Memory, memory);
        free.add(Resource::Gpu, gpu);
        let each = self.skus().zip(by_model);
        each.for_each(|(sku, gpu_milli)| free.add(Resource::Model(sku.clone()), gpu_milli));
        free
    }
}

/// Returns the larger of two nodes: by GPUs, then by cpu. If they are equal, the first.
pub(crate) fn larger_node(first: Resources, second: Resources) -> Resources {
    let size = |node: &Resources| (node.gpu_milli, node.cpu_milli);
    if size(&second) > size(&first) { second } else { first }
}
