//! What is known about an attempt at one moment.

use std::time::Duration;

use serde_json::{Value, json};

use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::objects::pods::{group_of, is_up};
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::run_policy::status::JobStatus;

/// An attempt's objects, and the facts that give them their meaning.
pub(crate) struct Observation<'a> {
    pub manifests: &'a Manifests,
    /// The objects, with only the attempt's own pods.
    pub objects: &'a AttemptObjects,
    pub nodes: &'a NodeTroubles,
    /// The pods that are gone but may still run, and so hold up their replacements.
    pub unconfirmed_pods: &'a [DepartedPod],
    /// True once all members were up.
    pub was_up: bool,
    /// True if an earlier agent has launched the attempt.
    pub was_taken_over: bool,
    /// How long the loss of a member that is replaced may explain a failure.
    pub max_incident_age: Duration,
}

impl Observation<'_> {
    /// Returns true if the attempt has run, or may have. Pods that have finished may be gone then.
    pub(crate) fn is_established(&self) -> bool {
        self.was_up || self.was_taken_over
    }

    /// Returns true if each group has as many pods up as it was launched with.
    pub(crate) fn are_all_members_up(&self) -> bool {
        self.manifests.members.iter().all(|(group, wanted)| {
            let up = self.objects.pods.values().filter(|pod| group_of(pod) == Some(group.as_str()) && is_up(pod));
            up.count() as u32 >= *wanted
        })
    }
}

/// Returns an attempt's object with only its status, or `null` if no watch has reported it.
pub(crate) fn observed_root(manifests: &Manifests, objects: &AttemptObjects) -> Value {
    match manifests.root() {
        Some(Manifest { kind: Kind::Pod, name, .. }) => objects.pods.get(name).map(|pod| json!({"status": pod.status})),
        Some(root) => objects.owner(root.kind, &root.name).cloned(),
        None => None,
    }
    .unwrap_or_default()
}

/// Returns a text in the status of the attempt's owner of this kind, by its JSON pointer. Empty if
/// there is none.
pub(crate) fn owner_text(manifests: &Manifests, objects: &AttemptObjects, kind: Kind, pointer: &str) -> String {
    let owner = manifests.owners().find(|m| m.kind == kind).and_then(|m| objects.owner(kind, &m.name));
    owner.and_then(|owner| owner.pointer(pointer)).and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns the status of an attempt's Job.
pub(crate) fn job_status<'a>(manifests: &Manifests, objects: &'a AttemptObjects) -> JobStatus<'a> {
    let job = manifests.owners().find_map(|job| objects.owner(Kind::Job, &job.name));
    JobStatus(job.map_or(&Value::Null, |job| &job["status"]))
}
