//! GPU faults during attempts. If a device of an attempt failed, that may be why the attempt ended,
//! whatever its program reports. XIDs that programs cause are added to the attempt's failure
//! message. Faults are known from the reports of node roles and the conditions of nodes, so only if they arrived before the end
//! of the attempt, and only within one lifetime of the agent process.

use std::collections::{BTreeMap, BTreeSet};

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, NodeName};
use protocol::incident::NodeIncident;
use protocol::node::{DeviceReport, NodeFrame};

use super::Table;
use super::device_owners::attempts_on_device;
use crate::allocations::Allocation;
use crate::gpu_health::{XidClass, classify, describe_xid, harmful_causes};

/// The maximum number of faults in one message.
const NAMED: usize = 4;

/// The known faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// Devices with a current fault, by node and index.
    now: BTreeSet<(NodeName, u32)>,
    /// The number of XIDs reported for each device with any.
    xids: BTreeMap<(NodeName, u32), u64>,
    /// The faults of each attempt's devices while it had them.
    of: BTreeMap<AttemptId, Vec<Fault>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Fault {
    node: NodeName,
    /// `None` if a cloud reports a fault of the node's GPUs without saying of which.
    device: Option<u32>,
    cause: String,
    /// True if the device failed. Otherwise it works as before.
    failed: bool,
}

impl Faults {
    /// Drops the faults of an ended attempt.
    pub fn forget(&mut self, attempt: AttemptId) {
        self.of.remove(&attempt);
    }
}

impl Table {
    /// Records new faults of devices. Must be called before the frame is added to the table: a pod
    /// that ended because of the fault may be missing from the same frame.
    pub(super) fn record_faults(&mut self, frame: &NodeFrame) {
        for report in &frame.devices {
            let place = (frame.node.clone(), report.index);
            let fault = |cause, failed| Fault { node: frame.node.clone(), device: Some(report.index), cause, failed };
            let of_xid = |xid| fault(describe_xid(xid), classify(xid) != XidClass::Harmless);
            let mut new: Vec<Fault> = self.new_xids(report, &place).map(of_xid).collect();
            match harmful_causes(&report.health) {
                Some(cause) if self.faults.now.insert(place.clone()) => new.push(fault(cause, true)),
                Some(_) => {}
                None => drop(self.faults.now.remove(&place)),
            }
            if new.is_empty() {
                continue;
            }
            for attempt in self.attempts_using(&frame.node, report.index as usize) {
                let of = self.faults.of.entry(attempt).or_default();
                for fault in &new {
                    if fault.failed || !of.contains(fault) {
                        of.push(fault.clone());
                    }
                }
            }
        }
    }

    /// Records that a node has a condition for failed GPUs.
    pub(super) fn record_condition(&mut self, node: &NodeName, condition: &str) {
        for (attempt, _) in self.allocations.on(node).filter(|(_, allocation)| allocation.has_devices()) {
            let fault = Fault { node: node.clone(), device: None, cause: condition.to_owned(), failed: true };
            let of = self.faults.of.entry(*attempt).or_default();
            if !of.contains(&fault) {
                of.push(fault);
            }
        }
    }

    /// Returns new XIDs that don't indicate a failed device. The others are part of its health.
    fn new_xids<'r>(
        &mut self,
        report: &'r DeviceReport,
        place: &(NodeName, u32),
    ) -> impl Iterator<Item = u64> + use<'r> {
        let before = match report.xids.count {
            0 => self.faults.xids.remove(place),
            count => self.faults.xids.insert(place.clone(), count),
        };
        let new = report.xids.after(before.unwrap_or(0)).iter().copied();
        new.filter(|xid| match classify(*xid) {
            XidClass::Harmless => true,
            XidClass::Contained(_) => harmful_causes(&report.health).is_none(),
            XidClass::Sick(_) => false,
        })
    }

    /// Returns the attempts that use a device. A device that was already faulty when it was first
    /// read ended no attempt.
    fn attempts_using(&self, node: &NodeName, device: usize) -> Vec<AttemptId> {
        let Some(row) = self.by_name.get(node).map(|row| &self.rows[*row]) else { return vec![] };
        let devices = &self.devices[row.first..row.first + row.count];
        if devices.get(device).is_none_or(|device| device.names.is_none()) {
            return vec![];
        }
        let holding = |has: &dyn Fn(&Allocation) -> bool| {
            let on_node = self.allocations.on(node).filter(|(_, allocation)| has(allocation));
            on_node.map(|(attempt, _)| *attempt).collect()
        };
        let Some(of) = &row.kubernetes else {
            return holding(&|allocation| allocation.devices.iter().any(|share| usize::from(share.device) == device));
        };
        match attempts_on_device(
            devices,
            device,
            of,
            of.known_owners(devices, row.pod_devices.as_deref(), &self.allocations),
        ) {
            Some(attempts_using) => {
                attempts_using.into_iter().filter(|attempt| self.allocations.has(*attempt)).collect()
            }
            // It is unknown which devices of its node an attempt has.
            None => holding(&|allocation| allocation.has_devices()),
        }
    }

    /// Adds faults to the end state of an attempt. If its devices failed, the failure counts as the
    /// cluster's, whatever the program reported. Other reports of the driver are added to the
    /// message of a failure.
    pub(crate) fn with_faults(&self, attempt: AttemptId, state: AttemptState) -> AttemptState {
        let Some(faults) = self.faults.of.get(&attempt).filter(|_| !state.is_killed()) else { return state };
        if let Some((incident, details)) = NodeIncident::of(&state) {
            let faults = describe("the driver reported", &faults.iter().collect::<Vec<_>>());
            return incident.failure(&[details.to_owned()].into_iter().chain(faults).collect::<Vec<_>>().join("; "));
        }
        match state {
            AttemptState::Failed {
                class: class @ (FailureClass::User | FailureClass::Infrastructure),
                message,
                exit_code,
            } => {
                let (failed, told): (Vec<&Fault>, Vec<&Fault>) = faults.iter().partition(|fault| fault.failed);
                let class = if failed.is_empty() { class } else { FailureClass::Infrastructure };
                let descriptions = [describe("these GPUs failed", &failed), describe("the driver reported", &told)];
                // Faults come first, because the message may end with an excerpt of the log.
                let message = descriptions.into_iter().flatten().chain([message]).collect::<Vec<_>>().join("; ");
                AttemptState::Failed { class, message, exit_code }
            }
            state => state,
        }
    }
}

fn describe(what: &str, faults: &[&Fault]) -> Option<String> {
    let named = faults.iter().take(NAMED).map(|Fault { node, device, cause, .. }| match device {
        Some(device) => format!("GPU {device} of node {node} ({cause})"),
        None => format!("one of node {node} ({cause})"),
    });
    let more = faults.len().checked_sub(NAMED).filter(|more| *more > 0).map(|more| format!("{more} more"));
    let named: Vec<String> = named.chain(more).collect();
    (!named.is_empty()).then(|| format!("during the attempt {what}: {}", named.join(", ")))
}
