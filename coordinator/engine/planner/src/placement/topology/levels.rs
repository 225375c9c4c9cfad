//! The levels of a cluster's network, with the nodes of each domain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::kubernetes::{HOSTNAME, ZONE as ZONE_LABEL};
use protocol::topology::{Domain, NODE, ZONE};
use smol_str::SmolStr;

use crate::capacity::{NodeCapacity, Nodes};
use crate::placement::filters::label_of;

/// The domains of one level. They are numbered in the order of their paths, so those of one parent are adjacent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NetworkLevel {
    /// Its name, or the label that a workload has named.
    pub(crate) name: SmolStr,
    by_row: Vec<Option<u32>>,
    /// By domain.
    rows: Vec<Vec<u32>>,
}

impl NetworkLevel {
    fn new<K: Ord>(name: &str, keys: impl ExactSizeIterator<Item = Option<K>>) -> Self {
        let mut by_row = vec![None; keys.len()];
        let mut domains: BTreeMap<K, Vec<u32>> = BTreeMap::new();
        for (row, key) in (0..).zip(keys).filter_map(|(row, key)| Some((row, key?))) {
            domains.entry(key).or_default().push(row);
        }
        for (domain, rows) in (0..).zip(domains.values()) {
            rows.iter().for_each(|row| by_row[*row as usize] = Some(domain));
        }
        Self { name: name.into(), by_row, rows: domains.into_values().collect() }
    }

    /// Returns the level whose nodes share a domain at both of these.
    pub(super) fn intersection(&self, other: &Self) -> Self {
        let name = if self.is_narrower_than(other).is_le() { &self.name } else { &other.name };
        Self::new(name, self.by_row.iter().zip(&other.by_row).map(|(own, other)| own.zip(*other)))
    }

    /// Returns a node's domain, unless it is unlabelled.
    pub(crate) fn of(&self, row: u32) -> Option<u32> {
        self.by_row[row as usize]
    }

    /// Returns the same, but an unlabelled node counts as a domain of its own.
    pub(super) fn key(&self, row: u32) -> u32 {
        self.of(row).unwrap_or(self.rows.len() as u32 + row)
    }

    /// Returns the nodes of a domain.
    pub(crate) fn rows(&self, domain: u32) -> &[u32] {
        &self.rows[domain as usize]
    }

    /// Returns true if no node has a domain.
    pub(crate) fn is_unknown(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the number of domains that these nodes are in.
    pub(super) fn span(&self, rows: impl Iterator<Item = u32>) -> usize {
        rows.map(|row| self.key(row)).collect::<BTreeSet<_>>().len()
    }

    /// Returns the number of nodes of the largest domain.
    pub(super) fn largest(&self) -> usize {
        self.rows.iter().map(Vec::len).max().unwrap_or(1)
    }

    /// Compares the mean sizes of domains. An NVLink domain may lie within a leaf, or span several.
    pub(super) fn is_narrower_than(&self, other: &Self) -> std::cmp::Ordering {
        let nodes = |level: &Self| level.rows.iter().map(Vec::len).sum::<usize>();
        (nodes(self) * other.rows.len()).cmp(&(nodes(other) * self.rows.len()))
    }
}

/// The levels that a cluster's agent reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NetworkLevels {
    /// The narrowest first.
    pub(super) all: Vec<Arc<NetworkLevel>>,
}

fn domains(node: &NodeCapacity) -> &[Domain] {
    node.domains.as_deref().map_or(&[], Vec::as_slice)
}

impl NetworkLevels {
    pub(crate) fn of(nodes: &[NodeCapacity]) -> Self {
        let names: BTreeSet<&SmolStr> = nodes.iter().flat_map(domains).map(|domain| &domain.level).collect();
        let level = |name: &SmolStr| {
            let paths = nodes.iter().map(|node| Some(&domains(node).iter().find(|own| own.level == *name)?.path));
            Arc::new(NetworkLevel::new(name, paths))
        };
        let mut all: Vec<_> = names.into_iter().map(level).collect();
        // Of two equal levels, NVLink matters more.
        all.sort_by_key(|level| level.name != protocol::topology::NVLINK);
        all.sort_by(|one, other| one.is_narrower_than(other));
        Self { all }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the level with this name or label. It has no domains if the cluster does not know it.
    pub(crate) fn find(&self, nodes: &Nodes, name: &str) -> Arc<NetworkLevel> {
        if let Some(level) = self.all.iter().find(|level| level.name == name) {
            return Arc::clone(level);
        }
        Arc::new(match name {
            NODE | HOSTNAME => NetworkLevel::new(NODE, (0..nodes.len()).map(Some)),
            ZONE | ZONE_LABEL => NetworkLevel::new(ZONE, nodes.iter().map(|node| node.zone.as_ref())),
            label => {
                // The path tells equal values under different parents apart.
                let path = |node| {
                    domains(node)
                        .iter()
                        .find(|own| !label.is_empty() && own.label == label)
                        .map(|own| own.path.as_str())
                };
                NetworkLevel::new(label, nodes.iter().map(|node| path(node).or_else(|| label_of(nodes, node, label))))
            }
        })
    }

    /// Returns the names of all levels that have domains.
    pub(crate) fn names(&self, nodes: &[NodeCapacity]) -> impl Iterator<Item = &str> {
        let zone = nodes.iter().any(|node| node.zone.is_some()).then_some(ZONE);
        std::iter::once(NODE).chain(self.all.iter().map(|level| level.name.as_str())).chain(zone)
    }

    /// Returns a key that orders nodes so that those of each domain are adjacent.
    pub(super) fn position(levels: &[Arc<NetworkLevel>], row: u32) -> Vec<u32> {
        levels.iter().rev().map(|level| level.key(row)).collect()
    }
}
