//! The health of GPUs, judged from the driver's counters and reports.
//!
//! Sources: NVIDIA's Xid catalog (docs.nvidia.com/deploy/xid-errors/analyzing-xid-catalog.html),
//! whose immediate action says how to handle an XID, and its notes on memory errors and recovery
//! actions (docs.nvidia.com/deploy/a100-gpu-mem-error-mgmt/error-recovery-and-response-flags.html).

use protocol::node::DeviceHealth;

/// The meaning of an XID for its GPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum XidClass {
    /// The GPU needs a reset, a reboot or a repair before it can be used again. The text is the
    /// catalog's description.
    Sick(&'static str),
    /// The error ended a program, but the GPU often needs no repair. The driver's recovery action tells
    /// whether it does.
    Contained(&'static str),
    /// The program caused the error or was affected by it, or the GPU repaired itself. The GPU
    /// remains usable.
    Harmless,
}

/// Classifies an XID. Unlisted ones count as harmless: if they matter, the driver's recovery
/// action, the ECC counters or a lost GPU show it as well, and an unknown number is no reason to
/// exclude a GPU.
///
/// Applications cause 13, 31, 43 and 45. 63 records a successful row remap and 92 many corrected
/// errors, both with the action IGNORE.
pub fn classify(xid: u64) -> XidClass {
    match xid {
        46 => XidClass::Sick("GPU stopped processing"),
        48 => XidClass::Sick("double-bit ECC error"),
        54 => XidClass::Sick("auxiliary power not connected"),
        61 | 62 => XidClass::Sick("internal micro-controller halted"),
        64 => XidClass::Sick("row remapping failed"),
        74 => XidClass::Sick("NVLink error"),
        79 => XidClass::Sick("GPU has fallen off the bus"),
        94 => XidClass::Contained("contained memory error"),
        95 => XidClass::Sick("uncontained memory error"),
        109 => XidClass::Sick("context switch timeout"),
        110 => XidClass::Sick("security fault"),
        119 => XidClass::Sick("GSP RPC timeout"),
        120 => XidClass::Sick("GSP error"),
        136 => XidClass::Sick("link training failed"),
        140 => XidClass::Sick("unrecovered ECC error"),
        143 => XidClass::Sick("GPU initialization failed"),
        144..=150 => XidClass::Contained("NVLink error"),
        155 => XidClass::Sick("NVLink software-defined error"),
        156 => XidClass::Sick("resource retirement"),
        158 => XidClass::Sick("GPU fatal timeout"),
        _ => XidClass::Harmless,
    }
}

/// Returns an XID with the catalog's description.
pub fn describe_xid(xid: u64) -> String {
    let what = match (classify(xid), xid) {
        (XidClass::Sick(what) | XidClass::Contained(what), _) => what,
        (_, 13) => "graphics engine exception",
        (_, 31) => "GPU memory page fault",
        (_, 32) => "invalid or corrupted push buffer stream",
        (_, 43) => "GPU stopped processing of a program",
        (_, 45) => "preemptive cleanup after earlier errors",
        (_, 63) => "row remapping recorded",
        (_, 69) => "graphics engine class error",
        (_, 92) => "high rate of corrected ECC errors",
        _ => return format!("XID {xid}"),
    };
    format!("XID {xid}: {what}")
}

/// The cause of excluding a GPU until it has cooled down.
const THERMAL_SLOWDOWN: &str = "hardware thermal slowdown";
/// The cause of excluding a GPU until it was reset. Running programs may continue.
const RETIREMENT_PENDING: &str = "page retirement waits for a reset";
/// The separator between causes.
const AND: &str = "; ";

/// Returns the causes that may have ended running programs. `None` if the GPU is healthy or only
/// excluded from new work.
pub fn harmful_causes(health: &DeviceHealth) -> Option<String> {
    let cause = match health {
        DeviceHealth::Ok => return None,
        DeviceHealth::Lost { cause } => return Some(format!("it is lost: {cause}")),
        DeviceHealth::Sick { cause } => cause,
    };
    let causes: Vec<&str> = cause.split(AND).filter(|c| ![THERMAL_SLOWDOWN, RETIREMENT_PENDING].contains(c)).collect();
    (!causes.is_empty()).then(|| causes.join(AND))
}

/// The known facts about a GPU's health. `None` means unknown, which doesn't exclude the GPU.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthFacts {
    /// The last XID since the driver was loaded that makes the GPU unhealthy, or else the last that may.
    pub xid: Option<u64>,
    /// The number of uncorrectable ECC errors since the driver was loaded.
    pub ecc_uncorrectable: Option<u64>,
    /// True if a row remap failed.
    pub remap_failed: Option<bool>,
    /// True if pages will be retired at the next reset (GPUs before Ampere).
    pub retirement_pending: Option<bool>,
    /// The action that the driver recommends (`nvmlDeviceGpuRecoveryAction_t`).
    pub recovery_action: Option<u32>,
    /// True if the hardware reduces its clocks because it is too hot.
    pub thermal_slowdown: Option<bool>,
    /// True if a call failed because the GPU needs a reset.
    pub reset_required: bool,
}

/// Returns the GPU's health with all known causes.
///
/// A pending row remap is not one of them: NVIDIA permits new work on such a GPU, and the necessary
/// reset can wait.
pub fn judge(facts: &HealthFacts) -> DeviceHealth {
    let mut causes = Vec::new();
    // A driver that reports no recovery action leaves open whether an error was contained.
    let needs_no_recovery = facts.recovery_action == Some(0);
    if let Some(xid) = facts.xid.filter(|xid| !(needs_no_recovery && matches!(classify(*xid), XidClass::Contained(_))))
    {
        causes.push(describe_xid(xid));
    }
    if let Some(count @ 1..) = facts.ecc_uncorrectable.filter(|_| !needs_no_recovery) {
        causes.push(format!("uncorrectable ECC errors: {count}"));
    }
    if facts.remap_failed == Some(true) {
        causes.push("row remapping failed".into());
    }
    if facts.retirement_pending == Some(true) {
        causes.push(RETIREMENT_PENDING.into());
    }
    if let Some(action @ 1..) = facts.recovery_action {
        causes.push(format!("the driver requests recovery: {}", recovery(action)));
    }
    if facts.reset_required {
        causes.push("the GPU requires a reset".into());
    }
    if facts.thermal_slowdown == Some(true) {
        causes.push(THERMAL_SLOWDOWN.into());
    }
    if causes.is_empty() { DeviceHealth::Ok } else { DeviceHealth::Sick { cause: causes.join(AND) } }
}

fn recovery(action: u32) -> String {
    match action {
        1 => "reset the GPU".into(),
        2 => "reboot the node".into(),
        3 => "drain peer-to-peer traffic".into(),
        4 => "drain and reset".into(),
        other => format!("action {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(facts: HealthFacts) -> String {
        match judge(&facts) {
            DeviceHealth::Sick { cause } => cause,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn application_and_repair_xids_are_harmless() {
        for xid in [13, 31, 32, 43, 45, 63, 92, 137, 154, 0, 9999] {
            assert_eq!(classify(xid), XidClass::Harmless, "XID {xid}");
        }
    }

    #[test]
    fn xids_requiring_reset_mark_gpu_sick() {
        for xid in [46, 48, 62, 64, 74, 79, 95, 109, 110, 119, 120, 136, 140, 143, 158] {
            assert!(matches!(classify(xid), XidClass::Sick(_)), "XID {xid}");
        }
    }

    #[test]
    fn unknown_or_clean_facts_are_healthy() {
        assert_eq!(judge(&HealthFacts::default()), DeviceHealth::Ok);
        let clean = HealthFacts {
            xid: None,
            ecc_uncorrectable: Some(0),
            remap_failed: Some(false),
            retirement_pending: Some(false),
            recovery_action: Some(0),
            thermal_slowdown: Some(false),
            reset_required: false,
        };
        assert_eq!(judge(&clean), DeviceHealth::Ok);
    }

    #[test]
    fn heat_and_pending_retirement_are_not_fatal() {
        let hot =
            HealthFacts { thermal_slowdown: Some(true), retirement_pending: Some(true), ..HealthFacts::default() };
        assert_eq!(harmful_causes(&judge(&hot)), None);
        let worse = HealthFacts { xid: Some(79), ..hot };
        assert_eq!(harmful_causes(&judge(&worse)).as_deref(), Some("XID 79: GPU has fallen off the bus"));
        let lost = DeviceHealth::Lost { cause: "no such device".into() };
        assert_eq!(harmful_causes(&lost).as_deref(), Some("it is lost: no such device"));
        assert_eq!(harmful_causes(&DeviceHealth::Ok), None);
    }

    #[test]
    fn sick_status_lists_every_cause() {
        let facts = HealthFacts { xid: Some(79), ecc_uncorrectable: Some(2), ..HealthFacts::default() };
        assert_eq!(cause(facts), "XID 79: GPU has fallen off the bus; uncorrectable ECC errors: 2");
        assert!(cause(HealthFacts { remap_failed: Some(true), ..HealthFacts::default() }).contains("row remapping"));
        assert!(cause(HealthFacts { retirement_pending: Some(true), ..HealthFacts::default() }).contains("retirement"));
        assert!(cause(HealthFacts { recovery_action: Some(2), ..HealthFacts::default() }).contains("reboot"));
        assert!(cause(HealthFacts { thermal_slowdown: Some(true), ..HealthFacts::default() }).contains("thermal"));
        assert!(cause(HealthFacts { reset_required: true, ..HealthFacts::default() }).contains("reset"));
    }

    #[test]
    fn recovery_action_decides_health_after_contained_error() {
        for xid in [94, 144, 150] {
            let with = |recovery_action| HealthFacts {
                xid: Some(xid),
                ecc_uncorrectable: Some(1),
                recovery_action,
                ..HealthFacts::default()
            };
            assert_eq!(judge(&with(Some(0))), DeviceHealth::Ok, "XID {xid}");
            assert!(cause(with(Some(4))).contains("drain and reset"));
            assert!(cause(with(None)).contains(&format!("XID {xid}")));
        }
        assert!(
            cause(HealthFacts { xid: Some(95), recovery_action: Some(0), ..HealthFacts::default() }).contains("95")
        );
    }
}
