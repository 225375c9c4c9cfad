//! The facts that the agent offers to coordinators.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use protocol::ids::NodeName;
use protocol::kubernetes::{FactChange, LabelSet, NodeFacts, ObjectFacts, ObjectKey, ObjectKind};

/// The scheduling facts of the cluster at one time. Copies share their memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The facts of all nodes.
    pub nodes: OrdMap<NodeName, Arc<NodeFacts>>,
    /// The objects that pods can use.
    pub objects: OrdMap<ObjectKey, Arc<ObjectFacts>>,
    /// The labels of the namespaces.
    pub namespaces: OrdMap<String, LabelSet>,
    /// The kinds that the agent can't read.
    pub unknown_kinds: BTreeSet<ObjectKind>,
}

impl Facts {
    /// Returns the changes since an earlier copy. Parts that both still share are not compared.
    pub fn changes_since(&self, earlier: &Self) -> VecDeque<FactChange> {
        let has_other_kinds = self.unknown_kinds != earlier.unknown_kinds;
        changes(&earlier.nodes, &self.nodes, FactChange::Node)
            .chain(changes(&earlier.objects, &self.objects, FactChange::Object))
            .chain(changes(&earlier.namespaces, &self.namespaces, FactChange::Namespace))
            .chain(has_other_kinds.then(|| FactChange::UnknownKinds(self.unknown_kinds.clone())))
            .collect()
    }
}

fn changes<'a, K: Ord + Clone, V: PartialEq + Clone>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
    change: fn(K, Option<V>) -> FactChange,
) -> impl Iterator<Item = FactChange> {
    before.diff(after).map(move |item| match item {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            change(key.clone(), Some(value.clone()))
        }
        DiffItem::Remove(key, _) => change(key.clone(), None),
    })
}
