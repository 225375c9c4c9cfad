//! The fields of ResourceSlices and ResourceClaims that matter. Everything else is skipped while it
//! is read.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::Deserializer;
use serde_json::Value;

use super::DRIVER;
use super::summary::{self, ClaimSummary, SliceSummary};
use crate::kube::follow::{Encoding, Followed, Selection};
use crate::kube::objects::{Metadata, Taint, entries};

/// A ResourceSlice: a driver's description of some devices of a pool.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct SliceObject {
    pub metadata: Metadata,
    pub spec: SliceSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct SliceSpec {
    pub driver: String,
    pub pool: Pool,
    /// `None` if the devices don't belong to a single node.
    pub node_name: Option<String>,
    pub devices: Option<Vec<DeviceObject>>,
}

/// A group of devices that a driver manages together.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Pool {
    pub name: String,
    pub generation: i64,
    /// The number of slices of this generation.
    pub resource_slice_count: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct DeviceObject {
    pub name: String,
    pub attributes: Option<Attributes>,
    pub consumes_counters: Option<Vec<Consumption>>,
    pub taints: Option<Vec<Taint>>,
    pub allow_multiple_allocations: Option<bool>,
}

/// A counter set that a device shares with others.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Consumption {
    pub counter_set: String,
}

/// The attributes of a device. Those of NVIDIA's driver have fields.
#[derive(Debug, Default)]
pub(in crate::kube) struct Attributes {
    /// `gpu` or `mig`.
    pub kind: Option<String>,
    pub uuid: Option<String>,
    /// NVML's name of the GPU, also for a MIG slice of it.
    pub product: Option<String>,
    /// The profile of a MIG slice.
    pub profile: Option<String>,
    /// All but versions, for the selectors of classes.
    pub all: Vec<(Box<str>, Value)>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AttributeValue {
    #[serde(rename = "string", alias = "int", alias = "bool")]
    value: Option<Value>,
}

/// Returns an attribute's name without the driver's domain, which is optional.
fn own_name(name: &str) -> &str {
    name.strip_prefix(DRIVER).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name)
}

impl<'de> Deserialize<'de> for Attributes {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let mut attributes = Attributes::default();
        for (name, attribute) in entries::<_, AttributeValue>(d, |_| true)? {
            let Some(value) = attribute.and_then(|attribute| attribute.value) else { continue };
            let text = value.as_str().map(str::to_owned);
            match own_name(&name) {
                "type" => attributes.kind = text,
                "uuid" => attributes.uuid = text,
                "productName" => attributes.product = text,
                "profile" => attributes.profile = text,
                _ => {}
            }
            attributes.all.push((name, value));
        }
        Ok(attributes)
    }
}

/// A ResourceClaim.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct ClaimObject {
    pub metadata: Metadata,
    pub spec: Value,
    pub status: Option<ClaimStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct ClaimStatus {
    pub allocation: Option<Allocation>,
    pub reserved_for: Option<Vec<Consumer>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Allocation {
    pub node_selector: Value,
    pub devices: AllocatedDevices,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct AllocatedDevices {
    pub results: Option<Vec<Allocated>>,
}

/// A device that is allocated to a claim.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Allocated {
    pub driver: String,
    pub pool: String,
    pub device: String,
    pub admin_access: Option<bool>,
}

/// An object that has reserved a claim.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct Consumer {
    pub api_group: Option<String>,
    pub resource: String,
    pub name: String,
    pub uid: String,
}

/// The ResourceSlices of all drivers.
pub(in crate::kube) const SLICES: Selection<SliceObject> = Selection {
    name: "resourceslices",
    path: Cow::Borrowed("/apis/resource.k8s.io/v1/resourceslices"),
    fields: None,
    labels: None,
    optional: true,
    encoding: Encoding::Json,
};

pub(in crate::kube) const CLAIMS: Selection<ClaimObject> = Selection {
    name: "resourceclaims",
    path: Cow::Borrowed("/apis/resource.k8s.io/v1/resourceclaims"),
    fields: None,
    labels: None,
    optional: true,
    encoding: Encoding::Json,
};

impl Followed for SliceObject {
    type Key = Box<str>;
    type Summary = SliceSummary;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Box<str>> {
        self.metadata.name.as_deref().map(Box::from)
    }

    fn summary(self) -> Option<SliceSummary> {
        summary::slice(&self)
    }
}

impl Followed for ClaimObject {
    type Key = Box<str>;
    type Summary = ClaimSummary;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Box<str>> {
        self.metadata.uid.as_deref().map(Box::from)
    }

    fn summary(self) -> Option<ClaimSummary> {
        summary::claim(&self)
    }
}
