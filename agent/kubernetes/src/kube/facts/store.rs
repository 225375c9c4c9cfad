//! The objects that facts are derived from, and which facts are outdated. Pure: the feed passes updates in and
//! facts on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use protocol::capacity::MAX_NODES;
use protocol::ids::NodeName;
use protocol::kubernetes::{HOSTNAME, LabelSet, MAX_OBJECTS, NodeFacts, ObjectFacts, ObjectKey, ObjectKind, ObjectUse};

use super::Facts;
use super::devices::{ClaimTemplate, DeviceClaim, DeviceClass, DeviceSlice, Devices};
use super::nodes::NodeRow;
use super::pods::PodRow;
use super::runtime_class::RuntimeClass;
use super::storage::{CsiDriver, CsiNode, Storage, StorageCapacity, StorageClass, Volume, VolumeClaim};
use super::table::{Input, Reads, Row, Table, TableUpdate};
use crate::kube::dra::TaintRule;

const KINDS: [ObjectKind; 6] = [
    ObjectKind::PersistentVolumeClaim,
    ObjectKind::StorageClass,
    ObjectKind::RuntimeClass,
    ObjectKind::ResourceClaim,
    ObjectKind::ResourceClaimTemplate,
    ObjectKind::DeviceClass,
];

/// An update of one kind. Pods and ResourceClaims are keyed by UID, other objects by `[NAMESPACE/]NAME`.
pub(in crate::kube) enum Update {
    Nodes(TableUpdate<NodeRow>),
    Pods(TableUpdate<PodRow>),
    Namespaces(TableUpdate<LabelSet>),
    RuntimeClasses(TableUpdate<RuntimeClass>),
    VolumeClaims(TableUpdate<VolumeClaim>),
    Volumes(TableUpdate<Volume>),
    StorageClasses(TableUpdate<StorageClass>),
    CsiDrivers(TableUpdate<CsiDriver>),
    CsiNodes(TableUpdate<CsiNode>),
    StorageCapacities(TableUpdate<StorageCapacity>),
    DeviceSlices(TableUpdate<DeviceSlice>),
    DeviceTaintRules(TableUpdate<TaintRule>),
    DeviceClaims(TableUpdate<DeviceClaim>),
    DeviceClasses(TableUpdate<DeviceClass>),
    ClaimTemplates(TableUpdate<ClaimTemplate>),
}

impl Row for LabelSet {}

/// The part of [`Facts`] that has an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Nodes,
    Namespaces,
    Objects(ObjectKind),
}

impl Section {
    const FIRST: Self = Self::Nodes;
}

type Entry = (Section, Arc<str>);

/// The known objects, and the facts that follow from them.
#[derive(Default)]
pub(in crate::kube) struct FactsStore {
    nodes: Table<NodeRow>,
    pods: Table<PodRow>,
    namespaces: Table<LabelSet>,
    runtime_classes: Table<RuntimeClass>,
    storage: Storage,
    devices: Devices,
    /// The inputs of each entry. `readers` is the reverse index.
    inputs: BTreeMap<Entry, Vec<Input>>,
    readers: BTreeSet<(Input, Entry)>,
    outdated: BTreeSet<Entry>,
    facts: Facts,
}

impl FactsStore {
    /// True while the API server has not answered the first list of some kind.
    pub fn is_pending(&self) -> bool {
        self.nodes.is_pending()
            || self.pods.is_pending()
            || self.namespaces.is_pending()
            || self.runtime_classes.is_pending()
            || self.storage.is_pending()
            || self.devices.is_pending()
    }

    pub fn apply(&mut self, update: Update) {
        let objects = |kind| Some(Section::Objects(kind));
        let (changed, section) = match update {
            Update::Nodes(update) => (self.nodes.apply(update), Some(Section::Nodes)),
            Update::Pods(update) => (self.pods.apply(update), None),
            Update::Namespaces(update) => (self.namespaces.apply(update), Some(Section::Namespaces)),
            Update::RuntimeClasses(update) => (self.runtime_classes.apply(update), objects(ObjectKind::RuntimeClass)),
            Update::VolumeClaims(update) => {
                (self.storage.claims.apply(update), objects(ObjectKind::PersistentVolumeClaim))
            }
            Update::Volumes(update) => (self.storage.volumes.apply(update), None),
            Update::StorageClasses(update) => {
                let mut changed = self.storage.classes.apply(update);
                // Any of them may have become the default.
                changed.keys.extend((!changed.keys.is_empty()).then(Arc::default));
                (changed, objects(ObjectKind::StorageClass))
            }
            Update::CsiDrivers(update) => (self.storage.drivers.apply(update), None),
            Update::CsiNodes(update) => (self.storage.nodes.apply(update), None),
            Update::StorageCapacities(update) => (self.storage.capacities.apply(update), None),
            Update::DeviceTaintRules(update) => (self.devices.taint_rules.apply(update), None),
            Update::DeviceSlices(update) => (self.devices.slices.apply(update), None),
            Update::DeviceClaims(update) => {
                let mut changed = self.devices.claims.apply(update);
                changed.keys = changed.keys.iter().filter_map(|uid| self.devices.shared_name(uid)).collect();
                (changed, objects(ObjectKind::ResourceClaim))
            }
            Update::DeviceClasses(update) => (self.devices.classes.apply(update), objects(ObjectKind::DeviceClass)),
            Update::ClaimTemplates(update) => {
                (self.devices.templates.apply(update), objects(ObjectKind::ResourceClaimTemplate))
            }
        };
        // A new object has no readers yet.
        self.outdated.extend(changed.keys.into_iter().filter_map(|key| Some((section?, key))));
        for input in changed.inputs {
            let readers =
                self.readers.range((input, (Section::FIRST, Arc::default()))..).take_while(|(read, _)| *read == input);
            self.outdated.extend(readers.map(|(_, entry)| entry.clone()));
        }
    }

    /// Derives the outdated facts again. Returns all facts if any has changed.
    pub fn refresh(&mut self) -> Option<Facts> {
        let unknown = KINDS.into_iter().filter(|kind| !self.knows(*kind, &Reads::default())).collect();
        let mut is_changed = self.facts.unknown_kinds != unknown;
        self.facts.unknown_kinds = unknown;
        for entry in std::mem::take(&mut self.outdated) {
            let reads = Reads::default();
            is_changed |= self.derive(&entry, &reads);
            self.track(entry, reads.into_inner());
        }
        is_changed.then(|| self.facts.clone())
    }

    /// Returns true if the entry has changed.
    fn derive(&mut self, (section, key): &Entry, reads: &Reads) -> bool {
        match *section {
            Section::Nodes => {
                let Ok(name) = NodeName::new(&**key) else { return false };
                let facts = existing(self.node(key, reads), reads);
                set(&mut self.facts.nodes, name, facts.map(Arc::new), MAX_NODES)
            }
            Section::Namespaces => {
                let labels = existing(self.namespaces.get(key, reads).cloned(), reads);
                set(&mut self.facts.namespaces, key.to_string(), labels, MAX_OBJECTS)
            }
            Section::Objects(kind) => {
                let facts = existing(self.object(kind, key, reads), reads).filter(|_| self.knows(kind, reads));
                let (namespace, name) = key.split_once('/').unwrap_or(("", key));
                let key =
                    ObjectKey { namespace: namespace.to_owned(), object: ObjectUse { kind, name: name.to_owned() } };
                set(&mut self.facts.objects, key, facts.map(Arc::new), MAX_OBJECTS)
            }
        }
    }

    fn track(&mut self, entry: Entry, inputs: Vec<Input>) {
        for input in self.inputs.remove(&entry).unwrap_or_default() {
            self.readers.remove(&(input, entry.clone()));
        }
        if !inputs.is_empty() {
            self.readers.extend(inputs.iter().map(|input| (*input, entry.clone())));
            self.inputs.insert(entry, inputs);
        }
    }

    fn knows(&self, kind: ObjectKind, reads: &Reads) -> bool {
        match kind {
            ObjectKind::PersistentVolumeClaim | ObjectKind::StorageClass => self.storage.is_known(reads),
            ObjectKind::RuntimeClass => self.runtime_classes.is_known(reads),
            ObjectKind::ResourceClaim => self.devices.claims.is_known(reads),
            ObjectKind::ResourceClaimTemplate => self.devices.templates.is_known(reads),
            ObjectKind::DeviceClass => self.devices.classes.is_known(reads),
        }
    }

    fn node(&self, name: &str, reads: &Reads) -> Option<NodeFacts> {
        let node = self.nodes.get(name, reads)?;
        let pods: Vec<_> = self.pods.group(name, reads).filter_map(PodRow::foreign).collect();
        let is_own_pod = |uid: &str| self.pods.get(uid, reads) == Some(&PodRow::Own);
        let mut facts = node.facts(&pods);
        facts.resources.extend(self.storage.attachable_volumes(name, &pods, reads));
        facts.resources.extend(self.devices.counts(name, is_own_pod, reads));
        if let Some(host) = facts.labels.get(HOSTNAME) {
            facts.resources.extend(self.storage.local_volumes(host, is_own_pod, reads));
        }
        Some(facts)
    }

    fn object(&self, kind: ObjectKind, key: &str, reads: &Reads) -> Option<ObjectFacts> {
        let facts = match kind {
            ObjectKind::PersistentVolumeClaim => self.storage.claim_facts(key, reads)?,
            ObjectKind::StorageClass => self.storage.class_facts(key, reads)?,
            ObjectKind::RuntimeClass => self.runtime_classes.get(key, reads)?.0.clone(),
            ObjectKind::ResourceClaim => self.devices.claim_facts(key, reads)?,
            ObjectKind::ResourceClaimTemplate => self.devices.template_facts(key, reads)?,
            ObjectKind::DeviceClass => self.devices.class_facts(key, reads)?,
        };
        // One huge object must not end the cluster's sessions. The scheduler still enforces its rules.
        Some(if facts.is_oversized() { ObjectFacts::default() } else { facts })
    }

    /// Returns the numbers of outdated entries and of recorded reads.
    #[cfg(test)]
    pub(super) fn backlog(&self) -> (usize, usize) {
        (self.outdated.len(), self.readers.len())
    }
}

/// Forgets the reads for an object that does not exist, so that deleted objects leave nothing behind.
fn existing<T>(facts: Option<T>, reads: &Reads) -> Option<T> {
    if facts.is_none() {
        reads.borrow_mut().clear();
    }
    facts
}

/// Sets or removes an entry, and returns true if that is a change. Coordinators reject more than `limit` entries.
pub(super) fn set<K: Ord + Clone, V: PartialEq + Clone>(
    map: &mut OrdMap<K, V>,
    key: K,
    value: Option<V>,
    limit: usize,
) -> bool {
    let before = map.get(&key);
    if before == value.as_ref() || (before.is_none() && map.len() >= limit) {
        return false;
    }
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    true
}
