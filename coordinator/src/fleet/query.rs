//! Nodes with their individual devices, for the API and pages.

use std::sync::Arc;

use protocol::api::{DeviceStatus, NodeStatus};
use protocol::capacity::MEMORY_UNKNOWN;
use protocol::ids::{ClusterName, NodeName};

use super::columns::CapacityTable;
use super::{Fleet, Onsets};
use crate::handle::Readings;

impl Fleet {
    fn table(&self, cluster: &ClusterName) -> Option<&CapacityTable> {
        self.streams.get(cluster)?.table.as_ref()
    }

    /// Returns the first `limit` nodes of a cluster with their devices. Empty before its first
    /// snapshot.
    pub fn nodes(&self, cluster: &ClusterName, limit: usize) -> Vec<NodeStatus> {
        let Some(table) = self.table(cluster) else { return vec![] };
        show(table, 0..table.nodes().min(limit))
    }

    /// Returns at most `limit` nodes of a cluster that follow `after` by name, and the number of
    /// nodes that remain. Of those, only the names are read.
    fn nodes_by_name(&self, cluster: &ClusterName, after: Option<&NodeName>, limit: usize) -> (Vec<NodeStatus>, usize) {
        let Some(table) = self.table(cluster) else { return (vec![], 0) };
        let names = &table.columns.name;
        let by_name = |a: &usize, b: &usize| names[*a].cmp(&names[*b]);
        let mut rows: Vec<usize> =
            (0..table.nodes()).filter(|row| after.is_none_or(|after| names[*row] > *after)).collect();
        let more = rows.len().saturating_sub(limit);
        if more > 0 {
            rows.select_nth_unstable_by(limit, by_name);
            rows.truncate(limit);
        }
        rows.sort_unstable_by(by_name);
        (show(table, rows.into_iter()), more)
    }
}

/// Returns these rows with their devices.
fn show(table: &CapacityTable, rows: impl Iterator<Item = usize>) -> Vec<NodeStatus> {
    let columns = &table.columns;
    let device = |at: usize| DeviceStatus {
        state: columns.device_state[at],
        activity_percent: Some(columns.activity[at]).filter(|a| *a <= 100),
        memory_used_mib: Some(columns.memory_used_mib[at]).filter(|m| *m != MEMORY_UNKNOWN),
    };
    let node = |row: usize| NodeStatus {
        name: columns.name[row].clone(),
        sku: columns.sku_of(row).cloned(),
        zone: columns.zone_of(row).cloned(),
        state: columns.state_of(row),
        taints: columns.traits_of(row).iter().flat_map(|traits| &traits.taints).map(ToString::to_string).collect(),
        gpu_condition: columns.traits_of(row).and_then(|traits| traits.gpu_condition.clone()),
        quarantine: None,
        cordon: None,
        source: columns.source[row],
        sharing: columns.sharing[row],
        devices: table.devices_of(row).map(device).collect(),
        free: table.free(row),
        total: table.total(row),
    };
    rows.map(node).collect()
}

impl crate::handle::NodeSource for Fleet {
    fn nodes(&self, cluster: &ClusterName) -> Vec<NodeStatus> {
        Fleet::nodes(self, cluster, usize::MAX)
    }

    fn first_nodes(&self, cluster: &ClusterName, limit: usize) -> Vec<NodeStatus> {
        Fleet::nodes(self, cluster, limit)
    }

    fn nodes_after(&self, cluster: &ClusterName, after: Option<&NodeName>, limit: usize) -> (Vec<NodeStatus>, usize) {
        self.nodes_by_name(cluster, after, limit)
    }

    fn readings(&self) -> Readings {
        self.readings.iter().map(|(cluster, (_, nodes))| (cluster.clone(), Arc::clone(nodes))).collect()
    }

    fn onsets(&self) -> Arc<Onsets> {
        Arc::clone(&self.onsets)
    }
}
