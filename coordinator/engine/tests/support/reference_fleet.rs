//! A reference model of the fleet that pools divide. It shares no code with the engine.

use std::collections::BTreeSet;

use engine::State;
use engine::capacity::{Capacity, NodeCapacity};
use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, UnixMs};
use protocol::resources::Resources;

use super::reference_pools::{ResourceSums, add, add_group, amount_of, holds, lives_in, not_in_frame};

/// Returns the usable clusters, and the resources that are divided among pools.
pub fn fleet(state: &State, capacity: &Capacity, now: UnixMs) -> (BTreeSet<ClusterName>, ResourceSums) {
    let usable: BTreeSet<ClusterName> = state
        .clusters
        .iter()
        .filter(|(name, c)| c.lost_since.is_none() && capacity.clusters.contains_key(name))
        .map(|(name, _)| name.clone())
        .collect();
    let mut fleet = ResourceSums::new();
    for (name, cluster) in state.clusters.iter().filter(|(name, c)| usable.contains(*name) && c.cordon.is_none()) {
        let frame = &capacity.clusters[name];
        for node in frame.nodes.iter().filter(|n| n.state == NodeState::Ready) {
            let mut free = node.free;
            for attempt in state.workloads().filter_map(|w| w.attempts.last()) {
                if attempt.ended_at.is_some() || attempt.cluster != *name {
                    continue;
                }
                let leaving = attempt.resize.iter().flat_map(|resize| &resize.leaving);
                let all = || attempt.placement.iter().chain(leaving).cloned().collect();
                let other_incarnation = attempt.incarnation != cluster.incarnation;
                let not_in_frame = if other_incarnation { all() } else { not_in_frame(attempt, frame.watermark) };
                for group in &not_in_frame {
                    for share in group.nodes.iter().filter(|s| s.node == node.name) {
                        free = free.saturating_sub(&group.each.times(u64::from(share.members)));
                    }
                }
            }
            add_of_node(&mut fleet, node, free);
        }
    }
    for workload in state.workloads().filter(|w| lives_in(w, &usable)) {
        holds(workload).iter().for_each(|(resource_name, amount)| add(&mut fleet, resource_name, *amount));
    }
    if !state.pools.is_unconfigured() {
        let shown = free_or_used(state, capacity, &usable);
        let leaving = ending_on_closed_nodes(state, capacity, &usable);
        fleet.iter_mut().for_each(|(name, amount)| *amount -= amount_of(Some(&leaving), name));
        // A frame may show as free what an attempt still holds in the log.
        fleet.iter_mut().for_each(|(name, amount)| *amount = amount_of(Some(&shown), name).min(*amount));
        for (name, released) in just_released(state, &usable, now) {
            let missing = amount_of(Some(&shown), &name)
                .saturating_sub(amount_of(Some(&fleet), &name) + amount_of(Some(&leaving), &name));
            add(&mut fleet, &name, released.min(missing));
        }
    }
    (usable, fleet)
}

fn ending_on_closed_nodes(state: &State, capacity: &Capacity, usable: &BTreeSet<ClusterName>) -> ResourceSums {
    let mut sums = ResourceSums::new();
    for attempt in state.workloads().filter(|w| lives_in(w, usable)).filter_map(|w| w.attempts.last()) {
        let ready = capacity.clusters[&attempt.cluster].nodes.iter().filter(|node| node.state == NodeState::Ready);
        let open = BTreeSet::from_iter(
            ready.map(|node| &node.name).filter(|_| state.clusters[&attempt.cluster].cordon.is_none()),
        );
        for mut group in attempt.ending().cloned() {
            group.nodes.retain(|share| !open.contains(&share.node));
            add_group(&mut sums, &group);
        }
    }
    sums
}

/// Returns what the frames show as free for new members, or as used by attempts.
fn free_or_used(state: &State, capacity: &Capacity, usable: &BTreeSet<ClusterName>) -> ResourceSums {
    let mut sums = ResourceSums::new();
    for name in usable {
        for node in &capacity.clusters[name].nodes {
            let unusable = u64::from(node.ghosts + node.sick + node.foreign) * 1000;
            let whole = Resources { gpu_milli: node.total.gpu_milli - unusable, ..node.total };
            let is_open = state.clusters[name].cordon.is_none() && node.state == NodeState::Ready;
            add_of_node(&mut sums, node, if is_open { whole } else { whole.saturating_sub(&node.free) });
        }
    }
    sums
}

/// Returns the most that attempts can have released in the last two seconds.
fn just_released(state: &State, usable: &BTreeSet<ClusterName>, now: UnixMs) -> ResourceSums {
    let is_recent = |at: Option<UnixMs>| at.is_some_and(|at| now.0 < at.0 + 2_000);
    let mut sums = ResourceSums::new();
    for workload in state.workloads() {
        for attempt in workload.attempts.iter().filter(|attempt| usable.contains(&attempt.cluster)) {
            if is_recent(attempt.ended_at) {
                let leaving = attempt.resize.iter().flat_map(|resize| &resize.leaving);
                attempt.placement.iter().chain(leaving).for_each(|group| add_group(&mut sums, group));
            } else if is_recent(attempt.resize.as_ref().and_then(|resize| resize.gone_at)) {
                for (name, _, max) in workload.spec.elastic() {
                    let mut absent = attempt.placement.iter().find(|group| group.group == *name).unwrap().clone();
                    let present: u32 = absent.nodes.iter().map(|share| share.members).sum();
                    absent.nodes.truncate(1);
                    absent.nodes[0].members = max - present;
                    add_group(&mut sums, &absent);
                }
            }
        }
    }
    sums
}

fn add_of_node(sums: &mut ResourceSums, node: &NodeCapacity, resources: Resources) {
    add(sums, "cpu", resources.cpu_milli);
    add(sums, "memory", resources.memory_mib);
    add(sums, "gpu", resources.gpu_milli);
    if let Some(sku) = &node.sku {
        add(sums, &format!("gpu/{sku}"), resources.gpu_milli);
    }
}
