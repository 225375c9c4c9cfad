//! The status of an object whose kind is described by a definition: its operator's, as far as that is true of the workload.

use engine::lifecycle::Phase;
use protocol::kinds::{KindSpec, Predicate};
use protocol::nesting::shown;
use protocol::workload::NativeManifest;
use serde_json::{Value, json};

use super::{generation, timestamp};
use crate::objects::WorkloadCopy;

/// The field of such an object that has the phase of its workload.
pub const PHASE_FIELD: &str = "/status/tidewater/phase";

pub(super) fn status(kind: &KindSpec, copy: &WorkloadCopy, message: &str) -> Value {
    let workload = &copy.workload;
    let rules = &kind.status;
    let last = workload.attempts.last();
    let report = last.and_then(|attempt| attempt.object.as_deref());
    let reported = report.and_then(|report| report.status.as_ref()).map(|status| shown(status.value()));
    let mut object = json!({"status": reported.filter(Value::is_object)});
    let mut replace = |state: &[Predicate], reason: &str| {
        let since = workload.timeline.last().map_or(workload.submitted_at, |entry| entry.at);
        let details = json!({"reason": reason, "message": message, "lastTransitionTime": timestamp(since)});
        if workload.phase == Phase::Queued || !Predicate::any(state, &object) {
            object = json!({"status": {}});
            rules.show(state, &mut object, &details);
        }
    };
    match workload.phase {
        Phase::Succeeded => replace(&rules.succeeded, "Succeeded"),
        Phase::Failed => replace(&rules.failed, "Failed"),
        Phase::Cancelled => replace(&rules.failed, "Cancelled"),
        Phase::Queued => replace(&rules.waiting, "Queued"),
        _ if report.is_none_or(|report| report.status.is_none()) => replace(&rules.waiting, "Starting"),
        _ => rules.clear_outcome(&mut object),
    }
    let mut status = object["status"].take();
    let revision = workload.spec.manifest.as_ref().map_or(0, NativeManifest::revision);
    let is_behind = kind.serving.is_some()
        && workload.live_attempt().is_some()
        && !report.is_some_and(|report| report.is_observed && report.revision == revision);
    // The object in the cluster counts its own generations.
    let observed = json!(generation(copy) - u64::from(is_behind));
    let conditions = status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten();
    conditions.filter_map(|condition| condition.get_mut("observedGeneration")).for_each(|own| *own = observed.clone());
    status["observedGeneration"] = observed;
    let cluster = last.filter(|_| workload.phase != Phase::Queued).map(|attempt| &attempt.cluster);
    status["tidewater"] = json!({"phase": workload.phase.to_string(), "message": message, "cluster": cluster});
    status
}
