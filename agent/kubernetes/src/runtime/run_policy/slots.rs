//! Decides which replacements must wait for their predecessors, and which members a Job no longer needs.

use std::collections::{BTreeMap, BTreeSet};

use agent_cluster::MemberAssignment;
use k8s_openapi::api::core::v1::Pod;
use protocol::workload::IndexSet;

use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::pods::{completion_index, has_ended, name_of};

/// Returns the pods that the Job controller replaces although no kubelet has reported their end.
pub(crate) fn unconfirmed<'a>(pods: impl Iterator<Item = &'a Pod>, mut departed: Vec<DepartedPod>) -> Vec<DepartedPod> {
    departed.extend(pods.filter(|pod| has_ended(pod)).filter_map(DepartedPod::from_pod));
    departed
}

/// Removes the waiting pods whose predecessors may still run. `released` are the pods that are past the gate and have
/// not ended.
pub(crate) fn hold_replacements(waiting: &mut Vec<&Pod>, released: &[&Pod], unconfirmed: &[DepartedPod]) {
    if waiting.iter().all(|pod| completion_index(pod).is_none()) {
        // Pods without an index are interchangeable, so any one can wait.
        waiting.sort_by_key(|pod| (pod.metadata.creation_timestamp.as_ref().map(|at| at.0), name_of(pod)));
        return waiting.truncate(waiting.len().saturating_sub(unconfirmed.len()));
    }
    // The controller names pods JOB-INDEX-SUFFIX. One that no agent has seen may have had any index.
    let index_of = |pod: &DepartedPod| pod.name.rsplit('-').nth(1)?.parse().ok();
    let Some(mut taken) = unconfirmed.iter().map(index_of).collect::<Option<BTreeSet<usize>>>() else {
        return waiting.clear();
    };
    taken.extend(released.iter().filter_map(|pod| completion_index(pod)));
    waiting.retain(|pod| completion_index(pod).is_some_and(|index| taken.insert(index)));
}

/// Returns the ranks of the members beyond `needed`. `occupied` has the node of each pod that needs capacity.
pub(crate) fn surplus_members(
    members: &[MemberAssignment],
    occupied: &[&str],
    needed: usize,
    is_closed: impl Fn(&str) -> bool,
) -> IndexSet {
    let mut pods: BTreeMap<&str, usize> = BTreeMap::new();
    occupied.iter().for_each(|node| *pods.entry(node).or_default() += 1);
    let mut free = vec![];
    for member in members {
        match pods.get_mut(member.node.as_str()) {
            Some(count) if *count > 0 => *count -= 1,
            _ => free.push(member),
        }
    }
    // Later pods can't use closed nodes, and other workloads have the most use for whole ones.
    free.sort_by_key(|member| (!is_closed(member.node.as_str()), pods.contains_key(member.node.as_str())));
    let surplus = members.len().saturating_sub(needed.max(occupied.len()).max(1));
    free.into_iter().take(surplus).map(|member| member.rank).collect()
}
