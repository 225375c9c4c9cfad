//! The demands of a pod that depend on other pods and on objects of its cluster.

use std::collections::BTreeMap;
use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

use super::LabelRequirement;

/// The key by which a node selector or a topology refers to the name of a node. It is not a valid label key.
pub const NODE_NAME: &str = "node name";

/// Stands for the value of a label that only the pods of one attempt have, such as a controller's UID. In a
/// selector it matches the pods of the same attempt. It is not a valid label value.
pub const OWN_VALUE: &str = "<own>";

/// Stands for the workload's name in a label of its pods, so that the jobs of a sweep can share their labels.
pub const OWN_NAME: &str = "<name>";

/// The prefix of the counted resource that stands for the devices of a DeviceClass, as in Kubernetes.
pub const DEVICE_CLASS: &str = "deviceclass.resource.kubernetes.io/";

/// The prefix of the counted resource that stands for the volumes that a CSI driver can attach to a node.
pub const ATTACHABLE_VOLUMES: &str = "attachable-volumes-csi-";

/// The prefix of the counted resource that stands for a node's own volumes of a StorageClass without a provisioner.
pub const LOCAL_VOLUMES: &str = "local-volumes-";

/// The hard scheduling rules of a pod, apart from node selectors, tolerations and extended resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct PodRules {
    /// Its huge pages and ephemeral storage in bytes, and the devices ([`DEVICE_CLASS`]) of the claim templates that
    /// were submitted with it.
    pub resources: BTreeMap<String, u64>,
    /// The ports of the node that it listens on.
    pub host_ports: Vec<HostPort>,
    /// The objects that its cluster must have.
    pub objects: Vec<ObjectUse>,
    /// The disks of in-line volumes that two pods on one node can share only for reading.
    pub disks: Vec<Disk>,
    /// The required pod affinity.
    pub affinity: Vec<AffinityTerm>,
    /// The required pod anti-affinity.
    pub anti_affinity: Vec<AffinityTerm>,
    /// The topology spread constraints with `DoNotSchedule`.
    pub spread: Vec<SpreadConstraint>,
    /// The size of its largest new volume of each StorageClass, in MiB.
    pub volume_mib: BTreeMap<String, u64>,
}

/// A port of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct HostPort {
    /// Its number.
    pub port: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The address, or `None` for all (`0.0.0.0`).
    pub ip: Option<String>,
}

impl HostPort {
    /// Returns true if one node can't have both.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let shares_address = self.ip.is_none() || other.ip.is_none() || self.ip == other.ip;
        self.port == other.port && self.protocol == other.protocol && shares_address
    }
}

/// The disk of an in-line volume: GCE PD, AWS EBS, iSCSI or RBD.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    /// The volume's type and the disk's name, such as `gcePersistentDisk data`.
    pub id: String,
    /// True if it is read-only, and its type allows several readers.
    pub is_shareable: bool,
}

/// The kinds of objects that decide where a pod can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub enum ObjectKind {
    /// A volume claim, which all members share.
    PersistentVolumeClaim,
    /// The class of a generic ephemeral volume, of which each member gets one. The default class has the empty name.
    StorageClass,
    /// A runtime class.
    RuntimeClass,
    /// A resource claim, which all members share.
    ResourceClaim,
    /// A template from which each member gets a resource claim.
    ResourceClaimTemplate,
    /// A class of devices that a submitted template requests.
    DeviceClass,
}

impl ObjectKind {
    /// Returns true if its objects are in the pod's namespace.
    pub fn is_namespaced(self) -> bool {
        matches!(self, Self::PersistentVolumeClaim | Self::ResourceClaim | Self::ResourceClaimTemplate)
    }

    /// Returns true if the pods on a node use one instance of it together.
    pub fn is_shared(self) -> bool {
        matches!(self, Self::PersistentVolumeClaim | Self::ResourceClaim)
    }
}

/// An object that a pod uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ObjectUse {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
}

impl fmt::Display for ObjectUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.as_str() {
            "" => write!(f, "the default {:?}", self.kind),
            name => write!(f, "{:?} {name}", self.kind),
        }
    }
}

/// A term of a pod affinity or anti-affinity.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct AffinityTerm {
    /// The label whose value the nodes of one domain share.
    pub topology_key: String,
    /// The pods' labels, including `matchLabelKeys` and `mismatchLabelKeys`. `None` selects no pod.
    pub selector: Option<Vec<LabelRequirement>>,
    /// The pods' namespaces. Without these and a selector, it is that of the pod with this term.
    pub namespaces: Vec<String>,
    /// The labels of further namespaces.
    pub namespace_selector: Option<Vec<LabelRequirement>>,
}

/// A topology spread constraint.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct SpreadConstraint {
    /// The label whose value the nodes of one domain share.
    pub topology_key: String,
    /// The labels of the counted pods, including `matchLabelKeys`. `None` selects no pod.
    pub selector: Option<Vec<LabelRequirement>>,
    /// How many more pods a domain may have than the emptiest.
    pub max_skew: u32,
    /// With fewer domains, the emptiest counts as having no pod.
    pub min_domains: u32,
    /// True for `nodeAffinityPolicy: Ignore`.
    pub ignores_node_affinity: bool,
    /// True for `nodeTaintsPolicy: Honor`.
    pub honors_taints: bool,
}
