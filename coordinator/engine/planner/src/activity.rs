//! Whether the GPUs of an attempt are idle, for `idleTimeout`, the choice of victims and the summaries of pools.
//! Unknown activity never counts as idle.
//!
//! Agents know which devices an attempt has, and list the idle attempts of each node. Agents before 0.3.0 don't.
//! Their attempts are idle if they would be even with all activity of the node's held devices on their own.

use std::collections::BTreeMap;

use protocol::capacity::{NodeState, is_idle_share};
use protocol::ids::NodeName;

use crate::capacity::{ClusterCapacity, NodeCapacity};
use crate::state::{Attempt, Workload};

/// Returns true if a running attempt has GPUs on a node of this frame, and they are certainly idle.
pub(crate) fn is_idle_on(frame: &ClusterCapacity, node: &NodeCapacity, workload: &Workload, attempt: &Attempt) -> bool {
    let is_measured = frame.fresh && attempt.running_at.is_some() && attempt.sized_by() <= frame.watermark;
    if !is_measured || !may_have_idle_attempts(node) {
        return false;
    }
    match &node.idle_attempts {
        Some(idle) => idle.contains(&workload.attempt_id(attempt.number)),
        None => node.held_activity.is_some_and(|sum| is_idle_share(sum, gpu_milli_on(attempt, &node.name))),
    }
}

/// Returns the nodes for which [`is_idle_on`] can be true. A busy cluster has few.
pub(crate) fn candidate_nodes(frame: &ClusterCapacity) -> BTreeMap<&NodeName, &NodeCapacity> {
    frame.nodes.iter().filter(|node| may_have_idle_attempts(node)).map(|node| (&node.name, node)).collect()
}

fn may_have_idle_attempts(node: &NodeCapacity) -> bool {
    match &node.idle_attempts {
        _ if node.state == NodeState::Stale => false,
        Some(idle) => !idle.is_empty(),
        None => node.held_activity.is_some_and(|sum| is_idle_share(sum, node.total.gpu_milli)),
    }
}

fn gpu_milli_on(attempt: &Attempt, node: &NodeName) -> u64 {
    let held = attempt.placement.iter().flat_map(|group| {
        let shares = group.nodes.iter().filter(|share| share.node == *node);
        shares.map(|share| group.each.gpu_milli.saturating_mul(share.members.into()))
    });
    held.fold(0, u64::saturating_add)
}
