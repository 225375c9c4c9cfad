//! The fields of the API server's objects that capacity and facts need. Everything else is skipped
//! while it is read, so a page of large pods needs no more memory than its text.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use protocol::ids::AttemptId;
use protocol::kubernetes::is_extended;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use super::facts::{Affinity, PodClaim, PodVolume, Port};
use super::offer::is_gpu;
use crate::kube::labels::attempt_of;

/// A page of a list.
#[derive(Debug, Deserialize)]
pub(super) struct Page<T> {
    #[serde(default)]
    pub metadata: PageMetadata,
    // Go writes an empty list as null.
    pub items: Option<Vec<T>>,
}

/// The metadata of a page.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PageMetadata {
    pub resource_version: Option<String>,
    #[serde(rename = "continue")]
    pub token: Option<String>,
}

/// A watch event.
#[derive(Debug, Deserialize)]
pub(super) struct WatchLine<T> {
    #[serde(rename = "type")]
    pub kind: String,
    pub object: T,
}

/// The body of an error response (`Status`), and the object of a watch's `ERROR`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Refusal {
    pub code: Option<u16>,
    pub message: Option<String>,
    pub reason: Option<String>,
    pub details: Option<RefusalDetails>,
}

/// The details of an error.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RefusalDetails {
    pub retry_after_seconds: Option<u64>,
}

/// The metadata of an object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    pub name: Option<String>,
    pub namespace: Option<String>,
    pub uid: Option<String>,
    pub resource_version: Option<String>,
    pub labels: Option<BTreeMap<String, String>>,
    pub deletion_timestamp: Option<IgnoredAny>,
    pub owner_references: Option<Vec<OwnerReference>>,
}

impl Metadata {
    /// Returns the value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    /// Returns the attempt in its labels.
    pub fn attempt(&self) -> Option<AttemptId> {
        attempt_of(self.labels.as_ref())
    }
}

/// An owner of an object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OwnerReference {
    pub kind: String,
    pub uid: String,
}

/// All labels of a node: a fleet file's rules may name any of them.
pub(super) type NodeLabels = BTreeMap<String, String>;

/// Amounts by resource, which the API server writes as strings.
#[derive(Debug, Default)]
pub(super) struct Amounts {
    pub cpu: Option<Value>,
    pub memory: Option<Value>,
    pub pods: Option<Value>,
    /// The resources by which device plugins offer accelerators, and parts and slices of them.
    pub gpus: Vec<(Box<str>, Value)>,
    /// The other extended resources.
    pub extended: Vec<(Box<str>, Value)>,
    /// Huge pages and ephemeral storage.
    pub in_bytes: Vec<(Box<str>, Value)>,
}

impl<'de> Deserialize<'de> for Amounts {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut amounts = Amounts::default();
        let is_in_bytes = |name: &str| name == "ephemeral-storage" || name.starts_with("hugepages-");
        let wanted = |name: &str| matches!(name, "cpu" | "memory" | "pods") || is_extended(name) || is_in_bytes(name);
        for (resource, value) in entries::<_, Value>(d, wanted)? {
            match (&*resource, value) {
                ("cpu", value) => amounts.cpu = value,
                ("memory", value) => amounts.memory = value,
                ("pods", value) => amounts.pods = value,
                (name, Some(value)) if is_gpu(name) => amounts.gpus.push((resource, value)),
                (name, Some(value)) if is_extended(name) => amounts.extended.push((resource, value)),
                (_, Some(value)) => amounts.in_bytes.push((resource, value)),
                _ => {}
            }
        }
        Ok(amounts)
    }
}

/// Returns the entries of an object with a wanted key. The others are skipped without a copy.
pub(super) fn entries<'de, D: Deserializer<'de>, V: Deserialize<'de>>(
    d: D,
    wanted: impl Fn(&str) -> bool,
) -> Result<Entries<V>, D::Error> {
    d.deserialize_map(Wanted(wanted, PhantomData))
}

pub(super) type Entries<V> = Vec<(Box<str>, Option<V>)>;

/// Reads the wanted entries of an object.
struct Wanted<W, V>(W, PhantomData<V>);

impl<'de, W: Fn(&str) -> bool, V: Deserialize<'de>> Visitor<'de> for Wanted<W, V> {
    type Value = Entries<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = vec![];
        while let Some(key) = map.next_key_seed(Key(&self.0))? {
            match key {
                Some(key) => found.push((key, map.next_value()?)),
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(found)
    }
}

/// Reads a key, or `None` if it isn't wanted.
struct Key<'w, W>(&'w W);

impl<'de, W: Fn(&str) -> bool> DeserializeSeed<'de> for Key<'_, W> {
    type Value = Option<Box<str>>;

    fn deserialize<D: Deserializer<'de>>(self, d: D) -> Result<Self::Value, D::Error> {
        d.deserialize_str(self)
    }
}

impl<W: Fn(&str) -> bool> Visitor<'_> for Key<'_, W> {
    type Value = Option<Box<str>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<Self::Value, E> {
        Ok((self.0)(key).then(|| key.into()))
    }
}

/// A node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeObject {
    pub(super) metadata: Metadata,
    pub(super) spec: Option<NodeSpec>,
    pub(super) status: Option<NodeStatus>,
}

/// The settings of a node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeSpec {
    pub unschedulable: Option<bool>,
    pub taints: Option<Vec<Taint>>,
}

/// A taint of a node or of a device.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Taint {
    pub key: String,
    pub value: Option<String>,
    pub effect: String,
}

/// A kubelet's report on its node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeStatus {
    pub capacity: Option<Amounts>,
    pub allocatable: Option<Amounts>,
    pub conditions: Option<Vec<Condition>>,
}

/// A condition of a node or a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub reason: Option<String>,
    pub message: Option<String>,
}

/// A pod.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodObject {
    pub metadata: Metadata,
    pub spec: Option<PodSpec>,
    pub status: Option<PodStatus>,
}

/// The specification of a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PodSpec {
    pub node_name: Option<String>,
    pub containers: Option<Vec<Container>>,
    pub init_containers: Option<Vec<Container>>,
    pub overhead: Option<Amounts>,
    pub affinity: Option<Affinity>,
    pub volumes: Option<Vec<PodVolume>>,
    pub resource_claims: Option<Vec<PodClaim>>,
    /// The requests of the pod as a whole (Kubernetes 1.34 and later).
    pub resources: Option<Requirements>,
}

/// A container of a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Container {
    pub name: String,
    pub resources: Option<Requirements>,
    pub restart_policy: Option<String>,
    pub ports: Option<Vec<Port>>,
}

impl Container {
    /// True for an init container that keeps running.
    pub fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

/// The resources of a container or a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Requirements {
    pub requests: Option<Amounts>,
}

/// The state of a pod.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PodStatus {
    pub phase: Option<String>,
    pub conditions: Option<Vec<Condition>>,
    /// The state of a resize before Kubernetes 1.33, which has conditions for it.
    pub resize: Option<String>,
    pub container_statuses: Option<Vec<ContainerStatus>>,
    pub init_container_statuses: Option<Vec<ContainerStatus>>,
}

/// A container's current resources. While it is resized, they differ from its requests.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ContainerStatus {
    pub name: String,
    pub resources: Option<Requirements>,
    pub allocated_resources: Option<Amounts>,
}
