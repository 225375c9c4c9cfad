//! The parts of claims, volumes, classes and CSI objects that are kept. Pure functions of the object.

use std::collections::BTreeMap;

use protocol::kubernetes::{HOSTNAME, LabelOperator, LabelRequirement, LabelSet, Round, ZONE};
use serde_json::Value;

use crate::kube::facts::json::{amount, is_being_deleted, items, labels, optional_text, text, texts};
use crate::kube::facts::selectors::{NodeSet, label_selector};
use crate::kube::facts::table::{Row, qualified};

/// The in-tree types of disks that CSI drivers have taken over: a volume's field, the provisioner, and the driver.
const MIGRATED: [(&str, &str, &str); 6] = [
    ("awsElasticBlockStore", "kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("gcePersistentDisk", "kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("azureDisk", "kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("cinder", "kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("vsphereVolume", "kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com"),
    ("portworxVolume", "kubernetes.io/portworx-volume", "pxd.portworx.com"),
];

/// The labels that tie a volume to a place, each with its deprecated name.
const TOPOLOGY_LABELS: [[&str; 2]; 2] = [
    [ZONE, "failure-domain.beta.kubernetes.io/zone"],
    ["topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"],
];

/// Returns the CSI driver of an in-tree type of volumes.
pub(super) fn migrated_driver(volume_type: &str) -> Option<&'static str> {
    MIGRATED.iter().find(|(field, ..)| *field == volume_type).map(|(.., driver)| *driver)
}

/// The storage that a claim requests or a volume offers.
#[derive(PartialEq)]
pub(super) struct VolumeSpec {
    pub class: String,
    pub bytes: u64,
    pub access_modes: Vec<String>,
    is_block: bool,
    attributes_class: String,
}

impl VolumeSpec {
    fn read(object: &Value, size: &Value) -> Self {
        let spec = &object["spec"];
        let annotated = object["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].as_str();
        Self {
            class: annotated.unwrap_or(text(&spec["storageClassName"])).to_owned(),
            bytes: amount(size, Round::Up),
            access_modes: texts(&spec["accessModes"]),
            is_block: spec["volumeMode"] == "Block",
            attributes_class: text(&spec["volumeAttributesClassName"]).to_owned(),
        }
    }

    /// Checks what even a volume that is reserved for the claim must have.
    pub fn can_hold(&self, request: &Self) -> bool {
        self.bytes >= request.bytes
            && self.class == request.class
            && self.is_block == request.is_block
            && self.attributes_class == request.attributes_class
    }

    pub fn has_mode(&self, mode: &str) -> bool {
        self.access_modes.iter().any(|own| own == mode)
    }

    pub fn is_for_one_node(&self) -> bool {
        !self.has_mode("ReadWriteMany") && !self.has_mode("ReadOnlyMany")
    }
}

/// A PersistentVolumeClaim.
#[derive(PartialEq)]
pub(in crate::kube) struct VolumeClaim {
    pub(super) uid: String,
    /// The UID of the pod that it was created for.
    pub(super) owner: Option<String>,
    pub(super) spec: VolumeSpec,
    pub(super) selector: Vec<LabelRequirement>,
    pub(super) volume: Option<String>,
    /// The node for which its volume is being provisioned.
    pub(super) selected_node: Option<String>,
    pub(super) is_bound: bool,
    pub(super) is_lost: bool,
    pub(super) is_being_deleted: bool,
}

impl Row for VolumeClaim {}

impl VolumeClaim {
    pub fn read(claim: &Value) -> Self {
        let annotations = &claim["metadata"]["annotations"];
        Self {
            uid: text(&claim["metadata"]["uid"]).to_owned(),
            owner: items(&claim["metadata"]["ownerReferences"])
                .find(|owner| owner["kind"] == "Pod")
                .and_then(|owner| optional_text(&owner["uid"])),
            spec: VolumeSpec::read(claim, &claim["spec"]["resources"]["requests"]["storage"]),
            selector: label_selector(&claim["spec"]["selector"]).unwrap_or_default(),
            volume: optional_text(&claim["spec"]["volumeName"]),
            selected_node: optional_text(&annotations["volume.kubernetes.io/selected-node"]),
            is_bound: !annotations["pv.kubernetes.io/bind-completed"].is_null(),
            is_lost: claim["status"]["phase"] == "Lost",
            is_being_deleted: is_being_deleted(claim),
        }
    }
}

/// A PersistentVolume.
#[derive(PartialEq)]
pub(in crate::kube) struct Volume {
    pub(super) spec: VolumeSpec,
    pub(super) labels: LabelSet,
    pub(super) affinity: NodeSet,
    pub(super) driver: Option<String>,
    /// True for the types that Kubernetes attaches without a CSI driver.
    pub(super) is_attached_in_tree: bool,
    /// The UID of the claim that it is reserved for.
    pub(super) claim_uid: Option<String>,
    /// The key of that claim, or its class if any claim may have it.
    pub(super) offered_to: Option<String>,
}

impl Row for Volume {
    fn groups(&self) -> Vec<String> {
        self.offered_to.iter().cloned().chain(self.host().map(host_group)).collect()
    }
}

/// Returns the group of the volumes on a host. No claim or class has such a name.
pub(super) fn host_group(host: &str) -> String {
    format!("<host> {host}")
}

impl Volume {
    /// Returns the host name of its node, if it is local to one.
    pub(super) fn host(&self) -> Option<&str> {
        let [term] = &self.affinity.0[..] else { return None };
        let names_one = |wanted: &&LabelRequirement| {
            wanted.key == HOSTNAME && wanted.operator == LabelOperator::In && wanted.values.len() == 1
        };
        term.iter().find(names_one).map(|wanted| wanted.values[0].as_str())
    }

    pub fn read(volume: &Value) -> Self {
        let fields = &volume["spec"];
        let spec = VolumeSpec::read(volume, &fields["capacity"]["storage"]);
        let claim = &fields["claimRef"];
        let offered_to = match claim["name"].as_str() {
            Some(name) => Some(qualified(text(&claim["namespace"]), name)),
            None => (volume["status"]["phase"] == "Available").then(|| spec.class.clone()),
        };
        let migrated = fields.as_object().and_then(|fields| fields.keys().find_map(|field| migrated_driver(field)));
        Self {
            spec,
            labels: labels(volume),
            affinity: NodeSet::of_selector(&fields["nodeAffinity"]["required"]),
            driver: fields["csi"]["driver"].as_str().or(migrated).map(str::to_owned),
            is_attached_in_tree: fields["iscsi"].is_object() || fields["fc"].is_object(),
            claim_uid: optional_text(&claim["uid"]),
            offered_to: offered_to.filter(|_| !is_being_deleted(volume)),
        }
    }

    /// Returns the nodes that its zone and region labels allow.
    pub(super) fn zones(&self) -> NodeSet {
        let missing =
            |key: &str| LabelRequirement { key: key.to_owned(), operator: LabelOperator::DoesNotExist, values: vec![] };
        let within = |key: &str, places: &str| {
            let values = places.split("__").map(str::to_owned).collect();
            LabelRequirement { key: key.to_owned(), operator: LabelOperator::In, values }
        };
        let mut nodes = NodeSet::all();
        for [current, deprecated] in TOPOLOGY_LABELS {
            let places = |key| self.labels.get(key).filter(|places| !places.split("__").any(str::is_empty));
            if let Some(places) = places(current) {
                nodes = nodes.intersection(&NodeSet(vec![vec![within(current, places)]]));
            }
            if let Some(places) = places(deprecated) {
                let renamed = vec![missing(deprecated), within(current, places)];
                nodes = nodes.intersection(&NodeSet(vec![vec![within(deprecated, places)], renamed]));
            }
        }
        if nodes != NodeSet::all() {
            // The scheduler exempts nodes that have none of these labels.
            nodes.0.push(TOPOLOGY_LABELS.into_iter().flatten().map(missing).collect());
        }
        nodes
    }
}

#[derive(PartialEq)]
pub(in crate::kube) struct StorageClass {
    pub(super) name: String,
    /// `None` if its volumes are created by hand.
    pub(super) driver: Option<String>,
    pub(super) waits_for_consumer: bool,
    pub(super) topologies: NodeSet,
    /// The time of its creation, if it is marked as the default.
    pub(super) default_since: Option<String>,
}

impl Row for StorageClass {}

impl StorageClass {
    pub fn read(class: &Value) -> Self {
        let metadata = &class["metadata"];
        let provisioner = text(&class["provisioner"]);
        let driver =
            MIGRATED.iter().find(|(_, name, _)| *name == provisioner).map_or(provisioner, |(.., driver)| driver);
        let marks = ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
        let is_default = marks.into_iter().any(|mark| metadata["annotations"][mark] == "true");
        Self {
            name: text(&metadata["name"]).to_owned(),
            driver: (driver != "kubernetes.io/no-provisioner").then(|| driver.to_owned()),
            waits_for_consumer: class["volumeBindingMode"] == "WaitForFirstConsumer",
            topologies: NodeSet::of_topologies(&class["allowedTopologies"]),
            default_since: is_default.then(|| text(&metadata["creationTimestamp"]).to_owned()),
        }
    }
}

#[derive(PartialEq)]
pub(in crate::kube) struct CsiDriver {
    pub(super) attaches: bool,
    pub(super) reports_capacity: bool,
}

impl Row for CsiDriver {}

impl CsiDriver {
    pub fn read(driver: &Value) -> Self {
        let spec = &driver["spec"];
        Self { attaches: spec["attachRequired"] != false, reports_capacity: spec["storageCapacity"] == true }
    }
}

/// The drivers of a node, by name.
#[derive(PartialEq)]
pub(in crate::kube) struct CsiNode(pub(super) BTreeMap<String, NodeDriver>);

#[derive(PartialEq)]
pub(super) struct NodeDriver {
    pub max_volumes: Option<u64>,
    pub topology_keys: Vec<String>,
}

impl Row for CsiNode {
    fn groups(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }
}

impl CsiNode {
    pub fn read(node: &Value) -> Self {
        let read = |driver: &Value| NodeDriver {
            max_volumes: driver["allocatable"]["count"].as_u64(),
            topology_keys: texts(&driver["topologyKeys"]),
        };
        Self(items(&node["spec"]["drivers"]).map(|driver| (text(&driver["name"]).to_owned(), read(driver))).collect())
    }
}

/// A CSIStorageCapacity.
#[derive(PartialEq)]
pub(in crate::kube) struct StorageCapacity {
    class: String,
    pub(super) topology: Option<Vec<LabelRequirement>>,
    /// The size of the largest volume that can be provisioned there.
    pub(super) bytes: u64,
}

impl Row for StorageCapacity {
    fn groups(&self) -> Vec<String> {
        vec![self.class.clone()]
    }
}

impl StorageCapacity {
    pub fn read(capacity: &Value) -> Self {
        Self {
            class: text(&capacity["storageClassName"]).to_owned(),
            topology: label_selector(&capacity["nodeTopology"]),
            bytes: amount(capacity.get("maximumVolumeSize").unwrap_or(&capacity["capacity"]), Round::Up),
        }
    }
}
