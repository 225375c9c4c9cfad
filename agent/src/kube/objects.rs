//! The fields of the API server's objects that the capacity table needs. Everything else is skipped
//! while it is read, so a page of large pods needs no more memory than its text.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use protocol::kubernetes::{REPORTED_LABELS, ZONE, is_extended};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use super::offer::{PRODUCT, is_gpu};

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
    pub labels: Option<Labels>,
}

/// The labels that matter.
#[derive(Debug, Default)]
pub(super) struct Labels {
    /// The product of a node's GPUs.
    pub product: Option<String>,
    /// A node's zone.
    pub zone: Option<String>,
    /// A pod's attempt.
    pub attempt: Option<String>,
    /// The number of units per device, by the resource's name without the suffix of shared ones.
    pub replicas: BTreeMap<Box<str>, String>,
    /// The labels of a node by which the planner selects it.
    pub reported: BTreeMap<String, String>,
}

/// The label with a pod's attempt.
const ATTEMPT: &str = "tidewater.dev/attempt";
/// The suffix of the label with a resource's number of units per device.
const REPLICAS: &str = ".replicas";

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut labels = Labels::default();
        let resource = |label: &str| label.strip_suffix(REPLICAS).filter(|resource| is_gpu(resource)).map(Box::from);
        let wanted = |label: &str| label == ATTEMPT || REPORTED_LABELS.contains(&label) || resource(label).is_some();
        for (label, value) in entries::<_, String>(d, wanted)? {
            if let Some(value) = value.as_ref().filter(|_| REPORTED_LABELS.contains(&&*label)) {
                labels.reported.insert(label.to_string(), value.clone());
            }
            match (&*label, resource(&label), value) {
                (PRODUCT, _, value) => labels.product = value,
                (ZONE, _, value) => labels.zone = value,
                (ATTEMPT, _, value) => labels.attempt = value,
                (_, Some(resource), Some(value)) => drop(labels.replicas.insert(resource, value)),
                _ => {}
            }
        }
        Ok(labels)
    }
}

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
}

impl<'de> Deserialize<'de> for Amounts {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut amounts = Amounts::default();
        let wanted = |resource: &str| matches!(resource, "cpu" | "memory" | "pods") || is_extended(resource);
        for (resource, value) in entries::<_, Value>(d, wanted)? {
            match (&*resource, value) {
                ("cpu", value) => amounts.cpu = value,
                ("memory", value) => amounts.memory = value,
                ("pods", value) => amounts.pods = value,
                (name, Some(value)) if is_gpu(name) => amounts.gpus.push((resource, value)),
                (_, Some(value)) => amounts.extended.push((resource, value)),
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
pub(super) struct NodeObject {
    pub metadata: Metadata,
    pub spec: Option<NodeSpec>,
    pub status: Option<NodeStatus>,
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
