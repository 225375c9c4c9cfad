//! The readings of one GPU while the driver is open. A lost GPU is not read again until the driver
//! is reopened.

use nvml_wrapper::bitmasks::device::ThrottleReasons;
use nvml_wrapper::bitmasks::event::EventTypes;
use nvml_wrapper::enum_wrappers::device::{EccCounter, MemoryError, TemperatureSensor};
use nvml_wrapper::enums::device::{SampleValue, UsedGpuMemory};
use nvml_wrapper::enums::event::XidError;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::struct_wrappers::device::ProcessInfo;
use nvml_wrapper::structs::device::FieldId;
use nvml_wrapper::sys_exports::field_id::{NVML_FI_DEV_GET_GPU_RECOVERY_ACTION, NVML_FI_DEV_REMAPPED_FAILURE};
use nvml_wrapper::{Device, EventSet, Nvml};
use protocol::node::{Activity, ActivitySource, DeviceHealth, DeviceReport, GpuProcess};
use protocol::sku::Sku;

use crate::node::gpm::SmActivity;
use crate::node::health::{HealthFacts, XidClass, classify, judge};
use crate::node::known::{KnownDevices, clear_readings};
use crate::node::nvml::{Fault, query, query_list};
use crate::node::watch::CallWatch;

const MIB: u64 = 1 << 20;

/// The maximum number of MIG devices of a GPU.
const MAX_SLICES: u32 = 16;

/// The maximum number of events per reading. Further ones wait for the next.
const MAX_EVENTS: usize = 16;

/// A GPU that the driver lists.
pub struct OpenDevice<'n> {
    nvml: &'n Nvml,
    device: Device<'n>,
    // A separate event set per GPU identifies the GPU even if the handle in the event doesn't
    // respond any more.
    events: Option<EventSet<'n>>,
    activity: SmActivity<'n>,
    facts: HealthFacts,
    /// Its current report.
    pub report: DeviceReport,
}

/// The driver is gone, so no GPU can be read.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct DriverLost {
    pub cause: String,
}

impl<'n> OpenDevice<'n> {
    /// Opens the GPU at `index` and starts measuring. `known` has the facts from earlier driver
    /// sessions.
    pub fn open(watch: &CallWatch, nvml: &'n Nvml, index: u32, known: &KnownDevices) -> Result<Self, Fault> {
        let must = |call: &str| Fault::Lost(format!("{call}: no answer"));
        let call = "nvmlDeviceGetHandleByIndex_v2";
        let device = query(watch, call, || nvml.device_by_index(index))?.ok_or_else(|| must(call))?;
        let uuid = query(watch, "nvmlDeviceGetUUID", || device.uuid())?.ok_or_else(|| must("nvmlDeviceGetUUID"))?;
        let name = query(watch, "nvmlDeviceGetName", || device.name())?.unwrap_or_else(|| "unknown".into());
        let mig = mig(watch, &device)?;
        let activity = if mig == Some(true) { SmActivity::Unsupported } else { SmActivity::open(watch, &device)? };
        let events = xid_events(watch, nvml, &device)?;
        let facts = HealthFacts { xid: known.sick_xid(&uuid), ..HealthFacts::default() };
        let xids = known.xids(&uuid);
        let unread = DeviceReport::unread(index, uuid, Sku::from_driver(&name), judge(&facts));
        let minor = query(watch, "nvmlDeviceGetMinorNumber", || device.minor_number())?;
        let report = DeviceReport { mig, xids, minor, ..unread };
        Ok(Self { nvml, device, events, activity, facts, report })
    }

    /// Returns the XID that makes the GPU unhealthy. A lost GPU that responds again was reset, so
    /// its XID is outdated, and the driver reports remaining faults again.
    pub fn sick_xid(&self) -> Option<u64> {
        self.facts.xid.filter(|_| !matches!(self.report.health, DeviceHealth::Lost { .. }))
    }

    /// Reads events, activity and memory, and with `slow` everything else. Fails if the driver is
    /// gone.
    pub fn read_all(&mut self, watch: &CallWatch, slow: bool) -> Result<(), DriverLost> {
        self.read_and_judge(|device| device.read(watch, slow))
    }

    /// Reads only events, between two full readings. Returns true if there were any. Fails if the
    /// driver is gone.
    pub fn read_xids(&mut self, watch: &CallWatch) -> Result<bool, DriverLost> {
        let before = self.report.xids.count;
        self.read_and_judge(|device| device.read_events(watch))?;
        Ok(self.report.xids.count != before)
    }

    /// Reads something and updates the GPU's health.
    fn read_and_judge(&mut self, read: impl FnOnce(&mut Self) -> Result<(), Fault>) -> Result<(), DriverLost> {
        if matches!(self.report.health, DeviceHealth::Lost { .. }) {
            return Ok(());
        }
        let read = read(self);
        self.report.health = judge(&self.facts);
        match read {
            Ok(()) => Ok(()),
            Err(Fault::Driver(cause)) => Err(DriverLost { cause }),
            Err(Fault::ResetRequired(_)) => {
                self.facts.reset_required = true;
                self.report.health = judge(&self.facts);
                clear_readings(&mut self.report);
                Ok(())
            }
            Err(Fault::Lost(cause)) => {
                let after = self.facts.xid.map(|xid| format!(" (after XID {xid})")).unwrap_or_default();
                tracing::warn!(gpu = %self.report.uuid, %cause, "GPU lost");
                clear_readings(&mut self.report);
                self.report.health = DeviceHealth::Lost { cause: format!("{cause}{after}") };
                Ok(())
            }
        }
    }

    fn read(&mut self, watch: &CallWatch, slow: bool) -> Result<(), Fault> {
        self.read_events(watch)?;
        if slow {
            self.facts.reset_required = false;
            self.read_slow(watch)?;
        }
        let memory = query(watch, "nvmlDeviceGetMemoryInfo_v2", || self.device.memory_info())?;
        self.report.memory_used_mib = memory.as_ref().map(|m| m.used / MIB);
        // The size is constant, so a temporary error doesn't make it unknown.
        self.report.memory_total_mib = memory.map(|m| m.total / MIB).or(self.report.memory_total_mib);
        self.report.activity = self.read_activity(watch)?;
        Ok(())
    }

    fn read_activity(&mut self, watch: &CallWatch) -> Result<Option<Activity>, Fault> {
        if self.report.mig == Some(true) {
            return Ok(None);
        }
        if let Some(percent) = self.activity.measure(watch, self.nvml, &self.device)? {
            return Ok(Some(Activity { percent, source: ActivitySource::GpmSm }));
        }
        let rates = query(watch, "nvmlDeviceGetUtilizationRates", || self.device.utilization_rates())?;
        Ok(rates.map(|r| Activity { percent: r.gpu.min(100) as u8, source: ActivitySource::Utilization }))
    }

    fn read_slow(&mut self, watch: &CallWatch) -> Result<(), Fault> {
        let device = &self.device;
        self.report.mig = mig(watch, device)?;
        self.report.slices = if self.report.mig == Some(true) { slices(watch, device)? } else { vec![] };
        self.report.processes = processes(watch, device)?;
        let sensor = TemperatureSensor::Gpu;
        self.report.temperature_c = query(watch, "nvmlDeviceGetTemperature", || device.temperature(sensor))?;
        self.report.power_mw = query(watch, "nvmlDeviceGetPowerUsage", || device.power_usage())?;
        self.facts.ecc_uncorrectable = query(watch, "nvmlDeviceGetTotalEccErrors", || {
            device.total_ecc_errors(MemoryError::Uncorrected, EccCounter::Volatile)
        })?;
        self.facts.retirement_pending =
            query(watch, "nvmlDeviceGetRetiredPagesPendingStatus", || device.are_pages_pending_retired())?;
        self.facts.thermal_slowdown = query(watch, "nvmlDeviceGetCurrentClocksThrottleReasons", || {
            Ok(device.current_throttle_reasons()?.contains(ThrottleReasons::HW_THERMAL_SLOWDOWN))
        })?;
        let fields = [FieldId(NVML_FI_DEV_REMAPPED_FAILURE), FieldId(NVML_FI_DEV_GET_GPU_RECOVERY_ACTION)];
        let values = query(watch, "nvmlDeviceGetFieldValues", || device.field_values_for(&fields))?.unwrap_or_default();
        let mut numbers = values.into_iter().map(|sample| number(&sample.ok()?.value.ok()?));
        self.facts.remap_failed = numbers.next().flatten().map(|failed| failed != 0);
        self.facts.recovery_action = numbers.next().flatten().and_then(|action| u32::try_from(action).ok());
        Ok(())
    }

    fn read_events(&mut self, watch: &CallWatch) -> Result<(), Fault> {
        let Some(events) = &self.events else { return Ok(()) };
        for _ in 0..MAX_EVENTS {
            let event = query(watch, "nvmlEventSetWait_v2", || match events.wait(0) {
                Err(NvmlError::Timeout) => Ok(None),
                other => other.map(Some),
            })?;
            let Some(Some(event)) = event else { break };
            let Some(XidError::Value(xid)) = event.event_data else { continue };
            let class = classify(xid);
            tracing::warn!(gpu = %self.report.uuid, xid, ?class, "XID");
            self.report.xids.add(xid);
            let is_sick = |xid| matches!(classify(xid), XidClass::Sick(_));
            if is_sick(xid) || (class != XidClass::Harmless && !self.facts.xid.is_some_and(is_sick)) {
                // The last recovery action is from before this error. The GPU is out until it is read again.
                (self.facts.xid, self.facts.recovery_action) = (Some(xid), None);
            }
        }
        Ok(())
    }
}

/// Returns true if MIG is enabled. A GPU without MIG counts as disabled.
fn mig(watch: &CallWatch, device: &Device<'_>) -> Result<Option<bool>, Fault> {
    query(watch, "nvmlDeviceGetMigMode", || match device.mig_mode() {
        Ok(mode) => Ok(mode.current == 1),
        Err(NvmlError::NotSupported) => Ok(false),
        Err(other) => Err(other),
    })
}

/// Returns the UUIDs of the GPU's MIG devices.
fn slices(watch: &CallWatch, device: &Device<'_>) -> Result<Vec<String>, Fault> {
    let most = query(watch, "nvmlDeviceGetMaxMigDeviceCount", || device.mig_device_count())?.unwrap_or(0);
    let mut uuids = vec![];
    for index in 0..most.min(MAX_SLICES) {
        // An unused index is not a fault of the GPU.
        let uuid = query(watch, "nvmlDeviceGetMigDeviceHandleByIndex", || device.mig_device_by_index(index)?.uuid())?;
        uuids.extend(uuid);
    }
    Ok(uuids)
}

/// Creates an event set for this GPU's XIDs. `None` if it doesn't support such events.
fn xid_events<'n>(watch: &CallWatch, nvml: &'n Nvml, device: &Device<'n>) -> Result<Option<EventSet<'n>>, Fault> {
    let types = query(watch, "nvmlDeviceGetSupportedEventTypes", || device.supported_event_types())?;
    if !types.is_some_and(|t| t.contains(EventTypes::CRITICAL_XID_ERROR)) {
        return Ok(None);
    }
    let Some(set) = query(watch, "nvmlEventSetCreate", || nvml.create_event_set())? else { return Ok(None) };
    query(watch, "nvmlDeviceRegisterEvents", || {
        device.register_events(EventTypes::CRITICAL_XID_ERROR, set).map_err(|e| e.error)
    })
}

/// Returns all processes that use memory on the GPU, sorted by PID. `None` if the driver doesn't
/// list compute processes.
fn processes(watch: &CallWatch, device: &Device<'_>) -> Result<Option<Vec<GpuProcess>>, Fault> {
    let compute = query_list(watch, "nvmlDeviceGetComputeRunningProcesses_v3", || device.running_compute_processes())?;
    let mps =
        query_list(watch, "nvmlDeviceGetMPSComputeRunningProcesses_v3", || device.mps_running_compute_processes())?;
    let graphics =
        query_list(watch, "nvmlDeviceGetGraphicsRunningProcesses_v3", || device.running_graphics_processes())?;
    Ok(compute.map(|compute| {
        merge(compute.into_iter().chain(mps.into_iter().flatten()).chain(graphics.into_iter().flatten()))
    }))
}

/// Merges the lists by PID: a process that both computes and renders is in two of them with the
/// same memory.
fn merge(infos: impl Iterator<Item = ProcessInfo>) -> Vec<GpuProcess> {
    let mut all: Vec<GpuProcess> = infos
        .map(|info| GpuProcess {
            pid: info.pid,
            memory_mib: match info.used_gpu_memory {
                UsedGpuMemory::Used(bytes) => Some(bytes / MIB),
                UsedGpuMemory::Unavailable => None,
            },
        })
        .collect();
    all.sort_by_key(|p| (p.pid, std::cmp::Reverse(p.memory_mib)));
    all.dedup_by_key(|p| p.pid);
    all
}

fn number(value: &SampleValue) -> Option<u64> {
    match *value {
        SampleValue::U32(n) => Some(n.into()),
        SampleValue::U64(n) => Some(n),
        SampleValue::I64(n) => u64::try_from(n).ok(),
        SampleValue::F64(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: u32, used_gpu_memory: UsedGpuMemory) -> ProcessInfo {
        ProcessInfo { pid, used_gpu_memory, gpu_instance_id: None, compute_instance_id: None }
    }

    #[test]
    fn merge_deduplicates_processes_and_keeps_memory() {
        let infos = [
            process(9, UsedGpuMemory::Used(3 * MIB)),
            process(4, UsedGpuMemory::Unavailable),
            process(4, UsedGpuMemory::Used(7 * MIB)),
        ];
        let merged = merge(infos.into_iter());
        let expected = [GpuProcess { pid: 4, memory_mib: Some(7) }, GpuProcess { pid: 9, memory_mib: Some(3) }];
        assert_eq!(merged, expected);
    }
}
