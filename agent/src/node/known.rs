//! The GPUs that were seen since the process started. They outlive sessions of the driver: a GPU
//! that disappears stays listed as lost.

use protocol::node::{DeviceHealth, DeviceReport, Xids};
use protocol::sku::Sku;

/// One GPU.
#[derive(Debug, Clone)]
pub struct KnownDevice {
    /// Its last report.
    pub report: DeviceReport,
    /// The last XID that made it unhealthy. It is kept until the driver is reloaded, because only
    /// that or a reset fixes the GPU. Both are refused while this process has NVML open, so its pod
    /// leaves the node for them.
    pub sick_xid: Option<u64>,
}

/// All GPUs that were seen, sorted by index.
#[derive(Debug, Default)]
pub struct KnownDevices(Vec<KnownDevice>);

/// Returns the name of a GPU that was lost before its UUID was known.
fn placeholder_uuid(index: u32) -> String {
    format!("index-{index}")
}

/// Removes all readings from a report, but keeps the GPU's properties.
pub fn clear_readings(report: &mut DeviceReport) {
    report.activity = None;
    report.memory_used_mib = None;
    report.processes = None;
    report.temperature_c = None;
    report.power_mw = None;
}

impl KnownDevices {
    /// Returns the current reports.
    pub fn reports(&self) -> Vec<DeviceReport> {
        self.0.iter().map(|k| k.report.clone()).collect()
    }

    /// Returns the XID that made a GPU unhealthy.
    pub fn sick_xid(&self, uuid: &str) -> Option<u64> {
        self.of(uuid)?.sick_xid
    }

    /// Returns the XIDs that were reported for a GPU so far.
    pub fn xids(&self, uuid: &str) -> Xids {
        self.of(uuid).map(|known| known.report.xids.clone()).unwrap_or_default()
    }

    fn of(&self, uuid: &str) -> Option<&KnownDevice> {
        self.0.iter().find(|known| known.report.uuid == uuid)
    }

    /// Returns true if any GPU is lost.
    pub fn any_lost(&self) -> bool {
        self.0.iter().any(|k| matches!(k.report.health, DeviceHealth::Lost { .. }))
    }

    /// Replaces a GPU's last report.
    pub fn keep(&mut self, report: DeviceReport, sick_xid: Option<u64>) {
        self.0.retain(|k| k.report.uuid != report.uuid && k.report.uuid != placeholder_uuid(report.index));
        self.0.push(KnownDevice { report, sick_xid });
        self.0.sort_by(|a, b| (a.report.index, &a.report.uuid).cmp(&(b.report.index, &b.report.uuid)));
    }

    /// Marks the GPU at `index` as lost, because it didn't even report its UUID. If a known GPU at
    /// that index is not in `present` (UUIDs), that one is lost.
    pub fn lose_index(&mut self, index: u32, present: &[String], cause: &str) {
        let lost = DeviceHealth::Lost { cause: cause.into() };
        let there = |k: &&mut KnownDevice| k.report.index == index && !present.contains(&k.report.uuid);
        if let Some(known) = self.0.iter_mut().find(there) {
            clear_readings(&mut known.report);
            known.report.health = lost;
            return;
        }
        self.keep(DeviceReport::unread(index, placeholder_uuid(index), Sku::from_driver("unknown"), lost), None);
    }

    /// Marks all GPUs as lost that are not in `present` (UUIDs).
    pub fn lose_all_but(&mut self, present: &[String], cause: &str) {
        for known in self.0.iter_mut().filter(|k| !present.contains(&k.report.uuid)) {
            clear_readings(&mut known.report);
            // The error when it was lost is more specific.
            if !matches!(known.report.health, DeviceHealth::Lost { .. }) {
                known.report.health = DeviceHealth::Lost { cause: cause.into() };
            }
        }
    }

    /// Marks all GPUs as lost, because the driver is gone. Their XIDs are dropped, because the
    /// driver initializes GPUs when it returns.
    pub fn driver_gone(&mut self, cause: &str) {
        for known in &mut self.0 {
            clear_readings(&mut known.report);
            known.report.health = DeviceHealth::Lost { cause: cause.into() };
            known.sick_xid = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(index: u32, uuid: &str) -> DeviceReport {
        let mut known = KnownDevices::default();
        known.lose_index(index, &[], "");
        let mut report = known.reports().remove(0);
        report.uuid = uuid.into();
        report.memory_used_mib = Some(5);
        report.memory_total_mib = Some(9);
        report.health = DeviceHealth::Ok;
        report
    }

    #[test]
    fn vanished_gpu_is_reported_lost() {
        let mut known = KnownDevices::default();
        known.keep(report(0, "a"), None);
        known.keep(report(1, "b"), Some(79));
        known.lose_all_but(&["a".into()], "not listed");
        let reports = known.reports();
        assert_eq!(reports[0].health, DeviceHealth::Ok);
        assert_eq!(reports[1].health, DeviceHealth::Lost { cause: "not listed".into() });
        assert_eq!((reports[1].memory_used_mib, reports[1].memory_total_mib), (None, Some(9)));
        assert!(known.any_lost());
        assert_eq!(known.sick_xid("b"), Some(79));
    }

    #[test]
    fn uuid_replaces_placeholder_name() {
        let mut known = KnownDevices::default();
        known.lose_index(3, &[], "lost");
        assert_eq!(known.reports()[0].uuid, "index-3");
        known.keep(report(3, "c"), None);
        assert_eq!(known.reports().iter().map(|r| r.uuid.as_str()).collect::<Vec<_>>(), ["c"]);
        known.lose_index(3, &[], "lost");
        assert_eq!(known.reports()[0].uuid, "c");
    }

    #[test]
    fn driver_reload_clears_xids() {
        let mut known = KnownDevices::default();
        known.keep(report(0, "a"), Some(48));
        known.driver_gone("gone");
        assert_eq!(known.sick_xid("a"), None);
        assert_eq!(known.reports()[0].health, DeviceHealth::Lost { cause: "gone".into() });
    }
}
