//! Scheduling facts on the wire. A batch of changes is split into frames, and takes effect with its last one. The
//! first batch of a session has all facts. A frame lists each label and pod once, and refers to them by index.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use record::{Record, Writer};
use serde::{Deserialize, Serialize};

use super::{CountedResource, ForeignPod, Interner, Label, LabelSet, NodeFacts, Taint};
use super::{ObjectFacts, ObjectKey, ObjectKind};
use crate::codec::Limited;
use crate::control::AgentMessage;
use crate::ids::NodeName;

/// A frame takes no more entries once it has this size, so that other messages can pass between frames.
const FRAME_BYTES: usize = 128 << 10;
/// The longest key and value that Kubernetes allows, together.
const MAX_LABEL_BYTES: usize = 253 + 1 + 63 + 63;
const MAX_POD_BYTES: usize = 16 << 10;
const MAX_OBJECT_BYTES: usize = 1 << 20;
/// The most foreign pods that are reported of one node.
pub const MAX_FOREIGN_PODS: usize = 2048;
/// The most objects, and the most namespaces, that are reported of one cluster.
pub const MAX_OBJECTS: usize = 1_000_000;

const _: () = assert!(MAX_FOREIGN_PODS * MAX_POD_BYTES <= AgentMessage::LIMIT / 2, "any node must fit into a frame");

/// A change of a cluster's facts. `None` removes the entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FactChange {
    /// The facts of a node.
    Node(NodeName, Option<Arc<NodeFacts>>),
    /// The facts of an object.
    Object(ObjectKey, Option<Arc<ObjectFacts>>),
    /// The labels of a namespace.
    Namespace(String, Option<LabelSet>),
    /// All kinds that the agent can't read.
    UnknownKinds(BTreeSet<ObjectKind>),
}

/// The reason why facts are rejected. No correct agent sends them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadFacts {
    /// An index is out of range.
    #[error("entry {0} of its labels or pods does not exist")]
    Index(u32),
    /// Labels could not be looked up.
    #[error("labels are not sorted, or a key occurs twice")]
    Unsorted,
    /// The named part exceeds its limit.
    #[error("{0} is too large")]
    TooLarge(&'static str),
}

/// A part of a batch of changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct FactsFrame {
    labels: Vec<(String, String)>,
    /// The indices of each pod's labels, and the pod without them.
    pods: Vec<(Vec<u32>, ForeignPod)>,
    nodes: Vec<(NodeName, Option<PackedNode>)>,
    objects: Vec<(ObjectKey, Option<Arc<ObjectFacts>>)>,
    namespaces: Vec<(String, Option<Vec<u32>>)>,
    unknown_kinds: Option<BTreeSet<ObjectKind>>,
    /// True if it completes its batch.
    pub is_last: bool,
}

/// [`NodeFacts`] with indices for labels and pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
struct PackedNode {
    labels: Vec<u32>,
    closing_taints: Vec<Taint>,
    resources: BTreeMap<String, CountedResource>,
    pods: Vec<u32>,
}

impl ForeignPod {
    /// Returns true if coordinators reject it for its size.
    pub fn is_oversized(&self) -> bool {
        encoded_size(self) > MAX_POD_BYTES
    }
}

impl ObjectFacts {
    /// Returns true if coordinators reject them for their size.
    pub fn is_oversized(&self) -> bool {
        encoded_size(self) > MAX_OBJECT_BYTES
    }
}

impl FactsFrame {
    /// Takes the changes for one frame from the front of a batch.
    pub fn pack(batch: &mut VecDeque<FactChange>) -> Self {
        let mut packer = Packer::default();
        while packer.bytes < FRAME_BYTES
            && let Some(change) = batch.pop_front()
        {
            packer.add(change);
        }
        Self { is_last: batch.is_empty(), ..packer.frame }
    }

    /// Validates the frame and returns its changes.
    pub fn unpack(self, interner: &mut Interner) -> Result<Vec<FactChange>, BadFacts> {
        if self.labels.iter().any(|(key, value)| key.len() + value.len() > MAX_LABEL_BYTES) {
            return Err(BadFacts::TooLarge("a label"));
        }
        let labels: Vec<Label> = self.labels.into_iter().map(|label| interner.label(label)).collect();
        let label_set = |indices: &[u32]| LabelSet::from_sorted(resolve(&labels, indices)?).ok_or(BadFacts::Unsorted);
        let mut pods = vec![];
        for (indices, pod) in self.pods {
            let pod = ForeignPod { labels: label_set(&indices)?, ..pod };
            if pod.is_oversized() {
                return Err(BadFacts::TooLarge("a pod"));
            }
            pods.push(interner.pod(pod));
        }
        let unpack_node = |node: PackedNode| {
            if node.pods.len() > MAX_FOREIGN_PODS {
                return Err(BadFacts::TooLarge("the number of a node's pods"));
            }
            Ok(Arc::new(NodeFacts {
                labels: label_set(&node.labels)?,
                closing_taints: node.closing_taints,
                resources: node.resources,
                pods: resolve(&pods, &node.pods)?,
            }))
        };
        let mut changes = vec![];
        for (name, node) in self.nodes {
            changes.push(FactChange::Node(name, node.map(unpack_node).transpose()?));
        }
        for (key, facts) in self.objects {
            if facts.as_ref().is_some_and(|facts| facts.is_oversized()) {
                return Err(BadFacts::TooLarge("an object"));
            }
            changes.push(FactChange::Object(key, facts));
        }
        for (name, indices) in self.namespaces {
            changes.push(FactChange::Namespace(name, indices.as_deref().map(label_set).transpose()?));
        }
        changes.extend(self.unknown_kinds.map(FactChange::UnknownKinds));
        Ok(changes)
    }
}

fn resolve<T: Clone>(table: &[T], indices: &[u32]) -> Result<Vec<T>, BadFacts> {
    indices.iter().map(|index| table.get(*index as usize).cloned().ok_or(BadFacts::Index(*index))).collect()
}

fn encoded_size(value: &impl Record) -> usize {
    let mut writer = Writer::default();
    value.write(&mut writer);
    writer.finish().0.len()
}

/// A frame that is being filled.
#[derive(Default)]
struct Packer {
    frame: FactsFrame,
    bytes: usize,
    labels: HashMap<Label, u32>,
    pods: HashMap<Arc<ForeignPod>, u32>,
}

impl Packer {
    fn add(&mut self, change: FactChange) {
        match change {
            FactChange::Node(name, facts) => {
                let node = facts.map(|facts| PackedNode {
                    labels: self.label_indices(&facts.labels),
                    closing_taints: facts.closing_taints.clone(),
                    resources: facts.resources.clone(),
                    pods: facts.pods.iter().map(|pod| self.pod_index(pod)).collect(),
                });
                append(&mut self.frame.nodes, (name, node), &mut self.bytes);
            }
            FactChange::Object(key, facts) => {
                append(&mut self.frame.objects, (key, facts), &mut self.bytes);
            }
            FactChange::Namespace(name, labels) => {
                let indices = labels.map(|labels| self.label_indices(&labels));
                append(&mut self.frame.namespaces, (name, indices), &mut self.bytes);
            }
            FactChange::UnknownKinds(kinds) => self.frame.unknown_kinds = Some(kinds),
        }
    }

    fn label_indices(&mut self, labels: &LabelSet) -> Vec<u32> {
        let index = |label: &Label| {
            let add = || append(&mut self.frame.labels, (**label).clone(), &mut self.bytes);
            *self.labels.entry(Arc::clone(label)).or_insert_with(add)
        };
        labels.iter().map(index).collect()
    }

    fn pod_index(&mut self, pod: &Arc<ForeignPod>) -> u32 {
        if let Some(index) = self.pods.get(pod) {
            return *index;
        }
        let mut rest = ForeignPod::clone(pod);
        let labels = self.label_indices(&std::mem::take(&mut rest.labels));
        let index = append(&mut self.frame.pods, (labels, rest), &mut self.bytes);
        self.pods.insert(Arc::clone(pod), index);
        index
    }
}

/// Appends a value, adds its size to `bytes`, and returns its index.
fn append<T: Record>(table: &mut Vec<T>, value: T, bytes: &mut usize) -> u32 {
    *bytes += encoded_size(&value);
    table.push(value);
    u32::try_from(table.len() - 1).expect("a frame has fewer than 2^32 entries")
}
