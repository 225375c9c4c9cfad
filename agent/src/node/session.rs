//! One session of the driver. It opens all GPUs and reads them at each interval, until the driver
//! is gone, a lost GPU must be looked for, or the sampler stops. It runs on the NVML thread.

use std::time::Instant;

use agent_runtime::backoff::Backoff;
use nvml_wrapper::Nvml;
use protocol::node::DriverState;

use super::device::{DriverLost, OpenDevice};
use super::known::KnownDevices;
use super::nvml::{Fault, query};
use super::sampler::Shared;

/// The reason for the end of a session.
#[derive(Debug)]
pub enum SessionEnd {
    /// The sampler stops.
    Stopped,
    /// The driver is gone.
    Driver(String),
    /// A GPU is lost. It can only be found again by reopening the driver.
    Reopen,
}

/// Runs a session. `lost` determines how long a lost GPU is left alone.
pub fn run(nvml: &Nvml, shared: &Shared, known: &mut KnownDevices, lost: &mut Backoff) -> SessionEnd {
    let watch = &shared.watch;
    let version = match query(watch, "nvmlSystemGetDriverVersion", || nvml.sys_driver_version()) {
        Ok(version) => version.unwrap_or_else(|| "unknown".into()),
        Err(fault) => return SessionEnd::Driver(cause(fault)),
    };
    let mut devices = match open_all(nvml, shared, known) {
        Ok(devices) => devices,
        Err(DriverLost { cause }) => return SessionEnd::Driver(cause),
    };
    let interval = shared.config.interval;
    // The first reading is one interval later, because activity is measured since the GPUs were
    // opened.
    let mut next = Instant::now() + interval;
    let mut slow_due = Instant::now();
    let mut reopen_at = None;
    loop {
        let listen = Instant::now() + shared.config.xid_interval;
        if shared.stopped_before(listen.min(next)) {
            return SessionEnd::Stopped;
        }
        let ready = || DriverState::Ready { version: version.clone() };
        let now = Instant::now();
        if now < next {
            match read_new_xids(&mut devices, shared, known) {
                Ok(true) => shared.publisher.publish(ready(), known.reports()),
                Ok(false) => {}
                Err(DriverLost { cause }) => return SessionEnd::Driver(cause),
            }
            continue;
        }
        let slow = now >= slow_due;
        if slow {
            slow_due = now + shared.config.slow_interval;
        }
        for device in &mut devices {
            if let Err(DriverLost { cause }) = device.read_all(watch, slow) {
                return SessionEnd::Driver(cause);
            }
            known.keep(device.report.clone(), device.sick_xid());
        }
        shared.publisher.publish(ready(), known.reports());
        if known.any_lost() {
            let at = *reopen_at.get_or_insert_with(|| now + lost.next(None));
            if now >= at {
                return SessionEnd::Reopen;
            }
        } else {
            lost.reset();
        }
        // If a reading took longer than the interval, the missed ones are skipped.
        next = (next + interval).max(Instant::now());
    }
}

/// Reads XIDs and returns true if there were any.
fn read_new_xids(
    devices: &mut [OpenDevice<'_>],
    shared: &Shared,
    known: &mut KnownDevices,
) -> Result<bool, DriverLost> {
    let mut told = false;
    for device in devices {
        if device.read_xids(&shared.watch)? {
            known.keep(device.report.clone(), device.sick_xid());
            told = true;
        }
    }
    Ok(told)
}

fn cause(fault: Fault) -> String {
    match fault {
        Fault::Lost(cause) | Fault::ResetRequired(cause) | Fault::Driver(cause) => cause,
    }
}

/// Opens all GPUs. Those that don't respond count as lost, and so do known ones that are not listed
/// any more.
fn open_all<'n>(nvml: &'n Nvml, shared: &Shared, known: &mut KnownDevices) -> Result<Vec<OpenDevice<'n>>, DriverLost> {
    let watch = &shared.watch;
    let count = query(watch, "nvmlDeviceGetCount_v2", || nvml.device_count())
        .map_err(|fault| DriverLost { cause: cause(fault) })?
        .ok_or_else(|| DriverLost { cause: "nvmlDeviceGetCount_v2: no answer".into() })?;
    let mut devices = Vec::new();
    let mut silent = Vec::new();
    for index in 0..count {
        match OpenDevice::open(watch, nvml, index, known) {
            Ok(device) => devices.push(device),
            Err(Fault::Driver(cause)) => return Err(DriverLost { cause }),
            Err(Fault::Lost(cause) | Fault::ResetRequired(cause)) => silent.push((index, cause)),
        }
    }
    let present: Vec<String> = devices.iter().map(|d| d.report.uuid.clone()).collect();
    for (index, cause) in silent {
        known.lose_index(index, &present, &cause);
    }
    known.lose_all_but(&present, "the driver no longer lists it");
    Ok(devices)
}
