//! The devices that a pod requests: their models follow from its node selectors, in the words of GPU feature
//! discovery or of a cloud.

use std::collections::BTreeSet;

use super::selectors::allowed_values;
use crate::kubernetes::{GKE_CLIENTS, GKE_PARTITION, GKE_SHARING, GPU, MODEL_LABELS, PRODUCT, PodConstraints, SLICE};
use crate::sku::{Sku, gke_mig_models, mig_profile, models_with_label};

/// The suffixes of the product and of the resource if NVIDIA's device plugin shares GPUs.
pub(super) const SHARED: (&str, &str) = ("-SHARED", ".shared");
/// The label with the number of shares of each GPU.
const REPLICAS: &str = "nvidia.com/gpu.replicas";

pub(in crate::workload) fn is_device(resource: &str) -> bool {
    resource.trim_end_matches(SHARED.1) == GPU || resource.starts_with(SLICE) || Sku::of_resource(resource).is_some()
}

/// A pod's request for devices that can't be planned.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadDevices {
    #[error("it requests {0}: write a MIG profile, such as {SLICE}1g.10gb")]
    NoProfile(String),
    #[error("it requests {0} without a GPU model: select {PRODUCT} in nodeSelector")]
    NoModel(String),
    #[error("it requests {0} shares of GPUs, which give no more than one: request 1")]
    SeveralShares(u64),
    #[error("it requests {0} and {1}: a pod can use only one kind of device")]
    SeveralKinds(String, String),
}

/// Returns the thousandths of a device and the accepted models for a request.
pub(super) fn accelerators(
    resource: &str,
    units: u64,
    constraints: &PodConstraints,
) -> Result<(u64, Vec<Sku>), BadDevices> {
    if let Some(model) = Sku::of_resource(resource) {
        return Ok((units.saturating_mul(1000), vec![model]));
    }
    let selected = |key: &str| allowed_values(constraints, key);
    let mut models = gpu_models(constraints);
    if let Some(profile) = resource.trim_end_matches(SHARED.1).strip_prefix(SLICE) {
        let profile = mig_profile(profile).ok_or_else(|| BadDevices::NoProfile(resource.to_owned()))?;
        if models.is_empty() {
            return Err(BadDevices::NoModel(resource.to_owned()));
        }
        models = models.iter().map(|sku| sku.slice(&profile)).collect();
    }
    let partitions: BTreeSet<String> = selected(GKE_PARTITION).into_iter().filter_map(mig_profile).collect();
    if !partitions.is_empty() && !models.iter().any(Sku::is_slice) {
        let gpus = if models.is_empty() { gke_mig_models() } else { models };
        models = gpus.iter().flat_map(|gpu| partitions.iter().map(|profile| gpu.slice(profile))).collect();
    }
    let products = selected(PRODUCT);
    let is_shared = resource.ends_with(SHARED.1)
        || (!products.is_empty() && products.iter().all(|name| name.ends_with(SHARED.0)))
        || [GKE_SHARING, GKE_CLIENTS].into_iter().any(|key| !selected(key).is_empty());
    let gpu_milli = match (is_shared, units) {
        (false, _) => units.saturating_mul(1000),
        // A member gets one share of its node, however little it requests.
        (true, 1) => {
            let counts = [REPLICAS, GKE_CLIENTS].into_iter().flat_map(selected);
            1000 / counts.filter_map(|text| text.parse::<u64>().ok()).max().unwrap_or(1000).clamp(2, 1000)
        }
        (true, _) => return Err(BadDevices::SeveralShares(units)),
    };
    Ok((gpu_milli, models.into_iter().collect()))
}

/// Returns the models that the selected nodes can have, or none if the selectors don't say.
pub(super) fn gpu_models(constraints: &PodConstraints) -> BTreeSet<Sku> {
    let products = allowed_values(constraints, PRODUCT);
    if !products.is_empty() {
        return products.iter().map(|name| Sku::from_driver(name.trim_end_matches(SHARED.0))).collect();
    }
    let by_label = MODEL_LABELS.into_iter().filter_map(|key| models_with_label(key, &allowed_values(constraints, key)));
    by_label.reduce(|one, other| &one & &other).unwrap_or_default()
}
