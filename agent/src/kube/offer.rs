//! Reads how a node offers its GPUs, from the allocatable resources of NVIDIA's device plugin and
//! the labels of its GPU feature discovery (0.17).
//!
//! | the node has | resource | labels |
//! |---|---|---|
//! | whole GPUs | `nvidia.com/gpu` | `nvidia.com/gpu.product` |
//! | GPUs in `n` parts | `nvidia.com/gpu`, `n` units per GPU | the product ends in `-SHARED`; `nvidia.com/gpu.replicas` |
//! | the same, with renamed resources | `nvidia.com/gpu.shared` | the plain product; `nvidia.com/gpu.replicas` |
//! | MIG slices of one profile (strategy `single`) | `nvidia.com/gpu` | the product ends in `-MIG-1g.10gb` |
//! | MIG slices of several profiles (`mixed`) | `nvidia.com/mig-1g.10gb` | the GPU's own product |
//! | accelerators of another vendor | its own, such as `amd.com/gpu`, which is also the model | |
//!
//! Slices can be divided into parts too. Time-slicing and MPS look alike. Of several kinds on a
//! node, only one counts: GPUs before slices before other accelerators, then the one with the most units. A log message names
//! the others.

use std::cmp::Reverse;

use protocol::capacity::Sharing;
pub(super) use protocol::kubernetes::PRODUCT;
use protocol::kubernetes::{SLICE, is_other_accelerator};
use protocol::sku::{Sku, mig_profile};

use super::GPU;
use super::objects::Labels;
use crate::cluster::{MAX_DEVICES, Offer};

/// The device plugin's suffix for a renamed resource of shared devices.
const RENAMED: &str = ".shared";
/// The suffix of the product if the resource is not renamed.
const SHARED: &str = "-SHARED";

/// True if this resource stands for GPUs or other accelerators, or for slices or parts of them.
pub(super) fn is_gpu(resource: &str) -> bool {
    let own = own_name(resource);
    own == GPU || own.starts_with(SLICE) || is_other_accelerator(resource)
}

/// A node's GPUs, as they are offered.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NodeOffer {
    pub sku: Option<Sku>,
    pub offer: Offer,
    pub passed_over: Option<String>,
}

/// Returns the offer of a node with these labels and these units per resource. Fails if a number is
/// out of range.
pub(super) fn offer(labels: Option<&Labels>, units: &[(Box<str>, u64)]) -> Result<NodeOffer, String> {
    let mut uncounted = vec![];
    let mut kinds: Vec<Offer> = vec![];
    for (resource, units) in units {
        match kind(labels, resource, *units)? {
            Some(kind) => kinds.push(kind),
            None => uncounted.push(format!(
                "{resource} (the label {}.replicas of GPU feature discovery is missing)",
                own_name(resource)
            )),
        }
    }
    // The first by name among equals.
    kinds.sort_by_key(|kind| {
        (is_other_accelerator(&kind.resource), kind.slices, Reverse(kind.units), kind.resource.clone())
    });
    let mut kinds = kinds.into_iter();
    let offer = kinds.next().unwrap_or(Offer::whole(0));
    uncounted.extend(kinds.map(|kind| format!("{} of {} (only {} counts)", kind.units, kind.resource, offer.resource)));
    let passed_over = (!uncounted.is_empty()).then(|| format!("not counted: {}", uncounted.join(", ")));
    Ok(NodeOffer { sku: sku(labels, &offer), offer, passed_over })
}

/// Returns a resource's name without the suffix of shared devices.
pub(crate) fn own_name(resource: &str) -> &str {
    resource.strip_suffix(RENAMED).unwrap_or(resource)
}

/// Returns the product label of devices that are offered in parts by this resource.
pub(crate) fn shared_product(product: &str, resource: &str) -> String {
    if own_name(resource) == resource { format!("{product}{SHARED}") } else { product.to_owned() }
}

/// Returns one kind of devices, or `None` if the number of parts per device is unknown.
fn kind(labels: Option<&Labels>, resource: &str, units: u64) -> Result<Option<Offer>, String> {
    let own = own_name(resource);
    let label = labels.and_then(|labels| labels.replicas.get(own));
    let replicas = match label.map(|text| text.parse::<u16>()) {
        // GPUs that are divided into slices have 0 replicas.
        Some(Ok(0)) | None => 1,
        Some(Ok(replicas)) if replicas <= Sharing::MAX_PARTS => replicas,
        Some(_) => {
            let text: String = label.into_iter().flat_map(|text| text.chars()).take(40).collect();
            let most = Sharing::MAX_PARTS;
            return Err(format!("label {own}.replicas: {text:?} is not a number of parts from 1 to {most}"));
        }
    };
    if replicas == 1 && own != resource {
        return Ok(None);
    }
    let sharing = if replicas > 1 { Sharing::Parts(replicas) } else { Sharing::Whole };
    let devices = units.div_ceil(u64::from(replicas));
    if devices > u64::from(MAX_DEVICES) {
        return Err(format!("status.allocatable.{resource}: {devices} GPUs; a node has at most {MAX_DEVICES}"));
    }
    let units = u32::try_from(units).unwrap_or(u32::MAX);
    let in_slices = own.starts_with(SLICE) || product(labels).is_some_and(|sku| sku.slice_profile().is_some());
    Ok(Some(Offer { resource: resource.into(), units, sharing, slices: in_slices, claims: None }))
}

/// Returns the model in a node's product label.
fn product(labels: Option<&Labels>) -> Option<Sku> {
    let product = labels?.product.as_deref()?;
    let product = product.strip_suffix(SHARED).unwrap_or(product);
    (!product.is_empty()).then(|| Sku::from_driver(product))
}

fn sku(labels: Option<&Labels>, offer: &Offer) -> Option<Sku> {
    if let Some(accelerator) = Sku::of_resource(&offer.resource) {
        return Some(accelerator);
    }
    let product = product(labels)?;
    match own_name(&offer.resource).strip_prefix(SLICE) {
        Some(profile) => mig_profile(profile).map(|profile| product.slice(&profile)),
        None => Some(product),
    }
}
