//! What a pod of no attempt holds on its node, and what it demands of its neighbours.

use std::sync::Arc;

use protocol::ids::{AttemptId, NodeName};
use protocol::kubernetes::{AffinityTerm, Disk, ForeignPod, HostPort, Interner, ObjectKind, ObjectUse, Round, Takes};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::json::{items, text, texts};
use super::nodes::counted;
use super::selectors::label_selector;
use super::table::{Row, qualified};
use crate::kube::federation::{FEDERATION, FederationId};
use crate::kube::labels::{ATTEMPT, CLUSTER};
use crate::kube::objects::{Container, PodObject, PodSpec, Requirements};

/// Recognises the objects of this agent's attempts, which coordinators know from their state.
#[derive(Debug, Clone, Default)]
pub struct Ownership {
    /// The cluster's name in Tidewater.
    pub cluster: String,
    /// The agent's federation.
    pub federation: FederationId,
}

impl Ownership {
    /// `label` looks up a label of the object. Release 0.1.0 set none for the federation.
    pub(super) fn owns<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        label(ATTEMPT).is_some_and(|attempt| attempt.parse::<AttemptId>().is_ok())
            && label(CLUSTER) == Some(&self.cluster)
            && label(FEDERATION).is_none_or(|federation| federation == self.federation.as_str())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Affinity {
    pod_anti_affinity: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Port {
    host_port: u16,
    #[serde(rename = "hostIP")]
    host_ip: Option<String>,
    protocol: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct PodClaim {
    resource_claim_name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct PodVolume {
    name: String,
    persistent_volume_claim: Value,
    ephemeral: Option<IgnoredAny>,
    gce_persistent_disk: Option<Value>,
    aws_elastic_block_store: Option<Value>,
    iscsi: Option<Value>,
    rbd: Option<Value>,
}

impl PodVolume {
    fn claim_name(&self) -> Option<&str> {
        self.persistent_volume_claim["claimName"].as_str()
    }

    fn disk(&self) -> Option<Disk> {
        let disk = |id, source: &Value| Some(Disk { id, is_shareable: source["readOnly"] == true });
        if let Some(source) = &self.gce_persistent_disk {
            return disk(format!("gcePersistentDisk {}", text(&source["pdName"])), source);
        }
        if let Some(source) = &self.iscsi {
            return disk(format!("iscsi {}", text(&source["iqn"])), source);
        }
        if let Some(source) = &self.rbd {
            return disk(format!("rbd {}/{}", text(&source["pool"]), text(&source["image"])), source);
        }
        let source = self.aws_elastic_block_store.as_ref()?;
        Some(Disk { id: format!("awsElasticBlockStore {}", text(&source["volumeID"])), is_shareable: false })
    }
}

/// A live pod on a node.
#[derive(PartialEq)]
pub(in crate::kube) enum PodRow {
    /// A pod of an attempt. The ResourceClaims that it owns are not foreign either.
    Own,
    Foreign(PodUsage),
}

#[derive(PartialEq)]
pub(in crate::kube) struct PodUsage {
    node: NodeName,
    /// `None` if coordinators would reject its size. Whoever can create a pod must not be able to end sessions.
    pub facts: Option<Arc<ForeignPod>>,
    pub requests: Takes,
    /// The keys of its volume claims, including those of ephemeral volumes.
    pub volume_claims: Vec<String>,
}

impl Row for PodRow {
    fn groups(&self) -> Vec<String> {
        self.foreign().map(|pod| pod.node.to_string()).into_iter().collect()
    }
}

impl PodRow {
    pub fn read(pod: PodObject, node: NodeName, ownership: &Ownership, interner: &mut Interner) -> Self {
        let metadata = pod.metadata;
        if ownership.owns(|key| metadata.label(key)) {
            return Self::Own;
        }
        let spec = pod.spec.unwrap_or_default();
        let namespace = metadata.namespace.unwrap_or_default();
        let name = metadata.name.unwrap_or_default();
        let claim_key = |volume: &PodVolume| match volume.ephemeral {
            Some(_) => Some(qualified(&namespace, &format!("{name}-{}", volume.name))),
            None => Some(qualified(&namespace, volume.claim_name()?)),
        };
        let volume_claims = spec.volumes.iter().flatten().filter_map(claim_key).collect();
        let facts = ForeignPod {
            namespace,
            labels: interner.labels(metadata.labels.unwrap_or_default()),
            anti_affinity: spec.affinity.as_ref().map(anti_affinity).unwrap_or_default(),
            host_ports: host_ports(&spec),
            objects: objects(&spec),
            disks: spec.volumes.iter().flatten().filter_map(PodVolume::disk).collect(),
            is_terminating: metadata.deletion_timestamp.is_some(),
        };
        let facts = (!facts.is_oversized()).then(|| interner.pod(facts));
        Self::Foreign(PodUsage { node, facts, requests: requests(&spec), volume_claims })
    }

    pub fn foreign(&self) -> Option<&PodUsage> {
        match self {
            Self::Own => None,
            Self::Foreign(usage) => Some(usage),
        }
    }
}

/// The API server has already merged `matchLabelKeys` and `mismatchLabelKeys` into the selectors.
fn anti_affinity(affinity: &Affinity) -> Vec<AffinityTerm> {
    let read = |term: &Value| AffinityTerm {
        topology_key: text(&term["topologyKey"]).to_owned(),
        selector: label_selector(&term["labelSelector"]),
        namespaces: texts(&term["namespaces"]),
        namespace_selector: label_selector(&term["namespaceSelector"]),
    };
    items(&affinity.pod_anti_affinity["requiredDuringSchedulingIgnoredDuringExecution"]).map(read).collect()
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|container| container.is_sidecar());
    let ports = sidecars.chain(spec.containers.iter().flatten()).flat_map(|container| container.ports.iter().flatten());
    let read = |port: &Port| HostPort {
        port: port.host_port,
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
        ip: port.host_ip.clone().filter(|ip| !matches!(ip.as_str(), "" | "0.0.0.0")),
    };
    ports.filter(|port| port.host_port > 0).map(read).collect()
}

fn objects(spec: &PodSpec) -> Vec<ObjectUse> {
    let named = |kind| move |name: &str| ObjectUse { kind, name: name.to_owned() };
    let volumes = spec.volumes.iter().flatten().filter_map(PodVolume::claim_name);
    let devices = spec.resource_claims.iter().flatten().filter_map(|claim| claim.resource_claim_name.as_deref());
    let mut objects: Vec<_> = volumes.map(named(ObjectKind::PersistentVolumeClaim)).collect();
    objects.extend(devices.map(named(ObjectKind::ResourceClaim)));
    objects.sort();
    objects.dedup();
    objects
}

/// Returns a pod's counted resources. Unlike cpu and memory, they can't be resized.
fn requests(spec: &PodSpec) -> Takes {
    let read = |resources: Option<&Requirements>| counted(resources.and_then(|all| all.requests.as_ref()), Round::Up);
    let of_container = |container: &Container| read(container.resources.as_ref());
    let starting = spec.init_containers.iter().flatten().map(|init| (of_container(init), init.is_sidecar()));
    let containers = Takes::together(spec.containers.iter().flatten().map(of_container), starting);
    // The API server ensures that the requests of a pod as a whole are at least those of its containers.
    containers.most(&read(spec.resources.as_ref())).plus(&counted(spec.overhead.as_ref(), Round::Up))
}
