//! A workload's timeline as events, with one more for the reason why it is queued.

use engine::lifecycle::Phase;
use protocol::api::API_VERSION;
use protocol::ids::Uid;
use protocol::workload::ScheduledKind;
use serde_json::{Value, json};

use super::super::object::in_seconds;
use crate::objects::WorkloadCopy;

/// Returns the events. They are about the workload's native object if the client has asked for that kind.
pub(super) fn objects(copy: &WorkloadCopy, wanted_kind: Option<&str>) -> Vec<Value> {
    let (workload, status) = (&copy.workload, copy.status());
    let scheduled = ScheduledKind::of(&workload.spec).map(|scheduled| (scheduled.api_version, scheduled.kind));
    let native =
        scheduled.or_else(|| workload.spec.manifest.as_ref()?.kind().map(|own| (&*own.api_version, &*own.kind)));
    let (api_version, kind) =
        native.filter(|(_, kind)| Some(*kind) == wanted_kind).unwrap_or((API_VERSION, "Workload"));
    let (name, namespace) = (&workload.key.name, &workload.key.namespace);
    let event = |id: u64, at: &str, is_warning: bool, reason: &str, message: &str| {
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {
                "name": format!("{name}.{id:x}"),
                "namespace": namespace,
                "uid": Uid(workload.uid.0 ^ u128::from(id)),
                "resourceVersion": workload.version.to_string(),
                "creationTimestamp": in_seconds(at),
            },
            "involvedObject": {"apiVersion": api_version, "kind": kind, "name": name, "namespace": namespace, "uid": workload.uid},
            "type": if is_warning { "Warning" } else { "Normal" },
            "reason": reason,
            "message": message,
            "source": {"component": "tidewater"},
            "count": 1,
            "firstTimestamp": in_seconds(at),
            "lastTimestamp": in_seconds(at),
        })
    };
    // Names sort by time. Entries of the same millisecond are numbered, so that dropping old ones renames none.
    let (mut id, mut events) = (0, vec![]);
    for (entry, shown) in workload.timeline.iter().zip(&status.timeline) {
        id = (id + 1).max(entry.at.0.saturating_mul(256));
        events.push(event(
            id,
            &shown.at,
            matches!(entry.phase, Phase::Failed | Phase::Unknown),
            &shown.phase,
            &shown.message,
        ));
    }
    if let Some(last) = status.timeline.last().filter(|_| workload.phase == Phase::Queued) {
        events.push(event(id | 255, &last.at, false, "Waiting", &status.message));
    }
    events
}
