//! The scheduling facts of a Kubernetes cluster, as its agent reported them. Like capacity, they are never in the
//! log. Copies share their memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::ids::NodeName;
use protocol::kubernetes::{
    FactChange, ForeignPod, LabelSet, NodeFacts, ObjectFacts, ObjectKey, ObjectKind, ObjectUse,
};

/// The scheduling facts of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    nodes: OrdMap<NodeName, Arc<NodeFacts>>,
    /// The pods that have an anti-affinity, with their nodes. Every placement has to look at them.
    repelling: OrdMap<Arc<ForeignPod>, OrdSet<NodeName>>,
    /// The objects that pods can use.
    pub objects: OrdMap<ObjectKey, Arc<ObjectFacts>>,
    /// The labels of the namespaces.
    pub namespaces: OrdMap<String, LabelSet>,
    /// The kinds that the agent may not read.
    pub unknown_kinds: BTreeSet<ObjectKind>,
}

impl ClusterFacts {
    /// Returns the facts of all nodes.
    pub fn nodes(&self) -> &OrdMap<NodeName, Arc<NodeFacts>> {
        &self.nodes
    }

    /// Returns the facts of an object that a pod of this namespace uses.
    pub fn object(&self, namespace: &str, object: &ObjectUse) -> Option<&Arc<ObjectFacts>> {
        let namespace = if object.kind.is_namespaced() { namespace } else { "" };
        self.objects.get(&ObjectKey { namespace: namespace.to_owned(), object: object.clone() })
    }

    /// Returns the foreign pods that have an anti-affinity, with their nodes.
    pub fn repelling(&self) -> impl Iterator<Item = (&Arc<ForeignPod>, &OrdSet<NodeName>)> {
        self.repelling.iter()
    }

    /// Applies a change. Returns false, and keeps sharing all memory with its copies, if it makes no difference.
    pub fn apply(&mut self, change: FactChange) -> bool {
        match change {
            FactChange::Node(name, facts) if self.nodes.get(&name) == facts.as_ref() => return false,
            FactChange::Node(name, Some(facts)) => self.set_node(name, facts),
            FactChange::Node(name, None) => self.remove_node(&name),
            FactChange::Object(key, facts) if self.objects.get(&key) == facts.as_ref() => return false,
            FactChange::Object(key, Some(facts)) => drop(self.objects.insert(key, facts)),
            FactChange::Object(key, None) => drop(self.objects.remove(&key)),
            FactChange::Namespace(name, labels) if self.namespaces.get(&name) == labels.as_ref() => return false,
            FactChange::Namespace(name, Some(labels)) => drop(self.namespaces.insert(name, labels)),
            FactChange::Namespace(name, None) => drop(self.namespaces.remove(&name)),
            FactChange::UnknownKinds(kinds) if self.unknown_kinds == kinds => return false,
            FactChange::UnknownKinds(kinds) => self.unknown_kinds = kinds,
        }
        true
    }

    /// Adds or replaces the facts of a node.
    pub fn set_node(&mut self, name: NodeName, facts: Arc<NodeFacts>) {
        self.remove_node(&name);
        for pod in facts.pods.iter().filter(|pod| !pod.anti_affinity.is_empty()) {
            self.repelling.entry(Arc::clone(pod)).or_default().insert(name.clone());
        }
        self.nodes.insert(name, facts);
    }

    /// Removes the facts of a node.
    pub fn remove_node(&mut self, name: &NodeName) {
        let Some(facts) = self.nodes.remove(name) else { return };
        for pod in facts.pods.iter().filter(|pod| !pod.anti_affinity.is_empty()) {
            let Some(nodes) = self.repelling.get_mut(pod) else { continue };
            nodes.remove(name);
            if nodes.is_empty() {
                self.repelling.remove(pod);
            }
        }
    }
}
