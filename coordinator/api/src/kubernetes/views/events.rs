//! A workload's timeline as events, with one more for the reason why it is queued.

use engine::lifecycle::Phase;
use protocol::api::API_VERSION;
use protocol::ids::Uid;
use protocol::workload::ScheduledKind;
use serde_json::{Value, json};

use super::super::object::in_seconds;
use super::super::selector::Selector;
use super::pods;
use crate::objects::WorkloadCopy;

/// Returns the object that the events are about: the workload, unless the client asks for its native object or a pod.
fn involved_object(copy: &WorkloadCopy, selector: &Selector) -> Value {
    let workload = &copy.workload;
    let wanted = |field| selector.required(false, field);
    let kind = wanted("involvedObject.kind");
    let name = wanted("involvedObject.name").unwrap_or(workload.key.name.as_str());
    let reference = |api_version: &str, kind: &str, name: &str, uid: Value| json!({"apiVersion": api_version, "kind": kind, "name": name, "namespace": workload.key.namespace, "uid": uid});
    if kind.is_none_or(|kind| kind == "Pod")
        && let Some(mut pod) = pods::objects(copy, Some(name)).pop()
    {
        return reference("v1", "Pod", name, pod["metadata"]["uid"].take());
    }
    let scheduled = ScheduledKind::of(&workload.spec).map(|scheduled| (scheduled.api_version, scheduled.kind));
    let native =
        scheduled.or_else(|| workload.spec.manifest.as_ref()?.kind().map(|own| (&*own.api_version, &*own.kind)));
    let (api_version, kind) = native.filter(|(_, own)| Some(*own) == kind).unwrap_or((API_VERSION, "Workload"));
    reference(api_version, kind, workload.key.name.as_str(), json!(workload.uid))
}

pub(super) fn objects(copy: &WorkloadCopy, selector: &Selector) -> Vec<Value> {
    let (workload, status) = (&copy.workload, copy.status());
    let involved = involved_object(copy, selector);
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
            "involvedObject": involved,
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
