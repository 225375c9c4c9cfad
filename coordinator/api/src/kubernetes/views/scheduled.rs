//! Schedules as the `CronJob` or `ScheduledSparkApplication` that was submitted, with the status of that kind.

use protocol::kubernetes::remove_nulls;
use protocol::nesting::shown;
use protocol::workload::ScheduledKind;
use serde_json::Value;

use super::metadata;
use crate::kubernetes::object::{Object, set_flag, to_json};
use crate::objects::WorkloadCopy;

pub(super) fn object(kind: &'static ScheduledKind, copy: &WorkloadCopy) -> Option<Value> {
    let workload = Some(&copy.workload).filter(|workload| ScheduledKind::of(&workload.spec) == Some(kind))?;
    let (schedule, runs) = workload.schedule()?;
    let mut status = super::kinds::schedule_status(kind.framework, workload, runs);
    remove_nulls(&mut status);
    let spec = || Some(kind.spec_of(schedule, workload.spec.hold, shown(workload.spec.manifest.as_ref()?.object())));
    let object =
        Object::new((kind.api_version, kind.kind), metadata(copy), workload.metadata.as_deref(), spec, Some(status));
    // These kinds have no status for a cancelled schedule. It must not look active.
    let is_suspended = workload.spec.hold || workload.cancel_requested;
    let mut object = to_json(&object);
    set_flag(&mut object["spec"], "suspend", is_suspended);
    Some(object)
}

/// Returns the word for `spec.suspend` in tables.
pub fn suspend_word(object: &Value) -> &'static str {
    if object["spec"]["suspend"] == true { "True" } else { "False" }
}
