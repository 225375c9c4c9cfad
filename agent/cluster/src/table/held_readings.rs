//! The readings of the devices that attempts hold, for the history of usage.

use protocol::capacity::{MEMORY_UNKNOWN, NodeState};
use protocol::readings::{GpuReading, NodeReadings};

use super::attempt_devices::{attempt_devices, shares};
use super::{Row, Table};

impl Table {
    /// Returns the current readings. An attempt that might be using more devices than it holds on a node has none there.
    pub(crate) fn held_readings(&self) -> Vec<NodeReadings> {
        let measured = self.rows.iter().filter(|row| row.measured.is_some() && row.state != NodeState::Stale);
        let nodes = measured.filter_map(|row| {
            let gpus = Some(self.readings_of(row)).filter(|gpus| !gpus.is_empty())?;
            Some(NodeReadings { node: row.name.clone(), model: row.sku.clone(), gpus })
        });
        nodes.collect()
    }

    fn readings_of(&self, row: &Row) -> Vec<GpuReading> {
        let devices = &self.devices[row.first..row.first + row.count];
        let mut gpus: Vec<GpuReading> = vec![];
        for (attempt, allocation, candidates) in attempt_devices(row, devices, &self.allocations) {
            if candidates.len() != shares(allocation).count() {
                continue;
            }
            for (index, milli) in candidates.into_iter().zip(shares(allocation)) {
                let Some(read) = devices.get(index).filter(|read| read.activity <= 100) else { continue };
                let device = index as u16;
                match gpus.iter_mut().find(|gpu| (gpu.attempt, gpu.device) == (attempt, device)) {
                    Some(shared) => shared.milli = shared.milli.saturating_add(milli),
                    None => {
                        let memory_used_mib = Some(read.memory_used_mib).filter(|mib| *mib != MEMORY_UNKNOWN);
                        gpus.push(GpuReading {
                            attempt,
                            device,
                            milli,
                            activity_percent: read.activity,
                            memory_used_mib,
                        });
                    }
                }
            }
        }
        gpus
    }
}
