//! From objects as the API server writes them to facts.

mod devices;
mod nodes;
mod scale;
mod storage;

use protocol::ids::{AttemptId, AttemptNumber, NodeName, Uid};
use protocol::kubernetes::{Interner, NodeFacts, ObjectFacts, ObjectKey, ObjectKind, ObjectUse};
use serde_json::{Value, from_value, json};

use super::devices::{ClaimTemplate, DeviceClass};
use super::runtime_class::RuntimeClass;
use super::storage::{CsiDriver, CsiNode, StorageCapacity, StorageClass, Volume, VolumeClaim};
use super::table::TableUpdate;
use super::{DeviceClaim, DeviceSlice, Facts, FactsStore, NodeRow, Ownership, PodRow, Update};
use crate::kube::follow::WatchUpdate;

fn ownership() -> Ownership {
    Ownership { cluster: "here".into(), federation: "ours".into() }
}

fn attempt_labels(cluster: &str, federation: &str) -> Value {
    let attempt = AttemptId { workload: Uid(1), number: AttemptNumber(1) }.to_string();
    json!({"tidewater.dev/attempt": attempt, "tidewater.dev/cluster": cluster, "tidewater.dev/federation": federation})
}

/// A cluster with the node `n` and the namespace `team`.
#[derive(Default)]
struct Cluster {
    store: FactsStore,
    interner: Interner,
    facts: Facts,
}

impl Cluster {
    fn new() -> Self {
        fn empty<T>() -> TableUpdate<T> {
            WatchUpdate::Listed(vec![]).into()
        }
        let mut cluster = Self::default();
        for update in [
            Update::RuntimeClasses(empty()),
            Update::VolumeClaims(empty()),
            Update::Volumes(empty()),
            Update::StorageClasses(empty()),
            Update::CsiDrivers(empty()),
            Update::StorageCapacities(empty()),
            Update::DeviceClaims(empty()),
            Update::DeviceClasses(empty()),
            Update::ClaimTemplates(empty()),
        ] {
            cluster.store.apply(update);
        }
        cluster.add_node("n", json!({}));
        cluster
    }

    fn put<T>(&mut self, kind: fn(TableUpdate<T>) -> Update, key: &str, row: T) {
        self.store.apply(kind(WatchUpdate::Applied(key.into(), row).into()));
    }

    fn delete<T>(&mut self, kind: fn(TableUpdate<T>) -> Update, key: &str) {
        self.store.apply(kind(WatchUpdate::Deleted(key.into()).into()));
    }

    fn add_node(&mut self, name: &str, node: Value) {
        let row = NodeRow::read(from_value(node).unwrap(), &[], &mut self.interner);
        self.put(Update::Nodes, name, row);
    }

    /// Its UID is its name.
    fn add_pod(&mut self, node: &str, name: &str, mut pod: Value) {
        pod["metadata"]["name"] = name.into();
        pod["metadata"]["namespace"] = "team".into();
        let row = PodRow::read(from_value(pod).unwrap(), node.parse().unwrap(), &ownership(), &mut self.interner);
        self.put(Update::Pods, name, row);
    }

    fn facts(&mut self) -> &Facts {
        if let Some(facts) = self.store.refresh() {
            self.facts = facts;
        }
        &self.facts
    }

    fn node(&mut self) -> &NodeFacts {
        &self.facts().nodes[&NodeName::new("n").unwrap()]
    }

    /// Returns the allocatable and the foreign units of a resource.
    fn counted(&mut self, resource: &str) -> Option<(u64, u64)> {
        self.node().resources.get(resource).map(|counted| (counted.allocatable, counted.foreign))
    }

    fn object(&mut self, kind: ObjectKind, name: &str) -> Option<ObjectFacts> {
        let namespace = if kind.is_namespaced() { "team" } else { "" }.to_owned();
        let key = ObjectKey { namespace, object: ObjectUse { kind, name: name.into() } };
        self.facts().objects.get(&key).map(|facts| ObjectFacts::clone(facts))
    }
}

/// Returns an object's problem, or else its terms.
fn reach(facts: &ObjectFacts) -> String {
    let terms =
        facts.node_terms.iter().map(|term| term.iter().map(ToString::to_string).collect::<Vec<_>>().join(" & "));
    facts.problem.clone().unwrap_or_else(|| terms.collect::<Vec<_>>().join(" | "))
}
