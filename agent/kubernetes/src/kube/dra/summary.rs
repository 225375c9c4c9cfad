//! The parts of ResourceSlices and ResourceClaims that are kept in memory. Pure functions of the
//! object.

use protocol::ids::{AttemptId, NodeName};
use protocol::sku::{Sku, mig_profile};

use super::objects::{ClaimObject, DeviceObject, SliceObject};
use super::{DRIVER, excluding_taint};

/// Devices of a node's pool. A pool may have several slices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kube) struct SliceSummary {
    pub node: NodeName,
    pub pool: Box<str>,
    pub generation: i64,
    /// The number of slices of this generation.
    pub slices: i64,
    pub devices: Vec<DeviceSummary>,
}

/// A device, as its driver describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kube) struct DeviceSummary {
    pub name: Box<str>,
    /// Or the reason why the device doesn't count.
    pub model: Result<Model, Box<str>>,
    pub uuid: Option<Box<str>>,
    /// The taint that keeps it from being allocated.
    pub taint: Option<Box<str>>,
    /// The counter sets that it consumes. A device that shares one with it is a part of it, or the
    /// reverse.
    pub counters: Box<[Box<str>]>,
}

/// The model of a device.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::kube) struct Model {
    pub sku: Sku,
    /// The driver's name, which selectors of claims are matched with.
    pub product: Box<str>,
    /// The driver's name of a MIG slice's profile.
    pub profile: Option<Box<str>>,
}

/// A claim that holds devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kube) struct ClaimSummary {
    pub namespace: Box<str>,
    /// The attempt in its own labels.
    pub attempt: Option<AttemptId>,
    /// The uid and name of the first pod that has reserved it.
    pub pod: Option<(Box<str>, Box<str>)>,
    /// Their pools and names.
    pub devices: Box<[(Box<str>, Box<str>)]>,
}

/// Returns `None` if the devices don't belong to a single node.
pub(super) fn slice(object: &SliceObject) -> Option<SliceSummary> {
    let spec = &object.spec;
    let node = spec.node_name.as_deref().filter(|_| spec.driver == DRIVER)?;
    Some(SliceSummary {
        node: NodeName::new(node).ok()?,
        pool: spec.pool.name.as_str().into(),
        generation: spec.pool.generation,
        slices: spec.pool.resource_slice_count,
        devices: spec.devices.iter().flatten().map(device).collect(),
    })
}

fn device(object: &DeviceObject) -> DeviceSummary {
    let counters = object.consumes_counters.iter().flatten().map(|of| of.counter_set.as_str().into()).collect();
    let taint = object.taints.iter().flatten().find_map(excluding_taint);
    let uuid = object.attributes.as_ref().and_then(|a| a.uuid.as_deref()).filter(|uuid| !uuid.is_empty());
    DeviceSummary {
        name: object.name.as_str().into(),
        model: model(object).map_err(Box::from),
        uuid: uuid.map(Box::from),
        taint,
        counters,
    }
}

fn model(object: &DeviceObject) -> Result<Model, String> {
    let attributes = object.attributes.as_ref();
    let of = |value: Option<&String>| value.filter(|text| !text.is_empty()).cloned();
    let product = of(attributes.and_then(|a| a.product.as_ref())).ok_or("no attribute productName")?;
    let profile = of(attributes.and_then(|a| a.profile.as_ref()));
    if object.allow_multiple_allocations == Some(true) {
        return Err("several claims can share it".to_owned());
    }
    let gpu = Sku::from_driver(&product);
    match (attributes.and_then(|a| a.kind.as_deref()), profile) {
        (Some("gpu"), _) => Ok(Model { sku: gpu, product: product.into(), profile: None }),
        (Some("mig"), _) if object.consumes_counters.as_ref().is_some_and(|c| !c.is_empty()) => {
            Err("a slice that is created on demand: its GPU counts".to_owned())
        }
        (Some("mig"), Some(text)) => {
            let profile = mig_profile(&text).ok_or_else(|| format!("unknown profile {text:?}"))?;
            Ok(Model { sku: gpu.slice(&profile), product: product.into(), profile: Some(text.into()) })
        }
        (Some("mig"), None) => Err("no attribute profile".to_owned()),
        (Some(other), _) => Err(format!("the type {other:?}, not gpu or mig")),
        (None, _) => Err("no attribute type".to_owned()),
    }
}

/// Returns `None` if the claim holds no device of NVIDIA's driver.
pub(super) fn claim(object: &ClaimObject) -> Option<ClaimSummary> {
    let status = object.status.as_ref()?;
    let results = status.allocation.as_ref()?.devices.results.iter().flatten();
    // Access for administration leaves a device to its other users.
    let held = results.filter(|result| result.driver == DRIVER && result.admin_access != Some(true));
    let devices: Box<[_]> = held.map(|result| (result.pool.as_str().into(), result.device.as_str().into())).collect();
    if devices.is_empty() {
        return None;
    }
    let is_pod = |user: &&super::objects::Consumer| {
        user.resource == "pods" && user.api_group.as_deref().unwrap_or_default().is_empty()
    };
    let pod = status.reserved_for.iter().flatten().find(is_pod);
    Some(ClaimSummary {
        namespace: object.metadata.namespace.as_deref().unwrap_or_default().into(),
        attempt: object.metadata.attempt(),
        pod: pod.map(|pod| (pod.uid.as_str().into(), pod.name.as_str().into())),
        devices,
    })
}
