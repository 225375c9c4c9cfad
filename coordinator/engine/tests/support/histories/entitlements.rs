//! Compares the entitlements that users see, and those on which preemptions rest, with the reference model.

use engine::Level;
use engine::capacity::NodeCapacity;
use engine::plan::{self, Plan};
use engine::state::Workload;
use protocol::ids::{ClusterName, UnixMs};
use protocol::workload::Spread;

use super::History;
use crate::support::reference_fleet::fleet;
use crate::support::reference_pools::{amount_of, entitlements, is_divided, sums_of};

impl History {
    pub(super) fn check_entitlements(&self, plan: &Plan, now: UnixMs) -> Result<(), String> {
        // Below that level, `check_preemption` works them out for each command.
        if self.state.level < Level(7) || self.state.pools.is_unconfigured() {
            return Ok(());
        }
        let (usable, whole) = fleet(&self.state, &self.fleet.capacity, now);
        let is_placeable = |workload: &Workload| usable.iter().any(|cluster| self.could_hold(cluster, workload));
        let expected = entitlements(&self.state, &usable, &whole, now, is_placeable);
        let shown = plan::pools(&self.state, &self.fleet.capacity, now);
        let planned = plan
            .preemptions
            .iter()
            .flat_map(|preemption| &preemption.entitlements)
            .flat_map(|planned| &planned.by_pool);
        for (pool, amounts) in shown.iter().map(|(pool, summary)| (pool, &summary.entitled)).chain(planned) {
            for resource in whole.keys().filter(|resource| is_divided(&self.state, &whole, resource)) {
                let actual = amount_of(Some(&sums_of(amounts)), resource);
                let expected = amount_of(expected.get(pool), resource);
                if actual != expected {
                    return Err(format!("pool {pool} is entitled to {actual} {resource} instead of {expected}"));
                }
            }
        }
        Ok(())
    }

    /// Returns whether an empty cluster could hold a workload. The head of a Ray workload is tiny, and does not count.
    fn could_hold(&self, name: &ClusterName, workload: &Workload) -> bool {
        let cluster = &self.state.clusters[name];
        let need = workload.spec.gang().pop().unwrap();
        let members = |node: &NodeCapacity| {
            let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
            times(node.total.gpu_milli, need.each.gpu_milli)
                .min(times(node.total.cpu_milli, need.each.cpu_milli))
                .min(times(node.total.memory_mib, need.each.memory_mib))
                .min(if need.spread == Spread::Nodes { 1 } else { u64::MAX })
        };
        let nodes = self.fleet.capacity.clusters[name].nodes.iter().filter(|node| need.zones.allow(node.zone.as_ref()));
        cluster.cordon.is_none()
            && (cluster.info.fences || workload.spec.fence().is_none())
            && self.has_data(workload, name)
            && nodes.map(members).sum::<u64>() >= u64::from(need.count)
    }
}
