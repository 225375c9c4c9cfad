//! The parts of objects that watches keep.

use std::collections::BTreeMap;

use agent_runtime::guard::plan::MEMBER;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use protocol::ids::AttemptId;
use serde::Deserialize;
use serde_json::Value;

use crate::kube::follow::Followed;
use crate::kube::labels::{PINNED_NODE, PREFERRED_NODE, attempt_of};
use crate::runtime::objects::pods::{DEFAULT_CONTAINER, has_gate, main_container, member_name};

/// Identifies an object of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectKey {
    /// The attempt, by the object's label.
    pub attempt: AttemptId,
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    /// Returns `None` for an object that belongs to no attempt.
    fn from_metadata(
        labels: &Option<BTreeMap<String, String>>,
        namespace: &Option<String>,
        name: &Option<String>,
    ) -> Option<Self> {
        Some(Self {
            attempt: attempt_of(labels.as_ref())?,
            namespace: namespace.clone().unwrap_or_default(),
            name: name.clone()?,
        })
    }
}

/// The part of an object that is kept.
pub(crate) enum ObservedState {
    Pod(Box<Pod>),
    /// Of any other kind, its status and UID.
    Status(Value, Option<String>),
}

impl Followed for Pod {
    type Key = ObjectKey;
    type Summary = ObservedState;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Self::Key> {
        ObjectKey::from_metadata(&self.metadata.labels, &self.metadata.namespace, &self.metadata.name)
    }

    fn summary(self) -> Option<ObservedState> {
        Some(ObservedState::Pod(Box::new(trimmed(self))))
    }
}

/// An object whose status tells the state of an attempt. Everything else is skipped while it is
/// read: the specification and the managed fields are most of a Job's text.
#[derive(Debug, Deserialize)]
pub(crate) struct StatusObject {
    pub metadata: StatusMetadata,
    #[serde(default)]
    pub status: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct StatusMetadata {
    pub name: Option<String>,
    pub namespace: Option<String>,
    pub labels: Option<BTreeMap<String, String>>,
    pub resource_version: Option<String>,
    pub uid: Option<String>,
}

impl Followed for StatusObject {
    type Key = ObjectKey;
    type Summary = ObservedState;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Self::Key> {
        ObjectKey::from_metadata(&self.metadata.labels, &self.metadata.namespace, &self.metadata.name)
    }

    fn summary(self) -> Option<ObservedState> {
        Some(ObservedState::Status(self.status, self.metadata.uid))
    }
}

/// Returns a pod with only its names, labels, node, gates, grace period, main container, member and status, and its affinity
/// until it is released. The agent itself wrote the rest.
pub(crate) fn trimmed(mut pod: Pod) -> Pod {
    pod.metadata.managed_fields = None;
    let main = main_container(&pod).map(|main| (DEFAULT_CONTAINER.to_owned(), main.to_owned()));
    let member = member_name(&pod).map(|name| (MEMBER.to_owned(), name.to_owned()));
    let annotations = pod.metadata.annotations.take().into_iter().flatten();
    let kept: BTreeMap<_, _> =
        annotations.filter(|(key, _)| key == PINNED_NODE || key == PREFERRED_NODE).chain(main).chain(member).collect();
    pod.metadata.annotations = (!kept.is_empty()).then_some(kept);
    let is_gated = has_gate(&pod);
    pod.spec = pod.spec.map(|spec| PodSpec {
        node_name: spec.node_name,
        termination_grace_period_seconds: spec.termination_grace_period_seconds,
        scheduling_gates: spec.scheduling_gates,
        affinity: spec.affinity.filter(|_| is_gated),
        ..PodSpec::default()
    });
    pod
}
