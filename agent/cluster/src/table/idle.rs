//! The attempts whose GPUs on a node are certainly idle: every device that they may be using is measured to be idle.

use protocol::capacity::{IDLE_PERCENT, is_idle_share};
use protocol::ids::AttemptId;

use super::attempt_devices::{attempt_devices, shares};
use super::{Device, Row};
use crate::allocations::Allocations;

/// Returns the idle attempts of a row, in ascending order.
pub(super) fn idle_attempts(row: &Row, devices: &[Device], allocations: &Allocations) -> Vec<AttemptId> {
    // This runs for every reading, and most nodes are busy.
    if devices.iter().all(|device| device.activity >= IDLE_PERCENT) {
        return vec![];
    }
    let idle = attempt_devices(row, devices, allocations).filter(|(_, allocation, candidates)| {
        let Some(share) = shares(allocation).min() else { return false };
        // An unknown activity has a value above 100, so it is never idle.
        let is_idle = |device: &Device| is_idle_share(device.activity.into(), share.into());
        !candidates.is_empty() && candidates.iter().all(|at| devices.get(*at).is_some_and(is_idle))
    });
    idle.map(|(attempt, ..)| attempt).collect()
}
