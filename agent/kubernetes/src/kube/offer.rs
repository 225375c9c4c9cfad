//! Reads how a node offers its GPUs, from the allocatable resources of its device plugin, and from the labels of GPU
//! feature discovery (0.17) or of its cloud (`protocol::sku::ModelRule`).
//!
//! | the node has | resource | labels |
//! |---|---|---|
//! | whole GPUs | `nvidia.com/gpu` | `nvidia.com/gpu.product` |
//! | GPUs in `n` parts | `nvidia.com/gpu`, `n` units per GPU | the product ends in `-SHARED`; `nvidia.com/gpu.replicas` |
//! | the same, with renamed resources | `nvidia.com/gpu.shared` | the plain product; `nvidia.com/gpu.replicas` |
//! | MIG slices of one profile (strategy `single`) | `nvidia.com/gpu` | the product ends in `-MIG-1g.10gb` |
//! | MIG slices of several profiles (`mixed`) | `nvidia.com/mig-1g.10gb` | the GPU's own product |
//! | GPUs in parts or slices on GKE | `nvidia.com/gpu` | `gke-max-shared-clients-per-gpu`, `gke-gpu-partition-size` |
//! | more units than its type of machine has GPUs | `nvidia.com/gpu` | none: they count as parts |
//! | accelerators of another vendor | its own, such as `amd.com/gpu`, which is also the model | |
//!
//! Slices can be divided into parts too. Time-slicing and MPS look alike. Of several kinds on a
//! node, only one counts: GPUs before slices before other accelerators, then the one with the most units. A log message names
//! the others.

use std::cmp::Reverse;

use agent_cluster::{MAX_DEVICES, Offer};
use protocol::capacity::Sharing;
use protocol::kubernetes::{
    GKE_ACCELERATOR, GKE_CLIENTS, GKE_PARTITION, GKE_SHARING, LabelOperator, LabelRequirement, PRODUCT, SLICE,
    is_other_accelerator,
};
use protocol::sku::{ModelRule, Sku, mig_profile};

use super::GPU;
use super::node_error::NodeError;
use super::objects::NodeLabels;

/// The device plugin's suffix for a renamed resource of shared devices.
const RENAMED: &str = ".shared";
/// The suffix of the product if the resource is not renamed.
const SHARED: &str = "-SHARED";
/// The labels with which clouds state the number of a node's GPUs.
const COUNT_LABELS: [&str; 3] = [
    "eks.amazonaws.com/instance-gpu-count",
    "karpenter.k8s.aws/instance-gpu-count",
    "karpenter.azure.com/sku-gpu-count",
];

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

/// What a node says of its GPUs.
pub(super) struct GpuFacts<'a> {
    labels: &'a NodeLabels,
    /// The first rule that matches the labels.
    rule: Option<&'a ModelRule>,
    /// Its units of `nvidia.com/gpu`, including those of unhealthy devices.
    capacity: u64,
}

impl<'a> GpuFacts<'a> {
    pub(super) fn new(labels: &'a NodeLabels, rules: &'a [ModelRule], capacity: u64) -> Self {
        Self { labels, rule: ModelRule::find(rules, labels), capacity }
    }

    /// Returns the offer of a node with these units per resource. Fails if a number is out of range.
    pub(super) fn offer(&self, units: &[(Box<str>, u64)]) -> Result<NodeOffer, NodeError> {
        let mut uncounted = vec![];
        let mut kinds: Vec<Offer> = vec![];
        for (resource, units) in units {
            match self.kind(resource, *units)? {
                Some(kind) => kinds.push(kind),
                None => uncounted.push(format!(
                    "{resource} (the label {} of GPU feature discovery is missing)",
                    replicas_label(resource)
                )),
            }
        }
        // The first by name among equals.
        kinds.sort_by_key(|kind| {
            (is_other_accelerator(&kind.resource), kind.slices, Reverse(kind.units), kind.resource.clone())
        });
        let mut kinds = kinds.into_iter();
        let offer = kinds.next().unwrap_or(Offer::whole(0));
        let others = kinds.map(|kind| format!("{} of {} (only {} counts)", kind.units, kind.resource, offer.resource));
        uncounted.extend(others);
        let passed_over = (!uncounted.is_empty()).then(|| format!("not counted: {}", uncounted.join(", ")));
        Ok(NodeOffer { sku: self.sku(&offer), offer, passed_over })
    }

    /// Returns conditions that this node meets, and that select only nodes with the same offer. Returns `None` if its
    /// labels don't tell that.
    pub(super) fn selector(&self, offer: &Offer) -> Option<Vec<LabelRequirement>> {
        let mut keys = match (self.product(), self.rule) {
            (Some(_), _) => vec![PRODUCT],
            (None, Some(rule)) if !rule.model.is_unknown() => rule.labels.iter().map(|(key, _)| &**key).collect(),
            _ => return None,
        };
        let parts_label = self.parts_label(&offer.resource);
        if offer.parts() > 1 {
            keys.push(parts_label.as_deref()?);
        }
        if self.labels.contains_key(GKE_ACCELERATOR) {
            // GKE gives divided GPUs the name of whole ones.
            keys.extend([GKE_SHARING, GKE_PARTITION]);
        }
        let as_here = |key: &str| match self.labels.get(key) {
            Some(value) => LabelRequirement::equals(key, value),
            None => LabelRequirement { key: key.to_owned(), operator: LabelOperator::DoesNotExist, values: vec![] },
        };
        Some(keys.into_iter().map(as_here).collect())
    }

    /// Returns one kind of devices, or `None` if the number of parts per device is unknown.
    fn kind(&self, resource: &str, units: u64) -> Result<Option<Offer>, NodeError> {
        let own = own_name(resource);
        let slices = own.starts_with(SLICE) || (own == GPU && self.model().is_some_and(|sku| sku.is_slice()));
        let parts = match self.parts_label(resource) {
            Some(key) => self.parts_in(&key)?,
            None if resource == GPU && !slices => self.unlabelled_parts(units),
            None => 1,
        };
        if parts == 1 && own != resource {
            return Ok(None);
        }
        let sharing = if parts > 1 { Sharing::Parts(parts) } else { Sharing::Whole };
        let devices = units.div_ceil(u64::from(parts));
        if devices > u64::from(MAX_DEVICES) {
            return Err(NodeError::TooManyGpus { resource: resource.to_owned(), devices });
        }
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        Ok(Some(Offer { resource: resource.into(), units, sharing, slices, claims: None }))
    }

    /// Returns the label that states the units per device of a resource. GPU feature discovery knows nothing of how
    /// GKE's own device plugin shares them.
    fn parts_label(&self, resource: &str) -> Option<String> {
        let of_gke = (resource == GPU && self.labels.contains_key(GKE_SHARING)).then(|| GKE_CLIENTS.to_owned());
        of_gke.into_iter().chain([replicas_label(resource)]).find(|key| self.labels.contains_key(key))
    }

    fn parts_in(&self, key: &str) -> Result<u16, NodeError> {
        let text = self.labels.get(key).map_or("", String::as_str);
        // GPUs that are divided into slices have 0 replicas.
        match text.parse::<u16>() {
            Ok(parts) if parts <= Sharing::MAX_PARTS => Ok(parts.max(1)),
            _ => Err(NodeError::Parts { key: key.to_owned(), text: text.chars().take(40).collect() }),
        }
    }

    /// Returns the units per GPU of a node without a label for that. EKS and AKS set none for time-slicing or MIG,
    /// and a job that requests a whole GPU must not get a part of one.
    fn unlabelled_parts(&self, units: u64) -> u16 {
        let stated = COUNT_LABELS.into_iter().find_map(|key| self.labels.get(key)?.parse::<u16>().ok());
        let gpus = stated.filter(|gpus| *gpus > 0).or(self.rule.and_then(|rule| rule.gpus));
        let parts = gpus.map_or(1, |gpus| self.capacity.max(units).div_ceil(u64::from(gpus.max(1))));
        u16::try_from(parts).unwrap_or(u16::MAX).clamp(1, Sharing::MAX_PARTS)
    }

    /// Returns the model in the label of GPU feature discovery.
    fn product(&self) -> Option<Sku> {
        let product = self.labels.get(PRODUCT)?;
        let product = product.strip_suffix(SHARED).unwrap_or(product);
        (!product.is_empty()).then(|| Sku::from_driver(product))
    }

    /// Returns the model of the units of `nvidia.com/gpu`, if the labels say anything of it.
    fn model(&self) -> Option<Sku> {
        let gpu = self.product().or_else(|| self.rule.map(|rule| rule.model.clone()));
        match self.labels.get(GKE_PARTITION).and_then(|profile| mig_profile(profile)) {
            Some(profile) if !gpu.as_ref().is_some_and(Sku::is_slice) => {
                Some(gpu.unwrap_or_else(Sku::unknown).slice(&profile))
            }
            _ => gpu,
        }
    }

    fn sku(&self, offer: &Offer) -> Option<Sku> {
        if let Some(accelerator) = Sku::of_resource(&offer.resource) {
            return Some(accelerator);
        }
        let model = self.model().or_else(|| (offer.units > 0).then(Sku::unknown))?;
        match own_name(&offer.resource).strip_prefix(SLICE) {
            Some(profile) => mig_profile(profile).map(|profile| model.slice(&profile)),
            None => Some(model),
        }
    }
}

/// Returns a resource's name without the suffix of shared devices.
fn own_name(resource: &str) -> &str {
    resource.strip_suffix(RENAMED).unwrap_or(resource)
}

/// Returns the label of GPU feature discovery with a resource's units per device.
fn replicas_label(resource: &str) -> String {
    format!("{}.replicas", own_name(resource))
}
