//! Finds the resources of which pools reserve more than the fleet has. That is allowed, because clusters join and
//! leave, but such reservations are no guarantee.
//!
//! The fleet is all nodes of the clusters that are not lost. Cordoned nodes and sick devices count, so that routine
//! maintenance raises no warning.

use std::collections::BTreeMap;
use std::fmt;

use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::sku::Sku;

use crate::capacity::Capacity;
use crate::state::State;

/// A resource whose reservations exceed the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overcommitment {
    /// The resource.
    pub resource: Resource,
    /// The reservations of all pools, in the resource's unit.
    pub reserved: u64,
    /// The amount that the fleet has.
    pub fleet: u64,
}

impl fmt::Display for Overcommitment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = &self.resource;
        let reserved = resource.show(self.reserved);
        let models = if *resource == Resource::Gpu { " over all models" } else { "" };
        let fleet = if self.fleet == 0 { "none".to_owned() } else { format!("only {}", resource.show(self.fleet)) };
        write!(f, "pools reserve {reserved} {resource}{models}, but the fleet has {fleet}")
    }
}

/// Returns the resources whose reservations exceed the fleet, or none while the fleet is unknown.
pub fn overcommitments(state: &State, capacity: &Capacity) -> Vec<Overcommitment> {
    let mut total = Amounts::default();
    // A parent's reservation includes those of its children.
    for spec in state.pools.all().into_values().filter(|spec| spec.parent.is_none()) {
        total.add_all(&reservations(spec));
    }
    if total.is_empty() {
        return vec![];
    }
    let Some(fleet) = installed(state, capacity) else { return vec![] };
    let all = total.0.into_iter().map(|(resource, reserved)| Overcommitment {
        fleet: fleet.of(&resource),
        resource,
        reserved,
    });
    all.filter(|found| found.reserved > found.fleet).collect()
}

/// Returns what a pool reserves. GPUs of a model also count towards `gpu`.
pub fn reservations(spec: &PoolSpec) -> Amounts {
    let mut amounts = Amounts::default();
    let mut of_models = 0u64;
    for (resource, quota) in &spec.resources.0 {
        amounts.add(resource.clone(), quota.reservation);
        if matches!(resource, Resource::Model(_)) {
            of_models = of_models.saturating_add(quota.reservation);
        }
    }
    amounts.add(Resource::Gpu, of_models.saturating_sub(amounts.of(&Resource::Gpu)));
    amounts
}

/// Returns `None` before the first cluster joins, and while the first frame of any is due, as after a restart.
fn installed(state: &State, capacity: &Capacity) -> Option<Amounts> {
    if state.clusters.is_empty() {
        return None;
    }
    let mut fleet = Amounts::default();
    let mut models = BTreeMap::<&Sku, u64>::new();
    for (name, _) in state.clusters.iter().filter(|(_, cluster)| cluster.lost_since.is_none()) {
        for node in &capacity.clusters.get(name)?.nodes {
            fleet.add(Resource::Cpu, node.total.cpu_milli);
            fleet.add(Resource::Memory, node.total.memory_mib);
            if let Some(model) = &node.sku {
                let sum = models.entry(model).or_default();
                *sum = sum.saturating_add(node.total.gpu_milli);
            }
        }
    }
    for (model, amount) in models {
        fleet.add(Resource::Gpu, amount);
        fleet.add(Resource::Model(model.clone()), amount);
    }
    Some(fleet)
}
