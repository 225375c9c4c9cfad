//! The devices that a node offers by claims: those of its complete pools, of one model.

use std::collections::{BTreeMap, BTreeSet};

use agent_cluster::{ByClaims, ClaimDevice, ClusterNode, MAX_DEVICES, Offer};
use protocol::capacity::Sharing;
use protocol::sku::ModelRule;

use super::summary::{DeviceSummary, Model, SliceSummary};
use super::{DRIVER, GPU_CLASS, NodeSlices, SLICE_CLASS};
use crate::kube::NodeObject;
use crate::kube::node_error::NodeError;
use crate::kube::summary::node;

#[derive(Debug, Clone, Copy)]
pub(super) struct PoolDevice<'a> {
    pub pool: &'a str,
    pub device: &'a DeviceSummary,
}

impl PoolDevice<'_> {
    /// Returns its name in the capacity table: the UUID, which the node role's readings have too.
    fn id(&self) -> Box<str> {
        self.device.uuid.clone().unwrap_or_else(|| format!("{}/{}", self.pool, self.device.name).into())
    }

    pub fn is_same(&self, other: &PoolDevice<'_>) -> bool {
        self.pool == other.pool && self.device.name == other.device.name
    }

    /// True if one of the two is a part of the other.
    pub fn overlaps(&self, other: &PoolDevice<'_>) -> bool {
        let counters = &other.device.counters;
        self.pool == other.pool && self.device.counters.iter().any(|counter| counters.contains(counter))
    }
}

/// A node with the devices of its ResourceSlices.
pub(super) struct NodeWithSlices<'a> {
    pub node: ClusterNode,
    /// The devices that count, by their names in the capacity table. Empty if the device plugin's
    /// count instead.
    pub counted: Vec<(Box<str>, PoolDevice<'a>)>,
}

/// Returns the slices of each pool's newest generation.
pub(super) fn newest_generation<'a>(slices: &[&'a SliceSummary]) -> BTreeMap<&'a str, Vec<&'a SliceSummary>> {
    let mut pools: BTreeMap<&str, Vec<&SliceSummary>> = BTreeMap::new();
    for slice in slices {
        let pool = pools.entry(&slice.pool).or_default();
        match pool.first().map_or(slice.generation, |first| first.generation) {
            known if known == slice.generation => pool.push(slice),
            known if known < slice.generation => *pool = vec![slice],
            _ => {}
        }
    }
    pools
}

/// Returns all devices of the slices.
pub(super) fn devices<'a>(slices: &[&'a SliceSummary]) -> impl Iterator<Item = PoolDevice<'a>> {
    slices.iter().flat_map(|slice| slice.devices.iter().map(|device| PoolDevice { pool: &slice.pool, device }))
}

/// Returns the devices of complete pools. A pool is incomplete for a moment while its driver
/// replaces it, which is not worth a message.
fn complete_pools<'a>(slices: &[&'a SliceSummary]) -> Vec<PoolDevice<'a>> {
    let mut found = vec![];
    for slices in newest_generation(slices).into_values() {
        let all: Vec<_> = devices(&slices).collect();
        let names: BTreeSet<&str> = all.iter().map(|at| &*at.device.name).collect();
        let is_complete = slices.first().is_some_and(|first| i64::try_from(slices.len()) == Ok(first.slices));
        if is_complete && names.len() == all.len() {
            found.extend(all);
        }
    }
    found
}

/// A node's devices by model. `true` in the key is for MIG slices, which so come after GPUs.
type DevicesByModel<'a> = BTreeMap<(bool, &'a Model), Vec<PoolDevice<'a>>>;

/// Also returns the reasons why other devices don't count, with their numbers.
fn by_model<'a>(all: &[PoolDevice<'a>]) -> (DevicesByModel<'a>, BTreeMap<&'a str, usize>) {
    let (mut kinds, mut others): (DevicesByModel<'_>, BTreeMap<&str, usize>) = Default::default();
    for at in all {
        match &at.device.model {
            Ok(model) => {
                // A model may have several product names on one node.
                let alike = kinds.keys().find(|(_, known)| known.sku == model.sku).copied();
                kinds.entry(alike.unwrap_or((model.sku.is_slice(), model))).or_default().push(*at);
            }
            Err(reason) => *others.entry(reason).or_default() += 1,
        }
    }
    (kinds, others)
}

/// Returns a node with the devices of its slices. Fails if it has too many.
pub(super) fn add_slices<'a>(node: &ClusterNode, slices: &[&'a SliceSummary]) -> Result<NodeWithSlices<'a>, NodeError> {
    let all = complete_pools(slices);
    let mut node = node.clone();
    if all.is_empty() {
        return Ok(NodeWithSlices { node, counted: vec![] });
    }
    if node.offer.units > 0 {
        let uncounted = format!("{} of {DRIVER} (only {} counts)", all.len(), node.offer.resource);
        node.passed_over = note(node.passed_over, vec![uncounted], &[]);
        return Ok(NodeWithSlices { node, counted: vec![] });
    }
    let (kinds, others) = by_model(&all);
    let mut kinds: Vec<_> = kinds.into_iter().collect();
    kinds.sort_by_key(|((in_slices, _), devices)| (*in_slices, std::cmp::Reverse(devices.len())));
    let mut uncounted: Vec<String> = others.iter().map(|(reason, n)| format!("{n} of {DRIVER} ({reason})")).collect();
    let mut kinds = kinds.into_iter();
    let Some(((in_slices, model), devices)) = kinds.next() else {
        node.passed_over = note(node.passed_over, uncounted, &[]);
        return Ok(NodeWithSlices { node, counted: vec![] });
    };
    uncounted.extend(
        kinds.map(|((_, other), devices)| format!("{} of {} (only {} counts)", devices.len(), other.sku, model.sku)),
    );
    // A device that is listed twice counts once.
    let counted: BTreeMap<Box<str>, PoolDevice<'_>> = devices.into_iter().map(|at| (at.id(), at)).collect();
    if counted.len() > MAX_DEVICES as usize {
        return Err(NodeError::TooManyDevices(counted.len()));
    }
    let products: BTreeSet<&str> =
        counted.values().filter_map(|at| Some(&*at.device.model.as_ref().ok()?.product)).collect();
    let tainted: Vec<_> =
        counted.values().filter_map(|at| Some((&*at.device.name, at.device.taint.as_deref()?))).collect();
    let claims = ByClaims {
        products: products.into_iter().map(Box::from).collect(),
        profile: model.profile.clone(),
        devices: counted
            .iter()
            .map(|(id, at)| ClaimDevice { id: id.clone(), open: at.device.taint.is_none() })
            .collect(),
    };
    node.sku = Some(model.sku.clone());
    node.offer = Offer {
        resource: if in_slices { SLICE_CLASS } else { GPU_CLASS }.into(),
        units: u32::try_from(counted.len() - tainted.len()).unwrap_or(u32::MAX),
        sharing: Sharing::Whole,
        slices: in_slices,
        claims: Some(Box::new(claims)),
    };
    node.passed_over = note(node.passed_over, uncounted, &tainted);
    Ok(NodeWithSlices { node, counted: counted.into_iter().collect() })
}

/// Returns the message about a node's devices that don't count or can't be allocated.
fn note(before: Option<String>, uncounted: Vec<String>, tainted: &[(&str, &str)]) -> Option<String> {
    let mut texts: Vec<String> = before.into_iter().collect();
    if !uncounted.is_empty() {
        texts.push(format!("not counted: {}", uncounted.join(", ")));
    }
    if !tainted.is_empty() {
        let tainted: Vec<String> = tainted.iter().map(|(name, taint)| format!("{name} (taint {taint})")).collect();
        texts.push(format!("not allocated: {}", tainted.join(", ")));
    }
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Reads a Node object, together with the node's slices.
pub(crate) fn read_node(
    object: &NodeObject,
    rules: &[ModelRule],
    slices: &NodeSlices,
) -> Result<ClusterNode, NodeError> {
    let node = node(object, rules)?;
    let slices = slices.summaries();
    Ok(add_slices(&node, &slices.iter().collect::<Vec<_>>())?.node)
}
