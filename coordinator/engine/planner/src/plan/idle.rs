//! Workloads with an `idleTimeout` whose GPUs have been idle for longer than that.
//!
//! Only certain measurements count ([`crate::activity`]). After any doubt the time starts again, as it does with
//! a new leader.

use std::cell::LazyCell;

use protocol::ids::{NodeName, UnixMs};

use crate::activity::{candidate_nodes, is_idle_on};
use crate::capacity::Capacity;
use crate::commands::IdleEnd;
use crate::lifecycle::Phase;
use crate::state::planner_memory::IdleSince;
use crate::state::{Attempt, State};

/// Returns the attempts to end, and since when attempts with a timeout have been idle.
pub(super) fn idle_attempts(
    state: &State,
    capacity: &Capacity,
    before: &IdleSince,
    now: UnixMs,
) -> (Vec<IdleEnd>, IdleSince) {
    let (mut ends, mut idle_since) = (vec![], IdleSince::new());
    for (name, frame) in capacity.clusters.iter().filter(|(_, frame)| frame.fresh) {
        let Some(cluster) = state.clusters.get(name).filter(|c| c.lost_since.is_none()) else { continue };
        let running = state.with_idle_timeout_in(name).filter(|(workload, attempt)| {
            workload.phase == Phase::Running && attempt.stop.is_none() && attempt.incarnation == cluster.incarnation
        });
        // Most clusters have no such attempts, and their nodes need not be looked at.
        let nodes = LazyCell::new(|| candidate_nodes(frame));
        for (workload, attempt) in running {
            let is_idle =
                |name: &NodeName| nodes.get(name).is_some_and(|node| is_idle_on(frame, node, workload, attempt));
            if gpu_nodes(attempt).next().is_none() || !gpu_nodes(attempt).all(is_idle) {
                continue;
            }
            let key = (workload.uid, attempt.number);
            let since = before.get(&key).copied().unwrap_or(now);
            idle_since.insert(key, since);
            let timeout = workload.spec.idle_timeout.unwrap_or_default();
            if since.0.saturating_add(timeout.0) <= now.0 {
                ends.push(IdleEnd {
                    term: state.term,
                    key: workload.key.clone(),
                    uid: workload.uid,
                    attempt: attempt.number,
                    since,
                });
            }
        }
    }
    (ends, idle_since)
}

/// Returns the nodes on which an attempt holds GPUs.
fn gpu_nodes(attempt: &Attempt) -> impl Iterator<Item = &NodeName> {
    let groups = attempt.placement.iter().filter(|group| group.each.gpu_milli > 0);
    groups.flat_map(|group| &group.nodes).map(|share| &share.node)
}
