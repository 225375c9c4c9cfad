//! The objects that a new runtime finds of an attempt, and the pods that should be among them. Pure.

use std::collections::BTreeMap;

use agent_runtime::members::{Member, members};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DynamicObject;
use protocol::control::AttemptState;
use protocol::ids::UnixMs;

use crate::kube::federation::FederationId;
use crate::kube::labels::{GROUP, Owner};
use crate::runtime::objects::departed::{DEFAULT_GRACE_S, DepartedPod, created_at};
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pods::{group_of, node_of};
use crate::runtime::records::AttemptRecord;

/// The objects of one attempt.
#[derive(Debug, Default)]
pub(crate) struct FoundObjects {
    /// The federation that they belong to.
    pub owner: Owner,
    /// The creation of the first one.
    created_at: Option<UnixMs>,
    /// The number of its members' pods by node. Pods without a node have an empty name there.
    pods: BTreeMap<String, usize>,
}

impl FoundObjects {
    /// Adds an object.
    pub(crate) fn add(&mut self, kind: Kind, object: &DynamicObject, federation: &FederationId) {
        let labels = object.metadata.labels.as_ref();
        self.owner = Owner::of(labels, federation).max(self.owner);
        self.note_creation(&object.metadata);
        if kind == Kind::Pod && labels.is_some_and(|labels| labels.contains_key(GROUP)) {
            self.count_pods(object.data["spec"]["nodeName"].as_str(), 1);
        }
    }

    /// Returns the pods that watches have reported, and the number of those that have ended and are
    /// gone.
    pub(crate) fn watched<'p>(pods: impl Iterator<Item = &'p Pod>, ended: usize) -> Self {
        let mut found = Self::default();
        for pod in pods.filter(|pod| group_of(pod).is_some()) {
            found.note_creation(&pod.metadata);
            found.count_pods(node_of(pod), 1);
        }
        found.count_pods(None, ended);
        found
    }

    fn note_creation(&mut self, metadata: &ObjectMeta) {
        self.created_at = [self.created_at, created_at(metadata)].into_iter().flatten().min();
    }

    fn count_pods(&mut self, node: Option<&str>, pods: usize) {
        *self.pods.entry(node.unwrap_or_default().to_owned()).or_default() += pods;
    }
}

/// Returns a pod for each member that has none, on the node of its placement. It was not created yet,
/// or it disappeared before a runtime watched it. Returns nothing for an attempt that has succeeded.
pub(crate) fn missing_pods(record: &AttemptRecord, found: Option<&FoundObjects>) -> Vec<DepartedPod> {
    let has_succeeded = record.outcome.as_ref().is_some_and(|outcome| outcome.state == AttemptState::Succeeded);
    let Some(order) = record.current_order().filter(|_| !has_succeeded) else { return vec![] };
    let mut pods = found.map(|found| found.pods.clone()).unwrap_or_default();
    let created_at = found.and_then(|found| found.created_at).unwrap_or_default();
    let mut without_pod = members(&order, &record.devices);
    without_pod.retain(|member| record.job.as_ref().is_none_or(|job| !job.returned.contains(member.index)));
    without_pod.retain(|member| match pods.get_mut(member.node.as_str()) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        _ => true,
    });
    // The cluster's scheduler may have used other nodes than the placement's.
    let elsewhere: usize = pods.values().sum();
    let missing = without_pod.len().saturating_sub(elsewhere);
    let pod = |member: Member| DepartedPod {
        name: member.name(),
        node: member.node.to_string(),
        created_at,
        grace_s: DEFAULT_GRACE_S,
    };
    if missing == 0 { vec![] } else { without_pod.into_iter().map(pod).collect() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use agent_runtime::Devices;
    use protocol::ids::CommandNumber;
    use serde_json::json;

    use super::*;
    use crate::runtime::records::launch_context::LaunchContext;
    use crate::runtime::records::{Launch, Outcome};
    use crate::runtime::tests::order;

    fn found(nodes: &[Option<&str>]) -> FoundObjects {
        let mut found = FoundObjects::default();
        for node in nodes {
            let pod = json!({
                "metadata": {"labels": {GROUP: "workers"}, "creationTimestamp": "1970-01-01T00:00:07Z"},
                "spec": {"nodeName": node},
            });
            found.add(Kind::Pod, &serde_json::from_value(pod).unwrap(), &FederationId::default());
        }
        found
    }

    #[test]
    fn members_without_a_pod_are_found() {
        let group = json!({"count": 2, "cpu": "1", "memory": "1Gi"});
        let order = order(json!({"batch": {"image": "i", "command": ["c"], "groups": [group]}}), &[("workers", 2)]);
        let launch = Launch { number: CommandNumber(1), order, devices: Devices::default() };
        let mut record = AttemptRecord::for_launch(&launch, &LaunchContext::default());
        let missing = |record: &_, nodes: &[_]| {
            let pods = missing_pods(record, Some(&found(nodes)));
            pods.into_iter().map(|pod| (pod.node, pod.created_at.0)).collect::<Vec<_>>()
        };
        assert_eq!(missing(&record, &[Some("n"), Some("n")]), []);
        assert_eq!(missing(&record, &[Some("n")]), [("n".to_owned(), 7_000)]);
        assert_eq!(missing(&record, &[None, Some("other")]), [], "the scheduler chose another node");
        assert_eq!(missing_pods(&record, None).len(), 2);
        record.outcome =
            Some(Outcome { state: AttemptState::Succeeded, late: false, is_provisional: false, was_stuck: false });
        assert_eq!(missing(&record, &[]), []);
    }
}
