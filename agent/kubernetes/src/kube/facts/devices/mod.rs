//! The DRA devices of all drivers as counted resources, one for each DeviceClass. A count is an upper bound: the
//! selectors and constraints of single requests are left to the scheduler's plugin DynamicResources.

mod objects;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::kubernetes::{CountedResource, DEVICE_CLASS, NODE_NAME, ObjectFacts};

use super::selectors::unusable;
use super::table::{Reads, Table};
use crate::kube::dra::{DRIVER, GPU_CLASS, SLICE_CLASS, TaintRule};
use objects::{ALL_POOLS, Device, GPU_SLICES, Request, UNCOUNTABLE_SLICES};
pub(in crate::kube) use objects::{ClaimTemplate, DeviceClaim, DeviceClass, DeviceSlice};

/// Kubernetes' limit on the pods that reserve one claim.
const MAX_CONSUMERS: u32 = 256;
const ESCAPES_QUOTA: &str =
    "requests GPUs, which no quota would count: submit a ResourceClaimTemplate in the job's file instead";

#[derive(Default)]
pub(super) struct Devices {
    pub slices: Table<DeviceSlice>,
    pub taint_rules: Table<TaintRule>,
    pub claims: Table<DeviceClaim>,
    pub classes: Table<DeviceClass>,
    pub templates: Table<ClaimTemplate>,
}

impl Devices {
    pub fn is_pending(&self) -> bool {
        self.slices.is_pending() || self.claims.is_pending() || self.classes.is_pending() || self.templates.is_pending()
    }

    /// Returns the key by which pods can name the claim with this UID.
    pub fn shared_name(&self, uid: &str) -> Option<Arc<str>> {
        self.claims.get(uid, &Reads::default())?.shared_name.as_deref().map(Arc::from)
    }

    /// Returns the devices of a node by class. `is_own_pod` takes a UID.
    pub fn counts(
        &self,
        node: &str,
        is_own_pod: impl Fn(&str) -> bool,
        reads: &Reads,
    ) -> BTreeMap<String, CountedResource> {
        let mut counts: BTreeMap<String, CountedResource> = BTreeMap::new();
        for (pool, slices) in self.complete_pools(node, reads) {
            let foreign =
                self.claims.group(pool, reads).filter(|claim| !claim.owner.as_deref().is_some_and(&is_own_pod));
            let in_pool = foreign.flat_map(|claim| &claim.held).filter(|(other, _)| other == pool);
            let held: BTreeSet<&String> = in_pool.map(|(_, device)| device).collect();
            for (name, class) in self.classes.all(reads) {
                let Some(selector) = &class.selector else { continue };
                let available = slices.iter().flat_map(|slice| {
                    slice
                        .selected(selector)
                        .filter(|device| device.is_countable && !self.is_tainted(slice, device, reads))
                });
                for device in available {
                    let count = counts.entry(format!("{DEVICE_CLASS}{name}")).or_default();
                    count.allocatable += 1;
                    count.foreign += u64::from(held.contains(&device.name));
                }
            }
        }
        counts
    }

    fn is_tainted(&self, slice: &DeviceSlice, device: &Device, reads: &Reads) -> bool {
        let pool = slice.pool_name();
        let mut rules = self.taint_rules.group(pool, reads).chain(self.taint_rules.group(ALL_POOLS, reads));
        device.is_tainted || rules.any(|rule| rule.selects(&slice.driver, pool, &device.name))
    }

    /// Returns the newest generation of each pool, if its driver has published all of it.
    fn complete_pools(&self, node: &str, reads: &Reads) -> BTreeMap<&str, Vec<&DeviceSlice>> {
        let mut pools: BTreeMap<&str, Vec<&DeviceSlice>> = BTreeMap::new();
        for slice in self.slices.group(node, reads) {
            pools.entry(&slice.pool).or_default().push(slice);
        }
        pools.retain(|_, slices| {
            let newest = slices.iter().map(|slice| slice.generation).max();
            slices.retain(|slice| Some(slice.generation) == newest);
            slices.iter().all(|slice| usize::try_from(slice.slices_in_pool) == Ok(slices.len()))
        });
        pools
    }

    pub fn class_facts(&self, name: &str, reads: &Reads) -> Option<ObjectFacts> {
        let is_uncounted = !self.is_counted(self.classes.get(name, reads)?, reads);
        let is_charged = matches!(name, GPU_CLASS | SLICE_CLASS);
        if !is_charged && self.requests_gpus(&[Request { class: name.to_owned(), count: 1 }], reads) {
            return Some(unusable(format!(
                "selects GPUs, which no quota would count: request {GPU_CLASS} or {SLICE_CLASS}"
            )));
        }
        Some(ObjectFacts { is_uncounted, ..ObjectFacts::default() })
    }

    pub fn template_facts(&self, key: &str, reads: &Reads) -> Option<ObjectFacts> {
        let ClaimTemplate(requests) = self.templates.get(key, reads)?;
        Some(if self.requests_gpus(requests, reads) { unusable(ESCAPES_QUOTA) } else { self.demand(requests, reads) })
    }

    pub fn claim_facts(&self, key: &str, reads: &Reads) -> Option<ObjectFacts> {
        let claim = self.claims.group(key, reads).find(|claim| claim.shared_name.as_deref() == Some(key))?;
        let facts = match &claim.nodes {
            _ if claim.is_being_deleted => unusable("is being deleted"),
            _ if claim.has_gpus || self.requests_gpus(&claim.requests, reads) => unusable(ESCAPES_QUOTA),
            // Its devices already count as foreign.
            Some(nodes) => nodes.clone().into_facts("has devices that no node can reach"),
            None => {
                let mut facts = self.demand(&claim.requests, reads);
                facts.together_by.extend((!facts.resources.is_empty()).then(|| NODE_NAME.to_owned()));
                facts
            }
        };
        Some(ObjectFacts { max_users: Some(MAX_CONSUMERS), ..facts })
    }

    fn demand(&self, requests: &[Request], reads: &Reads) -> ObjectFacts {
        let mut facts = ObjectFacts::default();
        for Request { class: name, count } in requests {
            match self.classes.get(name, reads) {
                Some(class) if *count > 0 && self.is_counted(class, reads) => {
                    let sum = facts.resources.entry(format!("{DEVICE_CLASS}{name}")).or_default();
                    *sum = sum.saturating_add(*count);
                }
                None if self.classes.is_known(reads) => {
                    return unusable(format!("requests the DeviceClass {name}, which does not exist"));
                }
                _ => {}
            }
        }
        facts
    }

    fn is_counted(&self, class: &DeviceClass, reads: &Reads) -> bool {
        let Some(selector) = &class.selector else { return false };
        let slices = self.slices.group(UNCOUNTABLE_SLICES, reads);
        slices.flat_map(|slice| slice.selected(selector)).all(|device| device.is_countable)
    }

    /// Also detects classes that an operator has defined for NVIDIA's devices.
    fn requests_gpus(&self, requests: &[Request], reads: &Reads) -> bool {
        let has_gpus = |class: &DeviceClass| match &class.selector {
            Some(selector) if !selector.admits_driver(DRIVER) => false,
            Some(selector) if !class.names_gpu_driver => {
                self.slices.group(GPU_SLICES, reads).any(|slice| slice.selected(selector).next().is_some())
            }
            _ => class.names_gpu_driver,
        };
        let mut names = requests.iter().map(|request| request.class.as_str());
        names.any(|name| matches!(name, GPU_CLASS | SLICE_CLASS) || self.classes.get(name, reads).is_some_and(has_gpus))
    }
}
