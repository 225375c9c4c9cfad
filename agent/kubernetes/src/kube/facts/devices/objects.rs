//! The parts of slices, classes, claims and templates that are kept. Pure functions of the object.

use protocol::kubernetes::cel::{Attributes, Selector};
use serde_json::Value;

use crate::kube::dra::{ClaimObject, DRIVER, SliceObject, TaintRule, excluding_taint};
use crate::kube::facts::Ownership;
use crate::kube::facts::json::{items, text};
use crate::kube::facts::selectors::NodeSet;
use crate::kube::facts::table::{Row, qualified};

/// The groups of slices with devices that can't be counted, and with NVIDIA's GPUs. No node has such a name.
pub(super) const UNCOUNTABLE_SLICES: &str = "<uncountable>";
pub(super) const GPU_SLICES: &str = "<gpus>";
/// The group of the taint rules that name no pool.
pub(super) const ALL_POOLS: &str = "<all>";

impl Row for TaintRule {
    fn groups(&self) -> Vec<String> {
        vec![self.pool().unwrap_or(ALL_POOLS).to_owned()]
    }
}

/// A ResourceSlice of any driver.
#[derive(PartialEq)]
pub(in crate::kube) struct DeviceSlice {
    node: Option<String>,
    pub(super) driver: String,
    /// Qualified by the driver.
    pub(super) pool: String,
    pub(super) generation: i64,
    pub(super) slices_in_pool: i64,
    pub(super) devices: Vec<Device>,
}

#[derive(PartialEq)]
pub(super) struct Device {
    pub name: String,
    pub attributes: Box<Attributes>,
    pub is_tainted: bool,
    /// True if it belongs to one node, and to one claim at a time.
    pub is_countable: bool,
}

impl Row for DeviceSlice {
    fn groups(&self) -> Vec<String> {
        let uncountable = self.devices.iter().any(|device| !device.is_countable).then_some(UNCOUNTABLE_SLICES);
        let gpus = (self.driver == DRIVER).then_some(GPU_SLICES);
        [self.node.as_deref(), uncountable, gpus].into_iter().flatten().map(str::to_owned).collect()
    }
}

impl DeviceSlice {
    pub fn read(slice: &SliceObject) -> Self {
        let spec = &slice.spec;
        let devices = spec.devices.iter().flatten().map(|device| Device {
            name: device.name.clone(),
            attributes: device.attributes.iter().flat_map(|attributes| attributes.all.clone()).collect(),
            is_tainted: device.taints.iter().flatten().any(|taint| excluding_taint(taint).is_some()),
            is_countable: spec.node_name.is_some() && device.allow_multiple_allocations != Some(true),
        });
        Self {
            node: spec.node_name.clone(),
            driver: spec.driver.clone(),
            pool: qualified(&spec.driver, &spec.pool.name),
            generation: spec.pool.generation,
            slices_in_pool: spec.pool.resource_slice_count,
            devices: devices.collect(),
        }
    }

    /// Returns the name of its pool without the driver.
    pub(super) fn pool_name(&self) -> &str {
        &self.pool[self.driver.len() + 1..]
    }

    pub(super) fn selected(&self, selector: &Selector) -> impl Iterator<Item = &Device> {
        self.devices.iter().filter(|device| selector.matches(&self.driver, &device.attributes))
    }
}

#[derive(PartialEq)]
pub(in crate::kube) struct DeviceClass {
    /// `None` if the agent can't evaluate it.
    pub(super) selector: Option<Selector>,
    pub(super) names_gpu_driver: bool,
}

impl Row for DeviceClass {}

impl DeviceClass {
    pub fn read(class: &Value) -> Self {
        let selectors = items(&class["spec"]["selectors"]);
        let expressions: Vec<&str> = selectors.map(|selector| text(&selector["cel"]["expression"])).collect();
        let names_gpu_driver = expressions.iter().any(|expression| expression.contains(DRIVER));
        Self { selector: Selector::parse(&expressions), names_gpu_driver }
    }
}

/// A class that a claim names, with the number of its devices that the claim is certain to take.
#[derive(PartialEq)]
pub(super) struct Request {
    pub class: String,
    pub count: u64,
}

fn requests(claim_spec: &Value) -> Vec<Request> {
    let request = |fields: &Value, count| Request { class: text(&fields["deviceClassName"]).to_owned(), count };
    let read = |entry: &Value| match entry.get("exactly") {
        Some(exact) if exact["adminAccess"] == true => vec![request(exact, 0)],
        // `allocationMode: All` has no count, and needs at least one device.
        Some(exact) => vec![request(exact, exact["count"].as_u64().unwrap_or(1))],
        None => items(&entry["firstAvailable"]).map(|alternative| request(alternative, 0)).collect(),
    };
    items(&claim_spec["devices"]["requests"]).flat_map(read).collect()
}

/// A ResourceClaimTemplate.
#[derive(PartialEq)]
pub(in crate::kube) struct ClaimTemplate(pub(super) Vec<Request>);

impl Row for ClaimTemplate {}

impl ClaimTemplate {
    /// Returns `None` for the template of an attempt.
    pub fn read(template: &Value, ownership: &Ownership) -> Option<Self> {
        let is_own = ownership.owns(|key| template["metadata"]["labels"][key].as_str());
        (!is_own).then(|| Self(requests(&template["spec"]["spec"])))
    }
}

/// A ResourceClaim.
#[derive(PartialEq)]
pub(in crate::kube) struct DeviceClaim {
    /// Its namespace and name, unless a pod owns it.
    pub(super) shared_name: Option<String>,
    /// The UID of that pod.
    pub(super) owner: Option<String>,
    pub(super) requests: Vec<Request>,
    /// The nodes that can reach its devices, once it is allocated.
    pub(super) nodes: Option<NodeSet>,
    /// The pools and names of the devices that it holds.
    pub(super) held: Vec<(String, String)>,
    pub(super) has_gpus: bool,
    pub(super) is_being_deleted: bool,
}

impl Row for DeviceClaim {
    fn groups(&self) -> Vec<String> {
        self.held.iter().map(|(pool, _)| pool).chain(&self.shared_name).cloned().collect()
    }
}

impl DeviceClaim {
    /// Returns `None` for a claim with the labels of an attempt.
    pub fn read(claim: &ClaimObject, ownership: &Ownership) -> Option<Self> {
        let metadata = &claim.metadata;
        if ownership.owns(|key| metadata.label(key)) {
            return None;
        }
        let owner = metadata.owner_references.iter().flatten().find(|owner| owner.kind == "Pod");
        let name = qualified(metadata.namespace.as_deref()?, metadata.name.as_deref()?);
        let allocation = claim.status.as_ref().and_then(|status| status.allocation.as_ref());
        let results = allocation.and_then(|allocation| allocation.devices.results.as_deref()).unwrap_or_default();
        let held = results.iter().filter(|result| result.admin_access != Some(true));
        Some(Self {
            shared_name: owner.is_none().then_some(name),
            owner: owner.map(|owner| owner.uid.clone()),
            requests: requests(&claim.spec),
            nodes: allocation.map(|allocation| NodeSet::of_selector(&allocation.node_selector)),
            held: held.map(|result| (qualified(&result.driver, &result.pool), result.device.clone())).collect(),
            has_gpus: results.iter().any(|result| result.driver == DRIVER),
            is_being_deleted: metadata.deletion_timestamp.is_some(),
        })
    }
}
