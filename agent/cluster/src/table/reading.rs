//! Conversion of a node role's device reports to rows of the table.

use protocol::capacity::{ACTIVITY_UNKNOWN, DeviceState, MEMORY_UNKNOWN};
use protocol::node::{DeviceHealth, DeviceReport};

use super::{Device, IDLE_MEMORY_MIB};

/// Converts a device report. The state is computed later, once the device's owner is known.
pub(super) fn reading(report: &DeviceReport) -> Device {
    let lost = matches!(report.health, DeviceHealth::Lost { .. });
    // With MIG, the activity of the whole device is meaningless, and the last reading of a lost
    // device is outdated. Both count as unknown, not as 0.
    let activity = match report.activity {
        Some(a) if !lost && report.mig != Some(true) => a.percent.min(100),
        _ => ACTIVITY_UNKNOWN,
    };
    let memory = report.memory_used_mib.filter(|_| !lost);
    // Memory is read every second, but processes only every ten. So memory decides if it is known:
    // it is released as soon as an attempt's processes end, while an outdated process list would
    // make the device look like a ghost.
    let used = match memory {
        Some(mib) => mib > IDLE_MEMORY_MIB,
        None => report.processes.as_ref().is_some_and(|p| !p.is_empty()),
    };
    Device {
        state: DeviceState::Free,
        activity,
        memory_used_mib: memory.map_or(MEMORY_UNKNOWN, |mib| u32::try_from(mib).unwrap_or(MEMORY_UNKNOWN - 1)),
        left_milli: 0,
        sick: !matches!(report.health, DeviceHealth::Ok),
        used,
        // These rarely change and are updated separately.
        barred: false,
        names: None,
    }
}
